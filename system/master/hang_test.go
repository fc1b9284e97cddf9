package master

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// hang makes the store mem://hung block, without regard to contexts, as a dead NFS server does.
type hang struct {
	ended host.Event // nil before the hang
	stats bool       // Stat hangs too, and not only Mkdir
}

type hangingStore struct {
	ufs.Store
	*hang
}

func (h *hang) wait() {
	if h.ended != nil {
		_ = h.ended.Wait(context.Background())
	}
}

func (s hangingStore) Stat(ctx context.Context, path string) (ufs.Entry, error) {
	if s.stats {
		s.wait()
	}
	return s.Store.Stat(ctx, path)
}

func (s hangingStore) Mkdir(ctx context.Context, path string, a ufs.Attributes) error {
	s.wait()
	return s.Store.Mkdir(ctx, path, a)
}

func (h *hang) install(c *Config) {
	open := c.OpenStore
	c.HealthInterval = 30 * time.Second
	c.OpenStore = func(ctx context.Context, at dfs.Path, uri string, o map[string]string) (ufs.Store, error) {
		s, err := open(ctx, at, uri, o)
		if uri == "mem://hung" {
			s = hangingStore{s, h}
		}
		return s, err
	}
}

// TestForcedUnmount checks that a forced unmount does not wait for a mutation that hangs, and that
// the mutation cannot change the namespace afterwards.
func TestForcedUnmount(t *testing.T) {
	h := new(hang)
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://hung", false))
		r.must(opList("/m"))
		r.session = r.must(opSession(1)).Session
		h.ended = r.h.NewEvent()
		defer h.ended.Set()

		var mkdirErr error
		returned := r.h.NewEvent()
		mkdir := opMkdir("/m/d")
		r.seq++
		mkdir.Sequence = r.seq
		r.h.Go("mkdir", func() {
			mkdirErr = r.send(context.Background(), mkdir)
			returned.Set()
		})
		r.sleep(time.Second)

		began := r.h.Now()
		unmount := opUnmount("/m")
		unmount.GetUnmount().Force = true
		r.must(unmount)
		r.must(opMount("/m", "mem://other", false))
		if took := r.h.Now().Sub(began); took > time.Second || returned.IsSet() {
			t.Errorf("the store was replaced after %v; the mkdir has returned: %v", took, returned.IsSet())
		}

		h.ended.Set()
		_ = returned.Wait(context.Background())
		if _, err := r.do(opStat("/m/d")); mkdirErr == nil || !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("the mkdir returned %v, and a stat %v; want an error and NotFound", mkdirErr, err)
		}
	}, h.install)
}

// TestReportShowsHungStore checks that a report names a store for as long as it hangs, although no
// client uses it.
func TestReportShowsHungStore(t *testing.T) {
	h := &hang{stats: true}
	onVirtualTime(t, func(r *rig) {
		reported := func() bool {
			r.sleep(time.Minute)
			report, _ := r.m.Report(context.Background(), nil)
			return strings.Contains(strings.Join(report.GetProblems(), "\n"), "mem://hung")
		}

		r.must(opMount("/m", "mem://hung", false))
		before := reported()
		h.ended = r.h.NewEvent()
		during := reported()
		h.ended.Set()
		if after := reported(); before || !during || after {
			t.Errorf("reported before, during and after the hang: %v, %v, %v", before, during, after)
		}
	}, h.install)
}

// TestJobCallsWaitForAdmission checks that a user's call to the job service queues behind that
// user's earlier ones, and that an executor's report does not.
func TestJobCallsWaitForAdmission(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		ctx := context.Background()
		for range 200 {
			r.h.Go("busy", func() { _, _ = r.m.gate.Enter(ctx, overload.Request{User: jobQueuePrefix + "ana"}) })
		}
		r.sleep(time.Millisecond)

		_, err := r.jobs().Report(ctx, &proto.ReportTaskRequest{})
		if waiting := r.m.gate.Stats().Waiting; err != nil || waiting == 0 {
			t.Errorf("the report returned %v, with %d requests still waiting", err, waiting)
		}

		_, err = r.jobs().List(ctx, &proto.ListJobsRequest{Identity: &proto.Identity{User: "ana"}})
		if waiting := r.m.gate.Stats().Waiting; err != nil || waiting > 0 {
			t.Errorf("the listing returned %v, with %d requests still waiting", err, waiting)
		}
		r.sleep(time.Second) // The gate's goroutine ends.
	})
}
