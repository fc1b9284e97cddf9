package cluster

import (
	"context"
	"errors"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// TestPersistStatusFollowsNames: a file that waits is found where it is now, by each of its names, and no longer once it is removed.
// An empty answer tells people that they may switch off.
func TestPersistStatusFollowsNames(t *testing.T) {
	b := newBed(t, 2, Config{Masters: 1, Workers: 2})
	b.step("write", func(ctx context.Context) (err error) {
		for _, p := range []dfs.Path{"/a/moved", "/a/removed", "/a/linked", "/ab/f"} {
			err = errors.Join(err, b.k.WriteFile(ctx, p, data(0), client.WithParents(), client.WithWriteType(dfs.WriteMustCache)))
		}
		return err
	})
	for _, w := range b.c.Workers { // so that nothing leaves the queue by itself
		w.Pause()
	}
	b.step("persist", func(ctx context.Context) error {
		_, err := b.k.Persist(ctx, "/", true)
		return err
	})
	b.pending("beside a name that begins alike", b.k, "/a", [3]int{3})
	b.step("change", func(ctx context.Context) error {
		_, err := b.k.Link(ctx, "/a/linked", "/second")
		return errors.Join(err, b.k.Rename(ctx, "/a/moved", "/ab/moved"), b.k.Remove(ctx, "/a/removed", client.RemoveOptions{}))
	})
	b.pending("where they were", b.k, "/a", [3]int{1})
	b.pending("where one went", b.k, "/ab", [3]int{2})
	b.pending("by a second name", b.k, "/second", [3]int{1})
	b.pending("each once", b.k, "/", [3]int{3})
}
