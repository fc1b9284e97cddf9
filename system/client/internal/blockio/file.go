package blockio

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// firstWindowBytes is the initial readahead window. It doubles up to Config.ReadaheadBytes.
const firstWindowBytes = dfs.PageSizeBytes

// File implements client.File. All bytes that it returns belong to one version.
type File struct {
	c    *Client
	ctx  context.Context
	stop context.CancelFunc // cancels ctx
	o    Options

	// mu guards the next four fields. content is replaced by a newer version only while delivered
	// is false, or if the newer version is a copy of the same data. A read whose content was
	// replaced meanwhile is repeated (see deliver).
	mu        sync.Mutex
	content   *content
	delivered bool // bytes of content have been returned
	reopened  bool // the File may no longer switch to a version with other data
	closed    bool

	strided *stridedReader // prefetches for strided ReadAt and ReadRange calls

	reopenMu *host.Mutex // held while looking for a newer version

	readMu *host.Mutex // guards the fields below; held while waiting for data
	pos    int64
	window int64
	ahead  *rangeReader // the reader at pos, or nil
	// stripes holds readers for the ranges that come after the range of f.ahead. Each reads from
	// one replica. They are closed when f.ahead is dropped.
	stripes []*rangeReader
}

// Open opens the version that status describes. The File's reads end with ctx.
func (c *Client) Open(ctx context.Context, status *dfs.FileStatus, o Options) (*File, error) {
	switch {
	case status.IsDir():
		return nil, dfs.Errorf(dfs.IsDirectory, "open", string(status.Path), "list it instead")
	case status.Unreadable:
		return nil, unreadable(status)
	case !status.Completed:
		return nil, dfs.Errorf(dfs.Incomplete, "open", string(status.Path),
			"it is still being written: wait for its writer to close it")
	}

	f := &File{
		c: c, o: o, content: newContent(c, status), readMu: host.NewMutex(c.core.Host), window: firstWindowBytes,
		reopenMu: host.NewMutex(c.core.Host),
	}
	f.reopened, f.content.verified = f.o.ThisVersion, f.o.Verified
	f.ctx, f.stop = c.core.Host.WithCancel(ctx)
	f.strided = newStridedReader(c.core.Host, f.ctx)
	return f, nil
}

func unreadable(s *dfs.FileStatus) error {
	return dfs.Errorf(dfs.PermissionDenied, "open", string(s.Path), "you may not read it (mode %04o, owner %s:%s)",
		s.Mode, s.Owner, s.Group)
}

// Status returns the status of the version being read.
func (f *File) Status() *dfs.FileStatus { return f.current().status }

// Size returns the file's length in bytes.
func (f *File) Size() int64 { return f.Status().Length }

func (f *File) current() *content {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.content
}

// begin returns the content to read, or an error if f is closed or offset is negative.
func (f *File) begin(op string, offset int64) (*content, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return nil, dfs.Errorf(dfs.InvalidArgument, op, string(f.content.status.Path), "the file is closed")
	}
	if offset < 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, op, string(f.content.status.Path), "offset %d is negative", offset)
	}
	return f.content, nil
}

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, offset int64) (int, error) { return f.ReadRange(f.ctx, p, offset) }

// ReadRange is like ReadAt, with its own context.
func (f *File) ReadRange(ctx context.Context, p []byte, offset int64) (int, error) {
	for done := 0; ; {
		t, err := f.begin("read", offset)
		if err != nil {
			return 0, err
		}

		n, err := f.readFrom(ctx, t, p[done:], offset+int64(done))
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

// readFrom fills p from t. It tries a short-circuit read, the strided prefetcher, a striped read,
// and finally a single stream.
func (f *File) readFrom(ctx context.Context, t *content, p []byte, offset int64) (n int, err error) {
	for n < len(p) {
		at := offset + int64(n)
		if at >= t.status.Length {
			return n, io.EOF
		}

		if got := t.readLocal(ctx, f.o.ReadType, p[n:], at); got > 0 {
			n += got
			continue
		}

		if n == 0 {
			n = f.strided.read(ctx, t, f.o.ReadType, p, at)
			if n > 0 {
				continue
			}
			n = t.readStriped(ctx, f.o.ReadType, p, at)
			if n > 0 {
				continue
			}
		}

		r := t.newRangeReader(ctx, at, at+int64(len(p)-n), f.o.ReadType)
		got, err := r.readFull(p[n:min(len(p), n+int(r.end-at))])
		r.close()
		n += got
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// deliver records that bytes of the version t are about to be returned to the caller. It returns
// false if the File has switched to another version, in which case the bytes must be discarded.
func (f *File) deliver(t *content) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.content != t {
		return false
	}
	f.delivered = true
	return true
}

// reopen switches to the file's current version if cause is Stale, and reports whether the caller
// should read again.
//
// To avoid mixing versions, it switches only once, and only if no bytes have been returned yet. The
// exception is a new version that is marked as a copy of the same data. The lookup always syncs
// with the under store, because the file may have been changed there.
func (f *File) reopen(ctx context.Context, stale *content, cause error) bool {
	if !dfs.IsKind(cause, dfs.Stale) || f.reopenMu.Lock(ctx) != nil {
		return false
	}
	defer f.reopenMu.Unlock()

	f.mu.Lock()
	replaced, refused := f.content != stale, f.reopened
	f.reopened = true
	f.mu.Unlock()

	if replaced { // Another reader has already switched versions.
		return true
	}

	now, err := f.c.Follow(ctx, stale.status.Path, &session.StatOptions{SyncInterval: new(time.Duration)})
	if err != nil || now.IsDir() || !now.Completed || now.Unreadable || now.File() == stale.status.File() {
		return false
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	if (refused || f.delivered) && !now.CopyOf(stale.status) {
		// Another reader may have delivered bytes during the lookup.
		return false
	}

	stale.close()
	f.content = newContent(f.c, now)
	return true
}

// Close cancels reads that use the File's context, waits for them, and releases all streams.
func (f *File) Close() error {
	f.mu.Lock()
	f.closed = true
	f.mu.Unlock()

	f.stop()
	if err := f.readMu.Lock(context.WithoutCancel(f.ctx)); err != nil {
		return err
	}
	defer f.readMu.Unlock()

	f.dropAhead()
	f.current().close()
	if err := f.strided.readMu.Lock(context.WithoutCancel(f.ctx)); err != nil {
		return err
	}
	defer f.strided.readMu.Unlock()

	f.strided.drop()
	return nil
}

// Prefetching reports whether the strided prefetcher has a stream open. It is for tests.
func (f *File) Prefetching() bool {
	_ = f.strided.readMu.Lock(context.Background())
	defer f.strided.readMu.Unlock()
	return f.strided.stream != nil
}
