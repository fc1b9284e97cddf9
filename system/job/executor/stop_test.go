package executor_test

import (
	"testing"

	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/job/executor"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestStoppedWorkIsNotDone checks that the final report of a stopped executor does not count
// abandoned files as done.
func TestStoppedWorkIsNotDone(t *testing.T) { testenv.Virtual(t, testStoppedWorkIsNotDone) }

func testStoppedWorkIsNotDone(t *testing.T) {
	c := connect(t)
	if err := c.WriteFile(t.Context(), "/file", []byte("x")); err != nil {
		t.Fatal(err)
	}

	for _, spec := range []*proto.JobSpec{
		{Kind: job.Load, Paths: []string{"/file"}}, {Kind: job.Copy, Paths: []string{"/file"}, Target: "/copy"},
		{Kind: job.Move, Paths: []string{"/file"}, Target: "/moved"}, {Kind: job.Free, Paths: []string{"/file"}},
	} {
		r := executor.TryStopped(t.Context(), c, spec)
		if !r.Done || r.Error == nil || !r.Retry || r.Counts.Done != 0 || r.Counts.Failed != 0 {
			t.Errorf("%s: final report = %v, want a retryable error and no counted files", spec.Kind, r)
		}
	}

	if there, err := c.Exists(t.Context(), "/file"); !there || err != nil {
		t.Errorf("Exists(/file) = %v, %v; want true", there, err)
	}
}
