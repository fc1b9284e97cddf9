package client_test

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// smallFiles is a set of small files that a client has in its metadata cache and can read locally.
type smallFiles struct {
	*cluster
	reader  *client.Client
	dir     string
	files   []*dfs.FileStatus
	corrupt map[uint64]func(*pb.LocalExtent) // hooks that alter a file's extent, by inode
}

const smallFileBytes = 1000

// stoppedClock is a real host on which a client's read rate does not depend on the machine.
type stoppedClock struct {
	*host.Real
	now time.Time
}

func (c stoppedClock) Now() time.Time { return c.now }

func newSmallFiles(t *testing.T) *smallFiles {
	s := &smallFiles{cluster: newClusterLostAfter(t, 1, time.Minute), dir: t.TempDir()}
	s.reader = s.newClientFor(hostclient.Config{
		Host: stoppedClock{host.NewReal(), time.Now()},
		Config: client.Config{
			Masters: []string{s.address}, Identity: dfs.Identity{User: "root"}, MetadataCache: true,
		},
	})

	for i := range 8 {
		path := dfs.Path(fmt.Sprintf("/f%d", i))
		s.ok(s.client.WriteFile(s.ctx, string(path), make([]byte, smallFileBytes),
			client.WithWriteType(dfs.WriteCacheThrough)))

		s.files = append(s.files, nil)
		before := s.reader.Stats().MetadataCacheHits
		testenv.Until(t, "the status is cached", func() bool {
			var err error
			s.files[i], err = s.reader.Stat(s.ctx, string(path))
			s.ok(err)
			return s.reader.Stats().MetadataCacheHits > before
		})

		id := uint64(s.files[i].ID)
		s.ok(os.WriteFile(s.extent(id).Path, content(id, smallFileBytes), 0o600))
	}

	s.workers[0].setExtents(func(q *pb.LocalRead) *pb.LocalExtent {
		extent := s.extent(q.File.Inode)
		if q.File.Version != 1 {
			return &pb.LocalExtent{}
		}
		if corrupt := s.corrupt[q.File.Inode]; corrupt != nil {
			corrupt(extent)
		}
		return extent
	})
	return s
}

func (s *smallFiles) extent(inode uint64) *pb.LocalExtent {
	return &pb.LocalExtent{
		Path: filepath.Join(s.dir, fmt.Sprint(inode)), Length: smallFileBytes, ChunkBytes: localChunk,
		Checksums: []uint32{crc32.Checksum(content(inode, smallFileBytes), crc32.MakeTable(crc32.Castagnoli))},
	}
}

func (s *smallFiles) read(file *dfs.FileStatus, buf int) bool {
	p := make([]byte, buf)
	ok := fuseclient.For(s.reader).ReadSmallFile(s.ctx, file, p, nil)
	if ok && !bytes.HasPrefix(p, content(uint64(file.ID), smallFileBytes)) {
		s.t.Errorf("%s: wrong bytes", file.Path)
	}
	return ok
}

// readUntilBatched reads the first file until ReadSmallFile succeeds, and returns the number of
// attempts, or -1.
func (s *smallFiles) readUntilBatched() int {
	for tries := range 1000 {
		if s.read(s.files[0], smallFileBytes) {
			return tries
		}
	}
	return -1
}

// TestReadSmallFile checks that ReadSmallFile succeeds only after the client has found a worker on
// its machine and reads small files at a high rate. It must never return damaged or outdated data.
func TestReadSmallFile(t *testing.T) { testenv.Virtual(t, testReadSmallFile) }

func testReadSmallFile(t *testing.T) {
	s := newSmallFiles(t)
	if s.readUntilBatched() >= 0 || s.workers[0].speculativeCalls.Load() > 0 {
		t.Fatal("a lookup was sent to a worker that is not known to be local")
	}

	s = newSmallFiles(t) // The attempts above have counted toward the read rate.
	_, err := s.reader.ReadFile(s.ctx, string(s.files[0].Path))
	if tries := s.readUntilBatched(); err != nil || tries < 100 {
		t.Fatalf("batching began after %d reads, want at least 100; err = %v", tries, err)
	}

	s.ok(os.WriteFile(s.extent(uint64(s.files[2].ID)).Path, make([]byte, smallFileBytes), 0o600))
	s.ok(os.Remove(s.extent(uint64(s.files[3].ID)).Path))
	s.files[4].Version++
	s.files[5].Unreadable = true

	for i, what := range map[int]string{2: "damaged", 3: "evicted", 4: "of another version", 5: "unreadable"} {
		if s.read(s.files[i], smallFileBytes) {
			t.Errorf("ReadSmallFile succeeded on a file that is %s", what)
		}
	}

	if s.read(s.files[1], smallFileBytes-1) || !s.read(s.files[1], smallFileBytes) ||
		!s.read(s.files[7], 2*smallFileBytes) {
		t.Error("want success only if the whole file fits")
	}
	if asked, noted := s.workers[0].speculativeCalls.Load(), s.reader.Stats().AccessesNoted; asked != 2 || noted != 3 {
		t.Errorf("%d lookups and %d accesses; want 2 (one for the other version) and 3", asked, noted)
	}
}

// TestReadSmallFileBatch checks that a single OpenLocal call looks up all upcoming files that the
// caller lists. Empty, large and unpersisted files, and those with invalid extents, must not be
// read.
func TestReadSmallFileBatch(t *testing.T) { testenv.Virtual(t, testReadSmallFileBatch) }

func testReadSmallFileBatch(t *testing.T) {
	s := newSmallFiles(t)
	s.corrupt = make(map[uint64]func(*pb.LocalExtent))

	bad := []func(*pb.LocalExtent){
		func(e *pb.LocalExtent) { e.Path = "" },
		func(e *pb.LocalExtent) { e.Length-- },
		func(e *pb.LocalExtent) { e.Checksums[0]++ },
		func(e *pb.LocalExtent) { e.Checksums = nil },
	}

	for i, corrupt := range bad {
		s.corrupt[uint64(s.files[i+1].ID)] = corrupt
	}

	_, err := s.reader.ReadFile(s.ctx, string(s.files[0].Path))
	s.ok(err)

	// The metadata cache has no file after the last one, so only the callback can name upcoming
	// files.
	last, p := s.files[7], make([]byte, 2<<20)
	for i := 0; !fuseclient.For(s.reader).ReadSmallFile(s.ctx, last, p, func() []*dfs.FileStatus {
		return s.files
	}); i++ {
		if i == 1000 {
			t.Fatal("batching never starts")
		}
	}

	for i, file := range s.files[:7] {
		if got, want := s.read(file, smallFileBytes), i == 0 || i > len(bad); got != want {
			t.Errorf("file %d: read %v, want %v", i, got, want)
		}
	}

	for name, change := range map[string]func(*dfs.FileStatus){
		"empty":       func(f *dfs.FileStatus) { f.Length = 0 },
		"large":       func(f *dfs.FileStatus) { f.Length = 1<<20 + 1 },
		"unpersisted": func(f *dfs.FileStatus) { f.Persist = dfs.ToBePersisted },
	} {
		file := *last
		change(&file)
		if fuseclient.For(s.reader).ReadSmallFile(s.ctx, &file, p, nil) {
			t.Errorf("ReadSmallFile succeeded on a file that is %s", name)
		}
	}

	if calls := s.workers[0].speculativeCalls.Load(); calls > int64(len(bad)) {
		t.Errorf("%d OpenLocal calls, want 1, and at most one more for each rejected extent", calls)
	}
}
