package leadership

import (
	"context"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// countingJournal is a journal that counts leadership checks, and fails them once cutOff is set.
type countingJournal struct {
	journal.Journal
	cutOff bool
	checks int
}

func (w *countingJournal) CommitIndex() uint64 { return 0 }

func (w *countingJournal) VerifyLeader(context.Context) error {
	w.checks++
	if w.cutOff {
		return dfs.Errorf(dfs.NotLeader, "verify leader", "", "another leads")
	}
	return nil
}

// TestConsistency checks that, on a leader that has lost its quorum, linearizable reads fail at
// once, and stale reads succeed.
func TestConsistency(t *testing.T) {
	h := hosttest.NewVirtual(1)
	err := h.Run(func() {
		store, _ := inodestore.OpenHeap(h, "")
		state, _ := namespace.NewStateMachine(h, store)
		w := &countingJournal{}
		ctx := context.Background()
		r := NewReadIndex(h, w, state)
		read := func(when string, c proto.Consistency, refused bool) {
			if err := r.Await(ctx, c); dfs.IsKind(err, dfs.NotLeader) != refused || (!refused && err != nil) {
				t.Errorf("a %v read %s: %v", c, when, err)
			}
		}

		read("with a quorum", proto.Consistency_LINEARIZABLE, false)
		read("with a quorum", proto.Consistency_STALE, false)
		if w.checks != 1 {
			t.Errorf("%d checks, want 1", w.checks)
		}

		w.cutOff = true
		read("without a quorum", proto.Consistency_LINEARIZABLE, true)
		read("without a quorum", proto.Consistency(9), true)
		read("without a quorum", proto.Consistency_STALE, false)
	})
	if err != nil {
		t.Error(err)
	}
}
