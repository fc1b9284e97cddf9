package blockstore

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
)

// diskFile is the data file or the meta file of a pair.
type diskFile = vfs.File

// dirSet is a bitmap of a tier's 256 subdirectories. A bit is set once the subdirectory exists
// durably.
type dirSet [4]uint64

func (d *dirSet) has(i byte) bool { return d[i>>6]&(1<<(i&63)) != 0 }

func (d *dirSet) set(i byte) { d[i>>6] |= 1 << (i & 63) }

// subdir returns the subdirectory of a file. Consecutive inodes map to different subdirectories.
func subdir(id dfs.FileVersion) byte { return byte(id.Inode ^ id.Inode>>8) }

// subdirPath returns the path of one of a tier's subdirectories.
func (s *Store) subdirPath(tierIndex int, sub byte) string {
	t := s.tiers[tierIndex]
	return t.FS().PathJoin(t.Dir(), fmt.Sprintf("%02x", sub))
}

// pairPath returns the path of a pair without its suffix. Relative to the tier's directory it is
// "%02x/%016x-%08x" of subdirectory, inode and version.
func (s *Store) pairPath(tierIndex int, id dfs.FileVersion) string {
	var number [8]byte
	name := append(hex.AppendEncode(make([]byte, 0, 32), []byte{subdir(id)}), '/')
	name = append(hex.AppendEncode(name, binary.BigEndian.AppendUint64(number[:0], uint64(id.Inode))), '-')
	name = hex.AppendEncode(name, binary.BigEndian.AppendUint32(number[:0], id.Version))
	t := s.tiers[tierIndex]
	return t.FS().PathJoin(t.Dir(), string(name))
}

const (
	dataSuffix = ".data"
	metaSuffix = ".meta"
)

// acquirePair opens or creates the pair of f on a tier and keeps it open until releasePair. The
// caller must hold a reference to the pair or to one of its blocks, so that it is not removed. ctx
// bounds the wait for the file's lock.
func (s *Store) acquirePair(ctx context.Context, f *file, tierIndex int) (*filePair, error) {
	if b := s.acquireOpenPair(f, tierIndex); b != nil {
		return b, nil
	}
	if err := s.lockFile(ctx, f); err != nil {
		return nil, dfs.Wrap(err, "open backing file", f.id.String())
	}
	defer s.unlockFile(f)
	if b := s.acquireOpenPair(f, tierIndex); b != nil {
		return b, nil
	}
	data, meta, sequence, err := s.openPair(f, tierIndex)
	if err != nil {
		return nil, s.diskError(tierIndex, err, "open backing file", s.pairPath(tierIndex, f.id))
	}
	s.mu.Lock()
	b := s.pairFor(f, tierIndex)
	b.data, b.meta, b.users, b.recent = data, meta, b.users+1, true
	b.sequence = max(b.sequence, sequence)
	s.open = append(s.open, b)
	idle := s.trimOpenPairs()
	s.mu.Unlock()
	closeAll(idle)
	return b, nil
}

// acquireOpenPair is the allocation-free fast path of acquirePair. It returns nil if the pair is
// not open.
func (s *Store) acquireOpenPair(f *file, tierIndex int) *filePair {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := f.pairs[tierIndex]
	if b == nil || b.data == nil {
		return nil
	}
	b.users++
	b.recent = true
	return b
}

// pairFor returns the in-memory state of a pair, creating it if needed. The caller must hold mu.
func (s *Store) pairFor(f *file, tierIndex int) *filePair {
	if f.pairs[tierIndex] == nil {
		f.pairs[tierIndex] = &filePair{file: f, tier: tierIndex}
	}
	return f.pairs[tierIndex]
}

// releasePair undoes acquirePair. The last user closes the files if the pair was removed or the
// store was closed.
func (s *Store) releasePair(b *filePair) {
	s.mu.Lock()
	b.users--
	var idle []diskFile
	if b.dropped || s.closed {
		idle = b.detachIfIdle()
	}
	s.mu.Unlock()
	closeAll(idle)
}

// trimOpenPairs uses the CLOCK algorithm to reduce the number of open pairs to the limit. Pairs in
// use stay open even beyond the limit. The caller must hold mu, and must close the returned files
// after releasing it.
func (s *Store) trimOpenPairs() (idle []diskFile) {
	for steps := 2 * len(s.open); len(s.open) > s.config.MaxOpenFiles && steps > 0; steps-- {
		if s.hand >= len(s.open) {
			s.hand = 0
		}
		b := s.open[s.hand]
		switch {
		case b.data == nil: // already closed
		case b.users > 0:
			s.hand++
			continue
		case b.recent && !b.dropped:
			b.recent = false
			s.hand++
			continue
		default:
			idle = append(idle, b.detachIfIdle()...)
		}
		last := len(s.open) - 1
		s.open[s.hand] = s.open[last]
		s.open[last] = nil
		s.open = s.open[:last]
	}
	return idle
}

// detachIfIdle detaches and returns the pair's open files if they are not in use. The caller must
// hold mu.
func (b *filePair) detachIfIdle() (files []diskFile) {
	if b.users == 0 && b.data != nil {
		files = []diskFile{b.data, b.meta}
		b.data, b.meta = nil, nil
	}
	return files
}

// closeAll closes files. It may block, so the caller must not hold mu.
func closeAll(files []diskFile) {
	for _, f := range files {
		_ = f.Close() // Data that must be durable was already synced.
	}
}

// openPair opens or creates the two files of a pair. The caller must hold file.lock.
func (s *Store) openPair(f *file, tierIndex int) (data, meta diskFile, sequence uint64, err error) {
	fs := s.tiers[tierIndex].FS()
	if err := s.makeDir(tierIndex, subdir(f.id)); err != nil {
		return nil, nil, 0, err
	}
	name := s.pairPath(tierIndex, f.id)
	if meta, err = fs.OpenReadWrite(name+metaSuffix, vfs.WriteCategoryUnspecified); err != nil {
		return nil, nil, 0, err
	}
	if data, err = fs.OpenReadWrite(name+dataSuffix, vfs.WriteCategoryUnspecified); err != nil {
		_ = meta.Close()
		return nil, nil, 0, err
	}
	sequence, err = s.initHeader(f, meta)
	if err != nil {
		_ = meta.Close()
		_ = data.Close()
		return nil, nil, 0, err
	}
	return data, meta, sequence, nil
}

// slotBuffers holds buffers for reading the header slots.
var slotBuffers = sync.Pool{New: func() any { return new([recordsStart]byte) }}

// initHeader returns the sequence number of the meta file's header, first writing a header if there
// is none. It does not sync; recovery discards a pair without a header.
func (s *Store) initHeader(f *file, meta diskFile) (uint64, error) {
	slots := slotBuffers.Get().(*[recordsStart]byte)
	defer slotBuffers.Put(slots)
	n, _ := meta.ReadAt(slots[:], 0) // A short or failed read counts as no header.
	if h, ok := newestHeader(slots[:n]); ok && h.id == f.id {
		return h.sequence, nil
	}
	s.mu.Lock()
	h := s.currentHeader(f)
	s.mu.Unlock()
	h.sequence = 1
	_, err := meta.WriteAt(h.encode(), slotOffset(h.sequence))
	return 1, err
}

// slotOffset returns the offset of the header with the given sequence number. The slots alternate,
// so the newest header is never overwritten.
func slotOffset(sequence uint64) int64 { return int64(sequence%2) * slotBytes }

// currentHeader returns a header with f's current state. The caller must hold mu.
func (s *Store) currentHeader(f *file) header {
	return header{id: f.id, geometry: f.geometry, persisted: f.persisted, pinned: f.pinned}
}

// writeHeader updates the header of an open pair. If persisted is true, the header is marked
// persisted even though the file is not yet; Commit sets the in-memory flag only after it succeeds.
func (s *Store) writeHeader(ctx context.Context, b *filePair, persisted bool) error {
	if err := s.lockFile(ctx, b.file); err != nil {
		return dfs.Wrap(err, "write header", b.file.id.String()) // not a disk error
	}
	defer s.unlockFile(b.file)
	s.mu.Lock()
	b.sequence++
	h := s.currentHeader(b.file)
	h.sequence = b.sequence
	h.persisted = h.persisted || persisted
	meta := b.meta
	s.mu.Unlock()
	_, err := meta.WriteAt(h.encode(), slotOffset(h.sequence))
	return err
}
