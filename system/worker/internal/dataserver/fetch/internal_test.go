package fetch

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// TestFailedRunKinds checks that a fetch timeout becomes StoreUnavailable, other errors pass
// through, a closed fetcher returns Unavailable, and failed fetches are unregistered.
func TestFailedRunKinds(t *testing.T) {
	for _, test := range []struct {
		name   string
		closed bool
		err    error
		want   dfs.Kind
		word   string
	}{
		{"timeout", false, dfs.Errorf(dfs.DeadlineExceeded, "read", "o", "late"), dfs.StoreUnavailable, "within 3s"},
		{"canceled inside", false, dfs.Errorf(dfs.Canceled, "read", "o", "late"), dfs.StoreUnavailable, "within 3s"},
		{"under store error", false, dfs.Errorf(dfs.PermissionDenied, "read", "o", "no"), dfs.PermissionDenied, "no"},
		{"closing", true, dfs.Errorf(dfs.Canceled, "read", "o", "cut off"), dfs.Unavailable, "another worker"},
		{"closing overrides other errors", true, dfs.Errorf(dfs.PermissionDenied, "read", "o", "no"), dfs.Unavailable,
			"another worker"},
	} {
		v := hosttest.NewVirtual(1)
		err := v.Run(func() {
			f := New(v, Config{Timeout: 3 * time.Second})
			run := []*pageFetch{}

			f.mu.Lock()
			for i := range int64(3) {
				run = append(run, f.newPageFetch(pageKey{start: i}, i+1))
				run[i].addWaiter()
			}
			f.mu.Unlock()

			if test.closed {
				f.cancel()
			}

			f.failRun(run, test.err)
			for _, pf := range run {
				buffer, err := f.wait(t.Context(), pf)
				if buffer != nil || !dfs.IsKind(err, test.want) || !strings.Contains(err.Error(), test.word) {
					t.Errorf("%s: %v, want %v with %q", test.name, err, test.want, test.word)
				}
			}

			if n := f.InFlight(); n != 0 {
				t.Errorf("%s: %d fetches are left", test.name, n)
			}
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// TestReadFull checks that readFull handles short reads, returns Stale for a truncated object and
// passes other errors through.
func TestReadFull(t *testing.T) {
	f := New(hosttest.NewVirtual(1), Config{})
	m := &proto.FileRef{UfsPath: "dir/o", Length: 10}
	p := make([]byte, 10)
	if err := f.readFull(iotest.OneByteReader(strings.NewReader("0123456789rest")), p, m, 0); err != nil ||
		string(p) != "0123456789" {
		t.Errorf("read %q, %v", p, err)
	}

	for i, content := range []string{"", "012345678"} {
		err := f.readFull(strings.NewReader(content), p, m, 0)
		if !dfs.IsKind(err, dfs.Stale) || !strings.Contains(err.Error(), "forebay fs load") ||
			f.Counters.StaleReads.Load() != int64(i+1) {
			t.Errorf("%d bytes: %v, %d stale reads", len(content), err, f.Counters.StaleReads.Load())
		}
	}

	broken := dfs.Errorf(dfs.Unavailable, "read", "dir/o", "broken")
	err := f.readFull(io.MultiReader(strings.NewReader("01"), iotest.ErrReader(broken)), p, m, 0)
	if !dfs.IsKind(err, dfs.Unavailable) || !errors.Is(err, broken) || f.Counters.StaleReads.Load() != 2 {
		t.Errorf("a broken stream: %v", err)
	}
}

// TestRef checks that Ref rejects invalid references and converts valid ones.
func TestRef(t *testing.T) {
	const block = 4 * dfs.PageSizeBytes
	for name, m := range map[string]*proto.FileRef{
		"none": nil, "no block size": {Inode: 1, Version: 1, Length: 1},
		"a negative length":     {Inode: 1, Version: 1, Length: -1, BlockSize: block},
		"a negative block size": {Inode: 1, Version: 1, Length: 1, BlockSize: -block},
	} {
		if _, err := Ref(m); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%s: %v", name, err)
		}
	}

	r, err := Ref(&proto.FileRef{
		Inode: 7, Version: 3, Length: 5, BlockSize: block, Persisted: true, Pinned: true, UfsPath: "d/o",
	})
	want := blockstore.Ref{
		File: dfs.FileVersion{Inode: 7, Version: 3}, Length: 5, BlockSize: block, Persisted: true,
		Pinned: true, Name: "d/o",
	}
	if err != nil || *r != want {
		t.Errorf("%+v, %v", r, err)
	}
}
