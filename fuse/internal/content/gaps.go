package content

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"os"
	"slices"
	"syscall"

	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/fuse/internal/sparse"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// A local copy need not store the whole file. It has the file's length, but its gaps are holes on
// the local disk, and do not count against the staging limit. A remote gap stands for bytes of the
// base, the version in the cluster whose number is in File.status.
const (
	// minRemoteBytes is the minimum length of a file that is staged without being fetched, and of
	// an unchanged range that a flush copies from the base instead of uploading it.
	minRemoteBytes = 8 << 20
	minHoleBytes   = 64 << 10
	// maxGaps bounds the recovery record. At this number, a write first fills the smallest gap.
	maxGaps = 1024
)

// stagedBytes returns the staging space that the copy uses. mu is held.
func (f *File) stagedBytes() int64 { return f.status.Length - f.gaps.Bytes() }

// clearGaps forgets the gaps, after which the copy counts with its whole length. mu is held.
func (f *File) clearGaps() {
	f.env.Staging.Adjust(f.gaps.Bytes())
	if f.gaps.HasRemote() {
		f.closeReader()
	}
	f.gaps = nil
}

// gapsAtLength returns the gaps that the copy has after its length has been changed. mu is held.
func (f *File) gapsAtLength(length int64) sparse.Gaps {
	// Applications can write to a backing file through a mapping, which the daemon does not see.
	if length-f.status.Length >= minHoleBytes && f.backingState == NoBacking {
		return f.gaps.With(sparse.Gap{Start: f.status.Length, End: length})
	}
	return f.gaps.Without(length, math.MaxInt64)
}

// gapsAfterWrite returns the gaps that the copy has after a write. mu is held.
func (f *File) gapsAfterWrite(start, end int64) sparse.Gaps {
	return f.gapsAtLength(max(start, f.status.Length)).Without(start, end)
}

// reshape reserves staging space for a copy with the given length and gaps, and then calls change.
// If that succeeds, the copy has those gaps, and the caller must set its length. mu is held.
func (f *File) reshape(length int64, gaps sparse.Gaps, change func() error) error {
	if length > staging.MaxFileBytes {
		return syscall.EFBIG
	}

	before := f.stagedBytes()
	after := length - gaps.Bytes()
	if err := f.env.Staging.Resize(before, after); err != nil {
		return err
	}
	if err := change(); err != nil {
		f.env.Staging.Adjust(before - after)
		return err
	}

	f.gaps = gaps
	return nil
}

// limitGaps makes room for another gap. mu is held.
func (f *File) limitGaps() error {
	if len(f.gaps) < maxGaps {
		return nil
	}
	return f.fillGap(slices.MinFunc(f.gaps, func(a, b sparse.Gap) int { return cmp.Compare(a.Length(), b.Length()) }))
}

// fillGap stores the bytes of a gap in the copy. mu is held.
func (f *File) fillGap(g sparse.Gap) error {
	return f.reshape(f.status.Length, f.gaps.Without(g.Start, g.End), func() error {
		if !g.Remote {
			return nil
		}
		if err := f.openReaderLocked(); err != nil {
			return err
		}
		return copyRange(io.NewOffsetWriter(f.copy, g.Start), f.reader, g.Start, g.End)
	})
}

// copyRange writes the bytes [start, end) of r to w.
func copyRange(w io.Writer, r io.ReaderAt, start, end int64) error {
	buffer := make([]byte, min(end-start, dfs.PageSizeBytes))
	n, err := io.CopyBuffer(w, io.NewSectionReader(r, start, end-start), buffer)
	if err == nil && n < end-start {
		return io.ErrUnexpectedEOF
	}
	return err
}

// needsReader reports whether reading the file can require f.reader. mu is held.
func (f *File) needsReader() bool { return f.state == Remote || f.gaps.HasRemote() }

// openReaderLocked opens f.reader, if the file needs it and it is not open. mu is held for writing.
func (f *File) openReaderLocked() (err error) {
	if f.reader != nil || !f.needsReader() {
		return nil
	}

	ctx := context.Background()
	s := f.status
	o := []client.ReadOption{client.WithThisVersion()}
	if f.state == Remote {
		o = append(o, fuseclient.WithVerifiedSet(f.env.Passthrough.Verification(s)))
	} else {
		path, _ := f.env.Inodes.Path(f.node) // It is empty if the file was removed.
		s, err = f.env.statBase(ctx, cmp.Or(f.movedTo, path), f.status.File())
		if err != nil {
			return err
		}
	}

	f.reader, err = f.env.Client.OpenStatus(ctx, s, o...)
	return err
}

// statBase returns the cluster's status of a copy's base, or Stale if path no longer has it.
// File.status cannot serve, because it describes the copy, and a flush or a rename changes where
// the under store has the bytes.
func (e *Env) statBase(ctx context.Context, path dfs.Path, base dfs.FileVersion) (s *dfs.FileStatus, err error) {
	if path != "" {
		s, err = e.Client.Stat(ctx, string(path))
	}

	if path == "" || dfs.IsKind(err, dfs.NotFound) || (err == nil && s.File() != base) {
		return nil, dfs.Errorf(dfs.Stale, "read", string(path), "the file was changed, moved or removed: open it again")
	} else if err != nil {
		return nil, err
	}

	s = new(*s)
	s.Unreadable = false // The mount could read the file when it made the copy.
	return s, nil
}

// readCopy reads from the local copy, and its remote gaps from f.reader. mu is held.
func (f *File) readCopy(ctx context.Context, p []byte, offset int64) (int, error) {
	n, err := f.copy.ReadAt(p, offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return n, err
	}

	for _, g := range f.gaps.Within(offset, offset+int64(n)) {
		if !g.Remote {
			continue
		}
		if got, err := f.reader.ReadRange(ctx, p[g.Start-offset:g.End-offset], g.Start); int64(got) < g.Length() {
			return 0, cmp.Or(ignoreEOF(err), io.ErrUnexpectedEOF)
		}
	}
	return n, nil
}

func ignoreEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// emptyCopy returns a staging file of the given length that stores nothing.
func (e *Env) emptyCopy(length int64) (*os.File, error) {
	file, err := e.Staging.Create()
	if err != nil || length == 0 {
		return file, err
	}
	if err := file.Truncate(length); err != nil {
		e.Staging.Discard(file)
		return nil, stagingError(err)
	}
	return file, nil
}

// spill frees the file's staging space, so that a file can be larger than that space. It flushes
// the file, and replaces the copy by one that stores nothing. It reports whether it did. The caller
// has called lock.
func (f *File) spill() (bool, error) {
	// A flush for each few bytes would be too slow, so fail if other files occupy most of the
	// space.
	const minShare = 16
	if _, err := f.env.Inodes.Path(f.node); err != nil || f.backingState != NoBacking ||
		f.stagedBytes() <= f.env.Staging.Limit/minShare {
		return false, nil
	}

	flushes := f.epoch.Load()
	wasDirty := f.state.unflushed()
	if err := f.flushLocked(); err != nil || (wasDirty && f.epoch.Load() == flushes) { // The file was removed.
		return false, err
	}

	file, err := f.env.emptyCopy(f.status.Length)
	if err != nil {
		return false, err
	}

	old := merge.Image{File: f.copy, Length: f.stagedBytes()}
	f.copy, f.gaps = file, sparse.Gaps{{End: f.status.Length, Remote: true}}
	f.save()
	f.env.discard(old)
	return true, nil
}
