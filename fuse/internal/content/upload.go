package content

import (
	"context"
	"io"
	"os"
	"time"

	"github.com/forebay/forebay/fuse/internal/handle"
	"github.com/forebay/forebay/fuse/internal/sparse"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// upload is an open write of a file's next version.
type upload struct {
	*client.Writer
	env  *Env
	path dfs.Path
	// transferAll makes all data pass through the mount, for an under store that has failed to copy
	// some by itself.
	transferAll bool
	copied      bool // the under store was asked to copy data
}

// layout says where the bytes of a file's next version come from.
type layout struct {
	copy *os.File
	gaps sparse.Gaps // the ranges that are not read from the copy
	same sparse.Gaps // the ranges in which the base has the right bytes, even if the copy has them too
	base dfs.FileVersion
}

// layout returns the current layout. mu is held.
func (f *File) layout() layout {
	l := layout{copy: f.copy, gaps: f.gaps, base: f.status.File()}
	if f.state.unflushed() {
		l.same = f.changes.Unchanged(minRemoteBytes)
	}
	return l
}

// send continues the upload up to the offset end.
func (u *upload) send(ctx context.Context, l layout, end int64) (err error) {
	var base *dfs.FileStatus
	gaps, same := l.gaps.Within(u.Length(), end), l.same.Within(u.Length(), end)
	if gaps.HasRemote() || (len(same) > 0 && !u.transferAll) {
		base, err = u.env.statBase(ctx, u.path, l.base)
		if err != nil {
			return err
		}
		for i := 0; i < len(same) && !u.transferAll && base.Persist == dfs.Persisted; i++ {
			gaps = gaps.With(same[i])
		}
	}

	for _, g := range append(gaps, sparse.Gap{Start: end, End: end}) {
		if _, err = u.ReadFrom(io.NewSectionReader(l.copy, u.Length(), g.Start-u.Length())); err == nil &&
			u.Length() != g.Start {
			err = stagingError(io.ErrUnexpectedEOF)
		}
		if err == nil {
			err = u.sendGap(ctx, base, g)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (u *upload) sendGap(ctx context.Context, base *dfs.FileStatus, g sparse.Gap) error {
	if !g.Remote {
		return u.WriteZeros(g.Length())
	}
	if !u.transferAll {
		u.copied = true
		return u.WriteSource(client.Source{File: base, Offset: g.Start, Length: g.Length()})
	}

	r, err := u.env.Client.OpenStatus(ctx, base, client.WithThisVersion())
	if err != nil {
		return err
	}
	defer r.Close()
	return copyRange(u.Writer, r, g.Start, g.End)
}

// streamStepBytes is the length of the sequential writes that start a stream, and that each of its
// steps uploads.
const streamStepBytes = 8 << 20

// stream uploads a file while it is being written sequentially, so that the next flush has little
// left to do. The local copy still has all changes. If the stream fails, or is canceled because
// uploaded bytes were changed, the flush starts from the beginning.
type stream struct {
	cancel context.CancelFunc
	wake   chan struct{} // signals more data; closed to stop
	done   chan struct{}
	// claimed is the offset up to which the stream has read, or is reading, the copy. File.mu
	// guards it and canceled.
	claimed  int64
	canceled bool
	upload   *upload // valid once done is closed; nil if the stream has failed
}

// writeRun is the range [start, end) of a sequence of contiguous writes.
type writeRun struct{ start, end int64 }

// aboutToChange cancels the stream if it has read beyond offset. mu is held.
func (f *File) aboutToChange(offset int64) {
	if f.stream != nil && offset < f.stream.claimed {
		f.cancelStream()
	}
}

// cancelStream cancels the stream, if there is one. No other starts before the next flush. mu is
// held.
func (f *File) cancelStream() {
	f.run = writeRun{}
	if f.stream != nil {
		f.stream.canceled = true
		f.stream.cancel()
	}
}

// wrote records a write, and starts or wakes the stream after each streamStepBytes of sequential
// writes. mu is held.
func (f *File) wrote(start, end int64) {
	if start != f.run.end {
		f.run.start = start
	}

	f.run.end = end
	if (end-f.run.start)/streamStepBytes == (start-f.run.start)/streamStepBytes || f.state != Dirty {
		return
	}

	if f.stream == nil {
		f.startStream()
	}

	if s := f.stream; s != nil && !s.canceled {
		// A background flush would publish part of the file, and the stream would have to copy
		// that.
		f.flushAt = time.Now().Add(backgroundFlushDelay)
		select {
		case s.wake <- struct{}{}:
		default:
		}
	}
}

func (f *File) startStream() {
	path, err := f.env.Inodes.Path(f.node)
	if err != nil || f.backingState != NoBacking || f.locked.any() || f.changes.Attempt.Version != 0 {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	s := &stream{cancel: cancel, wake: make(chan struct{}, 1), done: make(chan struct{})}
	f.stream = s
	go s.run(ctx, f, path, f.status.File())
}

func (s *stream) run(ctx context.Context, f *File, path dfs.Path, base dfs.FileVersion) {
	defer close(s.done)
	w, err := f.env.Client.Create(ctx, string(path), client.WithIfVersion(base), client.WithoutTakeover())
	u := &upload{Writer: w, env: f.env, path: path}
	for err == nil {
		select {
		case <-ctx.Done():
			err = ctx.Err()
		case _, more := <-s.wake:
			if !more {
				s.upload = u
				return
			}

			f.mu.Lock()
			l := f.layout()
			if !s.canceled {
				s.claimed = max(s.claimed, f.run.end)
			}

			end := s.claimed
			f.mu.Unlock()

			if err = ctx.Err(); err == nil {
				err = u.send(ctx, l, end)
			}
		}
	}

	if w != nil {
		w.Abort()
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	s.canceled = true
}

// takeStream stops the stream, and returns its upload if a flush can continue that. Otherwise it
// returns nil. The caller must call release after the upload has ended. It has called lock.
func (f *File) takeStream(ctx context.Context) (u *upload, release func()) {
	s := f.stream
	if s == nil {
		return nil, func() {}
	}

	// The upload goes to the path with which it began, which may now belong to another file.
	path, _ := f.env.Inodes.Path(f.node)
	base := f.status.File()
	f.whileUploading(func() {
		close(s.wake)
		if path == "" {
			s.cancel()
		}

		<-s.done
		if s.upload == nil {
			return
		}
		if _, err := f.env.statBase(ctx, path, base); err != nil || path != s.upload.path || s.canceled {
			s.upload.Abort()
			return
		}
		u = s.upload
	})

	f.stream = nil
	return u, s.cancel
}

// A background flush starts once a file has been dirty for backgroundFlushDelay. Writers wait
// during a flush, so the pause after a slow one is backgroundFlushSpacing times its duration.
const (
	backgroundFlushDelay   = 20 * time.Second
	backgroundFlushSpacing = 10
)

// FlushOverdue starts a background flush of each open file whose flushAt is before now. It skips
// empty files, which were usually truncated and are about to be rewritten.
func (e *Env) FlushOverdue(now time.Time) {
	for _, h := range handle.Select(e.Handles, func(h *Handle) bool { return h.writable }) {
		f := h.file
		if !f.mu.TryRLock() {
			continue
		}
		due := f.isOverdue(now)
		f.mu.RUnlock()
		if due && f.changing.TryLock() {
			go f.flushInBackground(now)
		}
	}
}

func (f *File) isOverdue(now time.Time) bool {
	return f.state == Dirty && f.status.Length > 0 && now.After(f.flushAt)
}

// flushInBackground flushes the file if it is still overdue. The caller has locked f.changing, and
// flushInBackground unlocks it.
func (f *File) flushInBackground(now time.Time) {
	defer f.dropStalePages()
	f.mu.Lock()
	defer f.unlock()

	if !f.isOverdue(now) {
		return
	}

	began := time.Now()
	if err := f.flushLocked(); err != nil {
		f.env.Log.Warn("cannot flush an open file; will retry", "file", f.env.nameOf(f.node), "error", err)
	}
	f.flushAt = time.Now().Add(max(backgroundFlushDelay, backgroundFlushSpacing*time.Since(began)))
}
