package local

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// copyStepBytes is how much Splice copies between checks of the writer's context.
const copyStepBytes = 64 << 20

// CanSplice implements ufs.Splicer.
func (s *Store) CanSplice() bool { return true }

// Splice implements ufs.Writer. Zeros, and the holes of a source, become holes. Data is copied with
// copy_file_range(2), which shares blocks on XFS and Btrfs, and runs on the server with NFS 4.2.
func (w *writer) Splice(e ufs.Extent) (bool, error) {
	const op = "write"
	if w.sealed {
		return false, ufs.ErrWriterState(op, w.path)
	}

	start, err := w.f.Seek(0, io.SeekCurrent)
	if err != nil {
		return false, convert(err, op, w.path)
	}

	if e.Path != "" {
		err = w.copyExtent(e, start)
	}

	end := start
	if err == nil {
		end += e.Length
	}

	_, seekErr := w.f.Seek(end, io.SeekStart)
	if failed := errors.Join(seekErr, w.f.Truncate(end)); failed != nil {
		// The file's position and length are now unknown, so the call must not be repeated.
		return false, ufs.FinalError(convert(failed, op, w.path))
	}
	return err == nil, err
}

// copyExtent copies the data of e, but not its holes, to the offset start of the new file.
func (w *writer) copyExtent(e ufs.Extent, start int64) error {
	opened, err := w.s.Open(w.ctx, e.Path, 0, 1)
	if dfs.IsKind(err, dfs.NotFound) {
		return ufs.ErrChanged(e)
	} else if err != nil {
		return err
	}
	defer func() { _ = opened.Close() }()

	source, end := opened.(*reader), e.Offset+e.Length
	if source.Fingerprint() != e.Fingerprint || source.opened.Size < end {
		return ufs.ErrChanged(e)
	}

	for from, to := nextData(source.f, e.Offset, end); from < end; from, to = nextData(source.f, to, end) {
		if err := w.ctx.Err(); err != nil {
			return dfs.Wrap(err, "write", w.path)
		}

		_, sourceErr := source.f.Seek(from, io.SeekStart)
		_, err := w.f.Seek(start+from-e.Offset, io.SeekStart)
		if err = errors.Join(sourceErr, err); err == nil {
			_, err = io.CopyN(w.f, source.f, to-from)
		}

		if errors.Is(err, io.EOF) {
			return ufs.ErrChanged(e)
		} else if err != nil {
			return convert(err, "write", w.path)
		}
	}

	return source.checkUnchanged()
}

// nextData returns the first range of f within [offset, end) that is not a hole, limited to
// copyStepBytes. If there is none, from is end.
func nextData(f *os.File, offset, end int64) (from, to int64) {
	from, err := f.Seek(offset, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		return end, end
	} else if err != nil { // The file system cannot report holes.
		from = offset
	}

	to, err = f.Seek(from, unix.SEEK_HOLE)
	if err != nil || to <= from {
		to = end
	}
	return min(from, end), min(to, end, from+copyStepBytes)
}
