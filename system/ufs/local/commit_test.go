package local_test

import (
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/local"
	"github.com/forebay/forebay/system/ufs/ufstest"
)

// increment adds 1 to the number in the file "counter" by compare-and-swap, and reports whether it
// did.
func increment(t *testing.T, s ufs.Store) bool {
	r, err := s.Open(t.Context(), "counter", 0, 4)
	must(t, err)
	text := make([]byte, 4)
	_, err = r.Read(text)
	must(t, r.Close())
	if dfs.IsKind(err, dfs.Stale) { // On NFS, a replaced file cannot be read.
		return false
	}

	must(t, err)
	n, err := strconv.Atoi(string(text))
	must(t, err)

	w, err := s.Create(t.Context(), "counter", ufs.CreateOptions{})
	must(t, err)
	defer w.Abort()

	_, err = w.Write([]byte(strconv.Itoa(n + 1)))
	must(t, err)
	_, err = w.Commit(t.Context(), ufs.CommitOptions{If: ufs.Condition{Fingerprint: ufs.FingerprintOf(r)}})
	if err != nil && !dfs.IsKind(err, dfs.Stale) {
		t.Error(err)
	}
	return !dfs.IsKind(err, dfs.Stale)
}

// TestCompareAndSwap checks that concurrent stores on one directory lose no update, although all
// versions have the same size and follow each other quickly.
func TestCompareAndSwap(t *testing.T) { testenv.Virtual(t, testCompareAndSwap) }

func testCompareAndSwap(t *testing.T) {
	root := t.TempDir()
	ufstest.Put(t.Context(), t, open(t, root), "counter", []byte("1000"))

	var writers sync.WaitGroup
	clock := &tickingHost{Host: host.NewReal()}
	for i := range 4 {
		s, err := local.Open(clock, root, local.Options{})
		must(t, err)
		defer s.Close()

		if i%2 == 0 {
			local.DisableUnnamedFiles(s)
		}

		writers.Go(func() {
			for done := 0; done < 40; {
				if increment(t, s) {
					done++
				}
			}
		})
	}

	writers.Wait()
	left, _ := os.ReadDir(root)
	if got := string(ufstest.Get(t.Context(), t, open(t, root), "counter", 0, 10)); got != "1160" || len(left) != 1 {
		t.Errorf("the counter is %s, and the directory has %v", got, left)
	}
}

// TestCommitInheritsFromDirectory checks that a new file gets the group of a setgid directory above
// it, even if its parent does not exist yet.
func TestCommitInheritsFromDirectory(t *testing.T) {
	testenv.Virtual(t, testCommitInheritsFromDirectory)
}

func testCommitInheritsFromDirectory(t *testing.T) {
	testenv.NeedRoot(t)
	root := t.TempDir()
	shared := filepath.Join(root, "shared")
	must(t, os.Mkdir(shared, 0o755))
	must(t, os.Chown(shared, 0, 4321))
	must(t, syscall.Chmod(shared, 0o2775))

	if e := ufstest.Put(t.Context(), t, open(t, root), "shared/new/f", nil); e.Group != "4321" {
		t.Errorf("the file has the group %q", e.Group)
	}
}

// tickingHost has a clock that advances while code computes, as a real one does. Otherwise a file
// that reuses an inode would get the fingerprint of an earlier file.
type tickingHost struct {
	host.Host
	ticks atomic.Int64
}

func (h *tickingHost) Now() time.Time {
	return h.Host.Now().Add(time.Duration(h.ticks.Add(1)) * time.Microsecond)
}
