package raftjournal

import (
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/host/disk"
)

// zeroAheadBytes is how much of a segment is zero-filled at a time, ahead of the entries. Syncing a
// write into space that was only preallocated costs a file system transaction, while overwriting
// does not. On ext4, syncing 6,000 bytes took 0.26 ms without zero-filling and 0.15 ms with it.
// See docs/design/journal.md.
const zeroAheadBytes = 512 << 10

var zeros = sync.OnceValue(func() []byte { return make([]byte, zeroAheadBytes) })

// segmentFile is a log segment that is open for writing. Its first Sync also syncs the directory,
// as raft-wal requires. It is used by one goroutine at a time.
//
// Writes to a deleted file succeed, so it checks before each write that the file still exists, and
// that the journal still has its lock. A deletion during a write is like one right after it.
//
// It zero-fills only past the written data and within the file's size. That range already reads as
// zeros, so a partial or failed fill is invisible.
type segmentFile struct {
	vfs.File
	fs   fileSystem
	meta *metaFile
	path string
	size int64

	end    int64 // end of the written data
	zeroed int64 // end of the zero-filled range

	once    sync.Once
	nameErr error
}

// newFile takes ownership of f, even on error.
func (s segmentFS) newFile(f vfs.File, path string) (*segmentFile, error) {
	info, err := f.Stat()
	if err != nil {
		_ = f.Close()
		return nil, err
	}
	return &segmentFile{File: f, fs: s.fs, meta: s.meta, path: path, size: info.Size()}, nil
}

// WriteAt implements types.WritableFile.
func (f *segmentFile) WriteAt(p []byte, off int64) (int, error) {
	if err := disk.CheckExists(f.fs.FS, f.path); err != nil {
		return 0, err
	}

	n, err := f.File.WriteAt(p, off)
	f.end = max(f.end, off+int64(n))
	return n, err
}

// zeroAhead zero-fills the next range once the entries have used up the previous one. It is only an
// optimization, so errors are ignored.
func (f *segmentFile) zeroAhead() {
	if f.end < f.zeroed {
		return
	}
	length := min(zeroAheadBytes, f.size-f.end)
	if length <= 0 {
		return
	}
	_, _ = f.File.WriteAt(zeros()[:length], f.end)
	f.zeroed = f.end + length
}

// Sync implements types.WritableFile. The file is preallocated, so syncing its data is enough.
func (f *segmentFile) Sync() error {
	f.zeroAhead()
	if err := f.SyncData(); err != nil {
		return err
	}
	// The error is sticky: the file may vanish in a crash, so no append to it may be acknowledged.
	// Repairing the log creates a new segmentFile, which retries.
	f.once.Do(func() { f.nameErr = f.syncName() })
	return f.nameErr
}

// syncName makes the file's directory entry durable, and then records that it must exist.
func (f *segmentFile) syncName() error {
	if err := f.fs.syncDir(f.fs.PathDir(f.path)); err != nil {
		return err
	}
	return f.meta.setLastSynced(f.fs.PathBase(f.path))
}
