package master

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/coherence"
	"github.com/forebay/forebay/system/proto"
)

// deposed is a journal whose leadership checks fail while *now is set.
type deposed struct {
	journal.Journal
	now *bool
}

func (d deposed) VerifyLeader(ctx context.Context) error {
	if *d.now {
		return dfs.Errorf(dfs.NotLeader, "verify leader", "", "another leads")
	}
	return d.Journal.VerifyLeader(ctx)
}

// TestLeasedReads checks that a batch skips the leadership check only if all of its reads were sent
// under a valid stream lease.
func TestLeasedReads(t *testing.T) {
	type ops = []*proto.Operation
	ask := func(path string, watch uint64, leased bool) *proto.Operation {
		return &proto.Operation{
			Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Path: path, StreamId: watch, Leased: leased}},
		}
	}
	for name, c := range map[string]struct {
		batch    func(r *rig, w *cachingClient) ops
		answered bool
	}{
		"leased": {func(_ *rig, w *cachingClient) ops {
			return ops{ask("/f", w.id, true), ask("/", w.id, true)}
		}, true},
		"absent":        {func(_ *rig, w *cachingClient) ops { return ops{ask("/none", w.id, true)} }, true},
		"not said":      {func(_ *rig, w *cachingClient) ops { return ops{ask("/f", w.id, false)} }, false},
		"no watch":      {func(*rig, *cachingClient) ops { return ops{ask("/f", 0, true)} }, false},
		"another's":     {func(_ *rig, w *cachingClient) ops { return ops{ask("/f", w.id+2, true)} }, false},
		"beside a list": {func(_ *rig, w *cachingClient) ops { return ops{ask("/f", w.id, true), opList("/")} }, false},
		"beside others": {func(_ *rig, w *cachingClient) ops {
			return ops{ask("/f", w.id, true), ask("/f", w.id+2, true)}
		}, false},
		"run out": {func(r *rig, w *cachingClient) ops {
			r.sleep(2 * coherence.StreamLease)
			return ops{ask("/f", w.id, true)}
		}, false},
		"ended": {func(r *rig, w *cachingClient) ops {
			w.cancel()
			r.sleep(time.Millisecond)
			return ops{ask("/f", w.id, true)}
		}, false},
	} {
		cutOff := false
		onVirtualTime(t, func(r *rig) {
			r.files(nil, "/f")
			w := r.openStream(0)
			w.lease(1)
			cutOff = true
			for _, res := range r.batch(c.batch(r, w)...) {
				if refused := dfs.Kind(res.Error.GetKind()) == dfs.NotLeader; refused == c.answered {
					t.Errorf("%s: %v", name, res)
				}
			}
			w.cancel()
		}, func(c *Config) {
			open := c.OpenJournal
			c.OpenJournal = func(sm journal.StateMachine) (journal.Journal, error) {
				j, err := open(sm)
				return deposed{j, &cutOff}, err
			}
		})
	}
}
