package dataserver

import (
	"context"
	"path/filepath"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/packed"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

// Bounds of one OpenLocal call.
const (
	maxLocalReads = 256 // looking up this many files takes less than a millisecond
	// maxLocalChecksums limits the checksums in the response. The first extent is returned even if
	// it has more.
	maxLocalChecksums = 1 << 16
)

// OpenLocal implements proto.DataServer. For a read that is invalid or not cached, it returns an
// empty extent. The client then falls back to the Read RPC, which reports any error.
func (s *Server) OpenLocal(_ context.Context, q *proto.OpenLocalRequest) (*proto.OpenLocalResponse, error) {
	if err := checkBatchSize("open local", len(q.Reads), maxLocalReads); err != nil {
		return nil, rpc.ToStatus(err)
	}

	response, checksums := &proto.OpenLocalResponse{}, 0
	for i, read := range q.Reads {
		extent := s.localExtent(read, dfs.ReadType(q.ReadType), q.Speculative)
		checksums += len(extent.Checksums)
		if i > 0 && checksums > maxLocalChecksums {
			break
		}
		response.Extents = append(response.Extents, extent)
	}
	return response, nil
}

// localExtent returns the cached extent that contains the read's offset, for a short-circuit read.
// It returns an empty extent if the data is not cached or if its path is relative, since another
// process would resolve that path differently. It also does so for a CACHE_PROMOTE read of data on
// a slower tier, which the client must send through the Read RPC.
func (s *Server) localExtent(read *proto.LocalRead, readType dfs.ReadType, speculative bool) *proto.LocalExtent {
	ref, err := fetch.Ref(read.File)
	if err != nil || (readType == dfs.ReadCachePromote && s.c.Store.TierOf(ref, read.Offset) > 0) {
		return &proto.LocalExtent{}
	}

	cached, ok := s.c.Store.Locate(ref, read.Offset)
	if !ok || !filepath.IsAbs(cached.Path) {
		return &proto.LocalExtent{}
	}

	if !speculative {
		// ReportLocalReads does not update access times, so clients repeat OpenLocal periodically
		// to keep them current.
		s.accesses.Add(s.h.Now(), read.File)
		s.planner.Read(read.File, read.Offset)
	}

	if cached.Packed {
		// A segment holds other users' files, so it must never get a descriptor token. A client may
		// use the location many times or not at all, so only its reports count for eviction.
		return &proto.LocalExtent{
			Path: cached.Path, Length: cached.Length, Packed: true, RecordOffset: cached.RecordOffset,
		}
	}

	// A lookup counts as a read of one page toward the block's hotness. That is enough to promote a
	// file of a few pages, but too little for the blocks of a large file. Those blocks therefore
	// stay together on one tier, which passthrough requires.
	if !promotedByReports(ref) {
		s.c.Fetcher.RecordHit(ref, readType, read.Offset, min(cached.Length, dfs.PageSizeBytes))
	}
	if !speculative {
		s.c.Store.MarkRead(ref, read.Offset)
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

// promotedByReports reports whether a file's hotness comes from ReportLocalReads instead of
// OpenLocal. That holds for all files that are short enough to be packed.
func promotedByReports(ref *blockstore.Ref) bool { return ref.Length <= packed.MaxFileBytes }

// Bounds of one ReportLocalReads call. They limit the work that a false report can cause.
const (
	maxReportedRanges = 1024
	maxReportedBlocks = 1 << 16
	maxReportedBytes  = 64 << 30
)

// ReportLocalReads implements proto.DataServer. It counts nothing of a report that is invalid.
func (s *Server) ReportLocalReads(
	_ context.Context, q *proto.ReportLocalReadsRequest,
) (*proto.ReportLocalReadsResponse, error) {
	if !validReport(q) {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.InvalidArgument, "report local reads", "",
			"want at most %d bytes, %d blocks and %d ranges, all within their files",
			int64(maxReportedBytes), maxReportedBlocks, maxReportedRanges))
	}

	response := &proto.ReportLocalReadsResponse{}
	localBytes := q.Bytes
	for i, f := range q.Files {
		ref, _ := fetch.Ref(f.File) // validReport has checked it.
		if f.FromKernel {
			localBytes -= f.Bytes
			for _, r := range f.Ranges {
				s.c.Store.AddReadVolume(ref, r.Offset, r.Length)
			}
			continue
		}

		s.traffic.files.Add(f.File, f.Bytes)
		s.c.Store.CountRead(ref, f.Bytes, 0)
		if ref.Length < dfs.PageSizeBytes && !s.c.Store.Has(ref, 0) {
			response.Evicted = append(response.Evicted, uint32(i))
		}
		if promotedByReports(ref) {
			s.c.Fetcher.RecordHit(ref, dfs.ReadType(f.ReadType), 0, f.Bytes)
		}

		for _, r := range f.Ranges {
			s.c.Store.MarkRead(ref, r.Offset)
			s.c.Store.AddReadVolume(ref, r.Offset, r.Length)
			read := fetch.Request{File: f.File, Offset: r.Offset, Length: r.Length, ReadType: dfs.ReadType(f.ReadType)}
			s.recordRead(read, r.Length)
		}
	}

	s.Counters.LocalBytes.Add(localBytes)
	return response, nil
}

// validReport reports whether q is within its bounds, its ranges lie within their files, and no
// byte count is less than the sum of its parts.
func validReport(q *proto.ReportLocalReadsRequest) bool {
	if q.Bytes < 0 || q.Bytes > maxReportedBytes {
		return false
	}

	reportBytesLeft := q.Bytes
	ranges := 0
	blocks := int64(0)
	for _, f := range q.Files {
		if _, err := fetch.Ref(f.File); err != nil || len(f.Ranges) == 0 || f.Bytes > reportBytesLeft {
			return false
		}

		fileBytesLeft := f.Bytes
		for _, r := range f.Ranges {
			if r.Offset < 0 || r.Length <= 0 || r.Length > min(fileBytesLeft, f.File.Length-r.Offset) {
				return false
			}
			fileBytesLeft -= r.Length
			blocks += r.Length/f.File.BlockSize + 1
		}

		reportBytesLeft -= f.Bytes
		ranges += len(f.Ranges)
	}
	return ranges <= maxReportedRanges && blocks <= maxReportedBlocks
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
			s.planner.Done(q.File, 0, q.File.Length, true)
			s.c.Store.CountRead(ref, ref.Length, 0)
			s.countRead(&s.Counters.PassthroughBytes, q.File, q.File.Length)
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
