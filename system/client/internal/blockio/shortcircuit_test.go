package blockio

import (
	"bytes"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/host"
)

type testExtent struct {
	*localExtent
	file vfs.File
}

func (e testExtent) read(p []byte, offset int64) (int, error) {
	return e.localExtent.read(e.file, p, offset)
}

// newTestExtent creates a file of n bytes, and returns an extent that starts at from, and the
// file's content.
func newTestExtent(t *testing.T, fs vfs.FS, from, n, chunk int) (testExtent, []byte) {
	t.Helper()
	all := make([]byte, n)
	for i := range all {
		all[i] = byte(i*7 + i>>8)
	}

	f, err := fs.Create("part", vfs.WriteCategoryUnspecified)
	if err == nil {
		_, err = f.Write(bytes.Clone(all))
	}
	if err == nil {
		err = f.Close()
	}
	if err == nil {
		f, err = fs.Open("part")
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })

	part := testExtent{&localExtent{from: int64(from), to: int64(n), chunkBytes: int64(chunk)}, f}
	for at := from; at < n; at += chunk {
		part.checksums = append(part.checksums, crc32.Checksum(all[at:min(at+chunk, n)], castagnoli))
	}
	return part, all
}

// TestLocalPartReads checks that reads at any offset and length return correct bytes.
func TestLocalPartReads(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 8))
	for _, n := range []int{1, 63, 64, 65, 640, 1001} {
		part, all := newTestExtent(t, vfs.NewMem(), 0, n, 64)
		for range 300 {
			offset := r.IntN(n)
			p := make([]byte, 1+r.IntN(n+100))
			got, err := part.read(p, int64(offset))
			if err != nil || got < 1 || offset+got > n || !bytes.Equal(p[:got], all[offset:offset+got]) {
				t.Fatalf("%d of %d bytes at %d of %d: %v", got, len(p), offset, n, err)
			}
		}
	}

	part, all := newTestExtent(t, vfs.NewMem(), 128, 300, 64)
	p := make([]byte, 200)
	if got, err := part.read(p, 192); err != nil || got != 108 || !bytes.Equal(p[:got], all[192:]) {
		t.Errorf("extent with a nonzero start: read = %d, %v; want 108 correct bytes", got, err)
	}
}

// TestLocalPartChanged checks that only reads that touch a corrupt or missing chunk fail.
func TestLocalPartChanged(t *testing.T) {
	fs := vfs.NewMem()
	part, _ := newTestExtent(t, fs, 0, 640, 64)
	f, err := fs.OpenReadWrite("part", vfs.WriteCategoryUnspecified)
	if err == nil {
		_, err = f.WriteAt([]byte{0xEE}, 130)
	}
	if err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		offset int64
		size   int
		bad    bool
	}{{0, 128, false}, {0, 192, true}, {128, 64, true}, {190, 1, true}, {192, 400, false}} {
		if _, err := part.read(make([]byte, tt.size), tt.offset); (err != nil) != tt.bad {
			t.Errorf("%d bytes at %d: %v", tt.size, tt.offset, err)
		}
	}

	part.to, part.checksums = 1280, append(part.checksums, part.checksums...)
	if _, err := part.read(make([]byte, 64), 640); err == nil {
		t.Error("a read past the end of the file succeeded")
	}
}

// refusing is a host on which descriptor passing always fails.
type refusing struct {
	*host.Real
	err   error
	now   time.Time
	asked int
}

func (r *refusing) Now() time.Time { return r.now }

func (r *refusing) OpenWithToken(string, []byte) (host.ReadOnlyFile, error) {
	r.asked++
	return nil, r.err
}

// TestStalledFDServer checks that a timeout suspends descriptor passing for a minute, and that
// other errors do not.
func TestStalledFDServer(t *testing.T) {
	for err, want := range map[error]int{os.ErrDeadlineExceeded: 2, os.ErrNotExist: 100} {
		h := &refusing{err: err}
		c := &engine{Conn: &session.Conn{Host: h}, shortCircuit: newShortCircuit(&session.Conn{Host: h})}
		for range 100 {
			if _, err := c.openWithToken("f", nil); err == nil {
				t.Fatal("openWithToken succeeded, want an error")
			}
			h.now = h.now.Add(time.Second)
		}

		if h.asked != want {
			t.Errorf("%v: %d OpenWithToken calls, want %d", err, h.asked, want)
		}
	}
}

// TestUselessPlacesAreNotRequested checks for how long, and for which files, a worker is asked for
// data instead of places.
func TestUselessPlacesAreNotRequested(t *testing.T) {
	for name, c := range map[string]struct {
		machine        string
		errs           []error
		records, files time.Duration
	}{
		"another machine":            {"there", []error{errChanged}, otherMachineRetry, otherMachineRetry},
		"another user":               {"here", []error{os.ErrPermission}, inaccessibleRetry, 0},
		"an eviction":                {"here", []error{errChanged}, 0, 0},
		"a removed file":             {"here", []error{nil, os.ErrNotExist}, 0, 0},
		"an eviction in a container": {"there", []error{nil, errChanged}, 0, otherMachineRetry},
	} {
		h := &refusing{now: time.Unix(1e9, 0)}
		conn := &session.Conn{Host: h, Config: session.Config{Machine: "here"}}
		e := &engine{Conn: conn, shortCircuit: newShortCircuit(conn)}
		for _, err := range c.errs {
			e.noteFirstUse(&Worker{Address: "w", Machine: c.machine}, true, err)
		}

		for waited := time.Duration(0); waited <= otherMachineRetry; waited += time.Second {
			records, files := e.mayReadLocally("w", true), e.mayReadLocally("w", false)
			if records != (waited >= c.records) || files != (waited >= c.files) || !e.mayReadLocally("other", true) {
				t.Fatalf("%s: wrong after %v", name, waited)
			}
			h.now = h.now.Add(time.Second)
		}
	}
}

// TestSkippedCalls checks that useless calls become exponentially rarer but never stop, and that one
// useful call resets the backoff.
func TestSkippedCalls(t *testing.T) {
	var n callBackoff[string]
	asked := 0
	for range 5000 {
		if n.worthAsking("w") {
			asked++
			n.record("w", false)
		}
	}
	if asked < 10 || asked > 16 {
		t.Errorf("%d requests of 5000", asked)
	}

	n.record("w", true)
	for range 10 {
		if !n.worthAsking("w") || !n.worthAsking("other") {
			t.Fatal("calls are still skipped after a useful one")
		}
	}
}
