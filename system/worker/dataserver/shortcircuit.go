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

// Bounds of one OpenLocal call.
const (
	maxLocalReads     = 256     // looking up this many files takes less than a millisecond
	maxLocalChecksums = 1 << 16 // in the response; the first extent is always returned
)

// OpenLocal implements proto.DataServer. An invalid read gets an empty extent, like one that is not
// cached. The client then falls back to Read, which reports the error.
func (s *Server) OpenLocal(_ context.Context, q *proto.OpenLocalRequest) (*proto.OpenLocalResponse, error) {
	if err := checkBatchSize("open local", len(q.Reads), maxLocalReads); err != nil {
		return nil, rpc.ToStatus(err)
	}
	response, checksums := &proto.OpenLocalResponse{}, 0
	for i, read := range q.Reads {
		extent := s.localExtent(read, dfs.ReadType(q.ReadType), q.Speculative)
		if checksums += len(extent.Checksums); i > 0 && checksums > maxLocalChecksums {
			break
		}
		response.Extents = append(response.Extents, extent)
	}
	return response, nil
}

// localExtent returns the cached extent that contains the read's offset, or an empty one. It omits
// relative paths, which other processes would resolve differently, and data that the read type asks
// to promote, because only Read promotes.
func (s *Server) localExtent(read *proto.LocalRead, readType dfs.ReadType, speculative bool) *proto.LocalExtent {
	ref, err := fetch.Ref(read.File)
	if err != nil || readType == dfs.ReadCachePromote && s.c.Store.TierOf(ref, read.Offset) > 0 {
		return &proto.LocalExtent{}
	}
	cached, ok := s.c.Store.Locate(ref, read.Offset)
	if !ok || !filepath.IsAbs(cached.Path) {
		return &proto.LocalExtent{}
	}
	// The worker cannot know how much will be read, so it counts one page. That covers a small
	// file, and leaves a large one on a single tier, as passthrough requires.
	s.c.Fetcher.RecordHit(ref, readType, read.Offset, min(cached.Length, dfs.PageSizeBytes))
	if !speculative {
		// The worker does not see short-circuit reads, so clients repeat this call periodically.
		s.accesses.Add(s.h.Now(), read.File)
	}
	extent := &proto.LocalExtent{
		Path: cached.Path, Offset: cached.Offset, Length: cached.Length,
		ChunkBytes: blockstore.ChunkBytes, Checksums: cached.Checksums,
	}
	if s.c.FDServer != nil {
		extent.DescriptorToken = s.c.FDServer.Token(cached.Path)
	}
	return extent
}

// UpdateBackingFile implements proto.DataServer.
func (s *Server) UpdateBackingFile(
	_ context.Context, q *proto.UpdateBackingFileRequest,
) (*proto.UpdateBackingFileResponse, error) {
	ref, err := fetch.Ref(q.File)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	switch q.Action {
	case proto.BackingFileAction_BACKING_FILE_ACQUIRE:
		path, ok := s.c.Store.AcquirePassthrough(ref)
		if ok {
			s.accesses.Add(s.h.Now(), q.File)
		}
		return &proto.UpdateBackingFileResponse{Accepted: ok, Path: path}, nil
	case proto.BackingFileAction_BACKING_FILE_ADOPT:
		return &proto.UpdateBackingFileResponse{Accepted: s.c.Store.ReleaseForAdoption(ref.File)}, nil
	case proto.BackingFileAction_BACKING_FILE_CLOSE_IDLE:
		s.c.Store.CloseIdle(ref.File)
		return &proto.UpdateBackingFileResponse{Accepted: true}, nil
	}
	return nil, rpc.ToStatus(dfs.Errorf(dfs.InvalidArgument, "update backing file", q.File.UfsPath,
		"unknown action %v", q.Action))
}
