//go:build e2e

package node

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestFullTargetJob checks that a copy job to a full under store fails with a message that says to
// free space, and that resubmitting it succeeds once there is space.
func TestFullTargetJob(t *testing.T) {
	c, cl := start(t, 1, 1)
	small := filepath.Join(c.Dir, "small")
	if err := os.Mkdir(small, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("tmpfs", small, "tmpfs", 0, "size=256k"); err != nil {
		testenv.Missing(t, "cannot mount a tmpfs: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(small, syscall.MNT_DETACH) })

	underFiles(t, c, "data", 50, 10_000)
	if err := admin.For(cl).Mount(t.Context(), admin.Mount{Path: "/small", URI: small}); err != nil {
		t.Fatal(err)
	}

	spec := &proto.JobSpec{Kind: job.Copy, Paths: []string{"/data"}, Target: "/small/data", Delete: true}
	j := await(t, cl, submit(t, cl, spec).Id)
	if j.State != proto.JobState_JOB_FAILED || j.Counts.Done == 0 ||
		!strings.Contains(j.Reason, "the target is full: free some space") {
		t.Errorf("the job ended as %v", j)
	}

	if err := syscall.Mount("tmpfs", small, "tmpfs", syscall.MS_REMOUNT, "size=10m"); err != nil {
		t.Fatal(err)
	}

	before := j.Counts.Done
	j = await(t, cl, submit(t, cl, spec).Id)
	if j.State != proto.JobState_JOB_DONE || j.Counts.Done != 50 || j.Counts.Unchanged < before-16 ||
		j.Counts.Unchanged == 50 {
		// The tolerance of 16 allows for files that the first job copied but had not yet marked as
		// complete.
		t.Errorf("with space the job ended as %v, after one that copied %d", j, before)
	}
}

// TestLargeAttributesAtOnce checks that concurrent mutations that together exceed one journal entry
// do not cause a leader election.
func TestLargeAttributesAtOnce(t *testing.T) { testenv.Virtual(t, testLargeAttributesAtOnce) }

func testLargeAttributesAtOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	c, cl := start(t, 1, 1)
	const files = 400
	value := make([]byte, 60<<10)

	term := func() uint64 {
		q, err := c.masters[0].master.Membership(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		return q.Term
	}

	before := term()
	failed := make(chan error, files)
	for i := range files {
		go func() {
			p := dfs.Path(fmt.Sprint("/f", i))
			err := cl.WriteFile(t.Context(), string(p), nil, client.WithWriteType(dfs.WriteMustCache))
			for n := 0; n < 4 && err == nil; n++ {
				err = cl.SetXattr(t.Context(), string(p), fmt.Sprint("user.", n), value, client.XattrAny)
			}
			failed <- err
		}()
	}

	for range files {
		if err := <-failed; err != nil {
			t.Error(err)
		}
	}

	// The client sends only a few such values at a time. Other clients need not.
	var changes []*proto.Operation
	for i := range uint64(100) {
		changes = append(changes, &proto.Operation{Sequence: i + 1, Kind: &proto.Operation_SetXattr{
			SetXattr: &proto.SetXattr{Path: fmt.Sprint("/f", i), Name: "user.0", Value: value[1:]},
		}})
	}

	execute := openBatchSession(t, c)
	for _, result := range execute(changes...) {
		if result.Error != nil {
			t.Error(result.Error)
		}
	}

	if now := term(); now != before {
		t.Errorf("the term is %d, was %d", now, before)
	}
}

func TestLargeJobList(t *testing.T) { testenv.Virtual(t, testLargeJobList) }

func testLargeJobList(t *testing.T) {
	_, cl := start(t, 1, 1)
	ctx := t.Context()
	var paths []string
	for i := range 32 {
		paths = append(paths, fmt.Sprintf("/%d*", i)+strings.Repeat("/"+strings.Repeat("x", 250), 30))
	}

	const jobs = 40
	operator := admin.For(cl)
	for range jobs {
		j, err := operator.SubmitJob(ctx, &proto.JobSpec{Kind: job.Load, Paths: paths})
		if err != nil {
			t.Fatal(err)
		}
		_, _ = operator.ControlJob(ctx, j.Id, proto.ControlJobRequest_CANCEL) // It may have ended already.
	}

	testenv.Until(t, "all jobs are listed as ended", func() bool {
		listed := 0
		for _, err := range operator.Jobs(ctx, true) {
			if err != nil {
				t.Fatal(err)
			}
			listed++
		}
		return listed == jobs
	})
}
