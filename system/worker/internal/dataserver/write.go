package dataserver

import (
	"context"
	"hash/crc32"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/prepared"
)

// Commit implements proto.DataServer.
func (s *Server) Commit(ctx context.Context, q *proto.CommitRequest) (*proto.CommitResponse, error) {
	response, err := s.Prepared.Commit(ctx, q)
	return response, rpc.ToStatus(err)
}

// Write implements proto.DataServer. A successful response acknowledges that the data is cached or
// prepared, as its write type requires. After an error the client must not rely on any of the data,
// and may retry with a new stream.
func (s *Server) Write(stream grpc.ClientStreamingServer[proto.WriteRequest, proto.WriteResponse]) error {
	response, err := s.writeUnlessStuck(stream)
	if err != nil {
		return rpc.ToStatus(err)
	}
	return stream.SendAndClose(response)
}

// write receives one write stream. The stream counts against MaxWrites from its header on, which
// bounds the memory of all writes. If the stream ends before its last message, the write is
// aborted.
func (s *Server) write(stream grpc.ServerStream) (*proto.WriteResponse, error) {
	ctx := stream.Context()
	page := rpc.NewWritePage()
	defer page.Free()

	if err := stream.RecvMsg(page); err != nil {
		return nil, recvError(err, "")
	}
	if len(page.Data) > 0 || page.Source != nil { // The data would otherwise be dropped silently.
		return nil, dfs.Errorf(dfs.InvalidArgument, "write", page.Header.GetFile().GetUfsPath(),
			"the first message has data besides the header: send it in the next")
	}

	turn, err := s.admit(ctx, s.writes, page.Header.GetFile().GetMountId(), 1)
	if err != nil {
		return nil, dfs.Wrap(err, "write", page.Header.GetFile().GetUfsPath())
	}
	defer turn.release()

	if s.decommissioning.Load() || s.draining.Load() { // This check must come after admit; see writing.
		return nil, dfs.Errorf(dfs.ResourceExhausted, "write", page.Header.GetFile().GetUfsPath(),
			"this worker is being decommissioned or stopped, and accepts no writes: use another worker")
	}

	u, err := s.begin(ctx, page.Header)
	if err != nil {
		return nil, err
	}
	// abort does nothing after a successful finish.
	defer u.abort()

	for !page.Last {
		// The buffer is reused for the next message; the writers copy the data.
		page.Free()
		if err := stream.RecvMsg(page); err != nil {
			return nil, recvError(err, u.name)
		}

		received := u.received
		if err := u.writeHeldSource(ctx, page.WriteRequest); err != nil {
			return nil, err
		}

		switch {
		case page.CloseStagingFile:
			err = u.releaseStaged(stream)
		case page.Length > 0:
			err = u.writeStaged(page.WriteRequest)
		case page.Source != nil:
			u.sums, err = nil, u.addSource(ctx, page.WriteRequest)
		case len(page.Data) > 0:
			u.sums, err = nil, u.writeChunk(ctx, page.WriteRequest)
		}

		if err != nil {
			return nil, err
		}
		s.Counters.WriteBytes.Add(u.received - received)
	}
	return u.finish(ctx)
}

// recvError converts an error from RecvMsg. EOF before the last message means that the client
// crashed or canceled. It must not be treated as the end of the file, or a partial file would be
// committed.
func recvError(err error, name string) error {
	if err := rpc.FromStatus(err); dfs.KindOf(err) != dfs.Unknown {
		return err
	}
	return dfs.Errorf(dfs.Canceled, "write", name,
		"the stream ended before its last message, so the write was discarded")
}

// incomingWrite is the state of one write stream, which goes to the block store, the under store or
// both. It is not safe for concurrent use.
//
// A write to the under store must be contiguous. A write to the cache alone may have gaps, because
// a client can distribute the blocks of a file across workers.
type incomingWrite struct {
	s        *Server
	header   *proto.WriteHeader
	file     dfs.FileVersion
	name     string
	cache    *blockstore.Writer    // nil if the write has stopped caching
	ufs      ufs.Writer            // nil unless the header has ToUfs
	staged   disk.ScratchFile      // the header's staging file, while it is open
	sums     *blockstore.Checksums // not nil while all data has come from that file
	held     *proto.WriteRequest   // see addSource
	received int64
	next     int64 // next offset expected by the under store
}

// begin validates the header and opens the writers. It opens the cache writer first, so that a
// conflicting block size is rejected before the under store is used.
func (s *Server) begin(ctx context.Context, header *proto.WriteHeader) (*incomingWrite, error) {
	if header == nil || header.File == nil {
		return nil, dfs.Errorf(dfs.InvalidArgument, "write", "",
			"the first message of a write must have a header that names the file")
	}

	file := header.File
	u := &incomingWrite{s: s, header: header, name: file.UfsPath}
	u.file = dfs.FileVersion{Inode: dfs.InodeID(file.Inode), Version: file.Version}
	ref := blockstore.Ref{
		File: u.file, BlockSize: file.BlockSize,
		Pinned: file.Pinned, Mount: dfs.MountID(file.MountId), Name: file.UfsPath,
		WriteType: dfs.WriteType(header.WriteType),
	}

	var err error
	u.cache, err = s.c.Store.NewWriter(ref)
	if err != nil {
		return nil, err
	}

	if header.ToUfs {
		u.ufs, err = s.create(ctx, header)
	}
	if dfs.IsKind(err, dfs.ReadOnly) { // The mount may have become writable since the last heartbeat.
		s.c.RefreshMounts()
		u.ufs, err = s.create(ctx, header)
	}
	if err == nil && header.StagingFile != "" {
		err = u.beginStaged(ctx)
	}
	if err != nil {
		u.abort()
		return nil, err
	}

	if header.Completion != nil {
		u.stopCaching()
		for _, part := range header.Completion.Parts {
			u.received += part.Length
		}
	}

	// A retry would wait for its first attempt's blocks.
	if u.cache != nil && u.cacheIsOptional() && s.stuckWrites.Load() > 0 {
		u.dropCache(s.c.Store.Stalled())
	}
	return u, nil
}

// create opens the under-store writer. It returns NotFound if the mount no longer exists. The
// write waits for a store that is away, because its client may be unable to send it again.
func (s *Server) create(ctx context.Context, header *proto.WriteHeader) (w ufs.Writer, err error) {
	path := header.File.UfsPath
	store, err := s.c.Mount(ctx, dfs.MountID(header.File.MountId))
	for dfs.IsKind(err, dfs.StoreUnavailable) && s.h.Sleep(ctx, ufs.OutagePause) == nil {
		store, err = s.c.Mount(ctx, dfs.MountID(header.File.MountId))
	}
	if err != nil {
		return nil, dfs.Wrap(err, "write", path)
	}

	properties, err := dfs.DecodeProperties(header.Properties)
	if err != nil {
		return nil, dfs.Wrap(err, "write", path)
	}

	completion, err := completionOf(header, store)
	if err != nil {
		return nil, err
	}

	o := ufs.CreateOptions{Properties: properties, WaitForStore: true, Completion: completion}
	w, err = store.Create(ctx, path, o)
	return w, dfs.Wrap(err, "write", path)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// writeChunk verifies a chunk's checksum and writes the chunk to the under store and then to the
// cache, as requested.
//
// A cache error fails the write if the cache is the only destination, the client has disconnected
// or the request is invalid. Otherwise the write continues without caching.
func (u *incomingWrite) writeChunk(ctx context.Context, m *proto.WriteRequest) error {
	if got := crc32.Checksum(m.Data, castagnoli); got != m.Crc32C {
		return dfs.Errorf(dfs.Corrupted, "write", u.name,
			"the chunk at %d has checksum %08x, but the client sent %08x: send it again", m.Offset, got, m.Crc32C)
	}
	if u.ufs == nil && (!m.Cache || u.header.StagingFile != "") { // It would not be stored.
		return dfs.Errorf(dfs.InvalidArgument, "write", u.name,
			"the chunk at %d is for neither the cache nor the under store", m.Offset)
	}

	if m.Rewrite {
		return u.rewrite(ctx, m)
	}

	if u.ufs != nil {
		if m.Offset != u.next {
			return dfs.Errorf(dfs.InvalidArgument, "write", u.name,
				"offset %d after %d bytes: a write to the under store must not have gaps", m.Offset, u.next)
		}
		if _, err := u.ufs.Write(m.Data); err != nil {
			return dfs.Wrap(err, "write", u.name)
		}
		u.next += int64(len(m.Data))
	}

	if m.Cache && u.cache != nil {
		if err := u.cache.Append(ctx, m.Offset, m.Data); err != nil {
			if !u.cacheIsOptional() || ctx.Err() != nil || dfs.IsKind(err, dfs.InvalidArgument) {
				return err
			}
			u.dropCache(err)
		}
	}

	u.received += int64(len(m.Data))
	return nil
}

// rewrite replaces bytes that the stream has brought before.
func (u *incomingWrite) rewrite(ctx context.Context, m *proto.WriteRequest) error {
	if u.ufs == nil || m.Offset < 0 || m.Offset > u.next-int64(len(m.Data)) {
		return dfs.Errorf(dfs.InvalidArgument, "rewrite", u.name,
			"the chunk at %d is not within what was written to the under store", m.Offset)
	}
	if err := u.ufs.Rewrite(m.Data, m.Offset); err != nil {
		return dfs.Wrap(err, "write", u.name)
	}

	if u.cache != nil {
		if err := u.cache.Rewrite(ctx, m.Offset, m.Data); err != nil {
			u.dropCache(err)
		}
	}
	return nil
}

// cacheIsOptional reports whether the write can succeed without caching the data.
func (u *incomingWrite) cacheIsOptional() bool { return u.ufs != nil }

// dropCache aborts the cache write and continues with the under store only.
func (u *incomingWrite) dropCache(err error) {
	if !dfs.IsKind(err, dfs.NoSpace) { // That would repeat for each file, and doctor reports its causes.
		u.s.c.Logger.Warn("cannot cache a write-through; continuing with the under store only", "file",
			u.name, "error", err)
	}
	u.cache.Abort()
	u.cache = nil
}

// persisted reports whether the cached data can be marked as persisted. That is the case if this
// stream writes to the under store, or if it is an extra replica of a write-through, whose data
// another stream sends to the under store. FileRef.Persisted is ignored, because it describes the
// previous version when a file is overwritten.
func (u *incomingWrite) persisted() bool {
	t := dfs.WriteType(u.header.WriteType)
	return u.ufs != nil || t == dfs.WriteCacheThrough || t == dfs.WriteThrough
}

// finish commits the cached data and prepares the data for the under store. The cache may mark the
// data as persisted already, because no client reads this version before the leader has committed
// it.
func (u *incomingWrite) finish(ctx context.Context) (*proto.WriteResponse, error) {
	response := &proto.WriteResponse{Length: u.received}
	var err error
	if u.cache != nil {
		response.Blocks, err = u.cache.Commit(ctx, u.persisted())
	}
	if u.ufs == nil {
		return response, err
	}
	if err != nil {
		u.dropCache(err)
	}

	response.Prepared, err = u.s.Prepared.Add(ctx, prepared.Write{
		Writer: u.ufs, File: u.file, Mount: dfs.MountID(u.header.File.MountId), Length: u.received,
	})
	if err != nil {
		return nil, dfs.Wrap(err, "write", u.name)
	}

	if u.header.StagingFile != "" {
		u.s.staged.swap(u.file, u.sums)
	}

	u.ufs = nil
	return response, nil
}

// abort discards what finish has not committed or handed over.
func (u *incomingWrite) abort() {
	u.closeStaged()
	if u.cache != nil {
		u.cache.Abort()
	}
	if u.ufs != nil {
		u.ufs.Abort()
	}
}
