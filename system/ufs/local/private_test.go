package local_test

import (
	"errors"
	"os"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/statedir"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/local"
)

// TestStateStaysInPlace checks that a store cannot make room for other state at a marked path.
func TestStateStaysInPlace(t *testing.T) { testenv.Virtual(t, testStateStaysInPlace) }

func testStateStaysInPlace(t *testing.T) {
	dir := t.TempDir()
	s, err := local.Open(host.NewReal(), dir, local.Options{})
	if err := errors.Join(err, os.MkdirAll(dir+"/a/b/state", 0o700), os.Symlink("a", dir+"/link")); err != nil {
		t.Fatal(err)
	}
	statedir.MarkTree(dir + "/link/b/state")

	for _, path := range []string{"a/b", "a", "link"} {
		if err := s.Rename(t.Context(), path, "moved", ufs.RenameOptions{}); !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("rename %s: %v", path, err)
		}
	}
}
