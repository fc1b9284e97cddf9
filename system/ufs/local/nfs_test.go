//go:build vm

package local_test

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/local"
	"github.com/forebay/forebay/system/ufs/mem"
	"github.com/forebay/forebay/system/ufs/ufstest"
)

// nfsDirs creates a directory on an NFS share, and returns its paths on two clients. $FOREBAY_NFS
// has their mount points, separated by a colon.
func nfsDirs(t *testing.T) (first, second string) {
	first, second, ok := strings.Cut(os.Getenv("FOREBAY_NFS"), ":")
	if !ok {
		testenv.Missing(t, "run make test-vm")
	}

	dir, err := os.MkdirTemp(first, "test-")
	must(t, err)
	return dir, filepath.Join(second, filepath.Base(dir))
}

// twoClients uses one NFS client for metadata, as a master does, and another for data, as a worker
// does.
type twoClients struct {
	*local.Store
	worker *local.Store
}

func (c twoClients) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	return c.worker.Open(ctx, path, offset, length)
}

func (c twoClients) Create(ctx context.Context, path string, o ufs.CreateOptions) (ufs.Writer, error) {
	return c.worker.Create(ctx, path, o)
}

// TestNFSConformance runs the conformance suite through two clients.
func TestNFSConformance(t *testing.T) {
	ufstest.Run(t, func(t *testing.T) ufs.Store {
		master, worker := nfsDirs(t)
		return twoClients{open(t, master), open(t, worker)}
	}, ufstest.Options{Model: func() ufs.Store { return mem.New(host.NewReal()) }})
}

// TestNFSSeesChangeInPlace checks that no operation trusts the attributes that its client has
// cached, after another client has appended to a file.
func TestNFSSeesChangeInPlace(t *testing.T) {
	ctx := t.Context()
	own, other := nfsDirs(t)
	s := open(t, own)
	appendOutside := func() (before ufs.Entry) {
		before = list(t, s, "")["f"]
		f, err := os.OpenFile(filepath.Join(other, "f"), os.O_WRONLY|os.O_APPEND, 0)
		must(t, err)
		_, err = f.WriteString("x")
		must(t, err)
		must(t, f.Close())
		return before
	}

	wantStale := func(what string, err error) {
		if !dfs.IsKind(err, dfs.Stale) {
			t.Fatalf("%s: %v, want Stale", what, err)
		}
	}

	ufstest.Put(ctx, t, s, "f", []byte("AB"))
	ufstest.Put(ctx, t, s, "g", nil)

	before := appendOutside()
	if e, err := s.Stat(ctx, "f"); err != nil || e.Size != before.Size+1 {
		t.Errorf("Stat has %d bytes after an append to %d: %v", e.Size, before.Size, err)
	}

	before = appendOutside()
	if e := list(t, s, "")["f"]; e.Size != before.Size+1 {
		t.Errorf("List has %d bytes after an append to %d", e.Size, before.Size)
	}

	r, err := s.Open(ctx, "f", 0, 2)
	must(t, err)
	_, err = r.Read(make([]byte, 1))
	must(t, err)
	appendOutside()
	_, err = r.Read(make([]byte, 1))
	wantStale("Read", err)
	must(t, r.Close())

	w, err := s.Create(ctx, "f", ufs.CreateOptions{})
	must(t, err)
	defer w.Abort()
	_, err = w.Commit(ctx, ufs.CommitOptions{If: ufs.Condition{Fingerprint: appendOutside().Fingerprint}})
	wantStale("Commit", err)

	before = appendOutside()
	wantStale("Rename", s.Rename(ctx, "g", "f", ufs.RenameOptions{IfReplaces: true, Replaces: before.Fingerprint}))
}

// TestNFSCompareAndSwap checks that two clients lose no update, and that each always finds the file
// while the other replaces it.
func TestNFSCompareAndSwap(t *testing.T) {
	first, second := nfsDirs(t)
	ufstest.Put(t.Context(), t, open(t, first), "counter", []byte("1000"))

	var writers sync.WaitGroup
	var conflicts atomic.Int64
	for _, dir := range []string{first, second} {
		s := ufs.Retry(host.NewReal(), open(t, dir), ufs.RetryOptions{})
		writers.Go(func() {
			for range 40 {
				for !increment(t, s) {
					conflicts.Add(1)
				}
			}
		})
	}
	writers.Wait()

	got := string(ufstest.Get(t.Context(), t, open(t, first), "counter", 0, 10))
	if got != "1080" || conflicts.Load() == 0 {
		t.Errorf("the counter is %s after %d conflicts", got, conflicts.Load())
	}
}

// TestNFSRemovedOpenFile checks that a file that another client has removed, but still has open, is
// neither listed nor destroyed.
func TestNFSRemovedOpenFile(t *testing.T) {
	own, other := nfsDirs(t)
	s := open(t, own)
	ufstest.Put(t.Context(), t, s, "d/f", []byte("data"))
	f, err := os.Open(filepath.Join(other, "d/f"))
	must(t, err)
	must(t, os.Remove(f.Name()))

	if entries := list(t, s, "d"); len(entries) > 0 {
		t.Errorf("listed %v", entries)
	}
	if err := s.Remove(t.Context(), "d"); !dfs.IsKind(err, dfs.NotEmpty) || !strings.Contains(err.Error(), ".nfs") {
		t.Errorf("removing the directory: %v", err)
	}
	if data, err := io.ReadAll(f); string(data) != "data" {
		t.Errorf("read %q: %v", data, err)
	}

	must(t, f.Close())
	must(t, s.Remove(t.Context(), "d"))
}
