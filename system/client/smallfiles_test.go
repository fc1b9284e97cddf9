package client_test

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// shelf is small files whose statuses a client keeps, and which its worker says to lie on this
// machine.
type shelf struct {
	*cluster
	reader  *client.Client
	dir     string
	files   []*dfs.FileStatus
	corrupt map[uint64]func(*pb.LocalExtent) // by inode
}

const shelfBytes = 1000

func newShelf(t *testing.T) *shelf {
	s := &shelf{cluster: newCluster(t, 1), dir: t.TempDir()}
	s.reader = s.newClientFor(client.Config{
		Host: s.h, Masters: []string{s.address}, Identity: dfs.Identity{User: "root"}, MetadataCache: true,
	})
	for i := range 8 {
		path := dfs.Path(fmt.Sprintf("/f%d", i))
		s.ok(s.client.WriteFile(s.ctx, string(path), make([]byte, shelfBytes),
			client.WithWriteType(dfs.WriteCacheThrough)))
		s.files = append(s.files, nil)
		for before := s.reader.Stats().MetadataCacheHits; s.reader.Stats().MetadataCacheHits == before; {
			var err error
			s.files[i], err = s.reader.Stat(s.ctx, string(path))
			s.ok(err)
		}
		id := uint64(s.files[i].ID)
		s.ok(os.WriteFile(s.place(id).Path, content(id, shelfBytes), 0o600))
	}
	s.workers[0].tell(func(q *pb.LocalRead) *pb.LocalExtent {
		extent := s.place(q.File.Inode)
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

func (s *shelf) place(inode uint64) *pb.LocalExtent {
	return &pb.LocalExtent{Path: filepath.Join(s.dir, fmt.Sprint(inode)), Length: shelfBytes, ChunkBytes: hereChunk,
		Checksums: []uint32{crc32.Checksum(content(inode, shelfBytes), crc32.MakeTable(crc32.Castagnoli))}}
}

func (s *shelf) read(file *dfs.FileStatus, room int) bool {
	p := make([]byte, room)
	ok := fuseclient.For(s.reader).ReadSmallFile(s.ctx, file, p, nil)
	if ok && !bytes.HasPrefix(p, content(uint64(file.ID), shelfBytes)) {
		s.t.Errorf("%s: wrong bytes", file.Path)
	}
	return ok
}

// hurry reads the first file until that is done from nearby, and tells after how many tries; -1:
// never.
func (s *shelf) hurry() int {
	for tries := range 1000 {
		if s.read(s.files[0], shelfBytes) {
			return tries
		}
	}
	return -1
}

// TestReadNearby: who reads many files from a worker that is known to be here asks once for all.
// Whatever has happened to one since, no wrong byte comes.
func TestReadNearby(t *testing.T) {
	s := newShelf(t)
	if s.hurry() >= 0 || s.workers[0].speculativeCalls.Load() > 0 {
		t.Fatal("a worker is asked that may be elsewhere")
	}
	_, err := s.reader.ReadFile(s.ctx, string(s.files[0].Path))
	if tries := s.hurry(); err != nil || tries < 100 {
		t.Fatalf("after %d reads, want a hundred or more; %v", tries, err)
	}
	s.ok(os.WriteFile(s.place(uint64(s.files[2].ID)).Path, make([]byte, shelfBytes), 0o600))
	s.ok(os.Remove(s.place(uint64(s.files[3].ID)).Path))
	s.files[4].Version++
	s.files[5].Unreadable = true
	for i, what := range map[int]string{2: "damaged", 3: "evicted", 4: "of another version", 5: "not his to read"} {
		if s.read(s.files[i], shelfBytes) {
			t.Errorf("a file is read that is %s", what)
		}
	}
	if s.read(s.files[1], shelfBytes-1) || !s.read(s.files[1], shelfBytes) || !s.read(s.files[7], 2*shelfBytes) {
		t.Error("want whole files alone")
	}
	if asked, noted := s.workers[0].speculativeCalls.Load(), s.reader.Stats().AccessesNoted; asked != 2 || noted != 3 {
		t.Errorf("%d questions, and %d files count as read; want 2 (one for the other version) and 3", asked, noted)
	}
}

// TestReadNearbyBatch checks that one call looks up the files that the caller names, and that
// ineligible files and inconsistent extents are never read.
func TestReadNearbyBatch(t *testing.T) {
	s := newShelf(t)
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
	last, p := s.files[7], make([]byte, 2<<20) // nothing follows it in the metadata cache
	for i := 0; !fuseclient.For(s.reader).ReadSmallFile(s.ctx, last, p, func() []*dfs.FileStatus {
		return s.files
	}); i++ {
		if i == 1000 {
			t.Fatal("batching never starts")
		}
	}
	for i, file := range s.files[:7] {
		if got, want := s.read(file, shelfBytes), i == 0 || i > len(bad); got != want {
			t.Errorf("file %d: read %v, want %v", i, got, want)
		}
	}
	for name, change := range map[string]func(*dfs.FileStatus){
		"empty":       func(f *dfs.FileStatus) { f.Length = 0 },
		"large":       func(f *dfs.FileStatus) { f.Length = 1<<20 + 1 },
		"unpersisted": func(f *dfs.FileStatus) { f.Persist = dfs.ToBePersisted },
	} {
		file := *last
		if change(&file); fuseclient.For(s.reader).ReadSmallFile(s.ctx, &file, p, nil) {
			t.Errorf("a file that is %s was read", name)
		}
	}
	if calls := s.workers[0].speculativeCalls.Load(); calls != 1 {
		t.Errorf("%d OpenLocal calls, want 1", calls)
	}
}
