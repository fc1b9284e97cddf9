//go:build e2e

package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestOpenWithStaleMetadata checks that a fresh open reads one whole version of an object that was
// replaced after the mount had learned its length, and is not wholly cached. An open does not
// ask the store, so a large object needs a second one.
func TestOpenWithStaleMetadata(t *testing.T) {
	f := newBucketFixture(t, Options{})
	for i, c := range []struct{ oldBytes, newBytes, readBefore int }{
		{10_000, 3000, 0}, {3000, 10_000, 0}, {10_000, 0, 0}, {3 * mib, 100, 0}, {2 * mib, 5 * mib, 0},
		{40 * mib, 3 * mib, 100},
	} {
		key := fmt.Sprint("stale", i)
		path := f.one.point + "/s3/" + key
		old, replacement := strings.Repeat("A", c.oldBytes), strings.Repeat("B", c.newBytes)
		f.Put(key, old)
		_, err := f.c.Stat(t.Context(), "/s3/"+key, client.WithSyncInterval(0))
		ok(t, err, syscall.Access(path, 0))

		if c.readBefore > 0 {
			file, err := os.Open(path)
			ok(t, err)
			_, err = file.ReadAt(make([]byte, c.readBefore), 2*mib)
			ok(t, err, file.Close())
		}

		f.Put(key, replacement)
		got, err := os.ReadFile(path)
		if c.oldBytes > mib && len(got) == 0 && errors.Is(err, syscall.ESTALE) {
			got, err = os.ReadFile(path)
		}
		if err != nil || (string(got) != replacement && string(got) != old) {
			t.Errorf("%+v: read %d bytes, %d of them zeros: %v", c, len(got), bytes.Count(got, []byte{0}), err)
		}
	}
}

// TestOpenCostsNoRequest checks that opens ask the store nothing within the sync interval, and in
// a mount that never syncs not even for a small file or for a writer.
func TestOpenCostsNoRequest(t *testing.T) {
	f := newBucketFixture(t, Options{})
	ok(t, admin.For(f.c).Mount(t.Context(),
		admin.Mount{Path: "/never", URI: "s3://bucket/set", Options: f.Options(), SyncInterval: dfs.SyncNever}))
	f.Put("set/large", strings.Repeat("A", 3*mib))
	f.Put("set/small", "A")

	for _, c := range []struct {
		path  string
		flags int
	}{
		{"/s3/set/large", os.O_RDONLY}, {"/never/large", os.O_RDONLY}, {"/never/small", os.O_RDONLY},
		{"/never/small", os.O_WRONLY},
	} {
		ok(t, syscall.Access(f.one.point+c.path, 0))
		f.Requests()
		file, err := os.OpenFile(f.one.point+c.path, c.flags, 0)
		ok(t, err, file.Close())
		if requests := f.Requests(); len(requests) > 0 {
			t.Errorf("%+v: the open has sent %q", c, requests)
		}
	}
}

// checkOldOrStale fails the test unless the rest of a file that consisted of length letters A reads
// as that, or fails with ESTALE.
func checkOldOrStale(t *testing.T, file *os.File, length int) {
	t.Helper()
	got, err := io.ReadAll(io.NewSectionReader(file, 0, 1<<30))
	whole := err == nil && len(got) == length
	if len(bytes.Trim(got, "A")) > 0 || (!whole && !errors.Is(err, syscall.ESTALE)) {
		t.Errorf("read %d bytes, %d of the old version: %v", len(got), bytes.Count(got, []byte("A")), err)
	}
}

// TestDescriptorKeepsItsVersion checks a descriptor that has read the start of a file, while the
// file is replaced and used again on the same mount.
func TestDescriptorKeepsItsVersion(t *testing.T) {
	f := newBucketFixture(t, Options{})
	const length = 3 * mib
	replacers := map[string]func(key, text string){
		"client": func(key, text string) { ok(t, f.c.WriteFile(t.Context(), "/s3/"+key, []byte(text))) },
		"mount":  func(key, text string) { writeFile(t, f.two.point+"/s3/"+key, text) },
		"store": func(key, text string) {
			f.Put(key, text)
			_, err := f.c.Stat(t.Context(), "/s3/"+key, client.WithSyncInterval(0))
			ok(t, err)
		},
	}

	for name, replace := range replacers {
		for _, newBytes := range []int{100, length + 100} {
			key := fmt.Sprint(name, newBytes)
			path := f.one.point + "/s3/" + key
			replace(key, strings.Repeat("A", length))
			reader, err := os.Open(path)
			ok(t, err)
			_, err = reader.Read(make([]byte, 10))
			ok(t, err)
			appender, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
			ok(t, err)

			want := strings.Repeat("B", newBytes)
			replace(key, want)
			checkContent(t, path, want)
			checkOldOrStale(t, reader, length)

			// The merge of this append must not show the new version to the reader either.
			writeString(t, appender, "A")
			ok(t, appender.Close())
			checkContent(t, path, want+"A")
			checkOldOrStale(t, reader, length+1)
			ok(t, reader.Close())
		}
	}
}

// TestLocksAcrossNodes checks a counter that is rewritten under a lock, through descriptors of one
// mount that were opened on different versions.
func TestLocksAcrossNodes(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	one, two := mount(t, c[0], Options{}), mount(t, c[1], Options{})

	var files []*os.File
	for range 3 {
		writeFile(t, two+"/counter", "x")
		files = append(files, openRW(t, one+"/counter", 0))
	}
	files = append(files, openRW(t, two+"/counter", 0))

	const rounds = 5
	for i := range rounds * len(files) {
		file := files[i%len(files)]
		ok(t, unix.Flock(int(file.Fd()), unix.LOCK_EX))
		got, err := io.ReadAll(io.NewSectionReader(file, 0, 100))
		if err != nil || len(got) != i+1 {
			t.Fatalf("turn %d: the counter is %d: %v", i, len(got), err)
		}

		ok(t, file.Truncate(0))
		writeAt(t, file, append(got, 'x'), 0)
		ok(t, unix.Flock(int(file.Fd()), unix.LOCK_UN))
	}
}

// TestFollowersSeeNoZeros checks that concurrent readers at the end of a growing file never get the
// padding of the kernel's last page.
func TestFollowersSeeNoZeros(t *testing.T) {
	f := newBucketFixture(t, Options{NoPassthrough: true, ttl: noTTL})
	const start, appends = 2*mib + 1, 20
	writeFile(t, f.two.point+"/dir/log", strings.Repeat("x", start))

	var followers sync.WaitGroup
	defer followers.Wait()

	for range 3 {
		file, err := os.Open(f.one.point + "/dir/log")
		ok(t, err)

		followers.Go(func() {
			defer file.Close()
			for read := 0; read < start+appends && !t.Failed(); {
				got, err := io.ReadAll(file)
				if err != nil || bytes.IndexByte(got, 0) >= 0 {
					t.Errorf("after %d bytes, %d zeros: %v", read, bytes.Count(got, []byte{0}), err)
				}
				read += len(got)
			}
		})
	}

	log := openRW(t, f.two.point+"/dir/log", os.O_APPEND)
	for range appends {
		writeString(t, log, "x")
		ok(t, log.Sync())
	}
}

// TestRemoveOpenFileWithoutSpace checks that an open file can be removed or replaced whether or not
// it fits into the staging space, and stays readable if it does.
func TestRemoveOpenFileWithoutSpace(t *testing.T) {
	c := cluster(t)
	m := mounted(t, c, Options{StagingBytes: 2 * mib})
	for _, length := range []int{3 * mib, 3 * mib / 2} {
		for _, remove := range []func() error{
			func() error { return os.Remove(m.point + "/f") },
			func() error { return os.Rename(m.point+"/other", m.point+"/f") },
		} {
			want := bytes.Repeat([]byte("A"), length)
			ok(t, c.WriteFile(t.Context(), "/f", want, client.WithWriteType(dfs.WriteThrough)),
				c.WriteFile(t.Context(), "/other", nil))
			file, err := os.Open(m.point + "/f")
			ok(t, err, remove())

			checkOldOrStale(t, file, length)
			if _, err := file.ReadAt(want, 0); err != nil && length < 2*mib {
				t.Errorf("a file that fits cannot be read: %v", err)
			}

			ok(t, file.Close())
			testenv.Until(t, "the staging space is free", func() bool { return testFSOf(m).Files.Staging.Used() == 0 })
		}
	}
}

// TestOldNode checks a node whose file another client has replaced by a shorter, public one.
func TestOldNode(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	point := mount(t, c[0], Options{ttl: noTTL})
	openReplaced := func(name string) (*os.File, string) {
		ok(t, c[1].WriteFile(t.Context(), name, []byte("the secret"), client.WithMode(0o600)))
		old := openRW(t, point+name, 0)
		ok(t, c[1].WriteFile(t.Context(), name, []byte("new")),
			c[1].SetAttr(t.Context(), name, client.Attributes{Mode: new(uint32(0o644))}))
		return old, point + name
	}

	t.Run("keeps its permissions and inode number", func(t *testing.T) {
		old, path := openReplaced("/private")
		fresh, err := os.Stat(path)
		ok(t, err)
		if info, err := old.Stat(); err != nil || info.Mode() != 0o600 || os.SameFile(info, fresh) {
			t.Errorf("the old node has %+v, and the new one %+v: %v", info, fresh, err)
		}
	})

	t.Run("writes keep their order", func(t *testing.T) {
		old, path := openReplaced("/ordered")
		writeAt(t, old, []byte("11"), 0)
		checkContent(t, path, "11w")

		fresh := openRW(t, path, 0)
		writeAt(t, old, []byte("22"), 0)
		writeAt(t, fresh, []byte("3"), 0)
		ok(t, fresh.Close(), old.Close())
		checkContent(t, path, "32w")
	})

	t.Run("a write at the old end adds no zeros", func(t *testing.T) {
		old, path := openReplaced("/shorter")
		end, err := old.Seek(0, io.SeekEnd)
		ok(t, err)
		_, err = old.WriteAt([]byte("x"), end)
		wantErr(t, "write and close", errors.Join(err, old.Close()), syscall.ESTALE)
		checkContent(t, path, "new")
	})
}
