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

// OpenLocal implements proto.DataServer. For a read that is invalid or not cached, it returns an
// empty extent. The client then falls back to the Read RPC, which reports any error.
func (s *Server) OpenLocal(_ context.Context, q *proto.OpenLocalRequest) (*proto.OpenLocalResponse, error) {
	place := s.placeOf(&proto.ReadRequest{File: q.File, ReadType: q.ReadType, PlaceFiles: true}, q.Offset)
	if place == nil {
		return &proto.OpenLocalResponse{}, nil
	}

	s.noteRead(q.File, q.Offset)
	return place, nil
}

// errPlaced ends a read whose client has been told where the next bytes are cached.
var errPlaced error = dfs.Errorf(dfs.Canceled, "read", "", "the client reads the cache itself")

// sendPlace ends a read with errPlaced if its client can read the bytes at offset by itself.
func (s *Server) sendPlace(q *proto.ReadRequest, offset int64, sender *sender) error {
	place := s.placeOf(q, offset)
	if place == nil {
		return nil
	}

	if err := sender.stream.SendMsg(&proto.ReadResponse{Offset: offset, Cached: true, Place: place}); err != nil {
		return err
	}
	return errPlaced
}

// placeOf returns where the bytes at offset are cached, or nil unless q asks for such a place.
func (s *Server) placeOf(q *proto.ReadRequest, offset int64) *proto.OpenLocalResponse {
	ref, err := fetch.Ref(q.File)
	if err != nil {
		return nil
	}

	readType := dfs.ReadType(q.ReadType)
	cached, ok := s.locate(ref, offset, readType)
	switch {
	case ok && cached.Packed && q.PlaceRecords:
		// A segment holds other users' files, so it must never get a descriptor token.
		return &proto.OpenLocalResponse{Path: cached.Path, Packed: true, RecordOffset: cached.RecordOffset}
	case !ok || cached.Packed || !q.PlaceFiles:
		return nil
	}

	// A lookup counts as a read of one page toward the block's hotness. That is enough to promote a
	// file of a few pages, but too little for the blocks of a large file. Those blocks therefore
	// stay together on one tier, which passthrough requires.
	if !promotedByReports(ref) {
		s.c.Fetcher.RecordHit(ref, readType, offset, min(cached.Length, dfs.PageSizeBytes))
	}

	s.c.Store.MarkRead(ref, offset)
	place := &proto.OpenLocalResponse{
		Path: cached.Path, Offset: cached.Offset, Length: cached.Length,
		ChunkBytes: blockstore.ChunkBytes, Checksums: cached.Checksums,
	}
	if s.c.FDServer != nil {
		place.DescriptorToken = s.c.FDServer.Token(cached.Path)
	}
	return place
}

// locate returns the cached extent that contains the given offset of a file, for a short-circuit
// read. It fails if the data is not cached or if its path is relative, since another process would
// resolve that path differently. It also fails for a CACHE_PROMOTE read of data on a slower tier,
// which the client must send through the Read RPC.
func (s *Server) locate(ref *blockstore.Ref, offset int64, readType dfs.ReadType) (blockstore.Extent, bool) {
	if readType == dfs.ReadCachePromote && s.c.Store.TierOf(ref, offset) > 0 {
		return blockstore.Extent{}, false
	}

	cached, ok := s.c.Store.Locate(ref, offset)
	return cached, ok && filepath.IsAbs(cached.Path)
}

// locateRecords implements ReadFilesRequest.locate for valid files. A client may use a location
// many times, so only its reports count as reads.
func (s *Server) locateRecords(q *proto.ReadFilesRequest) *proto.ReadFilesResponse {
	response := &proto.ReadFilesResponse{Files: make([]*proto.FileData, len(q.Files))}
	for i, file := range q.Files {
		ref, _ := fetch.Ref(file)
		cached, ok := s.locate(ref, 0, dfs.ReadType(q.ReadType))
		if !ok || !cached.Packed {
			response.Files[i] = &proto.FileData{Error: rpc.ErrorToProto(errNotCached)}
			continue
		}

		found := &proto.FileData{Segment: cached.Path, RecordOffset: cached.RecordOffset}
		if q.Neighbors && len(q.Files) == 1 {
			if path, keys, offsets := s.c.Store.Neighbors(ref); path == cached.Path { // It may have moved.
				found.NeighborKeys, found.NeighborOffsets = keys, offsets
			}
		}
		response.Files[i] = found
	}
	return response
}

// promotedByReports reports whether a file's hotness comes from ReportLocalReads instead of
// placeOf. That holds for all files that are short enough to be packed.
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

		s.noteRead(f.File, f.Ranges[0].Offset)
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
		s.dropSecondCopy(f.File, f.Ranges...)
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
