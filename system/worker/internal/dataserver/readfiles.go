package dataserver

import (
	"context"
	"hash/crc32"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

// Bounds of one ReadFiles call. Each readFilesWeightBytes of the response count as one read toward
// Config.MaxReads, which bounds the memory of all calls.
const (
	maxReadFiles         = 256
	maxReadFilesBytes    = 8 << 20
	readFilesWeightBytes = 128 << 10
)

// Several goroutines read the cached files of a call, because each read may wait for the disk.
const (
	filesPerReader = 4
	maxFileReaders = 16
)

var errNotCached = dfs.Errorf(dfs.NotFound, "read files", "", "the file is not cached on this worker")

// ReadFiles implements proto.DataServer. Each file succeeds or fails independently. Files that are
// not cached are fetched concurrently, unless the request is CachedOnly.
func (s *Server) ReadFiles(ctx context.Context, q *proto.ReadFilesRequest) (*proto.ReadFilesResponse, error) {
	const op = "read files"
	if err := checkBatchSize(op, len(q.Files), maxReadFiles); err != nil {
		return nil, rpc.ToStatus(err)
	}

	total := int64(0)
	for _, file := range q.Files {
		if _, err := fetch.Ref(file); err != nil {
			return nil, rpc.ToStatus(err)
		}
		total += min(file.Length, maxReadFilesBytes+1)
		if total > maxReadFilesBytes && !q.Locate {
			return nil, rpc.ToStatus(dfs.Errorf(dfs.InvalidArgument, op, "",
				"the files have more than %d bytes: send several requests", maxReadFilesBytes))
		}
	}

	if q.Locate {
		return s.locateRecords(q), nil
	}

	turn, err := s.admit(ctx, s.reads, q.Files[0].MountId, 1+total/readFilesWeightBytes)
	if err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, op, q.Files[0].UfsPath))
	}
	defer turn.release()

	results := make([]*proto.FileData, len(q.Files))
	misses := host.NewGroup(s.h, 0)
	var next atomic.Int64
	readRest := func() error {
		for i := next.Add(1) - 1; i < int64(len(q.Files)); i = next.Add(1) - 1 {
			file := q.Files[i]
			r := fetch.Request{File: file, Length: file.Length, ReadType: dfs.ReadType(q.ReadType), CachedOnly: true}
			if q.CachedOnly && !s.hasFirstPage(file) {
				results[i] = &proto.FileData{Error: rpc.ErrorToProto(errNotCached)}
				continue
			}

			s.noteRead(file, 0)
			results[i] = s.readFile(ctx, r)
			if results[i].Error != nil && file.Persisted && !q.CachedOnly {
				r.CachedOnly = false
				// If the group refuses because ctx has ended, the first error stays.
				_ = misses.Go(ctx, "read-file", func() error { results[i] = s.readFile(ctx, r); return nil })
			}
		}
		return nil
	}

	readers := host.NewGroup(s.h, 0)
	for range min(len(q.Files)/filesPerReader, maxFileReaders) - 1 {
		_ = readers.Go(ctx, "read-files", readRest) // This goroutine reads whatever the others do not.
	}
	_ = readRest()

	// Each goroutine returns when ctx is canceled.
	_ = readers.Wait(context.WithoutCancel(ctx))
	_ = misses.Wait(context.WithoutCancel(ctx))

	for i, file := range q.Files {
		if results[i].Error == nil && q.Reader != nil {
			ref, _ := fetch.Ref(file) // It was checked above.
			r := fetch.Request{Length: file.Length, ReadType: dfs.ReadType(q.ReadType)}
			results[i].Relay = s.refer(ctx, &r, ref, q.Reader, 0)
		}
	}
	return &proto.ReadFilesResponse{Files: results}, nil
}

func (s *Server) hasFirstPage(file *proto.FileRef) bool {
	ref, err := fetch.Ref(file)
	return err == nil && (ref.Length == 0 || s.c.Store.Has(ref, 0))
}

func (s *Server) readFile(ctx context.Context, r fetch.Request) *proto.FileData {
	result := &proto.FileData{Cached: true}
	err := s.serve(ctx, r, func(p fetch.Piece) error {
		result.Crc32C = p.CRC32C
		if p.Offset > 0 {
			result.Crc32C = crc32.Update(crc32.Checksum(result.Data, castagnoli), castagnoli, p.Data)
		}
		result.Data = append(result.Data, p.Data...)
		result.Cached = result.Cached && (p.Cached || p.CachedByPeer)
		return nil
	})
	if err != nil {
		return &proto.FileData{Error: rpc.ErrorToProto(err)}
	}
	return result
}
