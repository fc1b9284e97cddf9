package blockio

import (
	"maps"
	"slices"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// sink stores the data of a Writer as one write type requires. It receives chunks in order, and no
// chunk crosses a block boundary. After an error, only abort may be called.
type sink interface {
	// write sends a chunk of block index. The caller keeps its reference to the page.
	write(index uint32, piece chunk) error
	// commit blocks until the data is stored as the write type requires.
	commit() error
	// abort releases everything without blocking. It may be called after commit.
	abort()
}

// newSink returns the sink for the write type.
func (w *Writer) newSink() sink {
	switch w.o.WriteType {
	case dfs.WriteThrough, dfs.WriteCacheThrough:
		return &throughSink{w: w}
	case dfs.WriteAsyncThrough:
		// An overwritten file has its own durable replica count. Use the higher of that and the
		// caller's.
		return &blockSink{w: w, replicas: max(int(w.status.ReplicationDurable), int(w.o.DurableReplicas), 1)}
	default:
		return &blockSink{w: w, replicas: 1}
	}
}

// newUpload returns an upload to a worker chosen by p. The upload connects when its first chunk is
// sent.
func (w *Writer) newUpload(p *replicaPicker, toUfs bool) *upload {
	header := &pb.WriteHeader{File: w.ref, ToUfs: toUfs, WriteType: pb.WriteType(w.o.WriteType)}
	if toUfs && w.o.Properties != nil {
		header.Properties = w.o.Properties
	} else if toUfs {
		header.Properties = w.kept
	}

	return &upload{
		user: w.c.Identity().User,
		c:    w.c.core, ctx: w.ctx, path: w.status.Path, picker: p, replayable: true, issued: w.created, header: header,
	}
}

// newUploadTo returns an upload to the cache of one worker, which does not fail over.
func (w *Writer) newUploadTo(worker *Worker) *upload {
	u := w.newUpload(&replicaPicker{c: w.c.core, ranked: []*Worker{worker}, failed: map[dfs.WorkerID]bool{}}, false)
	u.replayable = false
	return u
}

// blockSink implements MUST_CACHE and ASYNC_THROUGH. It sends each block to distinct workers, all
// of which must acknowledge it before the next block starts.
type blockSink struct {
	w        *Writer
	replicas int
	index    uint32
	uploads  []*upload // one per replica of the current block
}

// write implements sink.
func (s *blockSink) write(index uint32, piece chunk) error {
	if len(s.uploads) > 0 && index != s.index {
		if err := s.commit(); err != nil {
			return err
		}
	}

	if len(s.uploads) == 0 {
		if err := s.begin(index); err != nil {
			return err
		}
	}

	for _, u := range s.uploads {
		if err := u.send(piece); err != nil {
			return err
		}
	}
	return nil
}

// begin starts the uploads of a block. They share a replicaPicker, so that they use distinct
// workers.
func (s *blockSink) begin(index uint32) error {
	s.index = index
	p, err := s.w.c.core.newReplicaPicker(s.w.ctx, s.w.block(index))
	if err != nil {
		return err
	}
	for range s.replicas {
		s.uploads = append(s.uploads, s.w.newUpload(p, false))
	}
	return nil
}

// commit commits the current block on all replicas in parallel, and records each acknowledged
// location.
func (s *blockSink) commit() error {
	for _, u := range s.uploads {
		if err := u.finish(); err != nil {
			return err
		}
	}

	for _, u := range s.uploads {
		if _, err := u.result(); err != nil {
			return err
		}
		s.w.located(s.index, u.worker.ID)
	}

	s.uploads = nil
	return nil
}

// abort implements sink. The master frees committed blocks when the file is abandoned.
func (s *blockSink) abort() {
	for _, u := range s.uploads {
		u.close()
	}
	s.uploads = nil
}

// throughSink implements THROUGH and CACHE_THROUGH. The main upload sends the whole file to one
// worker, which prepares it for the under store. With CACHE_THROUGH, side uploads also send each
// block to the worker that should cache it, on a best-effort basis.
//
// The main upload can fail over only within the first MaxReplayBytesPerUpload bytes of the file.
type throughSink struct {
	w     *Writer
	main  *upload
	index uint32
	side  *upload // caches the current block on another worker; may be nil
	// elsewhere has the blocks for which a side upload was begun, in ascending order.
	elsewhere []uint32
}

// write implements sink. It fails only if the upload to the under store fails, and ignores failures
// to cache the chunk.
func (s *throughSink) write(index uint32, piece chunk) error {
	if err := s.start(); err != nil {
		return err
	}
	if err := s.main.send(piece); err != nil {
		return err
	}

	// Only the main worker gets sources, and ranges of a staging file.
	if s.w.o.WriteType == dfs.WriteCacheThrough && s.w.spliced == 0 && s.w.staged == nil {
		s.cacheElsewhere(index, piece)
	} else if s.side != nil {
		s.side.close()
		s.side = nil
	}
	return nil
}

// start creates the upload that writes to the under store, unless it exists. It goes to the worker
// that ranks first for block 0.
func (s *throughSink) start() error {
	if s.main != nil {
		return nil
	}

	p, err := s.w.c.core.newReplicaPicker(s.w.ctx, s.w.block(0))
	if err != nil {
		return err
	}

	s.main = s.w.newUpload(p, true)
	s.main.cache = s.cachedByMain
	if c := s.w.o.Completion; c != nil {
		s.main.header.Completion, s.main.copied = c, s.w.length
	}
	if s.w.staged != nil {
		s.main.header.StagingFile = s.w.staged.path
	}
	return nil
}

// cachedByMain reports whether the worker that writes to the under store should also cache piece.
// The result can change after a failover to another worker.
func (s *throughSink) cachedByMain(piece chunk) bool {
	if s.w.o.WriteType != dfs.WriteCacheThrough || s.w.spliced > dfs.MaxCarriedBytes {
		return false
	}

	last := s.w.blockIndex(piece.offset + max(piece.source.GetLength()-1, 0))
	for index := s.w.blockIndex(piece.offset); index <= last; index++ {
		if owner := s.owner(index); owner != nil && owner.ID != s.main.worker.ID {
			return false
		}
	}
	return true
}

// owner returns the first-ranked worker for a block, or nil if it is unknown.
func (s *throughSink) owner(index uint32) *Worker {
	live, err := s.w.c.core.workers.get(s.w.ctx)
	if err != nil {
		return nil
	}
	return live.First(s.w.block(index))
}

// cacheElsewhere sends a chunk to the worker that should cache its block, unless that worker
// already receives the whole file. After a failure, the rest of the block is not cached.
func (s *throughSink) cacheElsewhere(index uint32, piece chunk) {
	if s.side != nil && index != s.index {
		s.endSide()
	}
	if s.side == nil && (index != s.index || piece.offset == int64(index)*s.w.blockSize()) {
		s.beginSide(index)
	}

	s.index = index
	if s.side == nil {
		return
	}
	if err := s.side.send(piece); err != nil {
		s.side.close()
		s.side = nil
	}
}

// beginSide starts an upload that caches a block on its first-ranked worker. It does nothing if
// that worker already receives the whole file, or has failed recently.
func (s *throughSink) beginSide(index uint32) {
	owner := s.owner(index)
	if owner == nil || owner.ID == s.main.worker.ID || s.w.c.core.workers.suspected(owner.Address) {
		return
	}
	s.side = s.w.newUploadTo(owner)
	s.elsewhere = append(s.elsewhere, index)
}

// mayRewrite reports whether only the main upload has received the range [start, end). Another
// worker might keep the old bytes under the same version.
func (s *throughSink) mayRewrite(start, end int64) bool {
	i, _ := slices.BinarySearch(s.elsewhere, s.w.blockIndex(start))
	return i == len(s.elsewhere) || s.elsewhere[i] > s.w.blockIndex(end-1)
}

// endSide commits the upload that caches the current block, if any, and records the block's
// location. Failures are ignored.
func (s *throughSink) endSide() {
	if s.side == nil {
		return
	}
	if err := s.side.finish(); err == nil {
		if _, err := s.side.result(); err == nil {
			s.w.located(s.index, s.side.worker.ID)
		}
	}
	s.side.close()
	s.side = nil
}

// commit implements sink. It first waits for the worker to prepare the file, and then finishes
// caching the last block.
func (s *throughSink) commit() error {
	if err := s.start(); err != nil { // An empty file is also created in the under store.
		return err
	}
	if err := s.main.finish(); err != nil {
		return err
	}

	err := s.awaitPrepared()
	if err == nil {
		s.endSide()
	}
	return err
}

// awaitPrepared waits for the result of the main upload, and records it.
func (s *throughSink) awaitPrepared() error {
	response, err := s.main.result()
	if err != nil {
		return err
	}

	for _, index := range response.Blocks {
		s.w.located(index, s.main.worker.ID)
	}
	s.w.prepared = &pb.PreparedWrite{Worker: string(s.main.worker.ID), Id: response.Prepared}
	return nil
}

// prepareAgain sends the file to a worker once more, after the leader has reported the loss of the
// prepared write.
func (s *throughSink) prepareAgain(loss error) error {
	if !s.main.replayable {
		return loss
	}

	// The file may have been renamed, and an upload in parts belongs to one path.
	core := s.w.c.core
	route := &pb.RouteWrite{Inode: s.w.ref.Inode, Version: s.w.ref.Version, WriteType: s.main.header.WriteType}
	result, _, err := core.Execute(s.w.ctx, core.OwnCaller,
		&pb.Operation{Kind: &pb.Operation_RouteWrite{RouteWrite: route}}, session.Unary)
	if err != nil {
		return err
	}

	s.main.header.File = result.GetRoute().GetHeader().GetFile()
	for index, workers := range s.w.blocks {
		s.w.blocks[index] = slices.DeleteFunc(workers, func(id string) bool { return id == s.w.prepared.Worker })
	}
	maps.DeleteFunc(s.w.blocks, func(_ uint32, workers []string) bool { return len(workers) == 0 })

	if err := s.main.restart(dfs.Errorf(dfs.Unavailable, "write", "", "%s", dfs.DetailOf(loss))); err != nil {
		return err
	}
	return s.awaitPrepared()
}

// abort implements sink. A worker discards a stream that ends without its last message.
func (s *throughSink) abort() {
	for _, u := range []*upload{s.main, s.side} {
		if u != nil {
			u.close()
		}
	}
	s.side = nil
}
