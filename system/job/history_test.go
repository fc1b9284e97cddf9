package job

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// TestHistoryBounds checks that finished jobs are forgotten by count or by age, oldest first.
func TestHistoryBounds(t *testing.T) {
	for _, c := range []struct {
		history History
		left    []uint64
	}{
		{History{}, []uint64{4, 3, 2, 1}},
		{History{Jobs: 3}, []uint64{3, 2, 1}},
		{History{Retention: 150 * time.Minute}, []uint64{2, 1}},
		{History{Jobs: 1, Retention: 150 * time.Minute}, []uint64{1}},
		{History{Retention: time.Hour}, nil},
	} {
		s := New()
		now := time.Unix(1e9, 0)
		var heard, left []uint64
		s.SetHistory(c.history, func(j *proto.Job) { heard = append(heard, j.Id) })

		for range 5 { // The last job never ends.
			if _, err := s.Submit(now, &proto.JobSpec{Kind: Load, Paths: []string{"/"}}, nil, nil, 0); err != nil {
				t.Fatal(err)
			}
		}

		for id := uint64(4); id > 0; id-- { // one hour apart
			if _, err := s.Control(now, id, proto.ControlJobRequest_CANCEL); err != nil {
				t.Fatal(err)
			}
			now = now.Add(time.Hour)
		}

		s.ExpireHistory(now)
		s.Changes()

		jobs, _ := s.List(true, 0, 9, func(*proto.Job) bool { return true })
		for _, j := range jobs {
			left = append(left, j.Id)
		}

		if !slices.Equal(left, c.left) || !slices.Equal(heard, []uint64{4, 3, 2, 1}) || s.Get(5) == nil {
			t.Errorf("%+v: remaining jobs = %v, want %v; callback received %v", c.history, left, c.left, heard)
		}
	}
}

// TestLastRetry checks that a job in backoff shows the error that caused it.
func TestLastRetry(t *testing.T) {
	s := New()
	now := time.Unix(1e9, 0)
	j, err := s.Submit(now, &proto.JobSpec{Kind: Load, Paths: []string{"/"}}, []*proto.JobRoot{{Path: "/"}}, nil, 0)
	if err != nil {
		t.Fatal(err)
	}

	task := s.Lease(now, "x").Task
	s.Report(now,
		&proto.ReportTaskRequest{Executor: "x", Job: j.Id, Task: task.Id, Began: task.Range, Done: true, Retry: true,
			Error: rpc.ErrorToProto(dfs.Errorf(dfs.UnderStore, "list", "/", "slow down"))})
	j = s.Get(j.Id)
	if j.Finished != 0 || !strings.Contains(j.LastRetry, "slow down") {
		t.Error(j)
	}
}

// TestDistinct checks that Distinct removes duplicate and nested paths from a job.
func TestDistinct(t *testing.T) {
	for given, want := range map[string]string{
		"/a /b":            "/a /b",
		"/a /a /b /a":      "/a /b",
		"/a/b/c /a /a-b":   "/a /a-b",
		"/a/* /a":          "/a",
		"/a/* /a/* /a/b":   "/a/* /a/b",
		"/a/*.x /a/*.y /b": "/a/*.x /a/*.y /b",
		"/a / /b/*":        "/",
	} {
		var roots []*proto.JobRoot
		for text := range strings.FieldsSeq(given) {
			root := &proto.JobRoot{Path: text}
			if IsPattern(text) {
				root, _ = RootOf(text)
			}
			roots = append(roots, root)
		}

		var got []string
		for _, r := range Distinct(roots) {
			got = append(got, max(r.Pattern, r.Path))
		}

		if strings.Join(got, " ") != want {
			t.Errorf("%s: %v, want %s", given, got, want)
		}
	}
}
