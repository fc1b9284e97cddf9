package blockio

import (
	"cmp"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/packed"
	pb "github.com/forebay/forebay/system/proto"
)

// This file reads cached small files without a stream. A worker whose segments this process can open
// names the place of the file's record, which later reads use without a call. Any other worker sends
// the data in a ReadFiles call, which concurrent reads share. That call fetches nothing, so that a
// miss cannot delay the other reads.

const (
	// maxSharedBytes is the length above which a stream is cheaper than data in a shared call,
	// because it copies less.
	maxSharedBytes = 64 << 10
	// smallReadTimeout leaves a slow worker to the streams, which detect and avoid it.
	smallReadTimeout = slowChunk
)

func isSmallPersisted(s *dfs.FileStatus) bool {
	return s.Length > 0 && s.Length <= min(packed.MaxFileBytes, s.BlockSize) && s.Persist == dfs.Persisted &&
		!s.Unreadable
}

// ReadSmallFile implements fuseclient.Client.ReadSmallFile.
func (c *Client) ReadSmallFile(ctx context.Context, file *dfs.FileStatus, p []byte, offset int64) bool {
	r := smallRead{file, c.core.Config.ReadType, p, offset}
	return c.readRecord(r) || c.readShared(ctx, r)
}

// smallRead fills p from a range of a small file.
type smallRead struct {
	file     *dfs.FileStatus
	readType dfs.ReadType
	p        []byte
	offset   int64
}

// readShared reports whether it has executed r, a read of a whole file, with a shared call.
func (c *Client) readShared(ctx context.Context, r smallRead) bool {
	whole := r.offset == 0 && int64(len(r.p)) == r.file.Length
	if !whole || !isSmallPersisted(r.file) || r.file.Length > maxSharedBytes {
		return false
	}

	t := &content{c: c, status: r.file, ref: RefOf(r.file)}
	workers, err := t.candidates(ctx, 0)
	if err != nil {
		return false
	}

	relay := t.relayFor(r.readType, 0, false)
	worker := cmp.Or(relay, workers[0])
	if c.core.mayReadLocally(worker.Address, true) || !c.core.smallMisses.worthAsking(worker.Address) {
		return false
	}

	stub, err := c.DataClient(worker.Address)
	if err != nil {
		return false
	}

	key := batchKey{address: worker.Address, mount: r.file.MountID, readType: r.readType}
	got, err := c.core.smallReads.do(ctx, stub, key, t.ref)
	c.core.smallMisses.record(worker.Address, err == nil && got.Error == nil)
	if err != nil {
		return false
	}

	if relay != nil { // A batch may mix both kinds of file, so the relay has answered as a root.
		got.Relay = nil
	}
	if !c.acceptFile(r.file, r.readType, got) {
		return false
	}

	copy(r.p, got.Data)
	return true
}

// callReadSmall is the batchCall of readShared.
func (c *engine) callReadSmall(
	ctx context.Context, stub pb.DataClient, key batchKey, files []*pb.FileRef,
) ([]*pb.FileData, error) {
	response, err := stub.ReadFiles(ctx, &pb.ReadFilesRequest{
		Files: files, ReadType: pb.ReadType(key.readType), CachedOnly: true, Reader: c.relays.describe(),
	})
	return response.GetFiles(), err
}

// acceptRecord stores the place that a worker has named for a packed file.
func (c *Client) acceptRecord(
	ctx context.Context, w *Worker, file *dfs.FileStatus, readType dfs.ReadType, place *pb.OpenLocalResponse,
) {
	s, wantsNeighbors := c.core.shortCircuit.records.put(file, w, place.Path, place.RecordOffset, c.core.Host.Now())
	if wantsNeighbors {
		c.locateNeighbors(ctx, file, readType, s)
	}
}

// locateNeighbors locates all records of the segment that has a file. Otherwise each file's first
// read would need a call, which costs more than the read.
func (c *Client) locateNeighbors(ctx context.Context, file *dfs.FileStatus, readType dfs.ReadType, s *segment) {
	ctx, cancel := c.core.Host.WithTimeout(ctx, smallReadTimeout)
	defer cancel()

	var response *pb.ReadFilesResponse
	if stub, err := c.DataClient(s.address); err == nil {
		response, _ = stub.ReadFiles(ctx, &pb.ReadFilesRequest{
			Files: []*pb.FileRef{RefOf(file)}, ReadType: pb.ReadType(readType), Locate: true, Neighbors: true,
		})
	}

	var got *pb.FileData // After a failure, this only resets the segment's credit.
	if files := response.GetFiles(); len(files) == 1 && files[0].Segment == s.path {
		got = files[0]
	}
	c.core.shortCircuit.records.putNeighbors(s, got.GetNeighborKeys(), got.GetNeighborOffsets())
}

// readRecord reports whether it has executed r by a short-circuit read from a known record.
func (c *Client) readRecord(r smallRead) bool {
	if !isSmallPersisted(r.file) || r.offset < 0 || int64(len(r.p)) > r.file.Length-r.offset {
		return false
	}

	records := &c.core.shortCircuit.records
	at, ok := records.get(r.file, c.core.Host.Now())
	if !ok {
		return false
	}

	var err error
	record := packed.Record{File: r.file.File(), Offset: at.offset, Length: r.file.Length}
	if int64(len(r.p)) == r.file.Length {
		err = record.ReadWhole(at.segment, r.p)
	} else {
		_, err = record.Read(at.segment, r.p, r.offset)
	}

	if !at.segment.proven.Load() {
		c.core.noteFirstUse(at.segment.worker, true, err)
		at.segment.proven.CompareAndSwap(false, err == nil)
	}
	if err != nil {
		records.remove(record.File) // Compaction has probably moved it.
		return false
	}

	c.noteLocalRead(at.segment.address, r.file, r.readType, r.offset, int64(len(r.p)))
	return true
}
