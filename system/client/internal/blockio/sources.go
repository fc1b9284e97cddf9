package blockio

import (
	"io"
	"time"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// Source implements client.Source.
type Source struct {
	File           *dfs.FileStatus
	Offset, Length int64
}

// check returns an error unless the caller may read all of s.
func (s Source) check() error {
	const op = "copy from"
	switch f := s.File; {
	case f.IsDir():
		return dfs.Errorf(dfs.IsDirectory, op, string(f.Path), "it is a directory")
	case f.Unreadable:
		return dfs.Errorf(dfs.PermissionDenied, op, string(f.Path), "read permission is required")
	case f.Type != dfs.TypeFile || !f.Completed || s.Offset < 0 || s.Length < 0 || s.Length > f.Length-s.Offset:
		return dfs.Errorf(dfs.InvalidArgument, op, string(f.Path),
			"it is not a complete file with %d bytes at offset %d", s.Length, s.Offset)
	}
	return nil
}

// isStored reports whether s is the current content of an object, which a worker can copy.
func (s Source) isStored() bool { return s.File.Persist == dfs.Persisted && s.File.Snapshot == nil }

// storedSources checks o.Sources, and reports whether they have data, all of which a worker can
// copy from under stores.
func (o *Options) storedSources() (bool, error) {
	stored, length := o.WriteType != dfs.WriteMustCache, int64(0)
	for _, s := range o.Sources {
		if err := s.check(); err != nil {
			return false, err
		}
		stored, length = stored && (s.Length == 0 || s.isStored()), length+s.Length
	}
	return stored && length > 0, nil
}

// WriteSource implements client.Writer.WriteSource.
func (w *Writer) WriteSource(s Source) error {
	if err := s.check(); err != nil || s.Length == 0 {
		return err
	}
	if s.isStored() && w.o.writesThrough() {
		return w.splice(&pb.SourceRange{File: RefOf(s.File), Offset: s.Offset, Length: s.Length})
	}

	f, err := w.c.Open(w.ctx, s.File, Options{ReadType: w.o.ReadType, ThisVersion: true})
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	_, err = w.ReadFrom(io.NewSectionReader(f, s.Offset, s.Length))
	return err
}

// MayRefetch reports whether WriteSource might download a cached file from its under store. A
// worker copies only from its own cache, and a store copies only large objects of its own. The
// status must include locations.
func (w *Writer) MayRefetch(source *dfs.FileStatus) bool {
	storeCopies := source.MountID == w.status.MountID && source.Length >= ufs.SpliceAlignmentBytes
	if storeCopies || source.CachedBytes < source.Length {
		return false
	}

	live, err := w.c.core.workers.get(w.ctx)
	return err != nil || len(live.Workers()) > 1
}

// minHoleBytes is the length from which zeros are not sent to the worker. Sending fewer is cheap.
const minHoleBytes = dfs.PageSizeBytes

// WriteZeros implements client.Writer.WriteZeros.
func (w *Writer) WriteZeros(length int64) error {
	if length < minHoleBytes && w.staged.isOpen() {
		return w.WriteStaged(length)
	}
	if length >= minHoleBytes && w.o.writesThrough() {
		return w.splice(&pb.SourceRange{Length: length})
	}

	for length > 0 {
		space, err := w.space()
		if err != nil {
			return err
		}
		n := min(int64(len(space)), length)
		clear(space[:n])
		length -= n
		if w.advance(int(n)) != nil {
			break
		}
	}
	return w.err
}

func (o *Options) writesThrough() bool {
	return o.WriteType == dfs.WriteThrough || o.WriteType == dfs.WriteCacheThrough
}

// endPage sends the current page, so that something other than data can follow.
func (w *Writer) endPage() error {
	if _, err := w.space(); err != nil { // The Writer has failed or is closed.
		return err
	}
	if err := w.flush(); err != nil {
		return err
	}

	w.page.Free() // If the page is empty, flush has kept it, but its size depends on its offset.
	w.page = nil
	return nil
}

// splice makes the worker append source to the object in the under store.
func (w *Writer) splice(source *pb.SourceRange) error {
	if err := w.endPage(); err != nil {
		return err
	}

	w.spliced += source.Length
	if source.File == nil || source.File.Inode == uint64(w.status.ID) {
		w.unwritten += source.Length
	}

	err := w.sink.write(w.blockIndex(w.length), chunk{offset: w.length, source: source})
	w.length += source.Length
	w.err = dfs.Wrap(err, "write", string(w.status.Path))
	return w.err
}

// Limits on caching a CACHE_THROUGH write that has sources.
const (
	// cacheFillWait is how long Close waits for the workers to fetch what they lack.
	cacheFillWait = 10 * time.Second
	// maxCacheFills limits the files that are fetched at a time. A file beyond the limit is left to
	// its first reader.
	maxCacheFills = 64
)

// fillCache makes the workers fetch the blocks of the completed version s that they could not cache
// during the write. The fetch continues in the background after cacheFillWait, and a failure only
// leaves blocks uncached.
func (w *Writer) fillCache(s *dfs.FileStatus) {
	core := w.c.core
	if w.o.WriteType != dfs.WriteCacheThrough || len(w.blocks) == int(s.Blocks()) || !core.cacheFills.TryAcquire(1) {
		return
	}

	done := core.Host.NewEvent()
	core.Host.Go("fill-cache", func() {
		defer done.Set()
		defer core.cacheFills.Release(1)
		_, _ = w.c.Cache(core.Context, s, 1, nil)
	})

	ctx, cancel := core.Host.WithTimeout(w.ctx, cacheFillWait)
	defer cancel()
	_ = done.Wait(ctx)
}
