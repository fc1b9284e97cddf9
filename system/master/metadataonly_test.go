package master

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// lossyStore is a store that counts renames and removals, and can lose the reply to one rename.
type lossyStore struct {
	ufs.Store
	changes *int
	lose    *bool
}

func (s *lossyStore) Unwrap() ufs.Store { return s.Store }

func (s *lossyStore) Rename(ctx context.Context, from, to string, o ufs.RenameOptions) error {
	*s.changes++
	err := s.Store.Rename(ctx, from, to, o)
	if *s.lose {
		*s.lose = false
		return dfs.Errorf(dfs.Unavailable, "rename", from, "the connection was lost")
	}
	return err
}

func (s *lossyStore) Remove(ctx context.Context, path string) error {
	*s.changes++
	return s.Store.Remove(ctx, path)
}

// TestNewFilesNeedNoStore checks that renaming, replacing or removing a file involves the under
// store only if the store may have it.
func TestNewFilesNeedNoStore(t *testing.T) {
	var changes int
	var lose bool
	counted := func(c *Config) {
		open := c.OpenStore
		c.OpenStore = func(ctx context.Context, at dfs.Path, uri string, o map[string]string) (ufs.Store, error) {
			inner, err := open(ctx, at, uri, o)
			return ufs.Retry(c.Host, &lossyStore{inner, &changes, &lose}, ufs.RetryOptions{Attempts: 1}), err
		}
	}

	for name, c := range map[string]struct {
		before func(r *rig, lease uint64) // runs after /m/f is written to w1
		needed bool
	}{
		"new": {func(*rig, uint64) {}, false},
		"renamed before": {func(r *rig, _ uint64) {
			r.must(opRename("/m/f", "/m/e"))
			r.must(opRename("/m/e", "/m/f"))
		}, false},
		"persisted": {func(r *rig, lease uint64) { r.persist("w1", lease) }, true},
		"publish indeterminate": {func(r *rig, lease uint64) {
			lose = true
			r.persist("w1", lease)
		}, true},
		"publish indeterminate before a failover": {func(r *rig, lease uint64) {
			lose = true
			r.persist("w1", lease)
			r.newEpoch()
			r.until("the master leads", r.m.Serving)
		}, true},
	} {
		for _, op := range []*proto.Operation{
			opRename("/m/f", "/m/g"), opRename("/m/new", "/m/f"), opRemove("/m/f", false),
		} {
			t.Run(name, func(t *testing.T) {
				onVirtualTime(t, func(r *rig) {
					r.must(opMount("/m", "mem://a", false))
					lease := r.registerWorker("w1", nil)
					r.writeAsync("/m/f", "w1", 4)
					c.before(r, lease)
					r.writeAsync("/m/new", "w1", 4)
					changes = 0
					r.must(&proto.Operation{Kind: op.Kind})
					if changes > 0 != c.needed {
						t.Errorf("%v: %d changes of the store", op, changes)
					}
					if there := r.inStore("f"); there != "nothing" {
						t.Errorf("%v: the store has a %s at the path", op, there)
					}
				}, counted)
			})
		}
	}
}

// persist makes a worker execute its PERSIST commands and report the results.
func (r *rig) persist(worker string, lease uint64) {
	r.t.Helper()
	r.sleep(time.Second)
	for _, c := range r.commands(worker, lease, proto.WorkerCommand_PERSIST) {
		r.heartbeat(&proto.HeartbeatRequest{Worker: worker, Lease: lease, Persisted: r.runPersist(c, "data")})
	}
	r.sleep(100 * time.Millisecond)
}
