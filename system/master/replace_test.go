package master

import (
	"context"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// lossyRemover applies the removal of one path and then reports an error.
type lossyRemover struct {
	ufs.Store
	path string
}

func (s lossyRemover) Remove(ctx context.Context, path string) error {
	if err := s.Store.Remove(ctx, path); err != nil || path != s.path {
		return err
	}
	return dfs.Errorf(dfs.Unavailable, "remove", path, "the reply was lost")
}

// TestFailedRenameKeepsItsTarget renames an unpersisted file over a persisted one while the under
// store's reply to a removal is lost. It checks that the target exists afterwards, whether or not
// the rename succeeded. Simulator seed 661 found this bug.
func TestFailedRenameKeepsItsTarget(t *testing.T) {
	for _, lost := range []string{"source", "target"} {
		testenv.RunVirtual(t, lost, func(t *testing.T) {
			r := newRig(t, func(c *Config) {
				open := c.OpenStore
				c.OpenStore = func(
					ctx context.Context, at dfs.Path, uri string, o map[string]string,
				) (ufs.Store, error) {
					inner, err := open(ctx, at, uri, o)
					return lossyRemover{inner, lost}, err
				}
			})

			r.session = r.must(opSession(3)).Session
			r.must(opMount("/m", "mem://a", false))
			r.mustPut("/m/target", "THROUGH")
			r.mustPut("/m/source", "THROUGH")
			r.mustPut("/m/source", "MUST_CACHE")
			_, renameErr := r.do(opRename("/m/source", "/m/target"))
			if _, err := r.do(opStatNow("/m/target")); err != nil {
				t.Errorf("after a rename that returned %v: %v", renameErr, err)
			}
		})
	}
}

// lossyRenamer applies renames and then reports an error.
type lossyRenamer struct{ ufs.Store }

func (s lossyRenamer) Unwrap() ufs.Store { return s.Store }

func (s lossyRenamer) Rename(ctx context.Context, from, to string, o ufs.RenameOptions) error {
	if err := s.Store.Rename(ctx, from, to, o); err != nil {
		return err
	}
	return dfs.Errorf(dfs.UnderStore, "rename", from, "the reply was lost")
}

// TestAppliedDirectoryRenameSucceeds checks that a directory rename succeeds if the under store
// applied it but the reply was lost. If the master reported a failure, unpersisted files would stay
// at the old path while their older versions in the store had moved. Simulator seed 3279 found this
// bug.
func TestAppliedDirectoryRenameSucceeds(t *testing.T) {
	testenv.Virtual(t, testAppliedDirectoryRenameSucceeds)
}

func testAppliedDirectoryRenameSucceeds(t *testing.T) {
	r := newRig(t, func(c *Config) {
		open := c.OpenStore
		c.OpenStore = func(ctx context.Context, at dfs.Path, uri string, o map[string]string) (ufs.Store, error) {
			inner, err := open(ctx, at, uri, o)
			return ufs.Retry(c.Host, lossyRenamer{inner}, ufs.RetryOptions{}), err
		}
	})

	r.session = r.must(opSession(3)).Session
	r.must(opMount("/m", "mem://a", false))
	r.must(opMkdir("/m/d"))
	r.mustPut("/m/d/f", "THROUGH")
	r.must(opRename("/m/d", "/m/e"))
	r.must(opStat("/m/e/f"))
}
