package blockstore

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"unique"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
)

// recoveryReadBytes is the size of the reads of a meta file during recovery.
const recoveryReadBytes = 3640 * recordBytes // whole records, about 256 KiB

// recoverTier adds the pages that have valid records on a tier to the index, and removes backing
// files that have no valid header or records. It does not verify data; reads and the scrubber do.
// It runs once per tier, before the store serves requests. A tier whose directories cannot be
// listed is marked as failed.
func (s *Store) recoverTier(ctx context.Context, tierIndex int) error {
	t := s.tiers[tierIndex]
	subs, err := t.FS().List(t.Dir())
	if err != nil {
		return s.disk.fatalDiskError(tierIndex, err, "recover", t.Dir())
	}

	// recoverSubdir marks the existing subdirectories as durable. The previous process may have
	// been killed before it synced them, so sync their parent first.
	if err := disk.SyncDir(t.FS(), t.Dir()); err != nil {
		return s.disk.fatalDiskError(tierIndex, err, "recover", t.Dir())
	}

	for _, sub := range subs {
		if number, err := strconv.ParseUint(sub, 16, 8); err == nil && len(sub) == 2 && number >= numSubdirs {
			return dfs.Errorf(dfs.Conflict, "recover", t.Dir(), "the subdirectory %s is of an unknown layout: persist "+
				"all files with the build that wrote it, and empty the directory", sub)
		}
	}

	// The subdirectories are read concurrently, because each file takes a few small disk reads.
	readers := host.NewGroup(s.h, 0)
	for sub := range byte(numSubdirs) {
		if slices.Contains(subs, t.FS().PathBase(s.disk.subdirPath(tierIndex, sub))) {
			_ = readers.Go(s.ctx, "recover", func() error { return s.recoverSubdir(ctx, tierIndex, sub) })
		}
	}
	if err := readers.Wait(s.ctx); err != nil {
		return err
	}
	return s.findSegments(ctx, tierIndex)
}

func (s *Store) recoverSubdir(ctx context.Context, tierIndex int, sub byte) error {
	s.index.mu.Lock()
	s.disk.dirs[tierIndex].set(sub)
	s.index.mu.Unlock()

	t, dir := s.tiers[tierIndex], s.disk.subdirPath(tierIndex, sub)
	names, err := t.FS().List(dir)
	if err != nil {
		return s.disk.fatalDiskError(tierIndex, err, "recover", dir)
	}

	slices.Sort(names)
	for _, name := range names {
		if err := ctx.Err(); err != nil {
			return err
		}

		if err := s.recoverEntry(tierIndex, dir, name, names); err != nil {
			// Skip an unreadable file but leave it on disk. It may be the only copy of the data,
			// and a later start may be able to read it.
			err = s.disk.diskError(tierIndex, err, "recover", t.FS().PathJoin(dir, name))
			if !dfs.IsKind(err, dfs.Unavailable) || t.Failed() != nil {
				return err
			}
		}
	}
	return nil
}

// recoverEntry recovers the data and meta files that the directory entry name belongs to, or
// removes them if they have no valid records. names is the sorted listing of the directory. Disk
// errors are returned as they are, not as a dfs.Error.
func (s *Store) recoverEntry(tierIndex int, dir, name string, names []string) error {
	fs := s.tiers[tierIndex].FS()
	base, isMeta := strings.CutSuffix(name, metaSuffix)
	if !isMeta {
		base, isData := strings.CutSuffix(name, dataSuffix)
		if _, found := slices.BinarySearch(names, base+metaSuffix); isData && !found {
			return fs.Remove(fs.PathJoin(dir, name))
		}
		return nil
	}

	path := fs.PathJoin(dir, base)
	kept, err := s.recoverPair(tierIndex, path)
	if err != nil || kept {
		return err
	}

	for _, suffix := range []string{metaSuffix, dataSuffix} {
		if err := fs.Remove(path + suffix); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// recoverPair reads the header and page records of a meta file, and reports whether it added any
// pages to the index. It ignores a meta file whose header does not match the file's name.
func (s *Store) recoverPair(tierIndex int, path string) (kept bool, err error) {
	meta, err := s.tiers[tierIndex].FS().Open(path + metaSuffix)
	if err != nil {
		return false, err
	}
	defer func() { _ = meta.Close() }()

	var slots [recordsStart]byte
	n, err := meta.ReadAt(slots[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return false, err
	}

	h, ok := newestHeader(slots[:n])
	if !ok || s.disk.pairPath(tierIndex, h.id) != path {
		return false, nil
	}

	pages, err := s.readRecords(meta, h)
	if err != nil || len(pages) == 0 {
		return false, err
	}

	kept, duplicates := s.addRecovered(tierIndex, h, pages)
	if kept {
		s.eraseDuplicates(tierIndex, h.id, duplicates)
	}
	return kept, nil
}

// eraseDuplicates erases blocks that were also found on a faster tier.
func (s *Store) eraseDuplicates(tierIndex int, id dfs.FileVersion, duplicates []*block) {
	s.index.mu.Lock()
	f, ok := s.index.files.get(id)
	s.index.mu.Unlock()
	if !ok { // The tier has just failed.
		return
	}

	for _, b := range duplicates {
		s.disk.eraseBlock(f, b, tierIndex)
	}
}

// recoveredPage is a page with a valid record.
type recoveredPage struct {
	block     uint32
	page      int
	bytes     int64
	checksums pageChecksums
	extra     bool
}

// readRecords returns the valid page records of a meta file. It ignores records beyond the length
// in the header, which belong to an earlier, longer write attempt.
func (s *Store) readRecords(meta diskFile, h header) (pages []recoveredPage, err error) {
	perBlock := h.geometry.pagesPerBlock()
	total := int64(0)
	if h.geometry.length > 0 {
		block, page := h.geometry.locate(h.geometry.length - 1)
		total = int64(block)*int64(perBlock) + int64(page) + 1
	}

	buffer := make([]byte, min(total, recoveryReadBytes/recordBytes)*recordBytes)
	for first := int64(0); first < total; first += recoveryReadBytes / recordBytes {
		n, err := meta.ReadAt(buffer, recordsStart+first*recordBytes)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}

		for i := 0; (i+1)*recordBytes <= n && first+int64(i) < total; i++ {
			number := first + int64(i)
			p := recoveredPage{block: uint32(number / int64(perBlock)), page: int(number % int64(perBlock))}
			start, end := h.geometry.span(p.block, p.page)
			p.bytes = end - start
			p.extra = buffer[i*recordBytes+recordFlagsOffset] == recordFlags(true)

			var whole bool
			p.checksums, whole = parseRecord(h.id, start, p.bytes, buffer[i*recordBytes:(i+1)*recordBytes])
			if whole {
				pages = append(pages, p)
			}
		}

		if n < recoveryReadBytes {
			break
		}
	}
	return pages, nil
}

// addRecovered adds recovered pages to the index. If a faster tier already has one of the blocks, a
// crash interrupted a move between tiers, and the block is returned as a duplicate to erase. That
// is safe even if the faster copy is incomplete, because only persisted blocks are moved.
//
// Space is reserved even beyond the tier's capacity; the evictor corrects that later. A file counts
// as persisted only if its headers on all tiers have the persisted flag.
func (s *Store) addRecovered(tierIndex int, h header, pages []recoveredPage) (kept bool, duplicates []*block) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	if s.tiers[tierIndex].Failed() != nil {
		return true, nil // The files stay for a later start.
	}

	f, ok := s.index.files.get(h.id)
	if !ok {
		f = &file{id: h.id, geometry: h.geometry, persisted: h.persisted, pinned: h.pinned,
			pairs: make([]*filePair, len(s.config.Tiers)), dir: unique.Make(h.dir), share: s.index.shareByID(h.share)}
		s.index.files.put(f)
	}

	f.geometry.length = max(f.geometry.length, h.geometry.length)
	if !h.persisted {
		s.index.setUnpersisted(f)
	}
	f.account(0)
	s.index.considerPacking(f)

	for i := range pages {
		p := &pages[i]
		b := f.blocks.get(p.block)
		if b != nil && b.tier != tierIndex {
			duplicates = appendDuplicate(duplicates, p, f.geometry)
			continue
		}

		if b == nil {
			b = s.index.newBlock(f, p.block, tierIndex)
			s.index.linkBlock(f, b)
			b.extra = p.extra && f.persisted
			f.share.usage.insertAs(recoveredRole(b.extra), b.slot, tierIndex)
			s.Counters.RecoveredBlocks.Add(1)
		}

		b.set(f.geometry, p.page, &p.checksums, p.bytes)
		b.used += pageUsage(p.bytes)
		f.account(pageUsage(p.bytes))
		s.tiers[tierIndex].ForceReserve(pageUsage(p.bytes))
		s.index.accountExtra(f, b, pageUsage(p.bytes))
		s.index.charge(f, b, pageUsage(p.bytes))
		kept = true
	}
	return kept, duplicates
}

// appendDuplicate adds a page to the last block of duplicates, or to a new block. Pages must be
// passed in ascending order.
func appendDuplicate(duplicates []*block, p *recoveredPage, g geometry) []*block {
	if n := len(duplicates); n == 0 || duplicates[n-1].index != p.block {
		duplicates = append(duplicates, &block{index: p.block})
	}
	duplicates[len(duplicates)-1].set(g, p.page, &p.checksums, p.bytes)
	return duplicates
}
