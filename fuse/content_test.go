package fuse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// unmounted is a file system that no kernel asks: tests do, in orders that a kernel rarely has. Its
// caller is the cluster's root.
func unmounted(t testing.TB, c *client.Client) *fileSystem {
	t.Helper()
	o, err := Options{StagingDir: t.TempDir(), Log: slog.New(slog.NewTextHandler(t.Output(), nil))}.withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	return &fileSystem{
		RawFileSystem: fuse.NewDefaultRawFileSystem(), c: c, o: o, tree: newTree(o.Root), ids: newIDs(),
		staging: staging{dir: o.StagingDir, limit: 1 << 20},
	}
}

// create makes and opens a file at the root.
func (f *fileSystem) create(t testing.TB, name string, flags uint32) *fuse.CreateOut {
	t.Helper()
	out := &fuse.CreateOut{}
	in := &fuse.CreateIn{InHeader: fuse.InHeader{NodeId: rootNode}, Mode: 0o644, Flags: flags}
	if status := f.Create(nil, in, name, out); status != fuse.OK {
		t.Fatalf("create %s: %v", name, status)
	}
	return out
}

func (f *fileSystem) write(fh uint64, offset int, data string) fuse.Status {
	_, status := f.Write(nil, &fuse.WriteIn{Fh: fh, Offset: uint64(offset)}, []byte(data))
	return status
}

func (f *fileSystem) read(fh uint64) (string, fuse.Status) {
	r, status := f.Read(nil, &fuse.ReadIn{Fh: fh}, make([]byte, 100))
	if status != fuse.OK {
		return "", status
	}
	got, status := r.Bytes(nil)
	return string(got), status
}

// idle fails the test when something is left of files that nobody has open.
func (f *fileSystem) idle(t testing.TB) {
	t.Helper()
	if used := f.staging.used.Load(); used != 0 {
		t.Errorf("%d bytes of the staging folder are taken", used)
	}
	f.OnUnmount()
	if left, _ := filepath.Glob(filepath.Join(f.staging.dir, "*")); len(left) > 0 {
		t.Errorf("the staging folder holds %v", left)
	}
	if len(f.handles.open) > 0 {
		t.Errorf("%d handles are open", len(f.handles.open))
	}
	if err := f.tree.check(); err != nil {
		t.Error(err)
	}
}

// TestUnmounted: what a kernel never, or only under load, asks for in that order. All run on one
// cluster.
func TestUnmounted(t *testing.T) {
	c := cluster(t)
	for name, test := range map[string]func(*testing.T, *fileSystem){
		"late status": testLateStatus, "late lookup": testLateLookup, "failed create": testFailedCreate,
		"refused": testRefused, "full staging": testFullStaging,
		"removed while written": testRemovedWhileWritten, "unsent": testUnsent,
		"unsent when its lock went": testUnsentWhenItsLockWent, "distrusted": testDistrusted,
		"concurrent": testConcurrent, "fallocate": testFallocate,
		"removed elsewhere": testRemovedElsewhere, "renamed meanwhile": testRenamedMeanwhile,
		"released late": testReleasedLate, "cut to read": testCutToRead,
		"rotated": testRotated, "supplanted": testSupplanted,
		"old pages": testOldPages, "replaced before open": testReplacedBeforeOpen,
		"renewed": testRenewed, "warm": testWarm,
	} {
		t.Run(name, func(t *testing.T) {
			f := noting(t, c)
			test(t, f)
			f.checkLedger(t)
			f.idle(t)
		})
	}
}

// testLateStatus: INV-4. An open that asked the master before this mount sent a version, and goes
// on after it, brings the old one back neither to readers nor under the next write.
func testLateStatus(t *testing.T, f *fileSystem) {
	file := f.create(t, "late", 0)
	n := f.tree.get(file.NodeId)
	if status := f.write(file.Fh, 0, "first "); status != fuse.OK {
		t.Fatal(status)
	}
	if status := f.send(file.Fh); status != fuse.OK {
		t.Fatal(status)
	}
	old, _, err := f.status(fuse.Caller{}, n)
	if err != nil {
		t.Fatal(err)
	}
	f.write(file.Fh, 6, "second ")
	f.send(file.Fh)
	n.content.open(f, old)
	late := f.handles.add(&handle{node: n})
	if got, _ := f.read(late); got != "first second " {
		t.Errorf("the late handle reads %q", got)
	}
	f.write(file.Fh, 13, "third")
	f.Release(nil, &fuse.ReleaseIn{Fh: late})
	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	if got, err := f.c.ReadFile(t.Context(), "/late"); err != nil || string(got) != "first second third" {
		t.Errorf("the cluster has %q: %v", got, err)
	}
}

// cut is the second half of an open(2) with O_TRUNC: the kernel cuts the file once it has it open.
func (f *fileSystem) cut(file *fuse.OpenOut, node uint64) fuse.Status {
	return f.SetAttr(nil, &fuse.SetAttrIn{SetAttrInCommon: fuse.SetAttrInCommon{
		InHeader: fuse.InHeader{NodeId: node}, Valid: fuse.FATTR_SIZE | fuse.FATTR_FH, Fh: file.Fh,
	}}, &fuse.AttrOut{})
}

// testReleasedLate: the kernel tells of the end of a handle long after its close. Somebody else may
// have cut the file by then, and others must not find it empty before he has written and closed it.
func testReleasedLate(t *testing.T, f *fileSystem) {
	has := func(want string) {
		t.Helper()
		if got, err := f.c.ReadFile(t.Context(), "/released"); err != nil || string(got) != want {
			t.Errorf("the cluster has %q: %v; want %q", got, err, want)
		}
	}
	first := f.create(t, "released", 0)
	f.write(first.Fh, 0, "old")
	if status := f.Flush(nil, &fuse.FlushIn{Fh: first.Fh}); status != fuse.OK {
		t.Fatal(status)
	}
	second := &fuse.OpenOut{}
	if status := f.Open(nil, &fuse.OpenIn{InHeader: fuse.InHeader{NodeId: first.NodeId}, Flags: syscall.O_WRONLY},
		second); status != fuse.OK {
		t.Fatal(status)
	}
	if status := f.cut(second, first.NodeId); status != fuse.OK {
		t.Fatal(status)
	}
	f.Release(nil, &fuse.ReleaseIn{Fh: first.Fh})
	has("old")
	f.write(second.Fh, 0, "new")
	if status := f.Flush(nil, &fuse.FlushIn{Fh: second.Fh}); status != fuse.OK {
		t.Fatal(status)
	}
	has("new")
	f.Release(nil, &fuse.ReleaseIn{Fh: second.Fh})
	has("new")
}

// testCutToRead: who opens a file to read, and cuts it, has nothing to close that the kernel would
// tell of. The file is empty for all when open(2) returns.
func testCutToRead(t *testing.T, f *fileSystem) {
	file := f.create(t, "cut", 0)
	f.write(file.Fh, 0, "content")
	f.Flush(nil, &fuse.FlushIn{Fh: file.Fh})
	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	reader, status := f.openNode(file.NodeId)
	if status != fuse.OK {
		t.Fatal(status)
	}
	if status := f.cut(reader, file.NodeId); status != fuse.OK {
		t.Fatal(status)
	}
	if got, err := f.c.ReadFile(t.Context(), "/cut"); err != nil || len(got) > 0 {
		t.Errorf("the cluster has %q: %v", got, err)
	}
	f.Release(nil, &fuse.ReleaseIn{Fh: reader.Fh})
}

// openNode is open(2) of a node that the kernel knows.
func (f *fileSystem) openNode(id uint64) (*fuse.OpenOut, fuse.Status) {
	out := &fuse.OpenOut{}
	status := f.Open(nil, &fuse.OpenIn{InHeader: fuse.InHeader{NodeId: id}}, out)
	return out, status
}

// testOldPages: the kernel drops the pages of an old version when it takes the answer to an
// opening. Until it has, nobody else may keep them.
func testOldPages(t *testing.T, f *fileSystem) {
	made := f.create(t, "pages", 0)
	f.Release(nil, &fuse.ReleaseIn{Fh: made.Fh})
	for _, version := range []string{"one", "two"} {
		if err := f.c.WriteFile(t.Context(), "/pages", []byte(version), client.WithOverwrite()); err != nil {
			t.Fatal(err)
		}
		var keeps []bool
		for range 2 {
			out, status := f.openNode(made.NodeId)
			if status != fuse.OK {
				t.Fatal(status)
			}
			defer f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
			keeps = append(keeps, out.OpenFlags&fuse.FOPEN_KEEP_CACHE != 0)
			if len(keeps) == 2 {
				if got, status := f.read(out.Fh); got != version {
					t.Errorf("read %q, %v; want %q", got, status, version)
				}
			}
		}
		out, _ := f.openNode(made.NodeId)
		f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
		if keeps[0] || keeps[1] || out.OpenFlags&fuse.FOPEN_KEEP_CACHE == 0 {
			t.Errorf("%s: pages are kept %v before the first read, %v after it",
				version, keeps, out.OpenFlags&fuse.FOPEN_KEEP_CACHE != 0)
		}
	}
}

// testReplacedBeforeOpen: the kernel looks a name up, then this mount puts another file there, then
// the kernel opens what it has found. It must look again: what is known of the old file may be
// older than what other clients have written to it since.
func testReplacedBeforeOpen(t *testing.T, f *fileSystem) {
	for _, name := range []string{"old", "new"} {
		f.Release(nil, &fuse.ReleaseIn{Fh: f.create(t, name, 0).Fh})
	}
	old := f.tree.at(rootNode, "old")
	if status := f.Rename(nil, &fuse.RenameIn{InHeader: fuse.InHeader{NodeId: rootNode}, Newdir: rootNode}, "new",
		"old"); status != fuse.OK {
		t.Fatal(status)
	}
	if _, status := f.openNode(old.id); status != fuse.Status(syscall.ESTALE) {
		t.Errorf("the file that was replaced opens: %v", status)
	}
}

// testRenewed: INV-5. A version that goes before its first byte was read is followed by the next
// one, with its length; afterwards the program hears of it.
func testRenewed(t *testing.T, f *fileSystem) {
	write := func(text string) {
		t.Helper()
		if err := f.c.WriteFile(t.Context(), "/renewed", []byte(text), client.WithOverwrite()); err != nil {
			t.Fatal(err)
		}
	}
	write("short")
	found := &fuse.EntryOut{}
	if status := f.Lookup(nil, &fuse.InHeader{NodeId: rootNode}, "renewed", found); status != fuse.OK {
		t.Fatal(status)
	}
	out, status := f.openNode(found.NodeId)
	if status != fuse.OK {
		t.Fatal(status)
	}
	defer f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
	n := f.tree.get(found.NodeId)
	before := n.content.last().File()
	write("a longer one")
	if !n.content.renew(t.Context(), f, n, before) {
		t.Fatal("no byte was given out, and the next version is refused")
	}
	if got, status := f.read(out.Fh); got != "a longer one" || n.content.last().Length != 12 {
		t.Errorf("read %q of %d bytes, %v", got, n.content.last().Length, status)
	}
	before = n.content.last().File()
	write("another")
	if n.content.renew(t.Context(), f, n, before) {
		t.Error("a program that has bytes of one version gets those of another one")
	}
}

// testFailedCreate: the kernel forgets a file whose creation failed, and so must the mount: nothing
// else ever ends that handle. It fails after the cluster has answered: another client has made the
// file, and truncating it needs a copy.
func testFailedCreate(t *testing.T, f *fileSystem) {
	ok(t, f.c.WriteFile(t.Context(), "/failed", []byte("theirs")))
	dir := f.staging.dir
	f.staging.dir = filepath.Join(dir, "missing")
	in := &fuse.CreateIn{
		InHeader: fuse.InHeader{NodeId: rootNode}, Mode: 0o444, Flags: syscall.O_WRONLY | syscall.O_TRUNC,
	}
	if status := f.Create(nil, in, "failed", &fuse.CreateOut{}); status != fuse.Status(syscall.ENOSPC) {
		t.Errorf("without a staging folder: %v", status)
	}
	if n := f.tree.at(rootNode, "failed"); n != nil {
		t.Errorf("the kernel was told of nothing, and node %d has %d lookups", n.id, n.lookups)
	}
	f.staging.dir = dir
}

// testRefused: requests about what is not there, or cannot be, have the number that the kernel's
// documentation says.
func testRefused(t *testing.T, f *fileSystem) {
	file := f.create(t, "plain", 0)
	defer f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	f.Release(nil, &fuse.ReleaseIn{Fh: f.create(t, "source", 0).Fh})
	here, missing := fuse.InHeader{NodeId: rootNode}, fuse.InHeader{NodeId: 999}
	of := fuse.InHeader{NodeId: file.NodeId}
	_, read := f.read(999)
	_, notLink := f.Readlink(nil, &of)
	_, noNode := f.Readlink(nil, &missing)
	_, noAttr := f.GetXAttr(nil, &of, "user.none", nil)
	_, notOurs := f.GetXAttr(nil, &of, "security.capability", nil)
	for what, c := range map[string]struct {
		got  fuse.Status
		want syscall.Errno
	}{
		"read of no handle":      {read, syscall.EBADF},
		"write of no handle":     {f.write(999, 0, "x"), syscall.EBADF},
		"flush of no handle":     {f.Flush(nil, &fuse.FlushIn{Fh: 999}), syscall.EBADF},
		"fallocate of no handle": {f.Fallocate(nil, &fuse.FallocateIn{Fh: 999}), syscall.EBADF},
		"listing of a file":      {f.ReadDir(nil, &fuse.ReadIn{Fh: file.Fh}, nil), syscall.EBADF},
		"collapsing a range": {
			f.Fallocate(nil, &fuse.FallocateIn{Fh: file.Fh, Mode: unix.FALLOC_FL_COLLAPSE_RANGE}), syscall.ENOTSUP,
		},
		"open of no node":    {f.Open(nil, &fuse.OpenIn{InHeader: missing}, &fuse.OpenOut{}), syscall.ENOENT},
		"opendir of no node": {f.OpenDir(nil, &fuse.OpenIn{InHeader: missing}, &fuse.OpenOut{}), syscall.ENOENT},
		"getattr of no node": {
			f.GetAttr(nil, &fuse.GetAttrIn{InHeader: missing}, &fuse.AttrOut{}), syscall.ENOENT,
		},
		"lookup in no node":       {f.Lookup(nil, &missing, "x", &fuse.EntryOut{}), syscall.ENOENT},
		"readlink of a file":      {notLink, syscall.EINVAL},
		"readlink of no node":     {noNode, syscall.ENOENT},
		"an attribute not set":    {noAttr, syscall.ENODATA},
		"an attribute of Linux's": {notOurs, syscall.ENODATA},
		"setting one of Linux's": {
			f.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: of}, "security.x", nil), syscall.ENOTSUP,
		},
		"a kind without a name": {
			f.Mknod(nil, &fuse.MknodIn{InHeader: here, Mode: syscall.S_IFDIR}, "x", &fuse.EntryOut{}), syscall.EINVAL,
		},
		"a name that is taken": {
			f.Link(nil, &fuse.LinkIn{InHeader: here, Oldnodeid: file.NodeId}, "plain", &fuse.EntryOut{}),
			syscall.EEXIST,
		},
		"a name for no node": {
			f.Link(nil, &fuse.LinkIn{InHeader: here, Oldnodeid: 999}, "x", &fuse.EntryOut{}), syscall.ENOENT,
		},
		"seeking in no handle": {
			f.Lseek(nil, &fuse.LseekIn{Fh: 999, Whence: unix.SEEK_HOLE}, &fuse.LseekOut{}), syscall.EBADF,
		},
		"seeking by the kernel's": {
			f.Lseek(nil, &fuse.LseekIn{Fh: file.Fh, Whence: unix.SEEK_END}, &fuse.LseekOut{}), syscall.EINVAL,
		},
		"exchanging names": {
			f.Rename(nil, &fuse.RenameIn{InHeader: here, Newdir: rootNode, Flags: unix.RENAME_EXCHANGE}, "plain",
				"b"), syscall.EINVAL,
		},
		"rename over, refused": {
			f.Rename(nil, &fuse.RenameIn{InHeader: here, Newdir: rootNode, Flags: unix.RENAME_NOREPLACE}, "source",
				"plain"), syscall.EEXIST,
		},
		"truncating a directory": {
			f.SetAttr(nil,
				&fuse.SetAttrIn{SetAttrInCommon: fuse.SetAttrInCommon{InHeader: here, Valid: fuse.FATTR_SIZE}},
				&fuse.AttrOut{}), syscall.EISDIR,
		},
		"rmdir of a file": {f.Rmdir(nil, &here, "plain"), syscall.ENOTDIR},
		"mkdir over a file": {
			f.Mkdir(nil, &fuse.MkdirIn{InHeader: here}, "plain", &fuse.EntryOut{}), syscall.EEXIST,
		},
		"exclusive, over a file": {
			f.Create(nil, &fuse.CreateIn{InHeader: here, Flags: syscall.O_EXCL}, "plain", &fuse.CreateOut{}),
			syscall.EEXIST,
		},
	} {
		if c.got != fuse.Status(c.want) {
			t.Errorf("%s: %v, want %v", what, c.got, c.want)
		}
	}
}

// testFullStaging: what does not fit is refused whole, programs go on within the limit, and what
// they wrote before is sent.
func testFullStaging(t *testing.T, f *fileSystem) {
	f.staging.limit = 10
	file := f.create(t, "full", 0)
	steps := []struct {
		offset int
		data   string
		want   fuse.Status
	}{{0, "12345678", fuse.OK}, {8, "9AB", fuse.Status(syscall.ENOSPC)}, {8, "9A", fuse.OK}, {0, "changed", fuse.OK},
		{1 << 40, "x", fuse.Status(syscall.ENOSPC)}}
	for _, s := range steps {
		if got := f.write(file.Fh, s.offset, s.data); got != s.want {
			t.Errorf("%d bytes at %d: %v, want %v", len(s.data), s.offset, got, s.want)
		}
	}
	if got := f.Fallocate(nil, &fuse.FallocateIn{Fh: file.Fh, Length: 11}); got != fuse.Status(syscall.ENOSPC) {
		t.Errorf("room beyond the limit: %v", got)
	}
	size := &fuse.SetAttrIn{
		SetAttrInCommon: fuse.SetAttrInCommon{
			InHeader: fuse.InHeader{NodeId: file.NodeId}, Valid: fuse.FATTR_SIZE, Size: 11,
		},
	}
	if got := f.SetAttr(nil, size, &fuse.AttrOut{}); got != fuse.Status(syscall.ENOSPC) {
		t.Errorf("a length beyond the limit: %v", got)
	}
	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	if got, err := f.c.ReadFile(t.Context(), "/full"); err != nil || string(got) != "changed89A" {
		t.Errorf("the cluster has %q: %v", got, err)
	}
}

// testRemovedWhileWritten: a file without a name goes on for who has it open, as often as it is
// asked, and leaves nothing behind.
func testRemovedWhileWritten(t *testing.T, f *fileSystem) {
	file := f.create(t, "removed", 0)
	f.write(file.Fh, 0, "one")
	if status := f.Unlink(nil, &fuse.InHeader{NodeId: rootNode}, "removed"); status != fuse.OK {
		t.Fatal(status)
	}
	var wg sync.WaitGroup
	wg.Go(func() { // the race detector sees who reads a status while a writer changes it
		for i := range 200 {
			f.write(file.Fh, i, "two")
		}
	})
	for range 200 {
		out := &fuse.AttrOut{}
		if status := f.GetAttr(nil, &fuse.GetAttrIn{InHeader: fuse.InHeader{NodeId: file.NodeId}},
			out); status != fuse.OK || out.Nlink != 0 {
			t.Fatalf("%v, with %d links", status, out.Nlink)
		}
	}
	wg.Wait()
	if status := f.send(file.Fh); status != fuse.OK {
		t.Errorf("fsync of a file without a name: %v", status)
	}
	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	if _, err := f.c.Stat(t.Context(), "/removed"); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("the removed file is back: %v", err)
	}
}

// testUnsent: a program hears at close that the cluster does not have its bytes; and they are kept,
// each time anew.
func testUnsent(t *testing.T, f *fileSystem) {
	const times = 2
	for i := range times {
		name := "unsent"
		file := f.create(t, name, 0)
		f.write(file.Fh, 0, fmt.Sprintf("content %d", i))
		f.c = closed(t, f.c, func() {
			if status := f.Flush(nil, &fuse.FlushIn{Fh: file.Fh}); status == fuse.OK {
				t.Error("close says that all is well")
			}
			f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
		}, f)
		out, status := f.openNode(file.NodeId)
		if status != fuse.OK || out.OpenFlags&fuse.FOPEN_KEEP_CACHE != 0 {
			t.Errorf("the kernel may keep the bytes that were not sent: %v", status)
		}
		f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
	}
	kept, _ := filepath.Glob(filepath.Join(f.staging.dir, "unsent-*-unsent.*"))
	if len(kept) != times {
		t.Errorf("kept are %v", kept)
	}
	for _, path := range kept {
		if got, err := os.ReadFile(path); err != nil || !bytes.HasPrefix(got, []byte("content ")) {
			t.Errorf("%s holds %q: %v", path, got, err)
		}
		_ = os.Remove(path)
	}
}

// testUnsentWhenItsLockWent: what could not be sent before its lock was passed on is not sent later
// over what the next holder wrote; but it is if there was none.
func testUnsentWhenItsLockWent(t *testing.T, f *fileSystem) {
	for name, next := range map[string]string{"taken": "next", "free": ""} {
		made := f.create(t, name, 0)
		f.Release(nil, &fuse.ReleaseIn{Fh: made.Fh})
		file, status := f.openNode(made.NodeId)
		lock := &fuse.LkIn{
			Fh: file.Fh, LkFlags: fuse.LK_FLOCK, Lk: fuse.FileLock{Typ: syscall.F_WRLCK, End: dfs.LockEnd},
		}
		if status |= f.SetLk(nil, lock); status != fuse.OK {
			t.Fatal(status)
		}
		f.write(file.Fh, 0, "first")
		r, err := f.lockRequest(f.handles.file(file.Fh), lock)
		if err != nil {
			t.Fatal(err)
		}
		f.c = closed(t, f.c, r.Sync, f)
		lock.Lk.Typ = syscall.F_UNLCK
		f.SetLk(nil, lock)
		want, wantStatus := "first", fuse.OK
		if next != "" {
			want, wantStatus = next, fuse.EIO
			if err := f.c.WriteFile(t.Context(), string("/"+dfs.Path(name)), []byte(next),
				client.WithOverwrite()); err != nil {
				t.Fatal(err)
			}
		}
		if status := f.Flush(nil, &fuse.FlushIn{Fh: file.Fh}); status != wantStatus {
			t.Errorf("%s: close says %v", name, status)
		}
		again, _ := f.openNode(made.NodeId)
		if got, status := f.read(again.Fh); got != want {
			t.Errorf("%s: it says %q, want %q: %v", name, got, want, status)
		}
		f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
		f.Release(nil, &fuse.ReleaseIn{Fh: again.Fh})
	}
	kept, _ := filepath.Glob(filepath.Join(f.staging.dir, "unsent-*"))
	if len(kept) != 1 {
		t.Errorf("kept are %v", kept)
	}
	for _, path := range kept {
		_ = os.Remove(path)
	}
}

// testDistrusted: who opens a file of which there is a copy that must not be sent reads what the
// cluster has, also if the copy is longer.
func testDistrusted(t *testing.T, f *fileSystem) {
	if err := f.c.WriteFile(t.Context(), "/distrusted", []byte("old")); err != nil {
		t.Fatal(err)
	}
	made := f.create(t, "distrusted", 0)
	f.write(made.Fh, 3, "er than all that")
	if !f.handles.file(made.Fh).node.content.distrust(-1) {
		t.Error("it has nothing new")
	}
	out, _ := f.openNode(made.NodeId)
	if got, status := f.read(out.Fh); got != "old" || status != fuse.OK {
		t.Errorf("it says %q: %v", got, status)
	}
	if _, status := f.read(made.Fh); status != fuse.EIO {
		t.Errorf("who wrote reads on: %v", status)
	}
	f.Release(nil, &fuse.ReleaseIn{Fh: made.Fh})
	f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
	kept, _ := filepath.Glob(filepath.Join(f.staging.dir, "unsent-*"))
	if len(kept) != 1 || os.Remove(kept[0]) != nil {
		t.Errorf("kept are %v", kept)
	}
}

// testRemovedElsewhere: the cluster knows files by their paths. When another mount has removed the
// directory in which a file is being written, the program hears of it at close, and what it wrote
// is kept.
func testRemovedElsewhere(t *testing.T, f *fileSystem) {
	dir, out := &fuse.EntryOut{}, &fuse.CreateOut{}
	if status := f.Mkdir(nil, &fuse.MkdirIn{InHeader: fuse.InHeader{NodeId: rootNode}, Mode: 0o755}, "dir",
		dir); status != fuse.OK {
		t.Fatal(status)
	}
	if status := f.Create(nil, &fuse.CreateIn{InHeader: fuse.InHeader{NodeId: dir.NodeId}, Mode: 0o644}, "f",
		out); status != fuse.OK {
		t.Fatal(status)
	}
	f.write(out.Fh, 0, "kept")
	ok(t, f.c.Remove(t.Context(), "/dir", client.RemoveOptions{Recursive: true}))
	if status := f.Flush(nil, &fuse.FlushIn{Fh: out.Fh}); status != fuse.Status(syscall.ESTALE) {
		t.Errorf("close: %v", status)
	}
	f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
	kept, _ := filepath.Glob(filepath.Join(f.staging.dir, "unsent-*-f.*"))
	if len(kept) != 1 {
		t.Fatalf("kept are %v", kept)
	}
	if got, err := os.ReadFile(kept[0]); err != nil || string(got) != "kept" {
		t.Errorf("%q: %v", got, err)
	}
	_ = os.Remove(kept[0])
}

// testRenamedMeanwhile: a file is sent between the moment at which the cluster has renamed it and
// that at which this mount knows. Its bytes are in the file under its new name, and nothing comes
// back under the old one; so it is when its directory was renamed.
func testRenamedMeanwhile(t *testing.T, f *fileSystem) {
	for _, above := range []bool{false, true} {
		dir := &fuse.EntryOut{}
		if status := f.Mkdir(nil, &fuse.MkdirIn{InHeader: fuse.InHeader{NodeId: rootNode}, Mode: 0o755},
			fmt.Sprint("logs", above), dir); status != fuse.OK {
			t.Fatal(status)
		}
		out := &fuse.CreateOut{}
		if status := f.Create(nil, &fuse.CreateIn{InHeader: fuse.InHeader{NodeId: dir.NodeId}, Mode: 0o644}, "log",
			out); status != fuse.OK {
			t.Fatal(status)
		}
		f.write(out.Fh, 0, "content")
		from, to := dfs.Path(fmt.Sprintf("/logs%t/log", above)), dfs.Path(fmt.Sprintf("/logs%t/log.1", above))
		moved, parent, name := f.tree.get(out.NodeId), dir.NodeId, "log.1"
		if above {
			from, to = from.Parent(), "/moved-logs"
			moved, parent, name = f.tree.get(dir.NodeId), rootNode, "moved-logs"
		}
		f.renames.RLock()
		if err := f.c.Rename(t.Context(), string(from), string(to)); err != nil {
			t.Fatal(err)
		}
		sent := make(chan fuse.Status, 1)
		go func() { sent <- f.Flush(nil, &fuse.FlushIn{Fh: out.Fh}) }()
		for f.renames.TryRLock() { // until it waits for this rename
			f.renames.RUnlock()
			runtime.Gosched()
		}
		f.tree.move(moved.place(), place{parent, name})
		f.renames.RUnlock()
		if status := <-sent; status != fuse.OK {
			t.Errorf("close: %v", status)
		}
		f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
		at := to
		if above {
			at = to.Join("log")
		}
		if got, err := f.c.ReadFile(t.Context(), string(at)); err != nil || string(got) != "content" {
			t.Errorf("%s has %q: %v", at, got, err)
		}
		if s, err := f.c.Stat(t.Context(), string(from)); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("%s is back: %+v, %v", from, s, err)
		}
	}
}

// closed runs do while the file system's client is one whose requests all fail, and gives the good
// one back.
func closed(t *testing.T, good *client.Client, do func(), f *fileSystem) *client.Client {
	t.Helper()
	f.c = good.As(dfs.Identity{User: "stranger", Groups: []string{"strangers"}})
	do()
	return good
}

// testConcurrent: many handles of one file write and read their own bytes, while others open and
// close it: none is lost, and no reader meets an error that is only the mount's own doing.
func testConcurrent(t *testing.T, f *fileSystem) {
	const writers, each = 6, 20
	first := f.create(t, "shared", 0)
	var wg sync.WaitGroup
	for w := range writers {
		wg.Go(func() {
			for i := range each {
				out := &fuse.OpenOut{}
				if status := f.Open(nil, &fuse.OpenIn{InHeader: fuse.InHeader{NodeId: first.NodeId}},
					out); status != fuse.OK {
					t.Errorf("open: %v", status)
					return
				}
				if status := f.write(out.Fh, w*each+i, string(rune('a'+w))); status != fuse.OK {
					t.Errorf("write: %v", status)
				}
				if got, status := f.read(out.Fh); status != fuse.OK || len(got) == 0 {
					t.Errorf("read %q: %v", got, status)
				}
				f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
			}
		})
	}
	wg.Wait()
	f.Release(nil, &fuse.ReleaseIn{Fh: first.Fh})
	got, err := f.c.ReadFile(context.Background(), "/shared")
	if err != nil || len(got) != writers*each {
		t.Fatalf("%d bytes: %v", len(got), err)
	}
	for i, b := range got {
		if want := byte('a' + i/each); b != want {
			t.Errorf("byte %d is %q, want %q", i, b, want)
		}
	}
}

// testFallocate: room and holes, and what they do to the length.
func testFallocate(t *testing.T, f *fileSystem) {
	file := f.create(t, "room", 0)
	f.write(file.Fh, 0, "abcdef")
	for _, c := range []struct {
		mode       uint32
		offset, n  uint64
		want       string
		notAllowed bool
	}{
		{0, 4, 4, "abcdef\x00\x00", false},
		{unix.FALLOC_FL_KEEP_SIZE, 0, 100, "abcdef\x00\x00", false},
		{unix.FALLOC_FL_KEEP_SIZE | unix.FALLOC_FL_PUNCH_HOLE, 1, 2, "a\x00\x00def\x00\x00", false},
		{unix.FALLOC_FL_PUNCH_HOLE, 0, 1, "a\x00\x00def\x00\x00", true}, // without KEEP_SIZE Linux refuses it
	} {
		status := f.Fallocate(nil, &fuse.FallocateIn{Fh: file.Fh, Mode: c.mode, Offset: c.offset, Length: c.n})
		if errors.Is(syscall.Errno(status), syscall.EOPNOTSUPP) && !c.notAllowed {
			t.Skip("the staging folder's file system cannot do it")
		}
		if got, _ := f.read(file.Fh); got != c.want || (status != fuse.OK) != c.notAllowed {
			t.Errorf("mode %d at %d: %q, %v; want %q", c.mode, c.offset, got, status, c.want)
		}
	}
	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
}

// TestListingFails: a directory whose listing breaks off is not a short one, neither at once nor
// when the program tries again.
func TestListingFails(t *testing.T) {
	began := 0
	broken := func() *listing {
		l := &listing{}
		l.next = func() (*dfs.FileStatus, error, bool) {
			if l.seen < 2 {
				return &dfs.FileStatus{Name: "f"}, nil, true
			}
			return nil, dfs.Errorf(dfs.Unavailable, "list", "/", "the master is away"), true
		}
		l.stop = func() { began++ }
		return l
	}
	l := broken()
	var err error
	for range 3 {
		_, err = l.take()
	}
	if !dfs.IsKind(err, dfs.Unavailable) || l.next != nil || l.seen != 0 || began != 1 {
		t.Errorf("after %v the listing is at entry %d and was ended %d times", err, l.seen, began)
	}
}

// testLateLookup: INV-4. A look at a name that asked the master before this mount sent a version,
// and is answered after it, does not give the file its former length.
func testLateLookup(t *testing.T, f *fileSystem) {
	file := f.create(t, "overtaken", 0)
	f.write(file.Fh, 0, "short")
	f.send(file.Fh)
	old, err := f.c.Stat(t.Context(), "/overtaken")
	if err != nil {
		t.Fatal(err)
	}
	f.write(file.Fh, 0, "much longer")
	f.send(file.Fh)
	for range 2 {
		out := &fuse.EntryOut{}
		if !f.tell(rootNode, "overtaken", old, f.tree.now(), false, out) || out.Size != 11 {
			t.Errorf("the kernel is told of %d bytes", out.Size)
		}
		f.Forget(out.NodeId, 1)
		if file.Fh != 0 { // once more when nobody has it open
			f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
			file.Fh = 0
		}
	}
}
