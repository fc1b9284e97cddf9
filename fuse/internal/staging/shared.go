package staging

import (
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/forebay/forebay/system/host/disk"
)

// A mount of a store keeps its cache and its staging files on one disk, where staging comes first.
// A write that finds the disk full gets its space from the cache. But another program can take that
// space too, as fast as it is freed. The bytes then stay in memory until they have been uploaded.

const (
	// DefaultMemoryBytes is how much a mount stages in memory at most.
	DefaultMemoryBytes = 256 << 20
	// yieldBytes is the least that the cache is asked for, so that few writes wait for eviction.
	yieldBytes = 8 << 20
	// pageBytes is the unit in which a staging file is held in memory.
	pageBytes = 64 << 10
)

// sharedDisk has the sources of space for a Dir whose disk is full.
type sharedDisk struct {
	yield       func(bytes int64)
	limitBytes  int64
	memoryBytes atomic.Int64
}

// ShareDisk makes writes to a full disk call yield, which evicts cached data until the given bytes
// are free. If that does not help, they use up to memoryBytes of memory, which a crash of the
// daemon loses. ShareDisk must be called before any other method.
func (d *Dir) ShareDisk(yield func(bytes int64), memoryBytes int64) {
	d.shared = &sharedDisk{yield: yield, limitBytes: memoryBytes}
}

// withSpace calls do, which needs the given bytes. If the disk is full, it has the cache yield and
// calls do again. s may be nil.
func (s *sharedDisk) withSpace(bytes int64, do func() error) error {
	err := do()
	if s == nil || !disk.IsFull(err) {
		return err
	}

	s.yield(bytes + yieldBytes)
	return do()
}

// wrap returns a file that uses the sources of s, which may be nil.
func (s *sharedDisk) wrap(f disk.ScratchFile) disk.ScratchFile {
	if s == nil {
		return f
	}
	return &overflowFile{ScratchFile: f, shared: s}
}

// isOnDisk reports whether no part of f is in memory.
func (f *file) isOnDisk() bool {
	o, ok := f.ScratchFile.(*overflowFile)
	if !ok {
		return true
	}

	o.mu.RLock()
	defer o.mu.RUnlock()
	return len(o.pages) == 0
}

// moveToDisk writes the parts of f that are in memory to the disk.
func (f *file) moveToDisk() error {
	if o, ok := f.ScratchFile.(*overflowFile); ok {
		return o.moveToDisk()
	}
	return nil
}

// overflowFile keeps the pages in memory that its disk has no room for. Such a page replaces its
// whole range of the file on the disk, which still has the right length.
//
// The caller serializes changes. Reads may run at any time.
type overflowFile struct {
	disk.ScratchFile
	shared *sharedDisk

	mu    sync.RWMutex     // held to change pages, and by readers
	pages map[int64][]byte // by offset
}

// overlapping calls visit with each part of a page that is in [start, end), and with the part's
// offset.
func (f *overflowFile) overlapping(start, end int64, visit func(part []byte, offset int64)) {
	for at := start - start%pageBytes; at < end && len(f.pages) > 0; at += pageBytes {
		if page := f.pages[at]; page != nil {
			from := max(start, at)
			visit(page[from-at:min(end-at, pageBytes)], from)
		}
	}
}

// ReadAt implements io.ReaderAt.
func (f *overflowFile) ReadAt(p []byte, offset int64) (int, error) {
	f.mu.RLock()
	defer f.mu.RUnlock()

	n, err := f.ScratchFile.ReadAt(p, offset)
	f.overlapping(offset, offset+int64(n), func(part []byte, at int64) { copy(p[at-offset:], part) })
	return n, err
}

// WriteAt implements io.WriterAt.
func (f *overflowFile) WriteAt(p []byte, offset int64) (int, error) {
	end := offset + int64(len(p))
	err := f.shared.withSpace(int64(len(p)), func() error {
		_, err := f.ScratchFile.WriteAt(p, offset)
		return err
	})

	f.mu.Lock()
	defer f.mu.Unlock()

	if disk.IsFull(err) {
		err = f.addPages(offset, end, err)
	}
	if err != nil {
		return 0, err
	}

	f.overlapping(offset, end, func(part []byte, at int64) { copy(part, p[at-offset:]) })
	return len(p), nil
}

// addPages moves the range [start, end) into memory, and extends the file to its end. It returns
// full if the memory is used up. The caller must hold mu.
func (f *overflowFile) addPages(start, end int64, full error) error {
	if f.pages == nil {
		f.pages = map[int64][]byte{}
	}

	for at := start - start%pageBytes; at < end; at += pageBytes {
		if f.pages[at] != nil {
			continue
		}

		page := make([]byte, pageBytes)
		if _, err := f.ScratchFile.ReadAt(page, at); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if f.shared.memoryBytes.Add(pageBytes) > f.shared.limitBytes {
			f.shared.memoryBytes.Add(-pageBytes)
			return full
		}
		f.pages[at] = page
	}

	_, err := f.ScratchFile.ReadAt(make([]byte, 1), end-1)
	if errors.Is(err, io.EOF) {
		return f.ScratchFile.Truncate(end)
	}
	return err
}

// erase zeros the range [start, end) in memory, and frees the pages within it. The caller must hold
// mu.
func (f *overflowFile) erase(start, end int64) {
	maps.DeleteFunc(f.pages, func(at int64, page []byte) bool {
		if start <= at && at+pageBytes <= end {
			f.shared.memoryBytes.Add(-pageBytes)
			return true
		}
		if start < at+pageBytes && at < end {
			clear(page[max(start-at, 0):min(end-at, pageBytes)])
		}
		return false
	})
}

// Truncate implements disk.ScratchFile.
func (f *overflowFile) Truncate(length int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	err := f.ScratchFile.Truncate(length)
	if err == nil {
		f.erase(length, MaxFileBytes)
	}
	return err
}

// PunchHole implements disk.HolePuncher.
func (f *overflowFile) PunchHole(offset, length int64) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	err := f.ScratchFile.PunchHole(offset, length)
	if err == nil {
		f.erase(offset, offset+length)
	}
	return err
}

// Preallocate implements disk.ScratchFile.
func (f *overflowFile) Preallocate(offset, length int64) error {
	return f.shared.withSpace(length, func() error { return f.ScratchFile.Preallocate(offset, length) })
}

// Close implements io.Closer.
func (f *overflowFile) Close() error {
	f.mu.Lock()
	f.erase(0, MaxFileBytes)
	f.mu.Unlock()
	return f.ScratchFile.Close()
}

func (f *overflowFile) moveToDisk() error {
	f.mu.Lock()
	defer f.mu.Unlock()

	onDisk := make([]byte, pageBytes)
	for _, at := range slices.Sorted(maps.Keys(f.pages)) {
		length, err := f.ScratchFile.ReadAt(onDisk, at) // The last page can extend beyond the file.
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}

		err = f.shared.withSpace(pageBytes, func() error {
			_, err := f.ScratchFile.WriteAt(f.pages[at][:length], at)
			return err
		})
		if err != nil {
			return err
		}
	}

	f.erase(0, MaxFileBytes)
	return nil
}
