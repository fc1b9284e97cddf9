package job

import (
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// TestStalled checks which jobs are reported as making no progress, and with which reason.
func TestStalled(t *testing.T) {
	fail := func(b *harness, _ **proto.JobTask) {
		if task := b.lease("x"); task != nil {
			b.report(&proto.ReportTaskRequest{
				Executor: "x", Job: task.Job, Task: task.Id, Done: true, Retry: true,
				Error: rpc.ErrorToProto(dfs.Errorf(dfs.Unavailable, "read", "/f", "the store is away")),
			})
		}
	}

	run := func(advances bool) func(*harness, **proto.JobTask) {
		counts := &proto.JobCounts{}
		return func(b *harness, task **proto.JobTask) {
			if *task == nil {
				*task = b.lease("x")
			}
			if advances {
				counts = &proto.JobCounts{Bytes: counts.Bytes + 1}
			}
			b.report(&proto.ReportTaskRequest{Executor: "x", Job: (*task).Job, Task: (*task).Id, Counts: counts})
		}
	}

	pause := func(b *harness, _ **proto.JobTask) { _, _ = b.Control(b.now, 1, proto.ControlJobRequest_PAUSE) }
	idle := func(*harness, **proto.JobTask) {}

	for name, c := range map[string]struct {
		step       func(*harness, **proto.JobTask)
		noExecutor bool
		after      time.Duration
		want       string
	}{
		"no executor":          {step: idle, noExecutor: true, after: 20 * time.Second, want: "no worker runs"},
		"failing":              {step: fail, after: 20 * time.Second, want: "the store is away"},
		"failing briefly":      {step: fail, after: 10 * time.Second},
		"silent":               {step: run(false), after: 2 * time.Minute, want: "its tasks are running"},
		"slow":                 {step: run(true), after: time.Hour},
		"waiting for its turn": {step: idle, after: time.Hour},
		"paused":               {step: pause, noExecutor: true, after: time.Hour},
	} {
		b := newHarness(t)
		b.submit("ann", 1)
		b.report(b.done("x", b.lease("x")))

		var task *proto.JobTask
		var got string
		for end := b.now.Add(c.after); b.now.Before(end); b.now = b.now.Add(WatchInterval) {
			c.step(b, &task)
			got = strings.Join(b.Stalled(b.now, !c.noExecutor, 10), "\n")
		}

		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
