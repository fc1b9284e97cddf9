//go:build linux

package blockstore_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/statedir"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// stage writes the test data of r to path, and returns its checksums.
func stage(t *testing.T, path string, r *blockstore.Ref) *blockstore.Checksums {
	t.Helper()
	data := content(r.File.Inode, 0, r.Length)
	must(t, os.WriteFile(path, data, 0o600))

	sums := new(blockstore.Checksums)
	for at := int64(0); at < r.Length; at += mib {
		sums.Add(at, data[at:min(at+mib, r.Length)])
	}
	return sums
}

func takeOver(t *testing.T, s *blockstore.Store, r *blockstore.Ref, path string, sums *blockstore.Checksums) error {
	t.Helper()
	w, err := s.NewWriter(*r)
	must(t, err)
	defer w.Abort()

	if err := w.TakeOver(t.Context(), path, sums); err != nil {
		return err
	}
	_, err = w.Commit(t.Context(), true)
	return err
}

// TestTakeOver checks that a staging file is cached as far as it fits, also after a restart.
func TestTakeOver(t *testing.T) { testenv.Virtual(t, testTakeOver) }

func testTakeOver(t *testing.T) {
	for length, wantPages := range map[int64]int{5*mib + 1: 6, 30 * mib: 10} {
		c := tiers(11)
		staging := t.TempDir()
		c.Tiers[0].Dir = t.TempDir()
		c.Tiers[0].High = 1
		statedir.MarkFiles(staging)
		s, err := blockstore.Open(t.Context(), host.NewReal(), c)
		must(t, err)

		r := ref(1, length, 2*mib)
		path := filepath.Join(staging, "forebay-a.staged")
		must(t, takeOver(t, s, r, path, stage(t, path, r)))
		if _, err := os.Stat(path); !os.IsNotExist(err) {
			t.Errorf("the staging file is still there: %v", err)
		}

		s.Close()
		if pages := readable(t, open(t, host.NewReal(), c), r); pages != wantPages {
			t.Errorf("of %d bytes, %d pages are cached, want %d", length, pages, wantPages)
		}
	}
}

// TestTakeOverRefusals checks that a worker neither reads nor moves files other than staging files.
func TestTakeOverRefusals(t *testing.T) { testenv.Virtual(t, testTakeOverRefusals) }

func testTakeOverRefusals(t *testing.T) {
	c := tiers(11)
	staging := t.TempDir()
	other := t.TempDir()
	c.Tiers[0].Dir = t.TempDir()
	statedir.MarkFiles(staging)
	s := open(t, host.NewReal(), c)
	r := ref(1, 3*mib, mib)

	secret, unmarked := filepath.Join(staging, "secret"), filepath.Join(other, "forebay-a.staged")
	symlink, hardLink := filepath.Join(staging, "forebay-b.staged"), filepath.Join(staging, "forebay-c.staged")
	sums := stage(t, secret, r)
	stage(t, unmarked, r)
	stage(t, secret+"2", r)
	must(t, os.Symlink(secret, symlink))
	must(t, os.Link(secret+"2", hardLink))

	for _, path := range []string{secret, unmarked, symlink, hardLink} {
		_, openErr := s.OpenStagingFile(path)
		for _, err := range []error{openErr, takeOver(t, s, r, path, sums)} {
			if !dfs.IsKind(err, dfs.UnsupportedFeature) {
				t.Errorf("%s: %v", path, err)
			}
		}
	}
}
