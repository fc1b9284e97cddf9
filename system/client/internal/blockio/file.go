package blockio

import (
	"context"
	"sync"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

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

	streams *streamCache

	reopenMu *host.Mutex // held while looking for a newer version

	readMu *host.Mutex // guards pos; held while waiting for data
	pos    int64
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
		c: c, o: o, content: newContent(c, status), readMu: host.NewMutex(c.core.Host),
		reopenMu: host.NewMutex(c.core.Host),
	}
	f.reopened, f.content.verified = f.o.ThisVersion, f.o.Verified
	f.ctx, f.stop = c.core.Host.WithCancel(ctx)
	f.streams = &streamCache{core: c.core, ctx: f.ctx}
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
// with the under store, because the file may have been changed there. A file in a dataset
// snapshot has no other version.
func (f *File) reopen(ctx context.Context, stale *content, cause error) bool {
	if !dfs.IsKind(cause, dfs.Stale) || stale.status.Snapshot != nil || f.reopenMu.Lock(ctx) != nil {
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

	stale.places.close()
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

	f.streams.close()
	f.current().places.close()
	return nil
}
