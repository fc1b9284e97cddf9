package master

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/internal/coherence"
	"github.com/forebay/forebay/system/proto"
)

// deposedJournal is a journal whose leadership checks fail while *now is set.
type deposedJournal struct {
	journal.Journal
	now *bool
}

func (d deposedJournal) VerifyLeader(ctx context.Context) error {
	if *d.now {
		return dfs.Errorf(dfs.NotLeader, "verify leader", "", "another leads")
	}
	return d.Journal.VerifyLeader(ctx)
}

// TestLeasedReads checks that a batch skips the leadership check only if the client sent every read
// in it while holding a valid lease on its callback stream.
func TestLeasedReads(t *testing.T) {
	type ops = []*proto.Operation
	ask := func(path string, streamID uint64, leased bool) *proto.Operation {
		return &proto.Operation{
			Kind: &proto.Operation_GetStatus{
				GetStatus: &proto.GetStatus{Path: path, StreamId: streamID, Leased: leased},
			},
		}
	}

	for name, c := range map[string]struct {
		batch    func(r *rig, w *cachingClient) ops
		answered bool
	}{
		"leased": {func(_ *rig, w *cachingClient) ops {
			return ops{ask("/f", w.id, true), ask("/", w.id, true)}
		}, true},
		"absent":               {func(_ *rig, w *cachingClient) ops { return ops{ask("/none", w.id, true)} }, true},
		"not marked as leased": {func(_ *rig, w *cachingClient) ops { return ops{ask("/f", w.id, false)} }, false},
		"no stream":            {func(*rig, *cachingClient) ops { return ops{ask("/f", 0, true)} }, false},
		"another stream":       {func(_ *rig, w *cachingClient) ops { return ops{ask("/f", w.id+2, true)} }, false},
		"batched with a listing": {func(_ *rig, w *cachingClient) ops {
			return ops{ask("/f", w.id, true), opList("/")}
		}, false},
		"batched with another stream": {func(_ *rig, w *cachingClient) ops {
			return ops{ask("/f", w.id, true), ask("/f", w.id+2, true)}
		}, false},
		"lease expired": {func(r *rig, w *cachingClient) ops {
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
			r.createFiles(nil, "/f")
			w := r.openStream(0)
			w.renew(1)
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
				return deposedJournal{j, &cutOff}, err
			}
		})
	}
}
