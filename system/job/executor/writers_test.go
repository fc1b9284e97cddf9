package executor_test

import (
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestOpenFilesStay checks that no job or policy removes a file that another program has open for
// writing, or leaves a copy of its first part.
func TestOpenFilesStay(t *testing.T) { testenv.Virtual(t, testOpenFilesStay) }

func testOpenFilesStay(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux reports the writers of a file")
	}

	s := newStores(t)
	ctx := t.Context()
	api := admin.For(s.c)
	s.put("/other/d/new", "NEW")
	log, err := os.OpenFile(filepath.Join(s.dirs["/hot"], "d/log"), os.O_WRONLY|os.O_APPEND, 0)
	s.must(err)
	defer log.Close()

	expectReport := func(what string, j *proto.Job, want string) {
		t.Helper()
		if !strings.Contains(j.String(), "/hot/d/log") || !strings.Contains(j.String(), want) {
			t.Errorf("%s does not report the file: %v", what, j)
		}
		if files := s.onDisks(); files["/hot/d/log"] != "MONDAY" || len(files) > 3 {
			t.Fatalf("after %s, the stores have %v", what, files)
		}
	}

	prune := &proto.JobSpec{Kind: job.Copy, Paths: []string{"/other/d"}, Target: "/hot/d", Delete: true}
	j, _ := api.RunJob(ctx, prune)
	expectReport("a copy with Delete", j, "was skipped")

	for _, p := range []*proto.Policy{
		{Name: "p", Pattern: "/hot/d/log", Expire: new(true)}, {Name: "p", Pattern: "/hot/d/log", MoveTo: "/cold"},
	} {
		_, err := api.PutPolicy(ctx, p, "")
		s.must(err)

		testenv.Until(t, "the policy run has failed", func() bool {
			set, err := api.Policies(ctx)
			s.must(err)
			previous := j.GetId()
			if set.Job > previous {
				if run, err := api.Job(ctx, set.Job); err == nil && run.State == proto.JobState_JOB_FAILED {
					j = run
				}
			}
			return j.GetId() > previous
		})
		expectReport(job.DescribeActions(p), j, "open for writing")
	}

	_, err = api.RemovePolicy(ctx, "p")
	s.must(err)
	move := &proto.JobSpec{Kind: job.Move, Paths: []string{"/hot/d"}, Target: "/cold/d"}
	j, _ = api.RunJob(ctx, move)
	expectReport("a move", j, "open for writing")

	migration := &proto.JobSpec{}
	s.must((&admin.Migration{Path: "/hot", URI: t.TempDir()}).Prepare(ctx, s.c, migration))
	j, _ = api.RunJob(ctx, migration)
	expectReport("a migration", j, "open for writing")
	testenv.Until(t, "the mount is writable again", func() bool { return s.c.Mkdir(ctx, "/hot/e") == nil })

	_, err = log.WriteString(" TUESDAY")
	s.must(err)
	s.must(log.Close())
	_, err = api.RunJob(ctx, move)
	s.must(err)

	want := map[string]string{"/cold/d/log": "MONDAY TUESDAY", "/cold/d/new": "NEW", "/other/d/new": "NEW"}
	if got := s.onDisks(); !maps.Equal(got, want) {
		t.Errorf("the stores have %v, want %v", got, want)
	}
}
