package blockio

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

var probeFailover = host.NewProbe("a read fails over in mid-range")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// rangeStream receives one range from one worker, holding one chunk at a time. Only cancel may be
// called concurrently.
type rangeStream struct {
	c       *engine
	content *content
	request *pb.ReadRequest
	worker  *Worker
	stream  pb.Data_ReadClient
	cancel  context.CancelFunc
	page    *rpc.ReadPage
	pieces  [][]byte // the data of page, as the slices in which it arrived
	rest    [][]byte // the unconsumed pieces; none is empty
	next    int64    // the file offset of the first byte not yet received
	end     int64
	served  bool // a chunk has been received
	stall   *stallDetector
}

// openRange requests a range from a worker without waiting for a response. The caller must close
// the stream.
func (t *content) openRange(ctx context.Context, w *Worker, request *pb.ReadRequest) (*rangeStream, error) {
	c := t.c.core
	stub, err := t.c.DataClient(w.Address)
	if err != nil {
		return nil, err
	}

	inner, cancel := c.Host.WithCancel(ctx)
	options := []grpc.CallOption{rpc.PageCodec()}
	if request.Length >= dfs.PageSizeBytes {
		options = append(options, host.BulkData{})
	}

	stream, err := stub.Read(inner, request, options...)
	if err != nil {
		cancel()
		return nil, rpc.FromStatus(err)
	}

	page := rpc.NewReadPage()
	page.InFrames = true

	store := storeUser{worker: stub}
	if request.File.GetPersisted() {
		store.mount = request.File.MountId
	}

	s := &rangeStream{
		c: c, content: t, request: request, worker: w, stream: stream, cancel: cancel,
		page: page,
		next: request.Offset, end: request.Offset + request.Length, stall: c.newStallDetector(inner, cancel, store),
	}
	return s, nil
}

// peek returns at least one byte, or io.EOF at the end of the range. The bytes are valid until the
// next call.
func (s *rangeStream) peek() ([]byte, error) {
	for len(s.rest) == 0 {
		if s.next >= s.end {
			return nil, io.EOF
		}
		if err := s.receive(); err != nil {
			return nil, err
		}
	}
	return s.rest[0], nil
}

// skip consumes n bytes of what peek returned.
func (s *rangeStream) skip(n int) {
	s.rest[0] = s.rest[0][n:]
	if len(s.rest[0]) == 0 {
		s.rest = s.rest[1:]
	}
}

// copyTo consumes received bytes into p.
func (s *rangeStream) copyTo(p []byte) (n int) {
	for n < len(p) && len(s.rest) > 0 {
		copied := copy(p[n:], s.rest[0])
		s.skip(copied)
		n += copied
	}
	return n
}

// receive receives the next chunk and verifies its offset, length and checksum. It returns
// Unavailable if the worker stalled or ended early, Unknown for unrequested bytes, Corrupted
// for a checksum mismatch, errReferred and errPlaced. After an error the stream can only be closed.
func (s *rangeStream) receive() error {
	began := s.c.Host.Now()

	// RecvMsg frees the data that s.page held before.
	err := s.stall.during(func() error { return s.stream.RecvMsg(s.page) })
	switch {
	case err != nil && s.stall.stalled.Load():
		return stalledError("read from worker", s.worker.Address, "sent nothing", s.stall)
	case errors.Is(err, io.EOF):
		return dfs.Errorf(dfs.Unavailable, "read from worker", s.worker.Address, "it ended the stream %d bytes early",
			s.end-s.next)
	case err != nil:
		return session.AtAddress(rpc.FromStatus(err), s.worker.Address)
	}

	s.pieces = s.page.Pieces(s.pieces[:0])
	length, sum := int64(0), uint32(0)
	for _, piece := range s.pieces {
		length += int64(len(piece))
		sum = crc32.Update(sum, castagnoli, piece)
	}

	if s.page.Offset != s.next || length > s.end-s.next {
		return dfs.Errorf(dfs.Unknown, "read from worker", s.worker.Address,
			"it sent bytes [%d,+%d) for [%d,%d): see its log", s.page.Offset, length, s.next, s.end)
	}

	if sum != s.page.Crc32C {
		s.c.Counters.CorruptChunks.Add(1)
		return dfs.Errorf(dfs.Corrupted, "read from worker", s.worker.Address,
			"the checksum of bytes [%d,+%d) is %08x, not %08x: check the worker's disks and memory",
			s.next, length, sum, s.page.Crc32C)
	}

	if !s.served {
		s.served = true
		s.c.workers.clearSuspicion(s.worker.Address)
	}

	if s.page.Place != nil && (s.request.PlaceFiles || s.request.PlaceRecords) {
		s.content.acceptPlace(s.stream.Context(), s.worker, dfs.ReadType(s.request.ReadType), s.page.ReadResponse)
		return errPlaced
	}

	s.content.acceptRelay(s.page.Relay, s.next)
	if s.page.Relay != nil && length == 0 {
		return errReferred
	}
	if !s.request.Relayed && !dfs.IsShortRead(s.request.Offset, s.request.Length) {
		s.content.fromRootBytes.Add(length)
	}

	waited := s.c.Host.Now().Sub(began)
	s.c.Counters.BytesRead.Add(length)
	if s.page.Cached {
		s.c.Counters.BytesFromCache.Add(length)
		s.observeWait(waited)
	}

	s.content.c.noteRead(s.content.status, dfs.ReadType(s.request.ReadType), length, s.page.Cached, waited)
	s.rest = s.pieces
	s.next += length
	return nil
}

// observeWait records how long a cached chunk took to arrive. A relay of a file with several pages
// is not judged, because it can be no faster than its tree.
func (s *rangeStream) observeWait(took time.Duration) {
	if s.request.Relayed && s.content.status.Length > dfs.PageSizeBytes {
		return
	}

	s.c.workers.observeWait(s.worker.Address, took)
	if s.request.Relayed && s.c.workers.suspected(s.worker.Address) {
		s.c.relays.fail(s.worker.Address)
	}
}

// close cancels the stream and frees its buffers.
func (s *rangeStream) close() {
	s.cancel()
	s.page.Free()
	s.rest = nil
	s.pieces = nil
}

// rangeReader reads a range within one block, failing over between workers. After a failure, it
// continues on the next worker at the first undelivered byte. Once it has tried all workers that
// may have the block, it backs off and starts another round.
//
// It gives up on a permanent error, when the context ends, or after Config.Timeout without
// progress. With readHints.wantsPlace, it may end with errPlaced. It is not safe for concurrent use.
type rangeReader struct {
	ctx      context.Context
	content  *content
	readType dfs.ReadType
	index    uint32 // the index of the block
	next     int64  // file offset of the next byte to deliver
	end      int64
	hints    readHints

	stream     *rangeStream
	candidates []*Worker // workers not yet tried in this round
	retry      session.Retrier
	last       error // why the last worker failed
	progress   bool  // bytes were delivered since the last failure

	referrals, relayFailures int
	direct                   bool // the read uses no more relays
}

// newRangeReader returns a reader for [offset, end), truncated at the end of the block. The caller
// must close the reader.
func (t *content) newRangeReader(ctx context.Context, offset, end int64, readType dfs.ReadType) *rangeReader {
	index, blockEnd := t.blockAt(offset)
	return &rangeReader{
		ctx: ctx, content: t, readType: readType, index: index, next: offset,
		end:   min(end, blockEnd),
		retry: t.c.core.NewRetrier(ctx),
	}
}

// preferWorker makes a reader that has not started try w first. If w fails, the reader tries all
// workers without backing off.
func (r *rangeReader) preferWorker(w *Worker) {
	r.candidates = []*Worker{w}
	r.progress = true
}

// hasReceived reports whether the byte at offset can be read without waiting.
func (r *rangeReader) hasReceived(offset int64) bool {
	return r.stream != nil && offset < r.stream.next
}

// peek returns at least one byte, or io.EOF at the end of the range. The bytes are valid until the
// next call.
func (r *rangeReader) peek() ([]byte, error) {
	for {
		if r.next >= r.end {
			return nil, io.EOF
		}

		if r.stream == nil {
			if err := r.open(); err != nil {
				return nil, err
			}
		}

		data, err := r.stream.peek()
		if err == nil {
			return data, nil
		}

		switch w := r.stream.worker; {
		case err == errPlaced:
			return nil, err
		case err == errReferred && !r.direct:
			r.referred(w)
		case r.stream.request.Relayed && r.ctx.Err() == nil:
			r.leaveRelay(w, err)
		default:
			if err := r.failed(w, err); err != nil {
				return nil, err
			}
		}
	}
}

// copyTo consumes received bytes into p. It must follow a successful peek.
func (r *rangeReader) copyTo(p []byte) int {
	n := r.stream.copyTo(p)
	r.next += int64(n)
	r.progress = r.progress || n > 0
	return n
}

// read copies at least one byte into p, which must not be empty, and reports whether the worker had
// the bytes cached.
func (r *rangeReader) read(p []byte) (n int, cached bool, err error) {
	if _, err := r.peek(); err != nil {
		return 0, false, err
	}
	return r.copyTo(p), r.stream.page.Cached, nil
}

// readFull fills p, which must not exceed the rest of the range. Bytes returned with an error are
// valid.
func (r *rangeReader) readFull(p []byte) (n int, err error) {
	for n < len(p) {
		if _, err := r.peek(); err != nil {
			return n, err
		}
		n += r.copyTo(p[n:])
	}
	return n, nil
}

// close closes the current stream. A later read opens another.
func (r *rangeReader) close() {
	if r.stream != nil {
		r.stream.close()
		r.stream = nil
	}
}

// open opens a stream to the next candidate worker, and looks the candidates up again if all have
// been tried. It retries internally, so the caller must not retry an error.
func (r *rangeReader) open() error {
	r.openRelay()
	for r.stream == nil {
		if len(r.candidates) == 0 {
			if err := r.nextRound(); err != nil {
				return err
			}
			continue
		}

		w := r.candidates[0]
		r.candidates = r.candidates[1:]
		stream, err := r.content.openRange(r.ctx, w, r.request(w))
		if err == nil {
			r.stream = stream
		} else if err := r.failed(w, err); err != nil {
			return err
		}
	}
	return nil
}

// openRelay opens a stream to the range's relay, if it has one.
func (r *rangeReader) openRelay() {
	w := r.content.relayFor(r.readType, r.next, dfs.IsShortRead(r.next, r.end-r.next))
	if w == nil || r.direct {
		return
	}

	q := r.request(w)
	q.Relayed = true
	stream, err := r.content.openRange(r.ctx, w, q)
	if err == nil {
		r.stream = stream
	} else if r.ctx.Err() == nil {
		r.leaveRelay(w, err)
	}
}

// referred handles a referral by root, which stays the first candidate in case the relay fails.
func (r *rangeReader) referred(root *Worker) {
	r.close()
	r.candidates = append([]*Worker{root}, r.candidates...)
	r.referrals++
	r.direct = r.direct || r.referrals > maxRelayAttempts
}

// leaveRelay handles an error from a relay. If the relay has stalled, the cause may be the under
// store, and another one would only prolong the wait.
func (r *rangeReader) leaveRelay(relay *Worker, err error) {
	stalled := r.stream != nil && r.stream.stall.stalled.Load()
	r.close()

	core := r.content.c.core
	core.Counters.Failovers.Add(1)
	r.relayFailures++
	r.direct = !core.relayFailed(relay, err) || stalled || r.relayFailures >= maxRelayAttempts
}

// request returns the request to w for the rest of the range.
func (r *rangeReader) request(w *Worker) *pb.ReadRequest {
	q := &pb.ReadRequest{
		File: r.content.fileRef(), Offset: r.next, Length: r.end - r.next, ReadType: pb.ReadType(r.readType),
		NoFooter: r.hints.noFooter, FromKernel: r.hints.fromKernel,
	}
	if core := r.content.c.core; r.hints.wantsPlace {
		q.PlaceFiles = core.mayReadLocally(w.Address, false)
		q.PlaceRecords = isSmallPersisted(r.content.status) && core.mayReadLocally(w.Address, true)
	}
	if !r.direct && mayBroadcast(r.content.status, r.readType) {
		q.Reader = r.content.c.core.relays.describe()
	}
	return q
}

// nextRound looks up the workers that may have the block. Unless this is the first lookup, it backs
// off first. It fails if the last worker's error was permanent.
func (r *rangeReader) nextRound() error {
	if r.last != nil {
		if !session.Retryable(r.last) {
			return r.last
		}
		if ended := r.retry.Wait(r.ctx, r.last); ended != nil {
			return session.GaveUp(ended, r.last)
		}
	}

	candidates, err := r.content.candidates(r.ctx, r.index)
	switch {
	case err == nil:
		r.candidates = candidates
	case session.Retryable(err) && r.ctx.Err() == nil:
		r.last = err
	default:
		return err
	}
	return nil
}

// failed handles an error from the worker w. It returns nil if another worker should be tried.
//
// Stale, PermissionDenied and InvalidArgument end the read. For a persisted file, NotFound means
// that the under store no longer has the file, and becomes Stale. For other files, it means that
// only this worker has lost the block. An unreachable worker is marked as recently failed.
func (r *rangeReader) failed(w *Worker, err error) error {
	r.close()
	if ended := r.ctx.Err(); ended != nil {
		return dfs.Wrap(ended, "read", string(r.content.status.Path))
	}

	core := r.content.c.core
	switch dfs.KindOf(err) {
	case dfs.Stale, dfs.PermissionDenied, dfs.InvalidArgument:
		return err
	case dfs.NotFound:
		if r.content.fileRef().Persisted {
			return dfs.Errorf(dfs.Stale, "read", string(r.content.status.Path),
				"the under store does not have it any more: %s", dfs.DetailOf(err))
		}
		r.content.forget(r.index)
		err = dfs.Errorf(dfs.Unavailable, "read from worker", w.Address, "it does not hold block %d any more", r.index)
	case dfs.Unavailable, dfs.DeadlineExceeded:
		core.workers.suspect(w.Address)
		r.content.forget(r.index) // The next round locates the block again.
	}

	core.Counters.Failovers.Add(1)
	if r.progress {
		probeFailover.Reached(core.Host)
	}
	if !r.progress {
		r.last = err
		return nil
	}

	// Data was delivered since the last failure, so start over with all candidates and a new
	// timeout, without backing off.
	r.progress, r.candidates, r.last, r.retry = false, nil, nil, core.NewRetrier(r.ctx)
	return nil
}

// readHints are the fields of a ReadRequest that describe its reader.
type readHints struct{ noFooter, fromKernel, wantsPlace bool }
