package flush

import (
	"context"
	"slices"
	"sync"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

const (
	// rewriteBytes is the unit in which uploaded bytes are sent again after a change. It is the
	// default size of a part.
	rewriteBytes = 16 << 20
	// maxLagBytes limits how far a stream stays behind a writer that patches what it has written.
	maxLagBytes = 4 << 30
	// maxStreams limits how often the upload of one flush is started while the file is written.
	maxStreams = 3
)

// streamStepBytes is the length of the sequential writes that start a stream, and that each of
// its steps uploads.
var streamStepBytes = host.NewLimit("flush.streamStepBytes", 8<<20, 4<<10)

// stream uploads a file while it is being written sequentially, so that the next flush has little
// left to do. Unless bytes were dropped, the copy still has all changes. So if the stream fails,
// another stream or the flush starts from the beginning.
type stream struct {
	host   host.Host
	path   dfs.Path
	ctx    context.Context // ends when the stream fails or is canceled
	cancel context.CancelFunc
	wake   *host.Queue[struct{}] // signals a new step; closed to stop
	done   host.Event

	// These fields are valid once done is set. One of them is nil.
	upload *upload
	err    error

	mu      sync.Mutex // held to change the fields below, and by the stream's goroutine
	layout  layout
	end     int64   // the offset up to which the stream may read the copy
	patched []int64 // the sorted offsets of the units of rewriteBytes that have changed since
	// drained is not nil while Drain waits. It is set when a worker has all bytes up to end, or the
	// stream has ended.
	drained host.Event
}

// progress describes the writes since the last flush.
type progress struct {
	start, end int64 // the range of the latest sequential writes
	// patchedAt is the value of end at the last write before it, or 0. ZIP writers go back to the
	// header of each member when its length is known, and the next header will be at this offset.
	patchedAt int64
	streams   int // the number of streams that were started
}

// liveStream returns the stream, or nil if there is none or it has failed.
func (fl *Flusher) liveStream() *stream {
	if fl.stream == nil || fl.stream.ctx.Err() != nil {
		return nil
	}
	return fl.stream
}

// IsBoundToPath reports whether a stream has uploaded too much to start again after a rename.
func (fl *Flusher) IsBoundToPath(p Pending) bool {
	s := fl.liveStream()
	return s != nil && (s.end > rewriteBytes || p.Copy.Dropped() > 0)
}

// cancelIfRenamed cancels a stream that goes to a former path of the file, if it can start again.
func (fl *Flusher) cancelIfRenamed(p Pending) {
	if s := fl.liveStream(); s != nil && p.Copy.Dropped() == 0 {
		if place, _ := fl.Locator.Place(); place.Path != s.path {
			s.cancel()
			fl.progress.streams-- // It has not failed.
		}
	}
}

// AboutToTruncate must be called before the copy loses or zeros its bytes from offset on.
func (fl *Flusher) AboutToTruncate(offset int64) {
	if s := fl.liveStream(); s != nil && offset < s.end {
		s.cancel()
	}
	if offset < fl.progress.end {
		fl.progress.start, fl.progress.end = offset, offset
		fl.progress.patchedAt = min(fl.progress.patchedAt, offset)
	}
}

// Cancel ends the file's unfinished write, if it has one. It must be called before the copy or its
// base is replaced or given up.
func (fl *Flusher) Cancel() {
	fl.progress = progress{streams: fl.progress.streams}
	if fl.stream != nil {
		fl.stream.cancel()
	}
	if u := fl.takeOpened(); u != nil {
		fl.Host.Go("fuse abort", u.Abort)
	}
}

// Changed records a write of the range [start, end), even if it has failed midway.
func (fl *Flusher) Changed(start, end int64) {
	if start < fl.progress.end {
		fl.progress.patchedAt = fl.progress.end
	}

	s := fl.liveStream()
	if s == nil || start >= s.end {
		return
	}
	if fl.progress.streams > 1 { // The first stream may have failed because its store cannot rewrite.
		s.cancel()
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for unit := start - start%rewriteBytes; unit < min(end, s.end); unit += rewriteBytes {
		if i, found := slices.BinarySearch(s.patched, unit); !found {
			s.patched = slices.Insert(s.patched, i, unit)
		}
	}
}

// Wrote continues the upload after a write of the range [start, end). After each streamStepBytes of
// sequential writes, it has a stream upload them, and returns true.
func (fl *Flusher) Wrote(p Pending, start, end int64) bool {
	run := &fl.progress
	if start > run.end {
		run.start, run.end = start, start
	}

	before := run.end
	run.end = max(run.end, end)
	step := int64(streamStepBytes.On(fl.Host))
	if (run.end-run.start)/step == (before-run.start)/step {
		return false
	}

	fl.cancelIfRenamed(p)
	if fl.liveStream() == nil && run.streams < maxStreams {
		fl.startStream(p)
	}

	s := fl.liveStream()
	if s != nil && run.patchedAt > 0 {
		s.advance(p, max(run.patchedAt, run.end-maxLagBytes), nil)
	} else if s != nil {
		s.advance(p, run.end, nil)
	}
	return s != nil
}

// Drain waits until a worker has taken the sequential writes, and returns where they end. The copy
// may then drop those bytes. It returns 0 unless the writes only move forward in a new file, or if
// another client's write is in the way.
func (fl *Flusher) Drain(ctx context.Context, p Pending) (int64, error) {
	run, ch := fl.progress, p.Changes
	replaces := (ch.BaseLength == 0 || ch.DiscardsBase()) && !ch.HasTail()
	if p.Copy.Dropped() == 0 && (!replaces || run.patchedAt > 0) {
		return 0, nil
	}

	fl.cancelIfRenamed(p)
	if fl.liveStream() == nil {
		fl.startStream(p)
	}

	s := fl.stream
	if s == nil {
		return 0, nil
	}

	drained := fl.Host.NewEvent()
	s.advance(p, run.end, drained)
	if s.ctx.Err() == nil { // Otherwise the stream's goroutine may have ended.
		_ = drained.Wait(ctx)
	}
	if s.ctx.Err() == nil {
		return run.end, ctx.Err()
	}

	_ = s.done.Wait(ctx)
	if p.Copy.Dropped() > 0 {
		return 0, errLost(s.path, s.err)
	}
	if dfs.IsKind(s.err, dfs.Stale) || dfs.IsKind(s.err, dfs.Incomplete) || dfs.IsKind(s.err, dfs.Canceled) {
		return 0, nil
	}
	return 0, s.err
}

// errLost returns the error for a file whose upload has failed after its copy has dropped bytes.
// cause may be nil.
func errLost(path dfs.Path, cause error) error {
	const detail = "the file did not fit into the staging space, so its upload cannot be repeated: write it again"
	if cause == nil {
		return dfs.Errorf(dfs.DataLost, "write", string(path), detail)
	}
	if dfs.IsKind(cause, dfs.NoSpace) || dfs.IsKind(cause, dfs.QuotaExceeded) {
		return cause // Writing the file again would not help.
	}
	return dfs.Errorf(dfs.DataLost, "write", string(path), "%v; "+detail, cause)
}

// advance lets the stream upload up to end. drained may be nil.
func (s *stream) advance(p Pending, end int64, drained host.Event) {
	s.mu.Lock()
	s.layout = layoutOf(s.host, p)
	s.end = max(s.end, end)
	s.drained = drained
	s.mu.Unlock()

	s.wake.TrySend(struct{}{})
}

// startStream replaces a stream that has failed, unless the copy lacks what that had uploaded.
func (fl *Flusher) startStream(p Pending) {
	place, _ := fl.Locator.Place()
	if place.Path == "" || p.Changes.Attempt.Version != 0 || p.Copy.Dropped() > 0 {
		return
	}

	s := &stream{host: fl.Host, path: place.Path, wake: host.NewQueue[struct{}](fl.Host, 1), done: fl.Host.NewEvent()}
	s.ctx, s.cancel = fl.Host.WithCancel(context.Background())
	previous, opened, c := fl.stream, fl.takeOpened(), fl.Client
	fl.stream = s
	fl.progress.streams++

	p.Copy.Retain()
	fl.Host.Go("fuse stream", func() {
		defer s.done.Set()
		defer p.Copy.Release()

		if previous != nil { // Its write must end first.
			_ = previous.done.Wait(s.ctx)
		}
		if opened != nil { // The stream takes over with a write that it can cancel.
			defer opened.Abort()
		}

		s.upload, s.err = s.run(c, p)
		if s.err != nil {
			s.cancel()
			if _, _, drained := s.nextStep(); drained != nil {
				drained.Set()
			}
		}
	})
}

// run uploads each step until the stream is stopped, fails or is canceled.
func (s *stream) run(c *client.Client, p Pending) (*upload, error) {
	w, err := c.Create(s.ctx, string(s.path), append(p.writeOptions(p.Version), client.WithoutTakeover())...)
	if err != nil {
		return nil, err
	}

	u := &upload{Writer: w, path: s.path}
	for err == nil {
		_, stopped := s.wake.Recv(s.ctx)
		if err = dfs.Wrap(s.ctx.Err(), "write", string(s.path)); err != nil {
			break
		} else if stopped != nil {
			return u, nil
		}
		err = s.step(u)
	}

	w.Abort()
	return nil, err
}

// step uploads what advance has allowed.
func (s *stream) step(u *upload) error {
	l, end, drained := s.nextStep()
	err := u.send(s.ctx, l, end)

	// The flush sends the patches, since more may come. But a store that cannot take them must say
	// so early, so that another stream can start.
	if err == nil && !u.rewritten {
		err = u.rewrite(l, s.takePatched(u.Length()-rewriteBytes))
	}

	if err == nil && drained != nil {
		err = u.CloseStagingFile()
	}

	if err != nil {
		s.cancel()
	}
	if drained != nil {
		drained.Set()
	}
	return err
}

// nextStep returns what to upload next, and the event to set afterwards, if any.
func (s *stream) nextStep() (l layout, end int64, drained host.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	drained, s.drained = s.drained, nil
	return s.layout, s.end, drained
}

// takePatched removes and returns the patched units that begin at or before last.
func (s *stream) takePatched(last int64) (units []int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, _ := slices.BinarySearch(s.patched, last+1)
	units, s.patched = s.patched[:n], s.patched[n:]
	return units
}

// takeStream stops the stream, and returns its upload if a flush can continue that. Otherwise it
// returns nil, and the reason if there is one. The caller must call release after the flush.
func (fl *Flusher) takeStream(ctx context.Context, p Pending) (u *upload, release func(), err error) {
	s := fl.stream
	fl.stream, fl.progress = nil, progress{}
	if s == nil {
		return nil, func() {}, nil
	}

	place, _ := fl.Locator.Place()
	if place.Path == "" {
		s.cancel()
	}

	s.wake.Close()
	if err := s.done.Wait(ctx); err != nil {
		return nil, s.cancel, err
	} else if s.upload == nil {
		return nil, s.cancel, s.err
	}

	release = func() {
		s.upload.Abort() // It does nothing after a successful flush.
		s.cancel()
	}

	// The upload goes to the path with which it began, which may now belong to another file. If it
	// cannot start again, leave that to the commit.
	if p.Copy.Dropped() == 0 {
		if current, err := p.Base.Current(ctx); err != nil || current.Path != s.path {
			s.cancel()
		}
	}
	if s.ctx.Err() != nil {
		release()
		return nil, s.cancel, nil
	}

	s.upload.patched = s.takePatched(s.end)
	return s.upload, release, nil
}
