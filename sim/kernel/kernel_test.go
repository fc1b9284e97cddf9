package kernel

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/sim/world"
)

// oneFile is a file system whose only file is changed by the test, without any invalidation.
type oneFile struct {
	fuse.RawFileSystem
	node      uint64
	data      []byte
	modTime   uint64
	open      fuse.OpenOut
	openError fuse.Status // returned once
	getAttr   func()      // if not nil, runs after GETATTR has read the attributes
	requests  []string
}

func (fs *oneFile) note(format string, args ...any) {
	fs.requests = append(fs.requests, fmt.Sprintf(format, args...))
}

func (fs *oneFile) attributes() fuse.Attr {
	return fuse.Attr{Mode: syscall.S_IFREG, Size: uint64(len(fs.data)), Mtime: fs.modTime}
}

func (fs *oneFile) Lookup(_ <-chan struct{}, _ *fuse.InHeader, _ string, out *fuse.EntryOut) fuse.Status {
	*out = fuse.EntryOut{NodeId: fs.node, Attr: fs.attributes(), EntryValid: 1, AttrValid: 1}
	return fuse.OK
}

func (fs *oneFile) Forget(node, _ uint64) { fs.note("FORGET %d", node) }

func (fs *oneFile) GetAttr(_ <-chan struct{}, _ *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	*out = fuse.AttrOut{Attr: fs.attributes(), AttrValid: 1}
	if fs.getAttr != nil {
		fs.getAttr()
	}
	return fuse.OK
}

func (fs *oneFile) SetAttr(_ <-chan struct{}, in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	fs.note("SETATTR %d", in.Size)
	fs.data = fs.data[:in.Size]
	*out = fuse.AttrOut{Attr: fs.attributes(), AttrValid: 1}
	return fuse.OK
}

func (fs *oneFile) Open(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) (status fuse.Status) {
	fs.note("OPEN %d, flags %#x", in.NodeId, in.Flags)
	*out = fs.open
	status, fs.openError = fs.openError, fuse.OK
	return status
}

func (fs *oneFile) Read(_ <-chan struct{}, in *fuse.ReadIn, _ []byte) (fuse.ReadResult, fuse.Status) {
	rest := fs.data[min(int(in.Offset), len(fs.data)):]
	return fuse.ReadResultData(rest[:min(int(in.Size), len(rest))]), fuse.OK
}

func (fs *oneFile) Write(_ <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	fs.note("WRITE %d at %d, cache %d, resent %d", len(data), in.Offset, in.WriteFlags, in.Unique>>63)
	return uint32(len(data)), fuse.OK
}

func (fs *oneFile) Flush(<-chan struct{}, *fuse.FlushIn) fuse.Status {
	fs.note("FLUSH")
	return fuse.OK
}

func (fs *oneFile) Release(<-chan struct{}, *fuse.ReleaseIn) { fs.note("RELEASE") }

// fixture is a kernel with a file of 5,000 bytes.
type fixture struct {
	*Kernel
	t          *testing.T
	world      *world.World
	server     *world.Node
	fs         *oneFile
	violations int
}

// run calls test in a simulated process.
func run(t *testing.T, test func(x *fixture)) {
	t.Helper()
	w := world.New(1)
	defer w.Close()

	machine := w.NewNode("kernel", world.NodeConfig{})
	x := &fixture{Kernel: New(machine), t: t, world: w, server: w.NewNode("daemon", world.NodeConfig{})}
	x.fs = &oneFile{RawFileSystem: fuse.NewDefaultRawFileSystem(), node: 2, data: bytes.Repeat([]byte("a"), 5000)}
	x.Violated = func(string, ...any) { x.violations++ }
	x.keepsCaches = true
	x.Attach(x.server, x.fs)

	finished := false
	machine.Go("test", func() {
		test(x)
		finished = true
	})
	if err := w.Sched.Run(time.Minute); !finished {
		t.Fatalf("the test did not finish: %v", err)
	}
}

func (x *fixture) sleep(d time.Duration) { _ = x.machine.Sleep(context.Background(), d) }

func (x *fixture) check(err error) {
	x.t.Helper()
	if err != nil {
		x.t.Error(err)
	}
}

func (x *fixture) open(flags int) *File {
	x.t.Helper()
	f, err := x.Open("file", flags)
	x.check(err)
	return f
}

func (x *fixture) expectContent(f *File, want []byte) {
	x.t.Helper()
	if got, err := f.Read(0, 1<<20); err != nil || !bytes.Equal(got, want) {
		x.t.Errorf("read %d bytes %.8q, %v; want %d bytes %.8q", len(got), got, err, len(want), want)
	}
}

func (x *fixture) expectRequests(want ...string) {
	x.t.Helper()
	x.sleep(time.Millisecond)
	if !slices.Equal(x.fs.requests, want) {
		x.t.Errorf("the requests are %q, want %q", x.fs.requests, want)
	}
	x.fs.requests = nil
}

// TestShortRead checks that a short reply shrinks the file, unless the attributes were invalidated
// meanwhile. The reader then gets zeros, as it does from Linux.
func TestShortRead(t *testing.T) {
	run(t, func(x *fixture) {
		f := x.open(syscall.O_RDONLY)
		x.fs.data = []byte("new")
		x.expectContent(f, []byte("new"))
	})

	run(t, func(x *fixture) {
		f := x.open(syscall.O_RDONLY)
		x.fs.data = []byte("new")
		x.Handled = func() { x.InvalidateAttributes(2) }
		x.expectContent(f, append([]byte("new"), make([]byte, 4997)...))
	})
}

// TestPagesAreDropped checks that cached pages hide a change until an event drops them.
func TestPagesAreDropped(t *testing.T) {
	for name, drop := range map[string]func(x *fixture){
		"notification": func(x *fixture) { x.InvalidatePages(2, 0) },
		"open":         func(x *fixture) { x.open(syscall.O_RDONLY) },
		"new mtime": func(x *fixture) {
			x.fs.modTime++
			x.sleep(time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(x *fixture) {
				x.fs.data = []byte("old")
				f := x.open(syscall.O_RDONLY)
				x.expectContent(f, []byte("old"))
				x.fs.data = []byte("new")
				x.expectContent(f, []byte("old"))
				drop(x)
				x.expectContent(f, []byte("new"))
			})
		})
	}
}

// TestLateAttributes checks that attributes that were requested before an invalidation are not
// cached.
func TestLateAttributes(t *testing.T) {
	run(t, func(x *fixture) {
		f := x.open(syscall.O_RDONLY)
		x.InvalidateAttributes(2)
		x.fs.getAttr = func() {
			x.fs.data = nil
			x.InvalidateAttributes(2)
		}

		for _, want := range []int64{5000, 0} {
			if size, err := f.Size(); size != want {
				t.Errorf("the size is %d, %v; want %d", size, err, want)
			}
		}
	})
}

// TestWrites checks the requests of an append, a write through a mapping, and O_TRUNC.
func TestWrites(t *testing.T) {
	run(t, func(x *fixture) {
		f := x.open(syscall.O_RDWR | syscall.O_APPEND)
		_, err := f.Write(0, make([]byte, PageBytes))
		x.check(err)
		x.expectRequests("OPEN 2, flags 0x402",
			"WRITE 3192 at 5000, cache 0, resent 0", "WRITE 904 at 8192, cache 0, resent 0")

		m := f.Map()
		x.check(f.Close())
		x.check(m.Store(10, []byte("b")))
		x.expectRequests("FLUSH")
		m.Unmap()
		x.expectRequests("WRITE 4096 at 0, cache 1, resent 0", "RELEASE")

		x.open(syscall.O_WRONLY | syscall.O_TRUNC)
		x.expectRequests("OPEN 2, flags 0x1", "SETATTR 0")
	})
}

// TestStaleOpenIsRetried checks that ESTALE makes the kernel look the name up again.
func TestStaleOpenIsRetried(t *testing.T) {
	run(t, func(x *fixture) {
		x.open(syscall.O_RDONLY)
		x.fs.node = 3
		x.fs.openError = fuse.Status(syscall.ESTALE)
		x.open(syscall.O_RDONLY)
		x.expectRequests("OPEN 2, flags 0x0", "OPEN 2, flags 0x0", "FORGET 3", "OPEN 3, flags 0x0")
	})
}

// TestResend checks that a request whose reply is lost in a crash goes to the next daemon.
func TestResend(t *testing.T) {
	run(t, func(x *fixture) {
		f := x.open(syscall.O_WRONLY)
		x.Handled = func() {
			x.Handled = nil
			x.world.Sched.After(0, func() {
				x.Detach()
				x.server.Kill()
				x.server.Restart()
				x.Attach(x.server, x.fs)
			})
			x.sleep(time.Second)
		}

		_, err := f.Write(0, []byte("b"))
		x.check(err)
		x.expectRequests("OPEN 2, flags 0x1", "WRITE 1 at 0, cache 0, resent 0", "WRITE 1 at 0, cache 0, resent 1")
	})
}

// TestPassthrough checks that reads go to the backing file, and that illegal opens fail.
func TestPassthrough(t *testing.T) {
	run(t, func(x *fixture) {
		b := x.Register([]byte("backing"))
		x.fs.open = fuse.OpenOut{OpenFlags: fuse.FOPEN_PASSTHROUGH, BackingID: b.ID()}
		f := x.open(syscall.O_RDONLY)
		x.expectContent(f, []byte("backing"))

		passthrough := fuse.OpenOut{OpenFlags: fuse.FOPEN_PASSTHROUGH, BackingID: x.Register(nil).ID()}
		for _, x.fs.open = range []fuse.OpenOut{{}, passthrough} {
			if _, err := x.Open("file", syscall.O_RDONLY); !errors.Is(err, syscall.EIO) {
				t.Errorf("an open with %+v returned %v, want EIO", x.fs.open, err)
			}
		}

		m := f.Map()
		x.check(f.Close())
		if !b.InUse() {
			t.Error("a mapped backing file is not in use")
		}

		m.Unmap()
		x.check(b.Truncate(0))
		if b.InUse() || x.violations != 3 {
			t.Errorf("in use: %v; %d violations, want two opens and a change before Adopt", b.InUse(), x.violations)
		}
	})
}
