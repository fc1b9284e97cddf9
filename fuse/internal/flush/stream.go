package flush

import (
	"context"
	"sync"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// streamStepBytes is the length of the sequential writes that start a stream, and that each of its
// steps uploads.
const streamStepBytes = 8 << 20

var buggifyEarlyStream = host.NewBuggify("a mount's upload starts after a few sequential writes")

// stream uploads a file while it is being written sequentially, so that the next flush has little
// left to do. The copy still has all changes. If the stream fails, or is canceled because uploaded
// bytes were changed, the flush starts from the beginning.
type stream struct {
	ctx    context.Context // ends when the stream fails or is canceled
	cancel context.CancelFunc
	wake   *host.Queue[struct{}] // signals a new step; closed to stop
	done   host.Event
	upload *upload // valid once done is set; nil if the stream has failed

	mu     sync.Mutex // held to change the fields below, and by the stream's goroutine
	layout layout
	end    int64 // the offset up to which the stream may read the copy
}

// writeRun is the range [start, end) of a sequence of contiguous writes.
type writeRun struct{ start, end int64 }

// AboutToChange must be called before the copy is changed at or after offset.
func (fl *Flusher) AboutToChange(offset int64) {
	if fl.stream != nil && offset < fl.stream.end {
		fl.Cancel()
	}
}

// Cancel aborts the stream, if there is one. No other starts before the next flush. It must be
// called before the copy or its base is replaced or given up.
func (fl *Flusher) Cancel() {
	fl.run = writeRun{}
	if fl.stream != nil {
		fl.stream.cancel()
	}
}

// Wrote records a write of the range [start, end). After each streamStepBytes of sequential writes,
// it has a stream upload them, and returns true.
func (fl *Flusher) Wrote(p Pending, start, end int64) bool {
	if start != fl.run.end {
		fl.run.start = start
	}
	fl.run.end = end

	step := int64(buggifyEarlyStream.Bound(fl.Host, streamStepBytes, 4<<10))
	if (end-fl.run.start)/step == (start-fl.run.start)/step {
		return false
	}

	if fl.stream == nil && p.Changes.Attempt.Version == 0 {
		fl.startStream(p)
	}

	s := fl.stream
	if s == nil || s.ctx.Err() != nil {
		return false
	}

	s.mu.Lock()
	s.layout = layoutOf(p)
	s.end = end
	s.mu.Unlock()

	s.wake.TrySend(struct{}{})
	return true
}

func (fl *Flusher) startStream(p Pending) {
	place, _ := fl.Locator.Place()
	if place.Path == "" {
		return
	}

	s := &stream{wake: host.NewQueue[struct{}](fl.Host, 1), done: fl.Host.NewEvent()}
	s.ctx, s.cancel = fl.Host.WithCancel(context.Background())
	fl.stream = s

	c := fl.Client
	p.Copy.Retain()

	fl.Host.Go("fuse stream", func() {
		defer s.done.Set()
		defer p.Copy.Release()

		s.upload = s.run(c, place.Path, p.Version)
		if s.upload == nil {
			s.cancel()
		}
	})
}

// run uploads each step until the stream is stopped. It returns nil if it fails or is canceled.
func (s *stream) run(c *client.Client, path dfs.Path, base dfs.FileVersion) *upload {
	w, err := c.Create(s.ctx, string(path), client.WithIfVersion(base), client.WithoutTakeover())
	if err != nil {
		return nil
	}

	u := &upload{Writer: w, path: path}
	for err == nil {
		_, stopped := s.wake.Recv(s.ctx)
		if s.ctx.Err() != nil {
			break
		} else if stopped != nil {
			return u
		}

		s.mu.Lock()
		l, end := s.layout, s.end
		s.mu.Unlock()

		err = u.send(s.ctx, l, end)
	}

	w.Abort()
	return nil
}

// takeStream stops the stream, and returns its upload if a flush can continue that. Otherwise it
// returns nil. The caller must call release after the flush.
func (fl *Flusher) takeStream(ctx context.Context, p Pending) (u *upload, release func()) {
	s := fl.stream
	fl.stream, fl.run = nil, writeRun{}
	if s == nil {
		return nil, func() {}
	}

	place, _ := fl.Locator.Place()
	if place.Path == "" {
		s.cancel()
	}

	s.wake.Close()
	if s.done.Wait(ctx) != nil || s.upload == nil {
		return nil, s.cancel
	}

	release = func() {
		s.upload.Abort() // It does nothing after a successful flush.
		s.cancel()
	}

	// The upload goes to the path with which it began, which may now belong to another file.
	if current, err := p.Base.Current(ctx); err != nil || current.Path != s.upload.path || s.ctx.Err() != nil {
		release()
		return nil, s.cancel
	}
	return s.upload, release
}
