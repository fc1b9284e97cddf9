package fuse

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// noting is unmounted with a ledger.
func noting(t testing.TB, c *client.Client) *fileSystem {
	f := unmounted(t, c)
	f.keepIn(ledgerIn(make([]byte, 1<<20)))
	return f
}

// noted is what a death at this moment would leave.
func (f *fileSystem) noted() []byte {
	f.ledger.mu.Lock()
	defer f.ledger.mu.Unlock()
	return slices.Clone(f.ledger.memory)
}

// successor goes on from a ledger, with the staging folder and the cluster as they are now.
func (f *fileSystem) successor(t *testing.T, memory []byte) *fileSystem {
	t.Helper()
	next := newFileSystem(f.c, f.o)
	next.keepIn(ledgerIn(memory))
	r, err := next.restore(nil)
	ok(t, err)
	r.mend()
	r.finish()
	return next
}

// checkLedger fails unless the ledger has the tree as it is: it finds who changes a node and does
// not say so.
func (f *fileSystem) checkLedger(t testing.TB) {
	t.Helper()
	f.tree.mu.Lock()
	defer f.tree.mu.Unlock()
	for _, n := range f.tree.nodes {
		if n.id == rootNode && n.times == nil || n.old.Load() {
			// The first is as ever, and the second is found out again.
			continue
		}
		want, r := &fields{}, f.tree.recordLocked(n)
		if r.layout(want); n.cell == 0 || !slices.Equal(f.ledger.read(n.cell).bytes, want.bytes) {
			t.Errorf("node %d (%s) is not written down as it is", n.id, n.name)
		}
	}
}

func answers(t *testing.T, want fuse.Status, got ...fuse.Status) {
	t.Helper()
	for i, status := range got {
		if status != want {
			t.Fatalf("answer %d is %v, want %v", i, status, want)
		}
	}
}

func (f *fileSystem) reads(t *testing.T, fh uint64, want string) {
	t.Helper()
	if got, status := f.read(fh); got != want || status != fuse.OK {
		t.Errorf("read %q: %v; want %q", got, status, want)
	}
}

// sent fails unless the cluster has that at a name of the mount's root.
func (f *fileSystem) sent(t *testing.T, name, want string) {
	t.Helper()
	if got, err := f.c.ReadFile(t.Context(), string(f.o.Root.Join(name))); err != nil || string(got) != want {
		t.Errorf("the cluster has %q at %s: %v; want %q", got, name, err, want)
	}
}

// apart is noting in a directory of the test's own.
func apart(t *testing.T, c *client.Client) *fileSystem {
	f := noting(t, c)
	f.o.Root = dfs.Path("/" + t.Name())
	f.tree.root = f.o.Root
	ok(t, c.Mkdir(t.Context(), string(f.o.Root), client.WithParents()))
	return f
}

// TestRestored: deaths at moments that a signal rarely meets. Each begins with the file f, which is
// open and has "unsent".
func TestRestored(t *testing.T) {
	c := cluster(t)
	for name, test := range map[string]func(*testing.T, *fileSystem, *fuse.CreateOut){
		"numbers": numbersAreNew, "released": diedInRelease, "copy gone": copyIsGone, "copy used again": copyIsAnothers,
		"appended once": diedAfterFlush, "forgotten": nothingStays, "no directory": directoryIsForgotten,
	} {
		t.Run(name, func(t *testing.T) {
			f := apart(t, c)
			file := f.create(t, "f", syscall.O_RDWR)
			answers(t, fuse.OK, f.write(file.Fh, 0, "unsent"))
			test(t, f, file)
		})
	}
}

// numbersAreNew: not even a number of which nothing is left is given again.
func numbersAreNew(t *testing.T, f *fileSystem, file *fuse.CreateOut) {
	for i := range 3 {
		f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
		f.Forget(file.NodeId, 1)
		f = f.successor(t, f.noted())
		next := f.create(t, fmt.Sprint(i), 0)
		if next.NodeId <= file.NodeId || next.Fh <= file.Fh {
			t.Errorf("node %d and handle %d follow %d and %d", next.NodeId, next.Fh, file.NodeId, file.Fh)
		}
		file = next
	}
}

// diedInRelease: the handle is gone, and what it wrote is sent all the same.
func diedInRelease(t *testing.T, f *fileSystem, file *fuse.CreateOut) {
	f.handles.take(file.Fh)
	f = f.successor(t, f.noted())
	f.sent(t, "f", "unsent")
	f.idle(t)
}

// copyIsGone: somebody has cleaned up the staging folder. The writer hears of it, from every
// successor.
func copyIsGone(t *testing.T, f *fileSystem, file *fuse.CreateOut) {
	ok(t, os.Remove(f.tree.get(file.NodeId).content.local.Name()))
	for range 2 {
		f = f.successor(t, f.noted())
		_, read := f.read(file.Fh)
		answers(t, fuse.EIO, read, f.write(file.Fh, 0, "x"), f.send(file.Fh))
	}
	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	f.sent(t, "f", "")
	f.idle(t)
}

// copyIsAnothers: a content was about to note that it has no copy any more, whose file has another
// one's bytes by now.
func copyIsAnothers(t *testing.T, f *fileSystem, file *fuse.CreateOut) {
	f.tree.get(file.NodeId).content.mu.changed = nil
	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	other := f.create(t, "other", syscall.O_RDWR)
	answers(t, fuse.OK, f.write(other.Fh, 0, "secret"))
	if copies, _ := filepath.Glob(f.staging.dir + "/*"); len(copies) != 1 {
		t.Fatalf("the file was not used again: %v", copies)
	}
	f = f.successor(t, f.noted())
	f.sent(t, "f", "unsent")
	f.reads(t, other.Fh, "secret")
}

// diedAfterFlush: a flush has reached the cluster, and the process died before it could record
// that. The successor does not append the same bytes again, whether or not another client wrote
// since.
func diedAfterFlush(t *testing.T, f *fileSystem, file *fuse.CreateOut) {
	answers(t, fuse.OK, f.send(file.Fh))
	want := "unsent"
	for _, other := range []string{"", " theirs"} {
		_, status := f.Write(nil, &fuse.WriteIn{Fh: file.Fh, Flags: syscall.O_APPEND}, []byte(" more"))
		var first []byte
		f.tree.get(file.NodeId).content.mu.changed = func(n *node) {
			if f.noteContent(n); first == nil && n.content.changes.attempt.version != 0 {
				first = f.noted()
			}
		}
		answers(t, fuse.OK, status, f.send(file.Fh))
		if want += " more" + other; other != "" {
			ok(t, f.c.WriteFile(t.Context(), string(f.o.Root.Join("f")), []byte(want)))
		}
		f = f.successor(t, first)
		answers(t, fuse.OK, f.send(file.Fh))
		f.sent(t, "f", want)
	}
}

// nothingStays: the ledger has no more than the kernel knows.
func nothingStays(t *testing.T, f *fileSystem, file *fuse.CreateOut) {
	root, dir := fuse.InHeader{NodeId: rootNode}, &fuse.EntryOut{}
	answers(t, fuse.OK, f.Mkdir(nil, &fuse.MkdirIn{InHeader: root, Mode: 0o755}, "d", dir), f.Rmdir(nil, &root, "d"))
	f = f.successor(t, f.noted())
	answers(t, fuse.OK, f.attributes(root.Caller, dir.NodeId, &fuse.AttrOut{}))
	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	f.Forget(file.NodeId, 1)
	f.Forget(dir.NodeId, 1)
	f.idle(t)
	if found, err := ledgerIn(f.noted()).recover(); err != nil || len(found) != 0 {
		t.Errorf("want nothing: %v, %v", found, err)
	}
}

// directoryIsForgotten: a file goes on by the name that is left when the directory of its other one
// is unknown.
func directoryIsForgotten(t *testing.T, f *fileSystem, file *fuse.CreateOut) {
	dir := &fuse.EntryOut{}
	answers(t, fuse.OK, f.Mkdir(nil, &fuse.MkdirIn{InHeader: fuse.InHeader{NodeId: rootNode}, Mode: 0o755}, "d", dir))
	in := fuse.InHeader{NodeId: dir.NodeId}
	answers(t, fuse.OK, f.Link(nil, &fuse.LinkIn{InHeader: in, Oldnodeid: file.NodeId}, "g", &fuse.EntryOut{}),
		f.Lookup(nil, &in, "g", &fuse.EntryOut{}))
	f.Forget(dir.NodeId, 1)
	f = f.successor(t, f.noted())
	answers(t, fuse.OK, f.send(file.Fh))
	f.sent(t, "f", "unsent")
}
