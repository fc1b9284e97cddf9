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
)

// lateClock is a real host whose clock can run behind.
type lateClock struct {
	*host.Real
	behind atomic.Int64
}

func (c *lateClock) Now() time.Time { return c.Real.Now().Add(-time.Duration(c.behind.Load())) }

// TestVerifiedSet checks that a file qualifies for passthrough only once all chunks are verified,
// and only while it is unchanged.
func TestVerifiedSet(t *testing.T) {
	const size = 3<<20 + 5
	clock := &lateClock{Real: host.NewReal()}
	c, cl, _, data := localFile(t, clock, t.Context(), size, 2<<20)
	path := c.workers[0].here(&pb.LocalRead{}).Path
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

	clock.behind.Store(int64(time.Hour)) // Make the file's last change look recent.
	read(0, size)
	whole(false, "read within a tick of its last change")
	clock.behind.Store(0)
	time.Sleep(30 * time.Millisecond) // Wait out the granularity of file timestamps.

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

	data[100]++ // Corrupt the cache file.
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	data[100]--
	time.Sleep(30 * time.Millisecond)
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
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}

		time.Sleep(30 * time.Millisecond)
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
func TestBackingFileRequests(t *testing.T) {
	c, cl, f, _ := localFile(t, host.NewReal(), t.Context(), 1<<20, 1<<20)
	status := f.Status()
	verified := &fuseclient.VerifiedSet{}
	if fuseclient.For(cl).AdoptBackingFile(t.Context(), status, verified) ||
		fuseclient.For(cl).AcquireBackingFile(t.Context(), status, verified) {
		t.Error("a file without a known holder was adopted or acquired")
	}

	// Verification counts only once the cache file's last change is old enough, so retry.
	for deadline := time.Now().Add(10 * time.Second); ; {
		f, err := cl.Open(t.Context(), "/f", fuseclient.WithVerifiedSet(verified))
		if err != nil {
			t.Fatal(err)
		}

		_, err = io.Copy(io.Discard, io.NewSectionReader(f, 0, 1<<20))
		_ = f.Close()
		if _, _, ok := verified.Whole(); ok {
			break
		}
		if err != nil || time.Now().After(deadline) {
			t.Fatal("the file is never fully verified", err)
		}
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
