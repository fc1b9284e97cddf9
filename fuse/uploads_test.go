//go:build e2e

package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// checkAbsent checks that the bucket has no object with the given key.
func (f *bucketFixture) checkAbsent(t *testing.T, key string) {
	t.Helper()
	if got, found := f.Get(key); found {
		t.Errorf("the bucket has %s, with %d bytes", key, len(got))
	}
}

// checkCached checks that a client reads a file without the bucket.
func (f *bucketFixture) checkCached(t *testing.T, key string, want []byte) {
	t.Helper()
	var reads atomic.Int64
	f.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Method == http.MethodGet && r.URL.Path == "/bucket/"+key {
			reads.Add(1)
		}
		return nil
	})

	got, err := f.c.ReadFile(t.Context(), "/s3/"+key)
	if err != nil || !bytes.Equal(got, want) || reads.Load() > 0 {
		t.Errorf("%s: read %d of %d bytes with %d requests: %v", key, len(got), len(want), reads.Load(), err)
	}
}

// withAndWithoutTakeover runs test with a staging directory that the worker can take files from,
// and with one on another file system.
func withAndWithoutTakeover(t *testing.T, test func(*testing.T, Options)) {
	t.Run("same file system", func(t *testing.T) { test(t, Options{StagingDir: t.TempDir()}) })
	t.Run("other file system", func(t *testing.T) {
		dir, err := os.MkdirTemp("/dev/shm", "forebay-test-") //nolint:usetesting // It must be elsewhere.
		ok(t, err)
		t.Cleanup(func() { _ = os.RemoveAll(dir) })
		test(t, Options{StagingDir: dir})
	})
}

// TestStagingFileIsCached checks that the staging file of a large write becomes the cached one, and
// that later changes through the same descriptor leave the cached version alone.
func TestStagingFileIsCached(t *testing.T) {
	staging := t.TempDir()
	f := newBucketFixture(t, Options{StagingDir: staging})
	want := randomBytes(1, 20*mib+1)
	file := openRW(t, f.one.point+"/s3/model", os.O_CREATE)
	writeAt(t, file, want, 0)

	names, err := filepath.Glob(staging + "/*.staged")
	if err != nil || len(names) != 1 {
		t.Fatalf("the staging directory has %q: %v", names, err)
	}
	staged := openFile(t, names[0])

	duplicate, err := syscall.Dup(int(file.Fd()))
	ok(t, err, file.Sync(), syscall.Close(duplicate))
	if at, err := os.Readlink(fmt.Sprint("/proc/self/fd/", staged.Fd())); filepath.Ext(at) != ".data" {
		t.Errorf("after the close, the staging file is %s: %v", at, err)
	}

	writeAt(t, file, []byte("patch"), 0)
	f.checkCached(t, "model", want)
	ok(t, file.Close())
	copy(want, "patch")
	f.checkObject(t, "model", want)
}

// TestRemovedFileIsNotHandedOver checks that a removed file keeps the only copy of its content.
func TestRemovedFileIsNotHandedOver(t *testing.T) {
	f := newBucketFixture(t, Options{StagingDir: t.TempDir()})
	want := randomBytes(1, 9*mib)
	file := openRW(t, f.one.point+"/s3/scratch", os.O_CREATE)
	writeAt(t, file, want, 0)
	duplicate, err := syscall.Dup(int(file.Fd()))
	ok(t, err, file.Sync(), os.Remove(file.Name()), syscall.Close(duplicate))

	ok(t, unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED))
	if got, err := io.ReadAll(file); !bytes.Equal(got, want) {
		t.Errorf("read %d of %d bytes: %v", len(got), len(want), err)
	}
}

// TestRenameOfPendingFileKeepsObject checks that a bucket has the old or the new content while a
// file is replaced by renames, and neither after its removal.
func TestRenameOfPendingFileKeepsObject(t *testing.T) {
	f := newBucketFixture(t, Options{})
	ctx := t.Context()
	replace := func(content string) {
		private := client.WithMode(0o600) // as the temporary files of safetensors are
		ok(t, f.c.WriteFile(ctx, "/s3/tmp", []byte(content), client.WithWriteType(dfs.WriteAsyncThrough), private),
			f.c.Rename(ctx, "/s3/tmp", "/s3/last"))
		if _, found := f.Get("last"); !found {
			t.Errorf("after the rename of %q, the bucket has no version", content)
		}
	}

	ok(t, f.c.WriteFile(ctx, "/s3/last", []byte("first")))
	replace("second")
	replace("third")
	testenv.Until(t, "the last version is uploaded", func() bool { got, _ := f.Get("last"); return got == "third" })

	replace("fourth")
	ok(t, f.c.Remove(ctx, "/s3/last", client.RemoveOptions{}))
	f.checkAbsent(t, "last")
}

// TestPatchedHeaders writes archives as ZIP writers do, which patch each member's header once its
// length is known. Only the first patch may cost a part, or two if it spoils one on its way.
func TestPatchedHeaders(t *testing.T) {
	withAndWithoutTakeover(t, func(t *testing.T, o Options) {
		f := newBucketFixture(t, o)
		options := f.Options()
		options["part_size"] = "16MiB" // the default
		ok(t, admin.For(f.c).Unmount(t.Context(), "/s3"))
		ok(t, admin.For(f.c).Mount(t.Context(), admin.Mount{Path: "/s3", URI: "s3://bucket", Options: options}))

		for _, members := range []int{1, 3} {
			uploaded := f.uploadedBytes()
			key := fmt.Sprint(members, ".zip")
			want := randomBytes(byte(members), 54*mib+3)
			file := openRW(t, f.one.point+"/s3/"+key, os.O_CREATE)
			for start, size := 0, len(want)/members; start < len(want); start += size {
				writeAt(t, file, make([]byte, 30), start)
				writeAt(t, file, want[start+30:start+size], start+30)
				writeAt(t, file, want[start:start+30], start)
			}

			f.checkAbsent(t, key)
			ok(t, file.Close())
			if uploaded.Load() > 87*mib {
				t.Errorf("%d bytes were uploaded for %d members of %d in all", uploaded.Load(), members, len(want))
			}
			f.checkObject(t, key, want)
			f.checkCached(t, key, want)
		}
	})
}

// TestPatchWithOtherPartSize checks a patch that the store cannot take, because the fixture's parts
// of 5 MiB differ from the units that the mount sends again.
func TestPatchWithOtherPartSize(t *testing.T) {
	f := newBucketFixture(t, Options{})
	want := randomBytes(1, 33*mib)
	file := openRW(t, f.one.point+"/s3/f", os.O_CREATE)
	writeAt(t, file, want, 0)
	writeAt(t, file, []byte("header"), 0)
	copy(want, "header")
	ok(t, file.Close())
	f.checkObject(t, "f", want)
}

// TestRenamedBeforeClose checks that a large file is sent once if it or its directory is renamed
// just before the close, and that the new name never has an unfinished file.
func TestRenamedBeforeClose(t *testing.T) {
	f := newBucketFixture(t, Options{})
	root := f.one.point + "/s3/"
	ok(t, os.Mkdir(root+"tmp", 0o755))

	for _, c := range []struct{ file, from, to, key string }{
		{".tmp1", ".tmp1", "model", "model"}, {"tmp/model", "tmp", "step1", "step1/model"},
	} {
		uploaded := f.uploadedBytes()
		want := randomBytes(1, 42*mib)
		file := openRW(t, root+c.file, os.O_CREATE|os.O_EXCL)
		ok(t, file.Truncate(int64(len(want))))
		writeAt(t, file, want, 0)
		ok(t, os.Rename(root+c.from, root+c.to))
		f.checkObject(t, c.key, want)

		ok(t, file.Close())
		if uploaded.Load() > 43*mib {
			t.Errorf("%s: %d bytes were uploaded for a file of %d", c.file, uploaded.Load(), len(want))
		}
		f.checkAbsent(t, c.file)
		f.checkCached(t, c.key, want)
	}
}

// TestDroppedBytes checks a sequential file that exceeds the staging space.
func TestDroppedBytes(t *testing.T) {
	withAndWithoutTakeover(t, func(t *testing.T, o Options) {
		o.StagingBytes = 12 * mib
		f := newBucketFixture(t, o)
		want := randomBytes(1, 40*mib)
		begin := func(key string) *os.File {
			file := openRW(t, f.one.point+"/s3/"+key, os.O_CREATE|os.O_TRUNC)
			writeAt(t, file, want, 0)
			f.checkAbsent(t, key)
			return file
		}

		ok(t, begin("whole").Close())
		f.checkObject(t, "whole", want)

		file := begin("read")
		dropPages(t, file.Name())
		checkContent(t, file.Name(), string(want))
		ok(t, file.Close())

		file = begin("patched")
		writeAt(t, file, []byte("header"), 0)
		ok(t, file.Close())
		f.checkObject(t, "patched", append([]byte("header"), want[6:]...))

		// A stream that has not come far follows a rename, and may drop bytes afterwards.
		file = openRW(t, f.one.point+"/s3/early", os.O_CREATE|os.O_TRUNC)
		writeAt(t, file, want[:8*mib], 0)
		ok(t, os.Rename(file.Name(), f.one.point+"/s3/renamed"))
		writeAt(t, file, want[8*mib:], 8*mib)
		writeFile(t, f.one.point+"/s3/other", "There is room for other files.")
		ok(t, file.Close())
		f.checkObject(t, "renamed", want)

		file = begin("lost")
		f.Fail(func(*http.Request) *s3fake.Failure { return &s3fake.Failure{Status: 403, Code: "AccessDenied"} })
		wantErr(t, "fsync", file.Sync(), syscall.EIO)
		f.Fail(nil)
		wantErr(t, "close", file.Close(), syscall.EIO)
		testenv.Until(t, "the failed file is removed", func() bool {
			_, err := f.c.Stat(t.Context(), "/s3/lost")
			return dfs.IsKind(err, dfs.NotFound)
		})
		f.checkAbsent(t, "lost")
	})
}

// TestExclusiveCreateHasOneWinner checks that a create with O_EXCL in bulk work fails at close if
// another program has created the object meanwhile, even if the contents agree as far as both go.
func TestExclusiveCreateHasOneWinner(t *testing.T) {
	f := newBucketFixture(t, Options{})
	for _, ours := range []string{"1", "12", "123"} {
		file, key := f.createInBulk(t, ours)
		f.Put(key, "12")
		writeString(t, file, ours)

		wantErr(t, "close after writing "+ours, file.Close(), syscall.EEXIST)
		f.checkObject(t, key, []byte("12"))
	}
}

// TestLoserLearnsAfterSync is the same for a rival's object that a listing finds before the close.
func TestLoserLearnsAfterSync(t *testing.T) {
	f := newBucketFixture(t, Options{})
	for i, c := range []struct {
		ours, theirs string
		stat         bool // which moves the open file to their version
	}{{"", "", false}, {"", "", true}, {"", "2", false}, {"", "2", true}, {"1", "", false}, {"1", "2", true}} {
		file, key := f.createInBulk(t, fmt.Sprint(i))
		f.Put(key, c.theirs)
		for _, err := range f.c.List(t.Context(), fmt.Sprint("/s3/", i), client.WithSyncInterval(0)) {
			ok(t, err)
		}
		if c.stat {
			_, _ = os.ReadFile(file.Name())
			_, _ = file.Stat()
		}

		_, err := file.WriteString(c.ours)
		if errors.Join(err, file.Close()) == nil {
			t.Errorf("%+v: both have won", c)
		}
		f.checkObject(t, key, []byte(c.theirs))
	}
}

// TestNewFileIsUploadedAfterItsLastClose checks what others see of a file that is not written yet.
func TestNewFileIsUploadedAfterItsLastClose(t *testing.T) {
	f := newBucketFixture(t, Options{})
	file := openRW(t, f.one.point+"/s3/new", os.O_CREATE)
	checkContent(t, f.two.point+"/s3/new", "")
	if s, err := f.c.Stat(t.Context(), "/s3/new"); err != nil || s.Persist != dfs.NotPersisted {
		t.Errorf("before its close, the file is %+v: %v", s, err)
	}

	ok(t, file.Chmod(0o444), file.Close())
	f.checkObject(t, "new", nil)

	// The open write neither hides another program's object, nor keeps another mount from writing.
	for _, key := range []string{"theirs", "shared"} {
		defer openRW(t, f.one.point+"/s3/"+key, os.O_CREATE).Close()
	}

	f.Put("theirs", "another program's")
	for _, err := range f.c.List(t.Context(), "/s3", client.WithSyncInterval(0)) {
		ok(t, err)
	}
	checkClusterFile(t, f.c, "/s3/theirs", "another program's")

	shared, err := f.c.Stat(t.Context(), "/s3/shared")
	ok(t, err)
	ok(t, f.c.WriteFile(t.Context(), "/s3/shared", []byte("x"), client.WithIfVersion(shared.File()),
		client.WithoutTakeover()))
}

// TestTreeCostsOneRequestPerEntry checks that names in new directories are not looked up.
func TestTreeCostsOneRequestPerEntry(t *testing.T) {
	f := newBucketFixture(t, Options{})
	const dirs, files = 200, 3
	before := len(f.Requests())
	for i := range dirs {
		dir := fmt.Sprint(f.one.point, "/s3/tree/", i)
		ok(t, os.MkdirAll(dir, 0o755))
		for j := range files {
			writeFile(t, fmt.Sprint(dir, "/", j), "content")
		}
	}

	if requests := f.Requests()[before:]; len(requests) > dirs*(1+files)*5/4 {
		t.Errorf("%d entries took %d requests: %q", dirs*(1+files), len(requests), requests)
	}
}

// TestLockFileInBulkWork checks that the loser of a lock learns that from open, even in bulk work.
func TestLockFileInBulkWork(t *testing.T) {
	f := newBucketFixture(t, Options{})
	file, _ := f.createInBulk(t, "out")
	ok(t, file.Close())

	f.Put("out/job.lock", "")
	_, err := os.OpenFile(f.one.point+"/s3/out/job.lock", os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	wantErr(t, "open", err, syscall.EEXIST)
}

// TestMkdirAfterForeignRemoval checks that a directory that the store has lost can be made again.
func TestMkdirAfterForeignRemoval(t *testing.T) {
	f := newBucketFixture(t, Options{})
	ok(t, admin.For(f.c).UpdateMount(t.Context(), "/s3", admin.MountUpdate{SyncInterval: new(dfs.SyncAuto)}))
	f.Put("out/part", "old")
	checkContent(t, f.one.point+"/s3/out/part", "old")

	f.Delete("out/part")
	testenv.EventuallyWithin(t, 20*time.Second, "mkdir", func() error { return os.Mkdir(f.one.point+"/s3/out", 0o755) })
}

// TestRewindBeforeFirstRead checks that the listing that opendir(3) has begun hides no new file.
func TestRewindBeforeFirstRead(t *testing.T) {
	f := newBucketFixture(t, Options{})
	dir := f.one.point + "/s3/dir"
	ok(t, os.Mkdir(dir, 0o755))
	d, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	ok(t, err)
	defer d.Close()

	writeFile(t, dir+"/new", "")
	if names, err := d.Readdirnames(0); len(names) != 1 {
		t.Errorf("the listing is %q: %v", names, err)
	}
}

// TestRewriteOutlastsOtherProgram rewrites a large file, whose object another program overwrites
// during the upload.
func TestRewriteOutlastsOtherProgram(t *testing.T) {
	f := newBucketFixture(t, Options{})
	for _, theirs := range []string{"old", "theirs"} { // Only Amazon's 409 reveals the first.
		ok(t, os.WriteFile(f.one.point+"/s3/model", []byte("old"), 0o644))
		var overwritten atomic.Bool
		f.Fail(func(r *http.Request) *s3fake.Failure {
			if r.URL.Query().Has("partNumber") && !overwritten.Swap(true) {
				f.Put("model", theirs)
			}
			return nil
		})

		want := randomBytes(1, 20*mib)
		ok(t, os.WriteFile(f.one.point+"/s3/model", want, 0o644))
		f.checkObject(t, "model", want)
	}
}
