package store

import (
	"context"
	"testing"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// unverifiable loses the reply of each successful rename, and fails each Stat.
type unverifiable struct{ ufs.Store }

func (unverifiable) POSIX() {}

func (s unverifiable) Rename(ctx context.Context, from, to string, o ufs.RenameOptions) error {
	if err := s.Store.Rename(ctx, from, to, o); err != nil {
		return err
	}
	return dfs.Errorf(dfs.Unavailable, "rename", from, "the reply was lost")
}

func (unverifiable) Stat(_ context.Context, path string) (ufs.Entry, error) {
	return ufs.Entry{}, dfs.Errorf(dfs.Unavailable, "stat", path, "the store is down")
}

// TestUnverifiedRename checks that a rename whose retry finds no source, and whose target cannot be
// examined, does not return NotFound. That would claim that it had no effect.
func TestUnverifiedRename(t *testing.T) {
	w := world.New(1)
	defer w.Close()

	s, err := New(w, "store", Model{})
	if err == nil {
		err = s.Put("from", 1, 10)
	}
	if err != nil {
		t.Fatal(err)
	}

	onNode(t, w, s, func(n *world.Node, h ufs.Store) {
		retried := ufs.Retry(n, unverifiable{h}, ufs.RetryOptions{})
		err = retried.Rename(context.Background(), "from", "to", ufs.RenameOptions{})
	})
	if !dfs.IsKind(err, dfs.Unavailable) {
		t.Errorf("got %v, want Unavailable", err)
	}
}
