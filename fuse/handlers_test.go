package fuse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestUnmounted calls the request handlers directly, in orders that a kernel produces rarely or
// never.
func TestUnmounted(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *testFS){
		"late status": testLateStatus, "late lookup": testLateLookup, "failed create": testFailedCreate,
		"refused": testRefused, "full staging": testFullStaging,
		"removed while written": testRemovedWhileWritten, "unsent": testUnsent, "lock handoff": testLockHandoff,
		"fenced": testFenced, "concurrent": testConcurrent, "fallocate": testFallocate,
		"removed elsewhere": testRemovedElsewhere, "renamed meanwhile": testRenamedMeanwhile,
		"released late": testReleasedLate, "truncate by a reader": testTruncateByReader,
		"rotated": testRotated, "supplanted": testSupplanted,
		"new nodes": testNewNodes, "replaced before open": testReplacedBeforeOpen,
		"retried open": testRetriedOpen, "warm": testWarm, "cached name": testCachedName,
		"raced write": testRacedWrite,
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			f := unmounted(t, cluster(t))
			test(t, f)
			checkRecords(t, f.m)
			f.checkIdle(t)
		})
	}
}

// testLateStatus checks that an open whose status was fetched before a flush does not bring back
// the old version.
func testLateStatus(t *testing.T, f *testFS) {
	file := f.create(t, "late", 0)
	n := f.Inodes.Get(file.NodeId)
	if status := f.write(file.Fh, 0, "first "); status != fuse.OK {
		t.Fatal(status)
	}
	if status := f.fsync(file.Fh); status != fuse.OK {
		t.Fatal(status)
	}

	old, err := f.c.Stat(t.Context(), "/late")
	if err != nil {
		t.Fatal(err)
	}

	f.write(file.Fh, 6, "second ")
	f.fsync(file.Fh)
	h, err := f.Files.Of(n).Open(content.OpenRequest{Node: n, Status: old})
	ok(t, err)
	late := f.Handles.Add(h, &fuse.InHeader{}, n.ID)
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

// truncateOpen sends the SETATTR that follows an open with O_TRUNC.
func (f *testFS) truncateOpen(file *fuse.OpenOut, node uint64) fuse.Status {
	return f.SetAttr(nil, &fuse.SetAttrIn{SetAttrInCommon: fuse.SetAttrInCommon{
		InHeader: fuse.InHeader{NodeId: node}, Valid: fuse.FATTR_SIZE | fuse.FATTR_FH, Fh: file.Fh,
	}}, &fuse.AttrOut{})
}

// testReleasedLate checks that a late RELEASE does not flush another handle's truncation.
func testReleasedLate(t *testing.T, f *testFS) {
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
	if status := f.truncateOpen(second, first.NodeId); status != fuse.OK {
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

// testTruncateByReader checks that O_RDONLY|O_TRUNC flushes at once, since no FLUSH follows.
func testTruncateByReader(t *testing.T, f *testFS) {
	file := f.create(t, "cut", 0)
	f.write(file.Fh, 0, "content")
	f.Flush(nil, &fuse.FlushIn{Fh: file.Fh})
	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	reader, status := f.openNode(file.NodeId)
	if status != fuse.OK {
		t.Fatal(status)
	}

	if status := f.truncateOpen(reader, file.NodeId); status != fuse.OK {
		t.Fatal(status)
	}
	if got, err := f.c.ReadFile(t.Context(), "/cut"); err != nil || len(got) > 0 {
		t.Errorf("the cluster has %q: %v", got, err)
	}
	f.Release(nil, &fuse.ReleaseIn{Fh: reader.Fh})
}

// lookUp looks up a name in the root directory.
func (f *testFS) lookUp(t *testing.T, name string) *fuse.EntryOut {
	t.Helper()
	out := &fuse.EntryOut{}
	wantStatus(t, fuse.OK, f.Lookup(nil, &fuse.InHeader{NodeId: rootNode}, name, out))
	return out
}

// reopen opens a file for reading after an open of its old node has been refused, as the kernel
// does.
func (f *testFS) reopen(t *testing.T, old uint64, name string) *fuse.OpenOut {
	t.Helper()
	_, status := f.openNode(old)
	wantStatus(t, fuse.Status(syscall.ESTALE), status)

	out, status := f.openNode(f.lookUp(t, name).NodeId)
	wantStatus(t, fuse.OK, status)
	return out
}

// testNewNodes checks that a replaced file gets a new node, and that the old node keeps its length.
func testNewNodes(t *testing.T, f *testFS) {
	ok(t, f.c.WriteFile(t.Context(), "/pages", []byte("one")))
	old := f.lookUp(t, "pages").NodeId
	held, status := f.openNode(old)
	wantStatus(t, fuse.OK, status)
	defer f.Release(nil, &fuse.ReleaseIn{Fh: held.Fh})

	ok(t, f.c.WriteFile(t.Context(), "/pages", []byte("a longer one")))
	fresh := f.reopen(t, old, "pages")
	defer f.Release(nil, &fuse.ReleaseIn{Fh: fresh.Fh})

	f.checkRead(t, fresh.Fh, "a longer one")
	f.checkRead(t, held.Fh, "one")
	attr := &fuse.AttrOut{}
	if status := f.getAttr(old, attr); status != fuse.OK || attr.Size != 3 {
		t.Errorf("the old node has %d bytes: %v", attr.Size, status)
	}
}

// testReplacedBeforeOpen checks that opening a node returns ESTALE if this mount replaced its file
// after the lookup.
func testReplacedBeforeOpen(t *testing.T, f *testFS) {
	for _, name := range []string{"old", "new"} {
		f.Release(nil, &fuse.ReleaseIn{Fh: f.create(t, name, 0).Fh})
	}

	old := f.nodeAt("old")
	if status := f.Rename(nil, &fuse.RenameIn{InHeader: fuse.InHeader{NodeId: rootNode}, Newdir: rootNode}, "new",
		"old"); status != fuse.OK {
		t.Fatal(status)
	}
	if _, status := f.openNode(old.ID); status != fuse.Status(syscall.ESTALE) {
		t.Errorf("opening the replaced file: %v, want ESTALE", status)
	}
}

// testCachedName checks that no thread opens a file that is still open, but has been replaced by a
// rename, unless it retries with the same node, as for /proc/self/fd.
func testCachedName(t *testing.T, f *testFS) {
	ok(t, f.c.WriteFile(t.Context(), "/target", []byte("old")), f.c.WriteFile(t.Context(), "/source", []byte("new")))
	old := f.lookUp(t, "target").NodeId
	held, status := f.openNode(old)
	wantStatus(t, fuse.OK, status)
	defer f.Release(nil, &fuse.ReleaseIn{Fh: held.Fh})
	f.checkRead(t, held.Fh, "old") // Further opens expect the kernel to have the pages.
	ok(t, f.c.Rename(t.Context(), "/source", "/target"))

	out := &fuse.OpenOut{}
	openAs := func(thread uint32) fuse.Status {
		return f.Open(nil, &fuse.OpenIn{InHeader: fuse.InHeader{NodeId: old, Caller: fuse.Caller{Pid: thread}}}, out)
	}

	wantStatus(t, fuse.Status(syscall.ESTALE), openAs(1), openAs(2), openAs(0), openAs(0))
	wantStatus(t, fuse.OK, openAs(1))
	f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
}

// testRacedWrite checks that a mapped page that the kernel has read again just before a write does
// not undo that write.
func testRacedWrite(t *testing.T, f *testFS) {
	file := f.create(t, "raced", syscall.O_RDWR)
	defer f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	wantStatus(t, fuse.OK, f.write(file.Fh, 0, "aaa"))

	kernel := newSlowKernel()
	f.Files.Kernel = kernel
	defer f.fsync(file.Fh) // It waits for the invalidation.
	defer close(kernel.proceed)

	// An append for which the kernel has the wrong offset starts an invalidation.
	_, status := f.Write(nil, &fuse.WriteIn{Fh: file.Fh, Flags: syscall.O_APPEND}, []byte("a"))
	wantStatus(t, fuse.OK, status)
	<-kernel.began

	wantStatus(t, fuse.OK, f.write(file.Fh, 0, "bb"))
	_, status = f.Write(nil, &fuse.WriteIn{Fh: file.Fh, WriteFlags: fuse.WRITE_CACHE}, []byte("aaac"))
	wantStatus(t, fuse.OK, status)
	ok(t, f.Files.Of(f.Inodes.Get(file.NodeId)).Flush())
	f.checkCluster(t, "/raced", "bbac")
}

// testRetriedOpen checks that the kernel's only retry of an open succeeds, even if the file is
// replaced again between its lookup and its OPEN.
func testRetriedOpen(t *testing.T, f *testFS) {
	write := func(text string) { ok(t, f.c.WriteFile(t.Context(), "/retried", []byte(text))) }
	write("first")
	old := f.lookUp(t, "retried").NodeId
	write("second")
	_, status := f.openNode(old)
	wantStatus(t, fuse.Status(syscall.ESTALE), status)

	retry := f.lookUp(t, "retried")
	if retry.EntryTimeout() != 0 {
		t.Error("the kernel may cache the name, so a later open could skip its lookup")
	}

	// After this read the kernel has the pages, so the open needs nothing from the worker's cache.
	held, status := f.openNode(retry.NodeId)
	wantStatus(t, fuse.OK, status)
	f.checkRead(t, held.Fh, "second")
	f.Release(nil, &fuse.ReleaseIn{Fh: held.Fh})

	write("third")
	out, status := f.openNode(retry.NodeId)
	wantStatus(t, fuse.OK, status)
	f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
}

// testFailedCreate checks that a CREATE that fails late does not leak a node in the inode table.
// The test causes the failure by opening an existing file with O_TRUNC while the staging directory
// and its parent are missing.
func testFailedCreate(t *testing.T, f *testFS) {
	ok(t, f.c.WriteFile(t.Context(), "/failed", []byte("theirs")))
	dir := f.Files.Staging.Path
	f.Files.Staging.Path = filepath.Join(dir, "missing", "staging")
	in := &fuse.CreateIn{
		InHeader: fuse.InHeader{NodeId: rootNode}, Mode: 0o444, Flags: syscall.O_WRONLY | syscall.O_TRUNC,
	}
	if status := f.Create(nil, in, "failed", &fuse.CreateOut{}); status != fuse.EIO {
		t.Errorf("without a staging directory: %v", status)
	}
	if n := f.nodeAt("failed"); n != nil {
		t.Errorf("node %d exists after a failed CREATE", n.ID)
	}
	f.Files.Staging.Path = dir
}

// testRefused checks the errno of invalid requests.
func testRefused(t *testing.T, f *testFS) {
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
		"lookup in no node":        {f.Lookup(nil, &missing, "x", &fuse.EntryOut{}), syscall.ENOENT},
		"readlink of a file":       {notLink, syscall.EINVAL},
		"readlink of no node":      {noNode, syscall.ENOENT},
		"an attribute not set":     {noAttr, syscall.ENODATA},
		"get a security attribute": {notOurs, syscall.ENODATA},
		"set a security attribute": {
			f.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: of}, "security.x", nil), syscall.ENOTSUP,
		},
		"mknod of a directory": {
			f.Mknod(nil, &fuse.MknodIn{InHeader: here, Mode: syscall.S_IFDIR}, "x", &fuse.EntryOut{}), syscall.EINVAL,
		},
		"a second name": {
			f.Link(nil, &fuse.LinkIn{InHeader: here, Oldnodeid: file.NodeId}, "second", &fuse.EntryOut{}),
			syscall.EPERM,
		},
		"a name for no node": {
			f.Link(nil, &fuse.LinkIn{InHeader: here, Oldnodeid: 999}, "x", &fuse.EntryOut{}), syscall.ENOENT,
		},
		"seeking in no handle": {
			f.Lseek(nil, &fuse.LseekIn{Fh: 999, Whence: unix.SEEK_HOLE}, &fuse.LseekOut{}), syscall.EBADF,
		},
		"SEEK_END": {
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

// testFullStaging checks that a write that cannot fit into the staging directory fails without
// writing anything, and that earlier writes are still flushed.
func testFullStaging(t *testing.T, f *testFS) {
	f.Files.Staging.Limit = 10
	file := f.create(t, "full", 0)

	steps := []struct {
		offset int
		data   string
		want   fuse.Status
	}{{0, "12345678", fuse.OK}, {8, "eleven byte", fuse.Status(syscall.ENOSPC)}, {8, "9A", fuse.OK},
		{0, "changed", fuse.OK}, {1 << 50, "x", fuse.Status(syscall.EFBIG)}}

	for _, s := range steps {
		if got := f.write(file.Fh, s.offset, s.data); got != s.want {
			t.Errorf("%d bytes at %d: %v, want %v", len(s.data), s.offset, got, s.want)
		}
	}

	if got := f.Fallocate(nil, &fuse.FallocateIn{Fh: file.Fh, Length: 21}); got != fuse.Status(syscall.ENOSPC) {
		t.Errorf("fallocate beyond the limit: %v", got)
	}

	size := &fuse.SetAttrIn{
		SetAttrInCommon: fuse.SetAttrInCommon{
			InHeader: fuse.InHeader{NodeId: file.NodeId}, Valid: fuse.FATTR_SIZE, Size: 21,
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

// testRemovedWhileWritten checks that an unlinked file stays usable and is not recreated.
func testRemovedWhileWritten(t *testing.T, f *testFS) {
	file := f.create(t, "removed", 0)
	f.write(file.Fh, 0, "one")
	if status := f.Unlink(nil, &fuse.InHeader{NodeId: rootNode}, "removed"); status != fuse.OK {
		t.Fatal(status)
	}

	var wg sync.WaitGroup
	wg.Go(func() { // lets the race detector see unsynchronized reads of the status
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
	if status := f.fsync(file.Fh); status != fuse.OK {
		t.Errorf("fsync of a file without a name: %v", status)
	}

	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	if _, err := f.c.Stat(t.Context(), "/removed"); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("the removed file is back: %v", err)
	}
}

// testUnsent checks that close reports a failed flush, and that each failure leaves a separate copy
// of the unflushed data in the staging directory.
func testUnsent(t *testing.T, f *testFS) {
	const times = 2
	for i := range times {
		name := "unsent"
		file := f.create(t, name, 0)
		f.fsync(file.Fh) // The write that the creation has opened would not be denied.
		f.write(file.Fh, 0, fmt.Sprintf("content %d", i))

		f.withDeniedClient(func() {
			if status := f.Flush(nil, &fuse.FlushIn{Fh: file.Fh}); status == fuse.OK {
				t.Error("close succeeded")
			}
			f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
		})

		// The old node has pages with the unflushed bytes.
		f.Release(nil, &fuse.ReleaseIn{Fh: f.reopen(t, file.NodeId, name).Fh})
	}

	kept, _ := filepath.Glob(filepath.Join(f.Files.Staging.Path, "unsent-*-unsent.*"))
	if len(kept) != times {
		t.Errorf("preserved files: %v", kept)
	}

	for _, path := range kept {
		if got, err := os.ReadFile(path); err != nil || !bytes.HasPrefix(got, []byte("content ")) {
			t.Errorf("%s holds %q: %v", path, got, err)
		}
		_ = os.Remove(path)
	}
}

// testLockHandoff tests a failure of the flush that the mount performs before it passes a file lock
// to another client. A later close must flush the changes only if no other client has written the
// file since.
func testLockHandoff(t *testing.T, f *testFS) {
	for name, next := range map[string]string{"taken": "next", "free": ""} {
		made := f.create(t, name, 0)
		f.Release(nil, &fuse.ReleaseIn{Fh: made.Fh})
		file, status := f.openNode(made.NodeId)
		lock := &fuse.LkIn{
			Fh: file.Fh, LkFlags: fuse.LK_FLOCK, Lk: fuse.FileLock{Typ: syscall.F_WRLCK, End: dfs.LockEnd},
		}
		status |= f.SetLk(nil, lock)
		if status != fuse.OK {
			t.Fatal(status)
		}

		f.write(file.Fh, 0, "first")
		f.withDeniedClient(f.Handle(file.Fh).FlushForHandoff)
		lock.Lk.Typ = syscall.F_UNLCK
		f.SetLk(nil, lock)

		want, wantErrno := "first", fuse.OK
		if next != "" {
			want, wantErrno = next, fuse.EIO
			if err := f.c.WriteFile(t.Context(), string("/"+dfs.Path(name)), []byte(next),
				client.WithOverwrite()); err != nil {
				t.Fatal(err)
			}
		}

		if status := f.Flush(nil, &fuse.FlushIn{Fh: file.Fh}); status != wantErrno {
			t.Errorf("%s: close returned %v", name, status)
		}

		again, _ := f.openNode(f.lookUp(t, name).NodeId)
		if got, status := f.read(again.Fh); got != want {
			t.Errorf("%s: read %q, want %q: %v", name, got, want, status)
		}

		f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
		f.Release(nil, &fuse.ReleaseIn{Fh: again.Fh})
	}

	kept, _ := filepath.Glob(filepath.Join(f.Files.Staging.Path, "unsent-*"))
	if len(kept) != 1 {
		t.Errorf("preserved files: %v", kept)
	}

	for _, path := range kept {
		_ = os.Remove(path)
	}
}

// testFenced checks that after a writer has lost its file lock, a new open reads the cluster's
// version of the file and not the writer's unflushed changes.
func testFenced(t *testing.T, f *testFS) {
	if err := f.c.WriteFile(t.Context(), "/fenced", []byte("old")); err != nil {
		t.Fatal(err)
	}

	made := f.create(t, "fenced", 0)
	f.write(made.Fh, 3, "er than all that")
	if !f.Handle(made.Fh).Fence(-1) {
		t.Error("the copy was not fenced")
	}

	out := f.reopen(t, made.NodeId, "fenced")
	if got, status := f.read(out.Fh); got != "old" || status != fuse.OK {
		t.Errorf("it holds %q: %v", got, status)
	}
	if _, status := f.read(made.Fh); status != fuse.EIO {
		t.Errorf("the writer's read: %v, want EIO", status)
	}

	f.Release(nil, &fuse.ReleaseIn{Fh: made.Fh})
	f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
	kept, _ := filepath.Glob(filepath.Join(f.Files.Staging.Path, "unsent-*"))
	if len(kept) != 1 || os.Remove(kept[0]) != nil {
		t.Errorf("preserved files: %v", kept)
	}
}

// testRemovedElsewhere checks that close fails and the data is preserved if another client has
// removed the file's directory.
func testRemovedElsewhere(t *testing.T, f *testFS) {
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
	kept, _ := filepath.Glob(filepath.Join(f.Files.Staging.Path, "unsent-*-f.*"))
	if len(kept) != 1 {
		t.Fatalf("preserved files: %v", kept)
	}

	if got, err := os.ReadFile(kept[0]); err != nil || string(got) != "kept" {
		t.Errorf("%q: %v", got, err)
	}
	_ = os.Remove(kept[0])
}

// testRenamedMeanwhile flushes a file after the cluster has renamed it, or its directory, but
// before the inode table is updated. The data must reach the new name only.
func testRenamedMeanwhile(t *testing.T, f *testFS) {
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

		f.fsync(out.Fh) // The write that the creation has opened needs no path.
		f.write(out.Fh, 0, "content")

		from, to := dfs.Path(fmt.Sprintf("/logs%t/log", above)), dfs.Path(fmt.Sprintf("/logs%t/log.1", above))
		moved := f.Inodes.Get(out.NodeId)
		parent := dir.NodeId
		name := "log.1"
		if above {
			from = from.Parent()
			to = "/moved-logs"
			moved = f.Inodes.Get(dir.NodeId)
			parent = rootNode
			name = "moved-logs"
		}

		source, _ := f.Inodes.DentryOf(moved.ID)
		endRename := f.Inodes.BeginRename(source)
		if err := f.c.Rename(t.Context(), string(from), string(to)); err != nil {
			t.Fatal(err)
		}

		sent := make(chan fuse.Status, 1)
		go func() { sent <- f.Flush(nil, &fuse.FlushIn{Fh: out.Fh}) }()

		testenv.Until(t, "the flush waits for the rename", func() bool {
			stacks := make([]byte, 1<<22)
			return bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte("SettledPath"))
		})

		f.Inodes.Rename(source, inode.Dentry{Parent: parent, Name: name})
		endRename()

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

// testConcurrent checks that concurrent opens, writes, reads and closes of one file lose no data
// and return no errors.
func testConcurrent(t *testing.T, f *testFS) {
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

// testFallocate checks the content and length after each fallocate mode.
func testFallocate(t *testing.T, f *testFS) {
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
		{unix.FALLOC_FL_PUNCH_HOLE, 0, 1, "a\x00\x00def\x00\x00", true}, // Linux requires KEEP_SIZE
	} {
		status := f.Fallocate(nil, &fuse.FallocateIn{Fh: file.Fh, Mode: c.mode, Offset: c.offset, Length: c.n})
		if errors.Is(syscall.Errno(status), syscall.EOPNOTSUPP) && !c.notAllowed {
			t.Skip("the staging directory's file system does not support this mode")
		}
		if got, _ := f.read(file.Fh); got != c.want || (status != fuse.OK) != c.notAllowed {
			t.Errorf("mode %d at %d: %q, %v; want %q", c.mode, c.offset, got, status, c.want)
		}
	}
	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
}

// testLateLookup checks that a lookup whose status was fetched before a flush does not report the
// old length.
func testLateLookup(t *testing.T, f *testFS) {
	file := f.create(t, "overtaken", 0)
	f.write(file.Fh, 0, "short")
	f.fsync(file.Fh)
	old, err := f.c.Stat(t.Context(), "/overtaken")
	if err != nil {
		t.Fatal(err)
	}

	f.write(file.Fh, 0, "much longer")
	f.fsync(file.Fh)

	for range 2 {
		out := &fuse.EntryOut{}
		e := inode.Entry{Dentry: inode.Dentry{Parent: rootNode, Name: "overtaken"}, Generation: f.Inodes.Generation()}
		if n, _ := f.Enter(f.c, e, old, out); n == nil || out.Size != 11 {
			t.Errorf("the kernel gets a length of %d", out.Size)
		}
		f.Forget(out.NodeId, 1)
		if file.Fh != 0 { // repeat with the file closed
			f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
			file.Fh = 0
		}
	}
}

// find looks up a name in the root directory, forgets the lookup and returns the node ID.
func (f *testFS) find(t testing.TB, name string) (id uint64) {
	t.Helper()
	out := &fuse.EntryOut{}
	if status := f.Lookup(nil, &fuse.InHeader{NodeId: rootNode}, name, out); status != fuse.OK {
		t.Fatalf("look %s up: %v", name, status)
	}
	f.Forget(out.NodeId, 1)
	return out.NodeId
}

// testRotated checks that writes follow a file while another client renames it and its directory.
func testRotated(t *testing.T, f *testFS) {
	dir, log := &fuse.EntryOut{}, &fuse.CreateOut{}
	wantStatus(t, fuse.OK,
		f.Mkdir(nil, &fuse.MkdirIn{InHeader: fuse.InHeader{NodeId: rootNode}, Mode: 0o755}, "var", dir))
	wantStatus(t, fuse.OK,
		f.Create(nil, &fuse.CreateIn{InHeader: fuse.InHeader{NodeId: dir.NodeId}, Mode: 0o644}, "log", log))
	ok(t, f.c.Mkdir(t.Context(), "/archive"))

	for i, rename := range [][2]dfs.Path{
		{"/var/log", "/var/log.1"}, {"/var/log.1", "/archive/log"}, {"/archive", "/var/archive"},
	} {
		ok(t, f.c.Rename(t.Context(), string(rename[0]), string(rename[1])))
		wantStatus(t, fuse.OK, f.write(log.Fh, i, fmt.Sprint(i)), f.fsync(log.Fh))
		if s, err := f.c.Stat(t.Context(), string(rename[0])); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("%s is back: %+v, %v", rename[0], s, err)
		}
	}

	f.Release(nil, &fuse.ReleaseIn{Fh: log.Fh})
	if got, err := f.c.ReadFile(t.Context(), "/var/archive/log"); err != nil || string(got) != "012" {
		t.Errorf("the log holds %q: %v", got, err)
	}
}

// testSupplanted checks that a flush fails, and its data is preserved, if another client has
// replaced the file.
func testSupplanted(t *testing.T, f *testFS) {
	for _, looked := range []bool{false, true} {
		name := fmt.Sprint("conf", looked)
		path := dfs.Path("/" + name)
		file := f.create(t, name, 0)
		f.write(file.Fh, 0, "mine")
		if err := f.c.Remove(t.Context(), string(path), client.RemoveOptions{}); err != nil {
			t.Fatal(err)
		}
		if err := f.c.WriteFile(t.Context(), string(path), []byte("theirs")); err != nil {
			t.Fatal(err)
		}
		if looked {
			f.find(t, name)
		}
		if status := f.Flush(nil, &fuse.FlushIn{Fh: file.Fh}); status != fuse.Status(syscall.ESTALE) {
			t.Errorf("close: %v", status)
		}

		f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
		if got, err := f.c.ReadFile(t.Context(), string(path)); err != nil || string(got) != "theirs" {
			t.Errorf("the other file holds %q: %v", got, err)
		}

		kept, _ := filepath.Glob(filepath.Join(f.Files.Staging.Path, "unsent-*-"+name+".*"))
		if len(kept) != 1 {
			t.Fatalf("preserved files: %v", kept)
		}

		if got, err := os.ReadFile(kept[0]); err != nil || string(got) != "mine" {
			t.Errorf("%q is kept: %v", got, err)
		}
		_ = os.Remove(kept[0])
	}
}

// testWarm checks that reopening an unchanged file needs no RPC and keeps the page cache, and that
// another client's change is seen by the next open.
func testWarm(t *testing.T, f *testFS) {
	// With the default interval, only bulk work opens files without asking.
	setInterval := func(d time.Duration) {
		ok(t, admin.For(f.c).UpdateMount(context.Background(), "/", admin.MountUpdate{SyncInterval: &d}))
	}
	setInterval(time.Minute)
	defer setInterval(dfs.SyncAuto)

	noted := f.c.Stats().AccessesNoted // earlier tests may have reported accesses
	made := f.create(t, "warm", 0)
	f.write(made.Fh, 0, "old")
	f.fsync(made.Fh)
	f.Release(nil, &fuse.ReleaseIn{Fh: made.Fh})

	// Wait until the file is persisted, after which its status no longer changes and stays cached.
	for s := (&dfs.FileStatus{}); s.Persist != dfs.Persisted || f.c.Stats().MetadataCacheHits == 0; {
		var err error
		s, err = f.c.Stat(t.Context(), "/warm")
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
	}

	again := func() *fuse.OpenOut {
		out, status := f.openNode(f.find(t, "warm"))
		if status != fuse.OK {
			t.Fatal(status)
		}
		got, _ := f.read(out.Fh)
		if status := f.getAttr(made.NodeId, &fuse.AttrOut{}); status != fuse.OK || got != "old" {
			t.Errorf("it holds %q, %v", got, status)
		}
		f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
		return out
	}

	again()
	asked := f.c.Stats().MetadataCacheMisses

	for range 10 {
		if out := again(); out.OpenFlags != fuse.FOPEN_KEEP_CACHE|fuse.FOPEN_NOFLUSH {
			t.Errorf("it is opened with flags %x", out.OpenFlags)
		}
	}

	if more := f.c.Stats().MetadataCacheMisses - asked; more != 0 {
		t.Errorf("ten opens cost %d RPCs", more)
	}
	if more := f.c.Stats().AccessesNoted - noted; more != 1 {
		t.Errorf("%d accesses were reported, want 1", more)
	}

	other := f.c.As(f.c.Identity())
	if err := other.WriteFile(t.Context(), "/warm", []byte("newer")); err != nil {
		t.Fatal(err)
	}

	out := f.reopen(t, made.NodeId, "warm")
	f.checkRead(t, out.Fh, "newer")
	f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})

	for _, flags := range []uint32{syscall.O_RDWR, syscall.O_WRONLY, syscall.O_RDONLY | syscall.O_TRUNC} {
		out := &fuse.OpenOut{}
		f.Open(nil, &fuse.OpenIn{InHeader: fuse.InHeader{NodeId: f.nodeAt("warm").ID}, Flags: flags}, out)
		if out.OpenFlags&fuse.FOPEN_NOFLUSH != 0 {
			t.Errorf("an open with flags %x may write, but got FOPEN_NOFLUSH", flags)
		}
		f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
	}
}

// expiredNames is a fake kernel that receives the names to expire.
type expiredNames chan string

func (expiredNames) InvalidateAttributes(uint64) {}

func (e expiredNames) ExpireEntry(_ uint64, name string) {
	select {
	case e <- name:
	default:
	}
}

// TestNoLongTimeout checks that the kernel gets only the default, short cache timeout for files
// whose attributes no cache lease protects: dirty files, and all files of a client without a
// metadata cache.
func TestNoLongTimeout(t *testing.T) { testenv.Virtual(t, testNoLongTimeout) }

func testNoLongTimeout(t *testing.T) {
	all, masters := clusterOf(t, 1, 1)
	f := unmounted(t, all[0])
	root := fuse.InHeader{NodeId: rootNode}
	kernel := make(expiredNames, 100)
	f.Leases.Start(t.Context(), f.c, kernel, false)

	long := func(name string) bool {
		entry, attributes := &fuse.EntryOut{}, &fuse.AttrOut{}
		wantStatus(t, fuse.OK, f.Lookup(nil, &root, name, entry))
		wantStatus(t, fuse.OK, f.getAttr(entry.NodeId, attributes))
		return max(entry.EntryTimeout(), entry.AttrTimeout(), attributes.Timeout()) > f.TTL
	}

	f.create(t, "plain", 0)
	wantStatus(t, fuse.OK, f.write(f.create(t, "unsent", 0).Fh, 0, "x"))
	testenv.Until(t, "a file gets a lease", func() bool { return long("plain") })
	if long("unsent") {
		t.Error("a dirty file got a long timeout")
	}

	wantStatus(t, fuse.OK, f.Rename(nil, &fuse.RenameIn{InHeader: root, Newdir: rootNode}, "plain", "moved"))
	testenv.Until(t, "the new name is expired", func() bool { return len(kernel) > 0 && <-kernel == "moved" })
	uncached, err := hostclient.On(host.NewReal(), client.Config{
		Masters: masters, Identity: dfs.Identity{User: "root"},
	})
	ok(t, err)
	defer uncached.Close()

	f = unmounted(t, uncached)
	f.Leases.Start(t.Context(), f.c, kernel, false)
	if long("moved") {
		t.Error("a client without a metadata cache gave a long timeout")
	}
}

// TestMountOfAnOrdinaryUser checks a mount by a user other than root. The user can still write
// through an open descriptor after chmod 0, but cannot access other users' private files.
func TestMountOfAnOrdinaryUser(t *testing.T) { testenv.Virtual(t, testMountOfAnOrdinaryUser) }

func testMountOfAnOrdinaryUser(t *testing.T) {
	root := cluster(t)
	ann := root.As(dfs.Identity{User: "ann", Groups: []string{"ann"}})
	ctx := t.Context()
	ok(t, root.Mkdir(ctx, "/all", client.WithMode(0o777)), root.Mkdir(ctx, "/private", client.WithMode(0o700)),
		root.WriteFile(ctx, "/private/f", []byte("x"), client.WithMode(0o666)),
		root.WriteFile(ctx, "/all/roots", []byte("x"), client.WithMode(0o600)))
	f := testFSOf(assemble(t, ann, Options{Root: "/all"}))
	file := f.create(t, "f", syscall.O_RDWR)
	ok(t, ann.SetAttr(ctx, "/all/f", client.Attributes{Mode: new(uint32(0))}))
	wantStatus(t, fuse.OK, f.write(file.Fh, 0, "mine"), f.fsync(file.Fh))
	f.checkCluster(t, "f", "mine")

	own, err := root.Stat(ctx, "/all/f")
	ok(t, err)
	roots, err := root.Stat(ctx, "/all/roots")
	ok(t, err)

	_, search := f.c.Stat(ctx, "/private/f")
	_, read := f.c.ReadFile(ctx, "/all/roots")
	_, readOwn := ann.ReadFile(ctx, "/all/f")
	for what, err := range map[string]error{
		"a mount searches root's directory": search,
		"a mount reads root's file":         read,
		"a mount writes root's file":        f.c.WriteFile(ctx, "/all/roots", nil, client.WithIfVersion(roots.File())),
		"a client reads despite the mode":   readOwn,
		"a client writes despite the mode":  ann.WriteFile(ctx, "/all/f", nil, client.WithIfVersion(own.File())),
		"a client sets root's time": ann.SetAttr(ctx, "/all/roots",
			client.Attributes{ModTime: new(time.Now())}),
	} {
		if !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("%s: %v", what, err)
		}
	}
}
