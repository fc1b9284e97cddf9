package blockstore

import (
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/tier"
)

// diskError converts an I/O error on one file to a dfs.Error and updates the tier's health. EROFS
// makes the tier read-only, and errors in too many files fail it (see tier.Tier.RecordFileError). A
// full disk or a lack of descriptors does not affect the tier. The caller must not hold mu.
func (s *Store) diskError(tierIndex int, err error, op, path string) error {
	converted := tier.Convert(err, op, path)
	switch dfs.KindOf(converted) {
	case dfs.ReadOnly:
		if t := s.tiers[tierIndex]; t.SetReadOnly(converted) {
			s.log.Error("a tier is read-only until restart; blocks freed in the meantime will reappear after the restart",
				"tier", t.Name(), "directory", t.Dir(), "error", converted)
		}
	case dfs.Unavailable:
		pair := strings.TrimSuffix(strings.TrimSuffix(path, dataSuffix), metaSuffix)
		if t := s.tiers[tierIndex]; t.RecordFileError(s.h.Now(), pair) {
			s.failTier(tierIndex, converted)
		} else if t.Failed() == nil {
			s.log.Warn("I/O error in a cache file", "tier", t.Name(), "error", converted)
		}
	}
	return converted
}

// fatalDiskError is like diskError but fails the tier on the first I/O error. It is used when an
// erase fails, since stale data would reappear after a restart, and when a directory cannot be
// listed.
func (s *Store) fatalDiskError(tierIndex int, err error, op, path string) error {
	converted := s.diskError(tierIndex, err, op, path)
	if dfs.IsKind(converted, dfs.Unavailable) {
		s.failTier(tierIndex, converted)
	}
	return converted
}

// failTier takes a tier out of service, dropping its blocks and reporting them as removed.
// Referenced blocks are reclaimed by their last reader, and busy blocks by the owner of the marker.
// Concurrent writes fail or use another tier. The caller must not hold mu.
func (s *Store) failTier(tierIndex int, cause error) {
	t := s.tiers[tierIndex]
	if !t.Fail(cause) {
		return
	}
	s.log.Error("a tier failed and is out of service until restart; its data will be fetched again", "tier", t.Name(), "directory", t.Dir(), "error", cause)
	s.mu.Lock()
	var idle []blockHandle
	for _, f := range s.allFiles() {
		for _, index := range f.indexes() {
			b := f.blocks.get(index)
			switch {
			case b.tier != tierIndex:
			case f.busy[index] != nil: // The marker's owner reclaims the block.
				s.unlinkBlock(f, b)
			case s.dropBlock(f, b):
				idle = append(idle, blockHandle{f, b})
			}
		}
	}
	s.mu.Unlock()
	for _, x := range idle {
		s.reclaimBlock(x.file, x.block)
	}
}

// makeDir durably creates one of a tier's subdirectories unless it is known to exist. Concurrent
// calls are harmless.
func (s *Store) makeDir(tierIndex int, sub byte) error {
	s.mu.Lock()
	known := s.dirs[tierIndex].has(sub)
	s.mu.Unlock()
	if known {
		return nil
	}
	fs := s.tiers[tierIndex].FS()
	if err := fs.MkdirAll(s.subdirPath(tierIndex, sub), 0o755); err != nil {
		return err
	}
	if err := syncDir(fs, s.tiers[tierIndex].Dir()); err != nil {
		return err
	}
	s.mu.Lock()
	s.dirs[tierIndex].set(sub)
	s.mu.Unlock()
	return nil
}

// syncDir makes a directory's entries durable.
func syncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	err = d.Sync()
	if closeErr := d.Close(); err == nil {
		err = closeErr
	}
	return err
}
