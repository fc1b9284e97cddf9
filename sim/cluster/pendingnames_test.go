package cluster

import (
	"context"
	"errors"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// TestPersistStatusFollowsNames checks that PersistStatus finds a waiting file after a rename and
// through each hard link, and not after its removal. Operators rely on an empty result before
// shutting down.
func TestPersistStatusFollowsNames(t *testing.T) {
	b := newBed(t, 2, Config{Masters: 1, Workers: 2})
	b.step("write", func(ctx context.Context) (err error) {
		for _, p := range []dfs.Path{"/a/moved", "/a/removed", "/a/linked", "/ab/f"} {
			err = errors.Join(err, b.k.WriteFile(ctx, p, data(0), client.WithParents(), client.WithWriteType(dfs.WriteMustCache)))
		}
		return err
	})
	for _, w := range b.c.Workers { // keeps the files in the queue
		w.Pause()
	}
	b.step("persist", func(ctx context.Context) error {
		_, err := b.k.Persist(ctx, "/", true)
		return err
	})
	b.pending("sibling with the same prefix", b.k, "/a", [3]int{3})
	b.step("change", func(ctx context.Context) error {
		_, err := b.k.Link(ctx, "/a/linked", "/second")
		return errors.Join(err, b.k.Rename(ctx, "/a/moved", "/ab/moved"), b.k.Remove(ctx, "/a/removed", client.RemoveOptions{}))
	})
	b.pending("old directory", b.k, "/a", [3]int{1})
	b.pending("new directory", b.k, "/ab", [3]int{2})
	b.pending("through a hard link", b.k, "/second", [3]int{1})
	b.pending("each once", b.k, "/", [3]int{3})
}
