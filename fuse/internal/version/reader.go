// Package version reads one immutable version of a file, and relates it to newer ones. A [Reader]
// returns the bytes of its version or an error. It never moves on to another version.
package version

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/rpc"
)

// maxPreloaded bounds the preloaded versions of a mount, each of which can use a page of memory.
var maxPreloaded = host.NewLimit("version.maxPreloaded", 128, 1)

var errOtherVersion = dfs.Errorf(dfs.Stale, "read", "", "the file has changed: open it again")

// Locator finds a file in the cluster.
type Locator interface {
	// Stat returns the file's current status, or Stale if the file is gone.
	Stat(context.Context, ...client.StatOption) (*dfs.FileStatus, error)
}

// Source is what the readers of a mount share.
type Source struct {
	Host   host.Host
	Client *client.Client
	// Options returns further options for reading a version.
	Options func(*dfs.FileStatus) []client.ReadOption

	preloaded atomic.Int32
}

// Reader reads one version. It is safe for concurrent use.
type Reader struct {
	Lineage Lineage

	source     *Source
	locator    Locator
	version    dfs.FileVersion
	length     int64
	inSnapshot bool // the file is in a dataset snapshot, so its status cannot change
	// replaced is set once a read has failed, and the cluster has a newer version. Further reads
	// fail at once, because the kernel can repeat a failed page fault many times.
	replaced atomic.Bool

	mu        sync.Mutex
	status    *dfs.FileStatus // says where the bytes are; nil until the version has been located
	file      *sharedFile     // opened on first use
	preloaded *rpc.PageBuffer // the whole version, until a read has reached its end
	closed    bool
}

// sharedFile is closed when its last user has left, so that closing a Reader fails no read.
type sharedFile struct {
	*client.File
	users atomic.Int32
}

func (f *sharedFile) release() {
	if f != nil && f.users.Add(-1) == 0 {
		_ = f.Close() // It is read-only, so no data can be lost.
	}
}

// Open returns a reader of the version s, a status from the cluster.
func (src *Source) Open(s *dfs.FileStatus, l Locator) *Reader {
	r := src.OpenUnlocated(s, LineageOf(s), l)
	if !s.Unreadable { // Otherwise s was fetched for a user who can only write the file.
		r.status = s
	}
	return r
}

// OpenUnlocated is like Open for a status that has only the right version and length, such as that
// of a version that this mount has just written. The first read asks l for the rest.
func (src *Source) OpenUnlocated(s *dfs.FileStatus, lineage Lineage, l Locator) *Reader {
	return &Reader{
		Lineage: lineage, source: src, locator: l, version: s.File(), length: s.Length, inSnapshot: s.Snapshot != nil,
	}
}

// located reports whether r has a status from the cluster.
func (r *Reader) located() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status != nil
}

// ReadAt implements io.ReaderAt. It returns Stale if the version is no longer available.
func (r *Reader) ReadAt(p []byte, offset int64) (int, error) {
	if offset >= r.length {
		return 0, io.EOF
	}

	wanted := p[:min(int64(len(p)), r.length-offset)]
	if !r.readPreloaded(wanted, offset) && !r.readSmall(wanted, offset) {
		if err := r.read(context.Background(), wanted, offset); err != nil {
			return 0, err
		}
	}

	if len(wanted) < len(p) {
		return len(wanted), io.EOF
	}
	return len(p), nil
}

// Preload reads the whole version, which must be small. Later reads are served from memory, if the
// mount has some left, and then cannot fail. If Preload returns Stale, it has synced the file's
// metadata with the under store.
func (r *Reader) Preload(timeout time.Duration) error {
	buffer := rpc.NewPageBuffer(int(r.length))
	if !r.readSmall(buffer.Bytes(), 0) {
		ctx, cancel := r.source.Host.WithTimeout(context.Background(), timeout)
		defer cancel()

		if err := r.read(ctx, buffer.Bytes(), 0); err != nil {
			buffer.Free()
			return err
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	if r.closed || r.preloaded != nil || int(r.source.preloaded.Load()) >= maxPreloaded.On(r.source.Host) {
		buffer.Free()
		return nil
	}
	r.preloaded = buffer
	r.source.preloaded.Add(1)
	return nil
}

func (r *Reader) readPreloaded(p []byte, offset int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.preloaded == nil {
		return false
	}

	copy(p, r.preloaded.Bytes()[offset:])
	if offset+int64(len(p)) == r.length {
		r.dropPreloadedLocked()
	}
	return true
}

func (r *Reader) dropPreloadedLocked() {
	if r.preloaded != nil {
		r.preloaded.Free()
		r.preloaded = nil
		r.source.preloaded.Add(-1)
	}
}

// readSmall fills p if the version is a cached small file, and reports whether it did.
func (r *Reader) readSmall(p []byte, offset int64) bool {
	r.mu.Lock()
	s, opened := r.status, r.file != nil
	r.mu.Unlock()

	// Only a client.File applies options, so a version that has some cannot take the shortcut.
	if s == nil || opened || r.replaced.Load() || len(r.source.Options(s)) > 0 {
		return false
	}
	return fuseclient.For(r.source.Client).ReadSmallFile(context.Background(), s, p, offset)
}

// read fills p, which must end within the version.
func (r *Reader) read(ctx context.Context, p []byte, offset int64) error {
	if r.replaced.Load() {
		return errOtherVersion
	}
	if !r.located() {
		if err := r.locate(ctx); err != nil {
			return err
		}
	}

	err := r.readLocated(ctx, p, offset)
	if !dfs.IsKind(err, dfs.Stale) || r.inSnapshot {
		return err
	}

	// Either the version was replaced, or a rename has moved its object in the under store.
	if failure := r.locate(ctx, client.WithSyncInterval(0)); failure != nil {
		r.replaced.CompareAndSwap(false, errors.Is(failure, errOtherVersion))
		return err
	}
	return r.readLocated(ctx, p, offset)
}

func (r *Reader) readLocated(ctx context.Context, p []byte, offset int64) error {
	file, err := r.open()
	if err != nil {
		return err
	}
	defer file.release()

	n, err := file.ReadRange(ctx, p, offset)
	switch {
	case n == len(p):
		return nil
	case errors.Is(err, io.EOF):
		return io.ErrUnexpectedEOF
	}
	return err
}

// open returns the client's file, which the caller must release.
func (r *Reader) open() (*sharedFile, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	file := r.file
	if file == nil {
		options := append(r.source.Options(r.status), client.WithThisVersion(), fuseclient.ForKernel())
		opened, err := r.source.Client.OpenStatus(context.Background(), r.status, options...) // It sends no RPC.
		if err != nil {
			return nil, err
		}

		file = &sharedFile{File: opened}
		if !r.closed {
			r.file = file
			file.users.Add(1)
		}
	}

	file.users.Add(1)
	return file, nil
}

// Current returns the cluster's status of the version, or Stale if it is not the file's current
// version.
func (r *Reader) Current(ctx context.Context, o ...client.StatOption) (*dfs.FileStatus, error) {
	s, err := r.locator.Stat(ctx, o...)
	if err != nil {
		return nil, err
	}
	if s.File() != r.version {
		return nil, errOtherVersion
	}

	if s.Unreadable && r.located() { // Permissions are checked only at open.
		s = new(*s)
		s.Unreadable = false
	}
	return s, nil
}

// locate asks the cluster where the version's bytes are now.
func (r *Reader) locate(ctx context.Context, o ...client.StatOption) error {
	s, err := r.Current(ctx, o...)
	if err != nil {
		return err
	}

	r.mu.Lock()
	old := r.file
	r.status, r.file = s, nil
	r.mu.Unlock()

	old.release()
	return nil
}

// Close frees the reader's streams and memory. Reads remain possible, but keep nothing open.
func (r *Reader) Close() {
	r.mu.Lock()
	old := r.file
	r.file, r.closed = nil, true
	r.dropPreloadedLocked()
	r.mu.Unlock()

	old.release()
}
