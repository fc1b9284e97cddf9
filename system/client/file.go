package client

import (
	"context"
	"io"
	"time"

	"github.com/forebay/forebay/system/client/internal/blockio"
	"github.com/forebay/forebay/system/client/internal/option"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/snapshot"
)

// File is an open file. All its reads return data of a single version.
//
// If that version is replaced before any data was read, the File switches to the new one once.
// Later, reads of data that is no longer available return Stale. That includes uncached data of a
// file that was renamed. A failed read may be retried.
//
// A File is safe for concurrent use. Read, Seek and WriteTo share a position and run one at a time.
type File struct{ f *blockio.File }

// Open opens the named file for reading, following symbolic links. It returns Incomplete if the
// file is still being written. Reads of the File end when ctx does. The caller must close it.
//
// Options: WithReadType, WithSyncInterval, WithThisVersion.
func (c *Client) Open(ctx context.Context, name string, opts ...OpenOption) (*File, error) {
	status, err := c.p.View.Follow(ctx, clean(name), statOptions(opts))
	if err != nil {
		return nil, dfs.Wrap(err, "open", name)
	}
	return c.open(ctx, status, option.Apply(*c.defaults, opts))
}

// OpenStatus is like Open for a status returned by Stat or List, which saves a request to the
// master. Read permission is taken from the status.
func (c *Client) OpenStatus(ctx context.Context, status *dfs.FileStatus, opts ...ReadOption) (*File, error) {
	return c.open(ctx, status, option.Apply(*c.defaults, opts))
}

func (c *Client) open(ctx context.Context, status *dfs.FileStatus, o options) (*File, error) {
	f, err := c.p.Data.Open(ctx, status, o)
	if err != nil {
		return nil, err
	}
	return &File{f}, nil
}

// Status returns the status of the version being read.
func (f *File) Status() *dfs.FileStatus { return f.f.Status() }

// Size returns the length of the file in bytes.
func (f *File) Size() int64 { return f.f.Size() }

// Read implements io.Reader, with readahead. It returns the bytes that have arrived rather than
// waiting until p is full. An error leaves the position unchanged.
func (f *File) Read(p []byte) (int, error) { return f.f.Read(p) }

// Seek implements io.Seeker. It may seek beyond the end, where reads return io.EOF.
func (f *File) Seek(offset int64, whence int) (int64, error) { return f.f.Seek(offset, whence) }

// WriteTo implements io.WriterTo. It advances the position by the bytes that w accepts.
func (f *File) WriteTo(w io.Writer) (int64, error) { return f.f.WriteTo(w) }

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, offset int64) (int, error) { return f.f.ReadAt(p, offset) }

// ReadRange is like ReadAt, but uses ctx instead of the context given to Open.
func (f *File) ReadRange(ctx context.Context, p []byte, offset int64) (int, error) {
	return f.f.ReadRange(ctx, p, offset)
}

// Range is a byte range for ReadRanges.
type Range struct {
	Offset int64
	// Data is the buffer to fill. Buffers must not overlap.
	Data []byte
	// N is set to the number of bytes read, which is less than len(Data) only at the end of the
	// file.
	N int
}

// ReadRanges reads many ranges at once, with one request per worker. The ranges may be in any order
// and may overlap in the file. Reaching the end of the file is not an error. After an error, every
// N is 0.
func (f *File) ReadRanges(ctx context.Context, ranges []Range) error {
	inner := make([]blockio.Range, len(ranges))
	for i, r := range ranges {
		inner[i] = blockio.Range(r)
	}
	err := f.f.ReadRanges(ctx, inner)
	for i := range ranges {
		ranges[i].N = inner[i].N
	}
	return err
}

// Close releases the file's streams and buffers, and cancels reads that use the context given to
// Open. It may be called more than once.
func (f *File) Close() error { return f.f.Close() }

// Writer writes a new version of a file sequentially. The version becomes visible when Close
// succeeds. After the first error, all calls return that error and the version is discarded.
//
// The caller must call Close or Abort, even after an error. A Writer is not safe for concurrent
// use.
type Writer struct{ w *blockio.Writer }

// Create starts writing the named file, which must not exist unless WithOverwrite or WithIfVersion
// is given. If ctx ends before Close, the new content is discarded.
//
// Options: WithAtomic, WithBlockSize, WithDurableReplicas, WithIfVersion, WithMode, WithModTime,
// WithOverwrite, WithParents, WithProperties, WithReplication, WithWriteType, WithoutTakeover.
func (c *Client) Create(ctx context.Context, name string, opts ...CreateOption) (*Writer, error) {
	w, err := c.p.Data.Create(ctx, clean(name), option.Apply(c.withMode(0o644), opts))
	if err != nil {
		return nil, err
	}
	return &Writer{w}, nil
}

// Status returns the status of the file at its creation.
func (w *Writer) Status() *dfs.FileStatus { return w.w.Status() }

// MustClaimName reports whether an exclusive create of a FUSE mount must take the file's name in
// the under store before it succeeds.
//
// Unstable: for Forebay's own packages.
func (w *Writer) MustClaimName() bool { return w.w.MustClaimName() }

// Length returns the number of bytes written so far.
func (w *Writer) Length() int64 { return w.w.Length() }

// Write implements io.Writer. It does not wait for the workers, so an error may concern the data of
// an earlier call.
func (w *Writer) Write(p []byte) (int, error) { return w.w.Write(p) }

// ReadFrom implements io.ReaderFrom. An error from r is returned unchanged, and leaves the Writer
// usable.
func (w *Writer) ReadFrom(r io.Reader) (int64, error) { return w.w.ReadFrom(r) }

// WriteSource appends a range of a file, which may be the previous version of the file being
// written. If that version has been replaced, WriteSource or a later call returns Stale, unless
// the range is copied from a cache.
//
// If the source is persisted and the write type is THROUGH or CACHE_THROUGH, the data does not pass
// through the client, and the under store copies it by itself if it can. With CACHE_THROUGH,
// Close then has the workers fetch what they could not copy within their caches, and waits up to 10
// seconds for that. A version that keeps more than 64 MiB of the previous one is not cached until
// it is read.
func (w *Writer) WriteSource(s Source) error { return w.w.WriteSource(blockio.Source(s)) }

// WriteZeros appends length zero bytes. With the write types THROUGH and CACHE_THROUGH, 1 MiB or
// more becomes a hole if the under store is a directory. For caching, a hole counts like a part of
// the previous version; see WriteSource.
func (w *Writer) WriteZeros(length int64) error { return w.w.WriteZeros(length) }

// SetContentXattrs sets extended attributes that Close publishes atomically with the content, and
// that the next version drops. Their names must begin with dfs.ContentXattrPrefix, and their total
// size is limited to 64 KiB. They are not written to the under store.
func (w *Writer) SetContentXattrs(xattrs map[string][]byte) { w.w.SetContentXattrs(xattrs) }

// SetBuffered is for callers that buffer writes and upload them later. modTime is the modification
// time that the file should get, and baseModTime is the one that it had before. The argument
// written is the time of the last buffered write.
//
// Close applies modTime, with one exception. If another client has set the file's modification time
// since the last buffered write, to a value other than baseModTime, Close keeps that value.
//
// Unstable: for Forebay's own packages.
func (w *Writer) SetBuffered(modTime, baseModTime, written time.Time) {
	w.w.SetBuffered(modTime, baseModTime, written)
}

// Rewrite replaces the range [start, end), which was written before, by the bytes that r has there.
// An object store uploads the affected parts again, so the range should consist of whole parts.
// Rewrite or a later call returns UnsupportedFeature if the store, the write type or the placement
// of the blocks does not allow it.
//
// Unstable: for Forebay's own packages.
func (w *Writer) Rewrite(r io.ReaderAt, start, end int64) error { return w.w.Rewrite(r, start, end) }

// UseStagingFile says, before the first write, that the local file at path will have the same
// content. If the cluster's only worker is on this machine and can take that file over,
// ReadsStagingFile is true from then on, and the worker caches nothing until HandOver.
//
// Unstable: for Forebay's own packages.
func (w *Writer) UseStagingFile(path string) { w.w.UseStagingFile(path) }

// ReadsStagingFile reports whether to call WriteStaged instead of Write.
//
// Unstable: for Forebay's own packages.
func (w *Writer) ReadsStagingFile() bool { return w.w.ReadsStagingFile() }

// WriteStaged appends the next length bytes of the staging file, which the worker reads later.
//
// Unstable: for Forebay's own packages.
func (w *Writer) WriteStaged(length int64) error { return w.w.WriteStaged(length) }

// CloseStagingFile waits until the worker has read what it was given of the staging file, if it has
// one. It then reads no more of it, and the version is not cached.
//
// Unstable: for Forebay's own packages.
func (w *Writer) CloseStagingFile() error { return w.w.CloseStagingFile() }

// HandOver offers the staging file to the worker, after Close, if ReadsStagingFile is true.
// The file must be closed, and have its disk.HandoverName. The caller removes it if it is still
// there afterwards.
//
// Unstable: for Forebay's own packages.
func (w *Writer) HandOver(ctx context.Context, path string) error { return w.w.HandOver(ctx, path) }

// Close waits until the data is stored as the write type requires, and makes the new version
// visible. If it fails, the version is discarded, unless the outcome is unknown. Further calls
// return the same result.
func (w *Writer) Close() error { return w.w.Close() }

// Abort discards the new version, and keeps any file that it would have replaced. It does nothing
// after Close.
func (w *Writer) Abort() { w.w.Abort() }

// CloseWithError calls Abort and returns err if err is not nil. Otherwise it calls Close.
func (w *Writer) CloseWithError(err error) error {
	if err == nil {
		return w.Close()
	}
	w.Abort()
	return err
}

// ReadFile returns the content of the named file, all of one version. It returns Stale if the file
// is replaced during the read. It accepts the options of Open.
func (c *Client) ReadFile(ctx context.Context, name string, opts ...OpenOption) ([]byte, error) {
	status, err := c.p.View.Follow(ctx, clean(name), statOptions(opts))
	if err != nil {
		return nil, dfs.Wrap(err, "open", name)
	}
	return c.p.Data.ReadWhole(ctx, status, option.Apply(*c.defaults, opts))
}

// FileData is the content of a file, or the error of reading it.
type FileData struct {
	Data []byte
	Err  error
}

// ReadFiles returns the contents of many files, whose statuses come from Stat or List, in the same
// order. Persisted files of up to 1 MiB are read with one request for every 128 files of a worker.
// Each file succeeds or fails as in ReadFile. All contents are held in memory at once.
//
// Options: WithReadType, WithThisVersion.
func (c *Client) ReadFiles(ctx context.Context, files []*dfs.FileStatus, opts ...ReadOption) []FileData {
	results := make([]FileData, len(files))
	for i, r := range c.p.Data.ReadFiles(ctx, files, option.Apply(*c.defaults, opts)) {
		results[i] = FileData(r)
	}
	return results
}

// WriteFile atomically creates or replaces the named file. If it fails, the old content remains,
// unless the outcome is unknown (see the package documentation). It accepts the options of Create.
func (c *Client) WriteFile(ctx context.Context, name string, data []byte, opts ...CreateOption) error {
	w, err := c.Create(ctx, name, append([]CreateOption{WithOverwrite()}, opts...)...)
	if err != nil {
		return err
	}
	_, err = w.Write(data)
	return w.CloseWithError(err)
}

// Copy copies the content, mode and properties of source to a new file. Other attributes are not
// copied. It accepts the options of Create, and fails if target exists unless WithOverwrite is
// given.
//
// By default the data does not pass through this process; see Writer.WriteSource. The exception is
// a cached source in a cluster of several workers, unless the under store can copy it by itself.
func (c *Client) Copy(ctx context.Context, source, target string, opts ...CreateOption) error {
	s, err := c.Resolve(ctx, source, WithLocations())
	if err != nil {
		return dfs.Wrap(err, "open", source)
	}

	copyErr := c.copyVersion(ctx, s, target, opts)
	if !dfs.IsKind(copyErr, dfs.Stale) {
		return copyErr
	}

	current, err := c.Resolve(ctx, source, WithLocations(), WithSyncInterval(0))
	if err != nil {
		return dfs.Wrap(err, "open", source)
	}
	if current.File() == s.File() {
		return copyErr // The target has changed, not the source.
	}
	return c.copyVersion(ctx, current, target, opts)
}

// copyVersion copies the version s, so that its content and its encryption belong together. It
// returns Stale if either is no longer available.
func (c *Client) copyVersion(ctx context.Context, s *dfs.FileStatus, target string, opts []CreateOption) error {
	f, err := c.OpenStatus(ctx, s, WithThisVersion())
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	properties, err := c.propertiesOfCopy(ctx, s)
	if err != nil {
		return err
	}

	opts = append([]CreateOption{WithMode(snapshot.ModeOfCopy(s))}, opts...)
	if !properties.IsZero() {
		opts = append([]CreateOption{WithProperties(properties)}, opts...)
	}

	w, err := c.Create(ctx, target, opts...)
	if err != nil {
		return err
	}

	if w.w.MayRefetch(s) {
		_, err = f.WriteTo(w)
		return w.CloseWithError(err)
	}

	err = w.CloseWithError(w.WriteSource(Source{File: s, Length: s.Length}))
	if !dfs.IsKind(err, dfs.Stale) && !dfs.IsKind(err, dfs.NotFound) {
		return err
	}

	// The under store no longer has this version, but the cache may.
	w, err = c.Create(ctx, target, opts...)
	if err != nil {
		return err
	}
	_, err = f.WriteTo(w)
	return w.CloseWithError(err)
}
