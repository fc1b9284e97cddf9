package blockio

import (
	"context"
	"errors"
	"io"
	"sync"

	"github.com/forebay/forebay/system/client/internal/readahead"
	"github.com/forebay/forebay/system/dfs"
)

// fileRead is one call's read of a range of one version. Read, ReadAt and WriteTo differ only in
// how they call its method next.
type fileRead struct {
	f           *File
	ctx         context.Context
	content     *content
	offset, end int64 // the part that is still to be read
	advice      readahead.Advice
	// partial is set if the call may return, or wait for its caller, before it reaches end.
	partial bool
	// own is a stream that belongs to this read alone, because it does not read ahead.
	own *rangeReader
}

// beginRead starts a read of up to length bytes, which must be positive. It returns io.EOF if the
// file ends at or before offset. The caller must close the result.
func (f *File) beginRead(ctx context.Context, t *content, offset, length int64) (fileRead, error) {
	length = min(length, t.status.Length-offset)
	if length <= 0 {
		return fileRead{}, io.EOF
	}

	advice := f.c.core.detector.Begin(t.status, offset, length)
	return fileRead{f: f, ctx: ctx, content: t, offset: offset, end: offset + length, advice: advice}, nil
}

// next reads the next bytes into p, at least one. It returns io.EOF at the end of the range.
func (r *fileRead) next(p []byte) (int, error) {
	if r.offset == r.end {
		return 0, io.EOF
	}

	n, cached, err := r.fromBestSource(p[:min(int64(len(p)), r.end-r.offset)])
	if err != nil {
		return 0, err
	}

	r.offset += int64(n)
	r.advice.Delivered(r.content.prefetchTarget(r.f.o.ReadType), r.offset, cached)
	return n, nil
}

// fromBestSource reads from a stream that has already requested the bytes, from a local cache file,
// or from a new stream, in this order of preference.
func (r *fileRead) fromBestSource(p []byte) (n int, cached bool, err error) {
	t := r.content
	streams := r.f.streams
	readType := r.f.o.ReadType
	askedForPlace := false
	for {
		if r.own != nil && r.own.next < r.own.end {
			if n, cached, err := r.own.read(p); err != errPlaced {
				return n, cached, err
			}
		}

		r.close()
		if n, cached, err := streams.read(r.ctx, t, p, r.offset); n > 0 || err != nil {
			return n, cached, err
		}
		if n := t.readLocal(r.ctx, readType, p, r.offset); n > 0 {
			return n, true, nil
		}

		ahead := t.newRangeReader(streams.ctx, r.offset, r.advice.StreamEnd, readType)
		ahead.hints = readHints{noFooter: !r.advice.AfterFooter, fromKernel: r.f.o.ForKernel}
		ahead.hints.wantsPlace = !askedForPlace // Otherwise the place was of no use.
		askedForPlace = true
		if t.c.core.Config.DisablePrefetch {
			ahead.hints.fromKernel = false
		}

		needed := r.end
		if r.partial {
			needed = min(needed, r.offset-r.offset%dfs.PageSizeBytes+dfs.PageSizeBytes)
		}
		if end, added := streams.add(r.ctx, ahead, needed); !added {
			r.own = t.newRangeReader(r.ctx, r.offset, end, readType)
			r.own.hints = ahead.hints
		}
	}
}

// fill reads until p is full or an error occurs.
func (r *fileRead) fill(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		var got int
		got, err = r.next(p[n:])
		n += got
	}
	return n, err
}

func (r *fileRead) close() {
	if r.own != nil {
		r.own.close()
		r.own = nil
	}
}

// prefetchTarget returns the cluster that prefetches for reads of this content, or nil if the reads
// cannot fill the cache from the under store.
func (t *content) prefetchTarget(readType dfs.ReadType) readahead.Cluster {
	if readType == dfs.ReadNoCache || t.status.Persist != dfs.Persisted {
		return nil
	}
	return prefetchCluster{t.c}
}

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, offset int64) (int, error) { return f.ReadRange(f.ctx, p, offset) }

// ReadRange is like ReadAt, with its own context.
func (f *File) ReadRange(ctx context.Context, p []byte, offset int64) (int, error) {
	return f.read(ctx, p, offset, (*fileRead).fill)
}

// Read implements io.Reader.
func (f *File) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if err := f.readMu.Lock(f.ctx); err != nil {
		return 0, dfs.Wrap(err, "read", string(f.Status().Path))
	}
	defer f.readMu.Unlock()

	n, err := f.read(f.ctx, p, f.pos, func(r *fileRead, p []byte) (int, error) {
		r.partial = true
		if r.offset == 0 { // A caller of Read is likely to continue.
			r.advice.StreamEnd = max(r.advice.StreamEnd, dfs.PageSizeBytes)
		}
		return r.next(p)
	})
	f.pos += int64(n)
	return n, err
}

// read fills a prefix of p by calling copyTo. If the File switches to another version, it continues
// with that one.
func (f *File) read(
	ctx context.Context, p []byte, offset int64, copyTo func(*fileRead, []byte) (int, error),
) (int, error) {
	for done := 0; ; {
		t, err := f.begin("read", offset)
		if err != nil || len(p) == 0 {
			return 0, err
		}

		r, err := f.beginRead(ctx, t, offset+int64(done), int64(len(p)-done))
		if err != nil {
			return done, err
		}

		n, err := copyTo(&r, p[done:])
		r.close()
		if n > 0 && !f.deliver(t) {
			continue
		}

		done += n
		if f.reopen(ctx, t, err) {
			continue
		}
		if err != nil && !errors.Is(err, io.EOF) {
			err = dfs.Wrap(err, "read", string(t.status.Path))
		}
		return done, err
	}
}

// writeToBuffers holds the buffers of WriteTo.
var writeToBuffers = sync.Pool{New: func() any { return new([dfs.PageSizeBytes]byte) }}

// WriteTo implements io.WriterTo. It holds f.readMu throughout.
func (f *File) WriteTo(w io.Writer) (written int64, err error) {
	if err := f.readMu.Lock(f.ctx); err != nil {
		return 0, dfs.Wrap(err, "read", string(f.Status().Path))
	}
	defer f.readMu.Unlock()

	start := f.pos
	for again := true; again; {
		again, err = f.writeVersionTo(w)
	}
	return f.pos - start, err
}

// writeVersionTo writes the rest of the current version to w, and reports whether the caller must
// continue with another version. f.readMu must be held.
func (f *File) writeVersionTo(w io.Writer) (again bool, err error) {
	t, err := f.begin("read", f.pos)
	if err != nil {
		return false, err
	}

	r, err := f.beginRead(f.ctx, t, f.pos, t.status.Length)
	if err != nil { // The position is at the end of the file.
		return false, nil
	}
	r.partial = true
	defer r.close()

	buffer := writeToBuffers.Get().(*[dfs.PageSizeBytes]byte)
	defer writeToBuffers.Put(buffer)

	for r.offset < r.end {
		got, err := r.next(buffer[:])
		if err != nil {
			return f.reopen(f.ctx, t, err), dfs.Wrap(err, "read", string(t.status.Path))
		}
		if !f.deliver(t) {
			return true, nil
		}

		n, err := w.Write(buffer[:got])
		f.pos += int64(n)
		if err != nil {
			return false, err
		}
		if n < got {
			return false, io.ErrShortWrite
		}
	}
	return false, nil
}

// Seek implements io.Seeker.
func (f *File) Seek(offset int64, whence int) (int64, error) {
	if err := f.readMu.Lock(f.ctx); err != nil {
		return 0, dfs.Wrap(err, "seek", string(f.Status().Path))
	}
	defer f.readMu.Unlock()

	switch whence {
	case io.SeekCurrent:
		offset += f.pos
	case io.SeekEnd:
		offset += f.Size()
	}

	if offset < 0 || whence < io.SeekStart || whence > io.SeekEnd {
		return 0, dfs.Errorf(dfs.InvalidArgument, "seek", string(f.Status().Path), "offset %d, whence %d",
			offset, whence)
	}

	f.pos = offset
	return f.pos, nil
}
