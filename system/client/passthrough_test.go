package client_test

import (
	"io"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// diskClock is a host whose clock stands at a chosen distance from the timestamp of a real file.
type diskClock struct {
	*host.Real
	now atomic.Int64
}

func (c *diskClock) Now() time.Time { return time.Unix(0, c.now.Load()) }

// setAge sets the clock so that the last change of a file has the given age.
func (c *diskClock) setAge(t *testing.T, path string, age time.Duration) {
	c.now.Store(changeTime(t, path) + int64(age))
}

func changeTime(t *testing.T, path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	stamp, _ := host.StampOf(info)
	return stamp.Changed
}

// rewrite writes a file until its timestamp has changed, which takes a tick of the kernel.
func rewrite(t *testing.T, path string, data []byte) {
	for before := changeTime(t, path); changeTime(t, path) == before; {
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// settled exceeds the granularity of file timestamps.
const settled = 30 * time.Millisecond

// TestVerifiedSet checks that a file qualifies for passthrough only once all chunks are verified,
// and only while it is unchanged.
func TestVerifiedSet(t *testing.T) { testenv.Virtual(t, testVerifiedSet) }

func testVerifiedSet(t *testing.T) {
	const size = 3<<20 + 5
	clock := &diskClock{Real: host.NewReal()}
	c, cl, _, data := localFile(t, clock, t.Context(), size, 2<<20)
	path := c.workers[0].here(&pb.OpenLocalRequest{}).Path
	verified := &fuseclient.VerifiedSet{}
	f, err := cl.Open(t.Context(), "/f", fuseclient.WithVerifiedSet(verified))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()

	whole := func(want bool, when string) {
		t.Helper()
		if got, _, ok := verified.Whole(); ok != want || (ok && got != path) {
			t.Errorf("%s: %v, %s", when, ok, got)
		}
	}

	read := func(from, n int64) {
		t.Helper()
		if _, err := io.Copy(io.Discard, io.NewSectionReader(f, from, n)); err != nil {
			t.Fatal(err)
		}
	}

	clock.setAge(t, path, 0)
	read(0, size)
	whole(false, "read within a tick of its last change")
	clock.setAge(t, path, settled)

	reopen := func() {
		_ = f.Close()
		f, err = cl.Open(t.Context(), "/f", fuseclient.WithVerifiedSet(verified))
		if err != nil {
			t.Fatal(err)
		}
	}

	reopen()
	read(0, 2<<20)
	read(3<<20, 5)
	whole(false, "partially read")
	read(2<<20, 64<<10)
	read(2<<20+70_000, 1<<20-70_000) // This read starts inside a chunk, and verifies that whole chunk.
	whole(true, "fully read")

	data[100_000]++ // Corrupt the cache file.
	rewrite(t, path, data)
	data[100_000]--
	clock.setAge(t, path, settled)
	reopen()
	read(0, size) // The corrupt chunk is read from the worker over gRPC instead.
	whole(false, "modified, with a corrupt chunk")

	status := f.Status()
	for _, tt := range []struct {
		name string
		got  *pb.UpdateBackingFileResponse
		want bool
	}{
		{"another file", &pb.UpdateBackingFileResponse{Path: "/other", Accepted: true}, false},
		{"refused", &pb.UpdateBackingFileResponse{Path: path}, false},
		{"accepted", &pb.UpdateBackingFileResponse{Path: path, Accepted: true}, true},
	} {
		rewrite(t, path, data)
		clock.setAge(t, path, settled)
		reopen()
		read(0, size)
		c.workers[0].with(func() {
			c.workers[0].backing = func(*pb.UpdateBackingFileRequest) *pb.UpdateBackingFileResponse { return tt.got }
		})
		if got := fuseclient.For(cl).AcquireBackingFile(t.Context(), status, verified); got != tt.want {
			t.Errorf("%s: %v", tt.name, got)
		}
	}
}

// TestBackingFileRequests checks the requests that AdoptBackingFile and CloseBackingFile send, and
// that adopting or acquiring fails if the worker that owns the file is unknown or down.
func TestBackingFileRequests(t *testing.T) { testenv.Virtual(t, testBackingFileRequests) }

func testBackingFileRequests(t *testing.T) {
	clock := &diskClock{Real: host.NewReal()}
	c, cl, f, _ := localFile(t, clock, t.Context(), 1<<20, 1<<20)
	status := f.Status()
	verified := &fuseclient.VerifiedSet{}
	if fuseclient.For(cl).AdoptBackingFile(t.Context(), status, verified) ||
		fuseclient.For(cl).AcquireBackingFile(t.Context(), status, verified) {
		t.Error("a file without a known holder was adopted or acquired")
	}

	clock.setAge(t, c.workers[0].here(&pb.OpenLocalRequest{}).Path, settled)
	verifying, err := cl.Open(t.Context(), "/f", fuseclient.WithVerifiedSet(verified))
	c.ok(err)
	_, err = io.Copy(io.Discard, io.NewSectionReader(verifying, 0, 1<<20))
	_ = verifying.Close()
	if _, _, ok := verified.Whole(); !ok {
		t.Fatal("the file is not fully verified", err)
	}

	var asked []*pb.UpdateBackingFileRequest
	answer := &pb.UpdateBackingFileResponse{Accepted: true}
	c.workers[0].with(func() {
		c.workers[0].backing = func(q *pb.UpdateBackingFileRequest) *pb.UpdateBackingFileResponse {
			asked = append(asked, q)
			return answer
		}
	})

	if !fuseclient.For(cl).AdoptBackingFile(t.Context(), status, verified) {
		t.Error("the file was not adopted")
	}

	fuseclient.For(cl).CloseBackingFile(t.Context(), status, verified)
	answer = &pb.UpdateBackingFileResponse{}
	if fuseclient.For(cl).AdoptBackingFile(t.Context(), status, verified) {
		t.Error("the file was adopted although the worker refused")
	}

	const adopt, closeIdle = pb.BackingFileAction_BACKING_FILE_ADOPT, pb.BackingFileAction_BACKING_FILE_CLOSE_IDLE
	if len(asked) != 3 || asked[0].Action != adopt || asked[1].Action != closeIdle || asked[2].Action != adopt {
		t.Errorf("worker received %v, want adopt, close-idle, adopt", asked)
	}

	for _, q := range asked {
		if q.File.GetInode() != uint64(status.ID) || q.File.GetVersion() != status.Version {
			t.Errorf("request is for file %v, want %v", q.File, status.File())
		}
	}

	c.workers[0].kill()
	if fuseclient.For(cl).AdoptBackingFile(t.Context(), status, verified) ||
		fuseclient.For(cl).AcquireBackingFile(t.Context(), status, verified) {
		t.Error("adopt or acquire succeeded although the worker is down")
	}
}
