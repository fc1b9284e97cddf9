package client_test

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// shelf is small files whose statuses a client keeps, and which its worker says to lie on this machine.
type shelf struct {
	*cluster
	reader  *client.Client
	dir     string
	files   []*dfs.FileStatus
	guesses atomic.Int64 // questions
}

const shelfBytes = 1000

func newShelf(t *testing.T) *shelf {
	s := &shelf{cluster: newCluster(t, 1), dir: t.TempDir()}
	s.reader = s.newClientFor(client.Config{Host: s.h, Masters: []string{s.address}, Identity: dfs.Identity{User: "root"}, KeepStatuses: true})
	for i := range 8 {
		path := dfs.Path(fmt.Sprintf("/f%d", i))
		s.ok(s.client.WriteFile(s.ctx, path, make([]byte, shelfBytes), client.WithWriteType(dfs.WriteCacheThrough)))
		s.files = append(s.files, nil)
		for before := s.reader.Stats().StatusesKept; s.reader.Stats().StatusesKept == before; {
			var err error
			s.files[i], err = s.reader.Stat(s.ctx, path)
			s.ok(err)
		}
		id := uint64(s.files[i].ID)
		s.ok(os.WriteFile(s.place(id).Path, content(id, shelfBytes), 0o600))
	}
	s.workers[0].tell(func(q *pb.LocalRequest) *pb.LocalResponse {
		told := s.place(q.File.Inode)
		for _, m := range q.More {
			told.More = append(told.More, s.place(m.File.Inode))
		}
		if q.Guess {
			s.guesses.Add(1)
		}
		return told
	})
	return s
}

func (s *shelf) place(inode uint64) *pb.LocalResponse {
	return &pb.LocalResponse{Path: filepath.Join(s.dir, fmt.Sprint(inode)), Length: shelfBytes, ChunkBytes: hereChunk,
		Sums: []uint32{crc32.Checksum(content(inode, shelfBytes), crc32.MakeTable(crc32.Castagnoli))}}
}

func (s *shelf) read(file *dfs.FileStatus, room int) bool {
	p := make([]byte, room)
	ok := s.reader.ReadNearby(s.ctx, file, p, nil)
	if ok && !bytes.HasPrefix(p, content(uint64(file.ID), shelfBytes)) {
		s.t.Errorf("%s: wrong bytes", file.Path)
	}
	return ok
}

// hurry reads the first file until that is done from nearby, and tells after how many tries; -1: never.
func (s *shelf) hurry() int {
	for tries := range 1000 {
		if s.read(s.files[0], shelfBytes) {
			return tries
		}
	}
	return -1
}

// TestReadNearby: who reads many files from a worker that is known to be here asks once for all. Whatever has happened to one since, no wrong byte comes.
func TestReadNearby(t *testing.T) {
	s := newShelf(t)
	if s.hurry() >= 0 || s.guesses.Load() > 0 {
		t.Fatal("a worker is asked that may be elsewhere")
	}
	_, err := s.reader.ReadFile(s.ctx, s.files[0].Path)
	if tries := s.hurry(); err != nil || tries < 100 {
		t.Fatalf("after %d reads, want a hundred or more; %v", tries, err)
	}
	s.ok(os.WriteFile(s.place(uint64(s.files[2].ID)).Path, make([]byte, shelfBytes), 0o600))
	s.ok(os.Remove(s.place(uint64(s.files[3].ID)).Path))
	s.files[4].Version++
	s.files[5].Unreadable = true
	s.ok(s.client.WriteFile(s.ctx, s.files[6].Path, nil, client.WithOverwrite()))
	for i, what := range map[int]string{2: "damaged", 3: "evicted", 4: "of another version", 5: "not his to read", 6: "written over"} {
		if s.read(s.files[i], shelfBytes) {
			t.Errorf("a file is read that is %s", what)
		}
	}
	if s.read(s.files[1], shelfBytes-1) || !s.read(s.files[1], shelfBytes) || !s.read(s.files[7], 2*shelfBytes) {
		t.Error("want whole files alone")
	}
	if asked, noted := s.guesses.Load(), s.reader.Stats().AccessesNoted; asked != 1 || noted != 3 {
		t.Errorf("%d questions, and %d files count as read; want 1 and 3", asked, noted)
	}
}

// TestNoteLocalUse: a worker whose files were read here hears of others in one question, of whatever length.
func TestNoteLocalUse(t *testing.T) {
	s := newShelf(t)
	_, err := s.reader.ReadFile(s.ctx, s.files[0].Path)
	s.ok(err)
	s.files[1].Length = 2 * client.MaxLocalBytes
	if s.reader.NoteLocalUse(s.ctx, s.files[1:2]); s.guesses.Load() != 1 {
		t.Errorf("%d questions, want 1", s.guesses.Load())
	}
}
