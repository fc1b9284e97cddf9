package blockio

import (
	"cmp"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/packed"
	pb "github.com/forebay/forebay/system/proto"
)

// This file reads cached small files. A read makes at most one ReadFiles call, which concurrent
// reads share. A worker whose segments this process can open answers with the location of the
// file's record, which later reads use without a call. Any other worker answers with the data. The
// call fetches nothing, so that a miss cannot delay the other reads.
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
	return c.readSmall(ctx, smallRead{file, c.core.Config.ReadType, p, offset}, true)
}

// smallRead fills p from a range of a small file.
type smallRead struct {
	file     *dfs.FileStatus
	readType dfs.ReadType
	p        []byte
	offset   int64
}

// readSmall reports whether it has executed r. It gets data from a worker only if remotely is set.
func (c *Client) readSmall(ctx context.Context, r smallRead, remotely bool) bool {
	if !isSmallPersisted(r.file) || r.offset < 0 || int64(len(r.p)) > r.file.Length-r.offset {
		return false
	}

	records := &c.core.shortCircuit.records
	if at, ok := records.get(r.file, c.core.Host.Now()); ok && c.readRecord(r, at) == nil {
		return true
	}

	t := &content{c: c, status: r.file, ref: RefOf(r.file)}
	workers, err := t.candidates(ctx, 0)
	if err != nil {
		return false
	}

	relay := t.relayFor(r.readType, 0, false)
	worker := cmp.Or(relay, workers[0])
	key := batchKey{address: worker.Address, mount: r.file.MountID, readType: r.readType}
	key.locate = c.core.shortCircuit.disk != nil && records.mayOpen(worker.Address, c.core.Host.Now())
	takesData := remotely && int64(len(r.p)) == r.file.Length && r.file.Length <= maxSharedBytes
	if !(key.locate || takesData) || !c.core.smallMisses.worthAsking(worker.Address) {
		return false
	}

	stub, err := c.DataClient(worker.Address)
	if err != nil {
		return false
	}

	got, err := c.core.smallReads.do(ctx, stub, key, t.ref)
	c.core.smallMisses.record(worker.Address, err == nil && got.Error == nil)
	switch {
	case err != nil || got.Error != nil:
		return false
	case key.locate:
		return c.readLocated(ctx, r, worker, got)
	case relay != nil: // A batch may mix both kinds of file, so the relay has answered as a root.
		got.Relay = nil
	}

	if !c.acceptFile(r.file, r.readType, got) {
		return false
	}
	copy(r.p, got.Data)
	return true
}

// callReadSmall is the batchCall of readSmall.
func (c *engine) callReadSmall(
	ctx context.Context, stub pb.DataClient, key batchKey, files []*pb.FileRef,
) ([]*pb.FileData, error) {
	response, err := stub.ReadFiles(ctx, &pb.ReadFilesRequest{
		Files: files, ReadType: pb.ReadType(key.readType), CachedOnly: true, Locate: key.locate,
		Reader: c.relays.describe(),
	})
	return response.GetFiles(), err
}

// readLocated executes r with the location that a worker has just returned, and reports whether it
// did.
func (c *Client) readLocated(ctx context.Context, r smallRead, worker *Worker, got *pb.FileData) bool {
	records, now := &c.core.shortCircuit.records, c.core.Host.Now()
	at, wantsNeighbors := records.put(r.file, segmentName{worker.Address, got.Segment}, got.RecordOffset, now)
	err := c.readRecord(r, at)
	switch {
	case err == nil && wantsNeighbors:
		c.locateNeighbors(ctx, r, at.segment)
	case err == nil:
	case worker.Machine != c.core.Config.Machine:
		records.avoid(worker.Address, now, otherMachineRetry)
	case isInaccessible(err):
		records.avoid(worker.Address, now, inaccessibleRetry)
	}
	return err == nil
}

// locateNeighbors locates all records of the segment that has the file of r. Otherwise each file's
// first read would need a call, which costs more than the read.
func (c *Client) locateNeighbors(ctx context.Context, r smallRead, s *segment) {
	ctx, cancel := c.core.Host.WithTimeout(ctx, smallReadTimeout)
	defer cancel()

	var response *pb.ReadFilesResponse
	if stub, err := c.DataClient(s.address); err == nil {
		response, _ = stub.ReadFiles(ctx, &pb.ReadFilesRequest{
			Files: []*pb.FileRef{RefOf(r.file)}, ReadType: pb.ReadType(r.readType), Locate: true, Neighbors: true,
		})
	}

	var got *pb.FileData // After a failure, this only resets the segment's credit.
	if files := response.GetFiles(); len(files) == 1 && files[0].Segment == s.path {
		got = files[0]
	}
	c.core.shortCircuit.records.putNeighbors(s, got.GetNeighborKeys(), got.GetNeighborOffsets())
}

// readRecord executes r by a short-circuit read.
func (c *Client) readRecord(r smallRead, at recordLocation) (err error) {
	record := packed.Record{File: r.file.File(), Offset: at.offset, Length: r.file.Length}
	if int64(len(r.p)) == r.file.Length {
		err = record.ReadWhole(at.segment, r.p)
	} else {
		_, err = record.Read(at.segment, r.p, r.offset)
	}

	if err != nil {
		c.core.shortCircuit.records.remove(record.File) // Compaction has probably moved it.
		return err
	}

	c.noteLocalRead(at.segment.address, r.file, r.readType, r.offset, int64(len(r.p)))
	return nil
}
