package ufs_test

import (
	"context"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
	"github.com/forebay/forebay/system/ufs/ufstest"
)

// recreatingStore loses the reply to its first rename. Another program then creates the source
// again.
type recreatingStore struct {
	ufs.Store
	t    *testing.T
	done bool
}

func (*recreatingStore) POSIX() {}

func (s *recreatingStore) Rename(ctx context.Context, from, to string, o ufs.RenameOptions) error {
	if err := s.Store.Rename(ctx, from, to, o); err != nil || s.done {
		return err
	}
	s.done = true
	ufstest.Put(ctx, s.t, s.Store, from, []byte("them"))
	return dfs.Errorf(dfs.Unavailable, "rename", from, "the reply was lost")
}

// TestRetriedRenameSparesNewSource checks that a retry does not move another program's file over
// the one that the first attempt has moved.
func TestRetriedRenameSparesNewSource(t *testing.T) {
	testenv.Virtual(t, testRetriedRenameSparesNewSource)
}

func testRetriedRenameSparesNewSource(t *testing.T) {
	h := host.NewReal()
	ctx := t.Context()
	inner := new(mem.Space).Open(h, "a")
	source := ufstest.Put(ctx, t, inner, "from", []byte("ours"))
	s := ufs.Retry(h, &recreatingStore{Store: inner, t: t}, ufs.RetryOptions{})
	if err := s.Rename(ctx, "from", "to", ufs.RenameOptions{Source: source}); err != nil {
		t.Fatal(err)
	}

	for path, want := range map[string]string{"from": "them", "to": "ours"} {
		if got := string(ufstest.Get(ctx, t, inner, path, 0, 10)); got != want {
			t.Errorf("%s holds %q, want %q", path, got, want)
		}
	}
}
