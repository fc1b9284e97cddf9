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

// lateClock is the machine with a clock that can be behind.
type lateClock struct {
	*host.Real
	behind atomic.Int64
}

func (c *lateClock) Now() time.Time { return c.Real.Now().Add(-time.Duration(c.behind.Load())) }

// TestChecks: a kernel may read a file by itself once every byte was compared where it lies, and as
// long as nobody has touched it (contract C5).
func TestChecks(t *testing.T) {
	const size = 3<<20 + 5
	clock := &lateClock{Real: host.NewReal()}
	c, cl, _, data := hereFile(t, clock, t.Context(), size, 2<<20)
	path := c.workers[0].here(&pb.LocalRead{}).Path
	verified := &fuseclient.VerifiedSet{}
	f, err := cl.Open(t.Context(), "/f", fuseclient.WithVerifiedSet(verified))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	whole := func(want bool, when string) {
		t.Helper()
		if told, _, ok := verified.Whole(); ok != want || ok && told != path {
			t.Errorf("%s: %v, %s", when, ok, told)
		}
	}
	read := func(from, n int64) {
		t.Helper()
		if _, err := io.Copy(io.Discard, io.NewSectionReader(f, from, n)); err != nil {
			t.Fatal(err)
		}
	}
	clock.behind.Store(int64(time.Hour)) // the file was changed a moment ago, as far as can be told
	read(0, size)
	whole(false, "read within a tick of its last change")
	clock.behind.Store(0)
	time.Sleep(30 * time.Millisecond) // as long as two changes can have one time
	reopen := func() {
		_ = f.Close()
		if f, err = cl.Open(t.Context(), "/f", fuseclient.WithVerifiedSet(verified)); err != nil {
			t.Fatal(err)
		}
	}
	reopen()
	read(0, 2<<20)
	read(3<<20, 5)
	whole(false, "a part was not read")
	read(2<<20, 64<<10)
	read(2<<20+70_000, 1<<20-70_000) // which takes all of the chunk that it begins in
	whole(true, "all was read")

	data[100]++ // the worker's file is not what its sums say
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	data[100]--
	time.Sleep(30 * time.Millisecond)
	reopen()
	read(0, size) // the damaged chunk comes by a stream
	whole(false, "it was changed since, and has a bad chunk")

	status := f.Status()
	for _, tt := range []struct {
		name string
		told *pb.UpdateBackingFileResponse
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
			c.workers[0].backing = func(*pb.UpdateBackingFileRequest) *pb.UpdateBackingFileResponse { return tt.told }
		})
		if got := fuseclient.For(cl).AcquireBackingFile(t.Context(), status, verified); got != tt.want {
			t.Errorf("%s: %v", tt.name, got)
		}
	}
}

// TestHolderIsTold: the worker that holds what was compared hears that its file is taken over, or
// not needed open; nobody else does. A worker that does not answer, or does not know what that is,
// has not given the file up.
func TestHolderIsTold(t *testing.T) {
	c, cl, f, _ := hereFile(t, host.NewReal(), t.Context(), 1<<20, 1<<20)
	status, verified := f.Status(), &fuseclient.VerifiedSet{}
	if fuseclient.For(cl).AdoptBackingFile(t.Context(), status, verified) ||
		fuseclient.For(cl).AcquireBackingFile(t.Context(), status, verified) {
		t.Error("what nobody is known to hold is taken over, or lent")
	}
	for deadline := time.Now().Add(10 * time.Second); ; { // the worker's file must not have changed a moment ago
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
			t.Fatal("it is never whole", err)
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
		t.Error("it is not taken over")
	}
	fuseclient.For(cl).CloseBackingFile(t.Context(), status, verified)
	answer = &pb.UpdateBackingFileResponse{}
	if fuseclient.For(cl).AdoptBackingFile(t.Context(), status, verified) {
		t.Error("it is taken over from a worker that has not given it up")
	}
	const adopt, closeIdle = pb.BackingFileAction_BACKING_FILE_ADOPT, pb.BackingFileAction_BACKING_FILE_CLOSE_IDLE
	if len(asked) != 3 || asked[0].Action != adopt || asked[1].Action != closeIdle || asked[2].Action != adopt {
		t.Errorf("the worker was asked %v", asked)
	}
	for _, q := range asked {
		if q.File.GetInode() != uint64(status.ID) || q.File.GetVersion() != status.Version {
			t.Errorf("it was asked about %v, and not about %v", q.File, status.File())
		}
	}
	c.workers[0].kill()
	if fuseclient.For(cl).AdoptBackingFile(t.Context(), status, verified) ||
		fuseclient.For(cl).AcquireBackingFile(t.Context(), status, verified) {
		t.Error("a worker that is gone has answered")
	}
}
