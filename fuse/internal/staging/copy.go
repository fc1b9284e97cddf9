package staging

import (
	"cmp"
	"errors"
	"io"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/fuse/internal/sparse"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// MaxFileBytes is the largest file that ext4 supports.
const MaxFileBytes = 16 << 40

// minHoleBytes is the smallest extension of a file that becomes a gap.
var minHoleBytes = host.NewLimit("staging.minHoleBytes", 64<<10, 256)

// maxGaps bounds the recovery record. At this number, a change first fills the smallest gap.
var maxGaps = host.NewLimit("staging.maxGaps", 1024, 3)

// ErrDropped is the error of reading bytes that only an unfinished upload has; see Copy.Drop.
var ErrDropped = dfs.Errorf(dfs.Stale, "read", "", "the bytes were uploaded and are no longer staged")

// Copy is the local copy of a file. It has the file's length, but need not store all of its bytes.
// Its gaps are holes on the local disk, and do not count against the staging limit. A remote gap
// stands for bytes of the base, the version that the copy was made from.
//
// The caller serializes changes. Reads may run at any time, while the reader holds a reference.
type Copy struct {
	// IgnoreLimit lets changes exceed the staging limit. A merge sets it, because the copy that the
	// result replaces is about to be freed.
	IgnoreLimit bool

	dir        *Dir
	file       *file
	references atomic.Int32
	preserved  atomic.Bool
	handOver   func() // if not nil, disposes of the file after the last release

	mu     sync.Mutex // held to change the fields below, and by readers
	length int64
	gaps   sparse.Gaps
	// dropped is the length of the prefix that Drop has removed. It is a remote gap, although the
	// base does not have those bytes yet.
	dropped int64
}

// NewCopy returns a copy, with one reference, that consists of the first length bytes of its base.
// It stores none of them.
func (d *Dir) NewCopy(length int64) (*Copy, error) {
	f, err := d.create()
	if err != nil {
		return nil, err
	}

	if length > 0 {
		if err := f.Truncate(length); err != nil {
			d.discard(f)
			return nil, diskError(err)
		}
	}

	c := &Copy{dir: d, file: f, length: length, gaps: sparse.Gaps{}.With(sparse.Gap{End: length, Remote: true})}
	c.references.Store(1)
	d.copies.Add(1)
	return c, nil
}

// Retain adds a reference. The caller must already hold one. c may be nil.
func (c *Copy) Retain() {
	if c != nil {
		c.references.Add(1)
	}
}

// Release drops a reference. Dropping the last one frees the copy's space. c may be nil.
func (c *Copy) Release() {
	if c == nil || c.references.Add(-1) > 0 {
		return
	}

	defer c.dir.copies.Add(-1)
	if c.preserved.Load() {
		_ = c.file.Close()
		return
	}
	if c.handOver != nil && c.IsOnDisk() {
		c.handOver()
	} else {
		c.dir.discard(c.file)
	}
	c.dir.Adjust(-c.StoredBytes())
}

// Path returns the path of the staging file.
func (c *Copy) Path() string { return c.file.path }

// IsOnDisk reports whether the file at Path has all stored bytes; see Dir.ShareDisk.
func (c *Copy) IsOnDisk() bool { return c.file.isOnDisk() }

// HandOver is like Release, but the last release calls take instead of emptying the staging file,
// which must have the content of v. take may move the file away.
func (c *Copy) HandOver(v dfs.FileVersion, take func(path string)) {
	c.handOver = func() { c.dir.handOver(c.file, v, take) }
	c.Release()
}

// Drop gives up the bytes before end, which an upload has taken. Reading them returns ErrDropped
// until Uploaded is called. save is called before they are erased.
func (c *Copy) Drop(end int64, save func()) error {
	if c.file.PunchHole(c.length, 1) != nil {
		return dfs.Errorf(dfs.NoSpace, "stage", c.dir.Path, "its file system cannot free a part of a file")
	}

	stored := c.StoredBytes()
	c.mu.Lock()
	c.dropped, c.gaps = end, c.gaps.With(sparse.Gap{End: end, Remote: true})
	c.mu.Unlock()

	save()
	c.dir.Adjust(c.StoredBytes() - stored)
	return diskError(c.file.PunchHole(0, end))
}

// Dropped returns the length of the prefix that only an unfinished upload has.
func (c *Copy) Dropped() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.dropped
}

// Uploaded records that the base now has the dropped bytes.
func (c *Copy) Uploaded() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropped = 0
}

// Preserve leaves the copy in the directory as unsent-INODE-NAME.RANDOM, so that an operator can
// find it. It returns the file's path, even with an error, or "" if there is none. The copy must
// not be changed afterwards.
func (c *Copy) Preserve(inode dfs.InodeID, name string) (path string, err error) {
	c.preserved.Store(true)
	defer c.dir.Adjust(-c.StoredBytes())

	if _, err := c.dir.disk.Stat(c.file.path); !errors.Is(err, os.ErrNotExist) {
		return c.dir.preserve(c.file, inode, name)
	}

	// Another program has deleted the file, so only its descriptor has the data.
	c.dir.state.Drop(&c.file.slot)
	rescued, err := c.dir.create()
	if err != nil {
		return "", err
	}

	if err := c.copyTo(rescued); err != nil {
		c.dir.remove(rescued)
		return "", err
	}
	defer rescued.Close()
	return c.dir.preserve(rescued, inode, name)
}

// copyTo writes the stored bytes to the same offsets of an empty file.
func (c *Copy) copyTo(to *file) error {
	length, gaps := c.Layout()
	var start int64
	for _, gap := range append(slices.Clone(gaps), sparse.Gap{Start: length}) {
		stored := io.NewSectionReader(c.file, start, gap.Start-start)
		if _, err := io.Copy(io.NewOffsetWriter(to, start), stored); err != nil {
			return err
		}
		start = gap.End
	}
	return to.Truncate(length)
}

// Layout returns the length and the gaps.
func (c *Copy) Layout() (int64, sparse.Gaps) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.length, c.gaps
}

// Length returns the length in bytes.
func (c *Copy) Length() int64 {
	length, _ := c.Layout()
	return length
}

// StoredBytes returns the staging space that the copy uses.
func (c *Copy) StoredBytes() int64 {
	length, gaps := c.Layout()
	return length - gaps.Bytes()
}

// ReadAt implements io.ReaderAt. It returns zeros for remote gaps; see Content.
func (c *Copy) ReadAt(p []byte, offset int64) (int, error) { return Content{Copy: c}.ReadAt(p, offset) }

// reshape reserves the space for the given length and gaps, and then calls change. If that
// succeeds, the copy has that length and those gaps.
func (c *Copy) reshape(length int64, gaps sparse.Gaps, change func() error) error {
	if length > MaxFileBytes {
		return syscall.EFBIG
	}

	growth := length - gaps.Bytes() - c.StoredBytes()
	if c.IgnoreLimit {
		c.dir.Adjust(growth)
	} else if err := c.dir.Reserve(growth); err != nil {
		return err
	}

	if err := change(); err != nil {
		c.dir.Adjust(-growth)
		if length > c.length { // Stray bytes beyond the end would show after the next extension.
			_ = c.file.Truncate(c.length)
		}
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.length, c.gaps, c.dropped = length, gaps, min(c.dropped, length)
	return nil
}

// gapsAtLength returns the gaps that the copy has after its length has been changed.
func (c *Copy) gapsAtLength(length int64) sparse.Gaps {
	if length-c.length >= int64(minHoleBytes.On(c.dir.host)) {
		return c.gaps.With(sparse.Gap{Start: c.length, End: length})
	}
	return c.gaps.Without(length, math.MaxInt64)
}

// zero overwrites a range of the staging file with zeros.
func (c *Copy) zero(start, end int64) error {
	if c.file.PunchHole(start, end-start) == nil {
		return nil
	}

	zeros := make([]byte, min(end-start, dfs.PageSizeBytes))
	for ; start < end; start += int64(len(zeros)) {
		if _, err := c.file.WriteAt(zeros[:min(int64(len(zeros)), end-start)], start); err != nil {
			return diskError(err)
		}
	}
	return nil
}

// Content is a copy together with its base. Without a Copy it is just the base, and can only be
// read. Without a Base, remote gaps read as zeros.
//
// Changes return NoSpace if the staging space or its disk is full, EFBIG beyond MaxFileBytes, and
// the errors of reading the base.
type Content struct {
	Copy *Copy
	Base io.ReaderAt
}

// ReadAt implements io.ReaderAt.
func (t Content) ReadAt(p []byte, offset int64) (int, error) {
	if t.Copy == nil {
		return t.Base.ReadAt(p, offset)
	}

	length, gaps := t.Copy.Layout()
	if offset >= length {
		return 0, io.EOF
	}

	n, err := t.Copy.file.ReadAt(p[:min(int64(len(p)), length-offset)], offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	if offset < t.Copy.Dropped() { // It may have been erased during the read.
		return 0, ErrDropped
	}

	for _, g := range gaps.Within(offset, offset+int64(n)) {
		if g.Remote && t.Base != nil {
			if err := readFull(t.Base, p[g.Start-offset:g.End-offset], g.Start); err != nil {
				return 0, err
			}
		}
	}

	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// WriteAt implements io.WriterAt. After an error, the range may hold a part of p.
func (t Content) WriteAt(p []byte, offset int64) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if err := t.limitGaps(); err != nil {
		return 0, err
	}

	c, end := t.Copy, offset+int64(len(p))
	gaps := c.gapsAtLength(max(offset, c.length)).Without(offset, end)
	err := c.reshape(max(c.length, end), gaps, func() error {
		_, err := c.file.WriteAt(p, offset)
		return diskError(err)
	})
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

// Truncate sets the length.
func (t Content) Truncate(length int64) error {
	c := t.Copy
	if length > c.length {
		if err := t.limitGaps(); err != nil {
			return err
		}
	}
	return c.reshape(length, c.gapsAtLength(length), func() error { return diskError(c.file.Truncate(length)) })
}

// Extend lengthens the copy with zeros. Unlike Truncate it reserves space for them, so that writing
// them cannot fail for lack of space.
func (t Content) Extend(length int64) error {
	c := t.Copy
	return c.reshape(length, c.gaps, func() error {
		if err := c.file.Preallocate(c.length, length-c.length); err != nil {
			return diskError(err)
		}
		return diskError(c.file.Truncate(length))
	})
}

// Zero turns the range [start, end), which must be within the copy, into a hole.
func (t Content) Zero(start, end int64) error {
	if err := t.limitGaps(); err != nil {
		return err
	}

	c := t.Copy
	return c.reshape(c.length, c.gaps.With(sparse.Gap{Start: start, End: end}), func() error {
		return c.zero(start, end)
	})
}

// Fetch stores the remote gaps before the offset end.
func (t Content) Fetch(end int64) error {
	for _, g := range t.Copy.gaps.Within(0, end) {
		if !g.Remote {
			continue
		}
		if err := t.fill(g); err != nil {
			return err
		}
	}
	return nil
}

// limitGaps makes room for the two gaps that one change can add.
func (t Content) limitGaps() error {
	for c := t.Copy; len(c.gaps)+2 > maxGaps.On(c.dir.host); {
		smallest := slices.MinFunc(c.gaps, func(a, b sparse.Gap) int { return cmp.Compare(a.Length(), b.Length()) })
		if err := t.fill(smallest); err != nil {
			return err
		}
	}
	return nil
}

// fill stores the bytes of a gap.
func (t Content) fill(g sparse.Gap) error {
	c := t.Copy
	if g.Start < c.dropped {
		return ErrDropped
	}
	return c.reshape(c.length, c.gaps.Without(g.Start, g.End), func() error {
		if !g.Remote {
			return nil
		}
		return CopyRange(diskWriter{c.file}, g.Start, t.Base, g.Start, g.End)
	})
}

// CopyRange copies the bytes [start, end) of src to dst at offset. It fails if src is too short.
func CopyRange(dst io.WriterAt, offset int64, src io.ReaderAt, start, end int64) error {
	buffer := make([]byte, max(min(end-start, dfs.PageSizeBytes), 0))
	for at := start; at < end; at += int64(len(buffer)) {
		piece := buffer[:min(int64(len(buffer)), end-at)]
		if err := readFull(src, piece, at); err != nil {
			return err
		}
		if _, err := dst.WriteAt(piece, offset+at-start); err != nil {
			return err
		}
	}
	return nil
}

func readFull(r io.ReaderAt, p []byte, offset int64) error {
	n, err := r.ReadAt(p, offset)
	switch {
	case n == len(p):
		return nil
	case errors.Is(err, io.EOF):
		return io.ErrUnexpectedEOF
	}
	return err
}

// diskWriter converts the errors of a staging file with diskError.
type diskWriter struct{ file io.WriterAt }

func (w diskWriter) WriteAt(p []byte, offset int64) (int, error) {
	n, err := w.file.WriteAt(p, offset)
	return n, diskError(err)
}

// diskError reports an error of the local disk as NoSpace. It returns nil for nil.
func diskError(err error) error {
	if err == nil {
		return nil
	}
	return dfs.Errorf(dfs.NoSpace, "stage", "", "%v", err)
}

// Record describes a Copy in a recovery record.
type Record struct {
	id      uint64
	length  int64
	gaps    sparse.Gaps
	dropped bool
}

// Record returns what Dir.Reopen needs after a crash.
func (c *Copy) Record() Record {
	length, gaps := c.Layout()
	return Record{c.file.id, length, gaps, c.Dropped() > 0 || !c.IsOnDisk()}
}

// Code encodes or decodes the record.
func (r *Record) Code(c *recovery.Codec) {
	recovery.Int(c, &r.id)
	recovery.Int(c, &r.length)
	r.gaps.Code(c)
	c.Flags(&r.dropped)
}

// Length returns the length that the copy had when the record was made.
func (r *Record) Length() int64 { return r.length }

// Reopen returns a copy of the crashed daemon, with one reference. It returns nil and no error if
// that daemon had released or preserved the copy.
//
// The crash may have interrupted a change, which the kernel will resend. A longer file is cut to
// the recorded length, so that a resent append is not applied twice. A shorter one stays as it is.
func (d *Dir) Reopen(r Record) (*Copy, error) {
	if r.dropped { // The upload or the memory that had the rest has ended with the daemon.
		return nil, ErrDropped
	}

	f, err := d.claim(r.id)
	if f == nil {
		return nil, err
	}

	info, err := d.disk.Stat(f.path)
	if err == nil && info.Size() > r.length {
		err = f.Truncate(r.length)
	}
	if err != nil {
		_ = f.Close()
		d.state.Drop(&f.slot)
		return nil, err
	}

	length := min(info.Size(), r.length)
	d.copies.Add(1)
	c := &Copy{dir: d, file: f, length: length, gaps: r.gaps.Without(length, math.MaxInt64)}
	c.references.Store(1)
	d.Adjust(c.StoredBytes())
	return c, nil
}
