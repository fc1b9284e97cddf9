//go:build e2e

package fuse

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// bucketFixture is a cluster with a bucket at /s3 and a directory at /dir, and two FUSE mounts.
type bucketFixture struct {
	*s3fake.Server
	c        *client.Client
	one, two *Mounted
	store    string // the directory behind /dir
}

func newBucketFixture(t *testing.T, o Options) *bucketFixture {
	c, _ := clusterOf(t, 1, 3)
	f := &bucketFixture{Server: s3fake.Start(t), c: c[2], store: t.TempDir()}
	ok(t, admin.For(f.c).Mount(t.Context(),
		admin.Mount{Path: "/s3", URI: "s3://bucket", Options: f.Options(), SyncInterval: time.Minute}))
	ok(t, admin.For(f.c).Mount(t.Context(), admin.Mount{Path: "/dir", URI: f.store, SyncInterval: time.Minute}))
	f.one, f.two = mounted(t, c[0], o), mounted(t, c[1], o)
	return f
}

// uploadedBytes counts the bytes that are sent to the bucket from now on.
func (f *bucketFixture) uploadedBytes() *atomic.Int64 {
	var n atomic.Int64
	f.Fail(func(r *http.Request) *s3fake.Failure {
		n.Add(max(r.ContentLength, 0))
		return nil
	})
	return &n
}

// holdUpload blocks the PUT requests for key until release is called. arrived is closed at the
// first.
func (f *bucketFixture) holdUpload(t *testing.T, key string) (arrived <-chan struct{}, release func()) {
	first, released := make(chan struct{}), make(chan struct{})
	signal := sync.OnceFunc(func() { close(first) })
	f.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Method == http.MethodPut && r.URL.Path == "/bucket/"+key {
			signal()
			<-released
		}
		return nil
	})

	release = sync.OnceFunc(func() { close(released) })
	t.Cleanup(release)
	return first, release
}

// createInBulk creates files with O_EXCL in a new directory until that counts as bulk work. It
// returns the first one that has no object after its open, and its key.
func (f *bucketFixture) createInBulk(t *testing.T, dir string) (*os.File, string) {
	t.Helper()
	ok(t, os.Mkdir(f.one.point+"/s3/"+dir, 0o755))
	for i := range 1000 {
		key := fmt.Sprint(dir, "/", i)
		file := openRW(t, f.one.point+"/s3/"+key, os.O_CREATE|os.O_EXCL)
		if _, claimed := f.Get(key); !claimed {
			return file, key
		}
		ok(t, file.Close())
	}

	t.Fatal("every open has written an object")
	return nil, ""
}

func (f *bucketFixture) checkObject(t *testing.T, key string, want []byte) {
	t.Helper()
	if got, found := f.Get(key); !found || got != string(want) {
		t.Errorf("the object %s has %d bytes that differ from the %d written; found: %v",
			key, len(got), len(want), found)
	}
}

func writeAt(t *testing.T, f *os.File, data []byte, offset int) {
	t.Helper()
	_, err := f.WriteAt(data, int64(offset))
	ok(t, err)
}

// TestChangesCostWhatChanged checks that appends and patches upload little of a large file, whether
// or not the mount has a copy of it.
func TestChangesCostWhatChanged(t *testing.T) {
	f := newBucketFixture(t, Options{})
	path := f.one.point + "/s3/log"
	want := randomBytes(2, 40*mib)
	file := openRW(t, path, os.O_CREATE)
	writeAt(t, file, want, 0)
	ok(t, file.Sync())
	uploaded := f.uploadedBytes()

	for i := range 4 {
		if i == 2 {
			ok(t, file.Close())
			file = openRW(t, path, os.O_APPEND)
		}
		_, err := file.Seek(0, io.SeekEnd)
		writeString(t, file, "line\n")
		ok(t, err, file.Sync())
		want = append(want, "line\n"...)
	}

	ok(t, file.Close())
	if uploaded.Load() > mib {
		t.Errorf("four appends uploaded %d bytes", uploaded.Load())
	}

	file = openRW(t, path, 0)
	writeAt(t, file, []byte("patch"), 20*mib)
	copy(want[20*mib:], "patch")
	ok(t, file.Close())
	if uploaded.Load() > 7*mib {
		t.Errorf("a patch uploaded %d bytes", uploaded.Load())
	}
	f.checkObject(t, "log", want)

	// A server that cannot copy parts gets all of the data.
	f.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Header.Get("X-Amz-Copy-Source-Range") != "" {
			return &s3fake.Failure{Status: http.StatusNotImplemented, Code: "NotImplemented"}
		}
		return nil
	})
	file = openRW(t, path, os.O_APPEND)
	writeString(t, file, "last")
	ok(t, file.Close())
	f.checkObject(t, "log", append(want, "last"...))
}

// TestSmallFilesCostOneRequest checks the requests for a burst of new files, and that an object
// that another program creates during the burst is not overwritten.
func TestSmallFilesCostOneRequest(t *testing.T) {
	f := newBucketFixture(t, Options{})
	const files = 500
	before := len(f.Requests())

	for i := range files {
		writeFile(t, fmt.Sprint(f.one.point, "/s3/", i), "content")
	}

	if requests := f.Requests()[before:]; len(requests) > 700 {
		t.Errorf("%d files took %d requests, ending with %q", files, len(requests), requests[len(requests)-10:])
	}

	f.checkObject(t, "499", []byte("content"))
	file, taken := f.createInBulk(t, "more")
	f.Put(taken, "another program's")
	writeString(t, file, "ours")
	if err := file.Close(); err == nil {
		t.Error("close succeeded although another program has created the object")
	}

	f.checkObject(t, taken, []byte("another program's"))
	checkContent(t, f.two.point+"/s3/"+taken, "another program's")
}

// TestBurstInUnpersistedDirectory checks that the leader does not ask the store about each new file
// in a directory that the store does not have.
func TestBurstInUnpersistedDirectory(t *testing.T) {
	f := newBucketFixture(t, Options{})
	cacheOnly := client.WithWriteType(dfs.WriteMustCache)
	ok(t, f.c.Mkdir(t.Context(), "/s3/scratch", cacheOnly))

	const files = 1000
	before := len(f.Requests())
	for i := range files {
		ok(t, f.c.WriteFile(t.Context(), fmt.Sprint("/s3/scratch/", i), nil, cacheOnly))
	}

	if requests := len(f.Requests()) - before; requests > files/2 {
		t.Errorf("%d files took %d requests", files, requests)
	}
	if entries, err := os.ReadDir(f.one.point + "/s3/scratch"); len(entries) != files {
		t.Errorf("%d of %d files remain: %v", len(entries), files, err)
	}
}

// TestStreaming checks that a sequential write reaches the store before close, that the old version
// stays whole meanwhile, and that a seek back into the uploaded part is not lost.
func TestStreaming(t *testing.T) {
	f := newBucketFixture(t, Options{})
	f.Put("model", "old")

	uploaded := f.uploadedBytes()
	for _, seeksBack := range []bool{false, true} {
		old, _ := f.Get("model")
		file := openRW(t, f.one.point+"/s3/model", os.O_TRUNC)
		want := randomBytes(3, 42*mib)
		uploaded.Store(0)
		writeAt(t, file, want, 0)
		testenv.Until(t, "two parts are uploaded", func() bool { return uploaded.Load() >= 32*mib })
		checkContent(t, f.two.point+"/s3/model", old)
		if seeksBack {
			writeAt(t, file, []byte("header"), 0)
			copy(want, "header")
		}

		ok(t, file.Close())
		if !seeksBack && uploaded.Load() > 44*mib {
			t.Errorf("%d bytes were uploaded for a file of %d", uploaded.Load(), len(want))
		}
		f.checkObject(t, "model", want)
	}
	testenv.Until(t, "no upload is left", func() bool { return f.Uploads() == 0 })
}

// TestSparse checks that holes take no space in the staging directory or in a directory store.
func TestSparse(t *testing.T) {
	f := newBucketFixture(t, Options{StagingBytes: mib})
	const size = 100 << 30
	for offset, m := range map[int]*Mounted{size - 1: f.one, size / 2: f.two} {
		file := openRW(t, m.point+"/dir/sparse", os.O_CREATE)
		ok(t, file.Truncate(size))
		writeAt(t, file, []byte("x"), offset)
		ok(t, file.Close())
	}

	stored := openRW(t, f.store+"/sparse", 0)
	var s unix.Stat_t
	ok(t, unix.Fstat(int(stored.Fd()), &s))
	if s.Size != size || s.Blocks*512 > mib {
		t.Errorf("the stored file has %d bytes in %d sectors", s.Size, s.Blocks)
	}

	for _, offset := range []int64{size - 1, size / 2} {
		if got, err := io.ReadAll(io.NewSectionReader(stored, offset-1, 2)); string(got) != "\x00x" {
			t.Errorf("at %d the stored file has %q: %v", offset, got, err)
		}
	}
}

// TestUploadBlocksNothing checks that a file can be listed and read during its upload, and that the
// process that waits for the upload can be killed without losing the data.
func TestUploadBlocksNothing(t *testing.T) {
	f := newBucketFixture(t, Options{})
	arrived, release := f.holdUpload(t, "slow")
	writer := exec.CommandContext(t.Context(), "dd", "of="+f.one.point+"/s3/slow", "conv=fsync",
		"status=none", "bs=100")
	writer.Stdin = strings.NewReader("content")
	ok(t, writer.Start())
	<-arrived
	if out, err := shellIn(t.Context(), f.one.point, "ls -l s3 && cat s3/slow").Output(); err != nil ||
		!strings.HasSuffix(string(out), "slow\ncontent") {
		t.Errorf("during the upload: %q: %v", out, err)
	}

	ok(t, writer.Process.Signal(syscall.SIGTERM))
	_ = writer.Wait()
	release()
	testenv.Until(t, "the upload ends", func() bool { return testFSOf(f.one).Files.Staging.Used() == 0 })
	f.checkObject(t, "slow", []byte("content"))
}

// TestRemovedDuringFirstUpload checks that the upload of a new file does not bring it back.
func TestRemovedDuringFirstUpload(t *testing.T) {
	f := newBucketFixture(t, Options{})
	arrived, release := f.holdUpload(t, "gone")
	closed := make(chan error)
	go func() { closed <- os.WriteFile(f.one.point+"/s3/gone", randomBytes(1, 17*mib), 0o644) }()
	<-arrived // The first part is on its way.
	ok(t, f.c.Remove(t.Context(), "/s3/gone", client.RemoveOptions{}))
	release()
	wantErr(t, "close", <-closed, syscall.ESTALE)
	if _, found := f.Get("gone"); found {
		t.Error("the removed file is in the bucket")
	}
}

// TestFollow checks that writes that are never synced reach a reader that keeps the file open on
// another mount, as with tail -f.
func TestFollow(t *testing.T) {
	f := newBucketFixture(t, Options{})
	log := openRW(t, f.one.point+"/s3/log", os.O_CREATE|os.O_APPEND)
	tail, err := os.Open(f.two.point + "/s3/log")
	ok(t, err)
	defer tail.Close()

	var got, want string
	for _, lines := range [][]string{{"a\n"}, {"b\n", "c\n"}, {"d\n"}} {
		for _, line := range lines {
			writeString(t, log, line)
			want += line
			testenv.Until(t, "the line is flushed", func() bool {
				for _, file := range testFSOf(f.one).Files.ActiveFiles() {
					file.FlushIfDue(time.Now().Add(30 * time.Second))
				}
				stored, _ := f.Get("log")
				return stored == want
			})
		}

		testenv.Until(t, "the reader has "+want, func() bool {
			more, err := io.ReadAll(tail)
			ok(t, err)
			got += string(more)
			return got == want
		})
	}
}

// TestStatfs checks that df shows a quota where there is one, and otherwise the cache.
func TestStatfs(t *testing.T) {
	f := newBucketFixture(t, Options{})
	ok(t, os.MkdirAll(f.one.point+"/dir/team/sub", 0o755))
	ok(t, admin.For(f.c).SetQuota(t.Context(), "/dir/team", nil, new(int64(10*mib))))
	writeFile(t, f.one.point+"/dir/team/file", strings.Repeat("x", mib))

	for dir, want := range map[string][2]uint64{"/dir/team/sub": {10 * mib, 9 * mib}, "/s3": {512 * mib, 512 * mib}} {
		var s unix.Statfs_t
		ok(t, unix.Statfs(f.two.point+dir, &s))
		if got := [2]uint64{s.Blocks * uint64(s.Frsize), s.Bavail * uint64(s.Frsize)}; got != want {
			t.Errorf("%s has the size and available bytes %d, want %d", dir, got, want)
		}
	}
}

// TestStreamedFileKeepsForeignObject checks that a large, new file is not merged into an object
// that another program has created in its place.
func TestStreamedFileKeepsForeignObject(t *testing.T) {
	f := newBucketFixture(t, Options{})
	file, taken := f.createInBulk(t, "dir")
	f.Put(taken, "another program's")
	writeAt(t, file, randomBytes(5, 20*mib), 0)
	if err := file.Close(); err == nil {
		t.Error("close succeeded although another program has created the object")
	}
	f.checkObject(t, taken, []byte("another program's"))
}

// TestRevokedWriteReplacesNothing checks that the first upload of a file, if it ends after the file
// has been renamed and overwritten, leaves the newer content and no object of its own.
func TestRevokedWriteReplacesNothing(t *testing.T) {
	f := newBucketFixture(t, Options{})
	arrived, release := f.holdUpload(t, "a")
	empty, opened, err := fuseclient.For(f.c).Create(t.Context(), "/s3/a", 0o644)
	ok(t, err)
	defer opened.Abort()

	written := make(chan error)
	go func() {
		written <- f.c.WriteFile(t.Context(), "/s3/a", randomBytes(1, 17*mib), client.WithIfVersion(empty.File()))
	}()
	<-arrived
	ok(t, f.c.Rename(t.Context(), "/s3/a", "/s3/b"), f.c.WriteFile(t.Context(), "/s3/b", []byte("newer")))
	release()
	if <-written == nil {
		t.Error("the revoked write succeeded")
	}

	f.checkObject(t, "b", []byte("newer"))
	if _, found := f.Get("a"); found {
		t.Error("the revoked write has left its object")
	}
}

// TestRenamedDuringUpload checks that an upload in parts, which belongs to one key, follows its
// file to a new name.
func TestRenamedDuringUpload(t *testing.T) {
	f := newBucketFixture(t, Options{})
	arrived, release := f.holdUpload(t, "a")
	want := randomBytes(1, 17*mib)
	written := make(chan error)
	go func() { written <- f.c.WriteFile(t.Context(), "/s3/a", want) }()
	<-arrived
	ok(t, f.c.Rename(t.Context(), "/s3/a", "/s3/b"))
	release()
	ok(t, <-written)

	f.checkObject(t, "b", want)
	if _, found := f.Get("a"); found {
		t.Error("the old name has an object")
	}
}

// TestReadAfterRename checks that an open, uncached file stays readable when either mount renames
// it.
func TestReadAfterRename(t *testing.T) {
	f := newBucketFixture(t, Options{})
	for i, renamer := range []*Mounted{f.one, f.two} {
		name := fmt.Sprint("/s3/", i)
		ok(t, f.c.WriteFile(t.Context(), name, []byte("content"), client.WithWriteType(dfs.WriteThrough)))
		file, err := os.Open(f.one.point + name)
		ok(t, err, os.Rename(renamer.point+name, renamer.point+name+".old"))
		if got, err := io.ReadAll(file); string(got) != "content" {
			t.Errorf("after a rename on mount %d: %q: %v", i, got, err)
		}
		ok(t, file.Close())
	}
}

// TestAppendsToLargeFileMerge checks that two mounts can append to a file that exceeds their
// staging space, and that another program's write just before the last request of a flush is kept.
func TestAppendsToLargeFileMerge(t *testing.T) {
	f := newBucketFixture(t, Options{StagingBytes: 4 * mib})
	old := string(randomBytes(6, 10*mib))
	f.Put("log", old)
	one, two := openRW(t, f.one.point+"/s3/log", os.O_APPEND), openRW(t, f.two.point+"/s3/log", os.O_APPEND)
	writeString(t, one, "one")
	writeString(t, two, "two")
	ok(t, two.Close(), one.Sync())
	f.checkObject(t, "log", []byte(old+"twoone"))

	overwrite := sync.OnceFunc(func() { f.Put("log", "theirs;") })
	f.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Method == http.MethodPut && r.URL.Path == "/bucket/log" {
			overwrite()
		}
		return nil
	})

	writeString(t, one, "ours")
	ok(t, one.Close())
	f.checkObject(t, "log", []byte("theirs;ours"))
}
