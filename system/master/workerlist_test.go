package master

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/proto"
)

// TestListWorkersPlacement checks that ListWorkers omits the placement (the worker list that
// clients use to choose workers) if the caller already has the current version. It also checks that
// batch replies carry that version once SafeStart has passed.
func TestListWorkersPlacement(t *testing.T) { onVirtualTime(t, testListWorkersPlacement) }

func testListWorkersPlacement(r *rig) {
	t := r.t
	ask := func(op *proto.ListWorkers) *proto.Result {
		t.Helper()
		return r.must(&proto.Operation{Kind: &proto.Operation_ListWorkers{ListWorkers: op}})
	}
	r.m.workers.Begin(&proto.WorkerInfo{Id: "w1", Address: "a:1"}, nil, r.h.Now())
	first := ask(&proto.ListWorkers{Placement: true})
	if len(first.Placement) == 0 || len(first.Workers) != 0 || first.WorkersVersion == 0 {
		t.Fatalf("%v", first)
	}

	if same := ask(&proto.ListWorkers{Placement: true, KnownVersion: first.WorkersVersion}); same.Placement != nil ||
		same.WorkersVersion != first.WorkersVersion {
		t.Errorf("unchanged: %v", same)
	}

	// Until SafeStart has passed, the worker list is marked partial, and batch replies omit its
	// version.
	l := r.m.leader.Load()
	for age, young := range map[time.Duration]bool{0: true, r.m.cfg.SafeStart + time.Second: false} {
		l.Began = r.h.Now().Add(-age)
		placement := ask(&proto.ListWorkers{Placement: true})
		batch := r.m.execute(t.Context(), &proto.OperationBatch{})
		if placement.WorkersPartial != young || placement.WorkersVersion != first.WorkersVersion ||
			(batch.WorkersVersion == 0) != young {
			t.Errorf("after %v: partial %v, version %x, batch reply has %x",
				age, placement.WorkersPartial, placement.WorkersVersion, batch.WorkersVersion)
		}

		if !young && batch.WorkersVersion != first.WorkersVersion {
			t.Errorf("the batch reply has version %x, the placement has %x", batch.WorkersVersion, first.WorkersVersion)
		}
	}

	r.m.workers.Begin(&proto.WorkerInfo{Id: "w2", Address: "a:2"}, nil, r.h.Now())
	if next := ask(&proto.ListWorkers{Placement: true, KnownVersion: first.WorkersVersion}); len(
		next.Placement) <= len(first.Placement) || next.WorkersVersion == first.WorkersVersion {
		t.Errorf("changed: %v", next)
	}
	if all := ask(&proto.ListWorkers{}); len(all.Workers) != 2 || all.Placement != nil {
		t.Errorf("all: %v", all)
	}
}
