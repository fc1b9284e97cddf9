package dataserver

import (
	"context"
	"path/filepath"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/dataserver/fetch"
)

// Bounds of one question for many files.
const (
	maxTold     = 256     // files: what it takes to tell of them is less than a millisecond
	maxToldSums = 1 << 16 // in the answer, as many as a gigabyte has; files beyond them are not told of
)

// Local implements proto.DataServer.
// A file in More that cannot be told of has an empty answer, as one that is not held: the reader asks for its bytes, and hears why.
func (s *Server) Local(_ context.Context, q *proto.LocalRequest) (*proto.LocalResponse, error) {
	if len(q.More) >= maxTold {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.InvalidArgument, "find on this machine", q.File.GetUfsPath(), "%d files in one request: the limit is %d", len(q.More)+1, maxTold))
	}
	if q.Lend || q.Take || q.Close {
		return s.lend(q)
	}
	answer, err := s.local(q)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	sums := len(answer.Sums)
	for _, m := range q.More {
		one, err := s.local(m)
		if err != nil {
			one = &proto.LocalResponse{}
		}
		if sums += len(one.Sums); sums > maxToldSums {
			break
		}
		answer.More = append(answer.More, one)
	}
	return answer, nil
}

// lend is about a file that the caller's kernel reads by itself, or is about to.
func (s *Server) lend(q *proto.LocalRequest) (*proto.LocalResponse, error) {
	ref, err := fetch.Ref(q.File)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	switch {
	case q.Take:
		return &proto.LocalResponse{Lent: s.c.Store.GiveUp(ref.File)}, nil
	case q.Close:
		s.c.Store.CloseFile(ref.File)
		return &proto.LocalResponse{}, nil
	}
	path, ok := s.c.Store.Lend(ref)
	if ok {
		s.notes.Add(s.h.Now(), q.File)
	}
	return &proto.LocalResponse{Path: path, Length: ref.Length, Lent: ok}, nil
}

// local tells of one file.
// Paths that are relative mean something else to other processes, and are not told. Neither is what a reader wants on the fastest tier and
// is not there: it gets there when it is read by a stream.
func (s *Server) local(q *proto.LocalRequest) (*proto.LocalResponse, error) {
	ref, err := fetch.Ref(q.File)
	if err != nil {
		return nil, err
	}
	if dfs.ReadType(q.ReadType) == dfs.ReadCachePromote && s.c.Store.TierOf(ref, q.Offset) > 0 {
		return &proto.LocalResponse{}, nil
	}
	part, ok := s.c.Store.Local(ref, q.Offset)
	if !ok || !filepath.IsAbs(part.Path) {
		return &proto.LocalResponse{}, nil
	}
	// How much will be read is not known: a page counts, which is all of a small file. Large ones had better stay on one tier, to be lent.
	s.c.Fetcher.Used(ref, dfs.ReadType(q.ReadType), q.Offset, min(part.Length, dfs.PageSizeBytes))
	if !q.Guess {
		s.notes.Add(s.h.Now(), q.File) // reads past this worker are not seen; clients ask again now and then
	}
	told := &proto.LocalResponse{Path: part.Path, Offset: part.Offset, Length: part.Length, ChunkBytes: blockstore.ChunkBytes, Sums: part.Sums}
	if s.c.Tickets != nil {
		told.Ticket = s.c.Tickets.For(part.Path)
	}
	return told, nil
}
