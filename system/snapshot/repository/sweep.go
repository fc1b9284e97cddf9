package repository

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/ufs"
)

// Limits of a sweep, which then needs about 150 MB. With more than maxMarks objects in use, it
// reads the manifests several times.
const (
	maxMarks   = 4 << 20
	maxVisited = 1 << 20
	shards     = 256 // by the first byte of a name
	opSweep    = "prune"
)

// Sweep removes the chunks and copies that no descriptor refers to, and then the
// repository if it is empty. It returns their number. It removes nothing if a descriptor or
// manifest is unreadable, and returns Conflict if a snapshot is being created.
func (r *Repository) Sweep(ctx context.Context) (removed int64, err error) {
	return r.sweep(ctx, maxMarks)
}

func (r *Repository) sweep(ctx context.Context, markLimit int) (int64, error) {
	if _, err := ufs.StatAs(ctx, r.Store, r.Dir, true); IsMissing(err) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}

	s := &sweeper{
		Repository: r, markLimit: markLimit,
		lock: r.newLock(sweepLock, r.Host.Rand().Uint64(), new(LockState)),
	}
	err := s.run(ctx)
	s.lock.Release(ctx)

	if err == nil && !s.inUse {
		r.removeIfEmpty(ctx, r.path(locksDir))
		r.removeIfEmpty(ctx, r.Dir)
	}
	return s.removed, err
}

// removeIfEmpty removes an empty directory. One that remains does no harm.
func (r *Repository) removeIfEmpty(ctx context.Context, dir string) {
	if e, err := ufs.StatAs(ctx, r.Store, dir, true); err == nil && e.Dir {
		_ = r.Store.Remove(ctx, dir)
	}
}

// sweeper marks and sweeps a range of shards at a time.
type sweeper struct {
	*Repository
	lock      *Lock
	markLimit int
	removed   int64
	inUse     bool

	first   int                   // shard
	marks   []map[uint64]struct{} // hashes of names, from shard first on; a collision only keeps garbage
	marked  int
	visited map[[sha256.Size]byte]bool
}

func (s *sweeper) run(ctx context.Context) error {
	if err := s.lock.Renew(ctx); err != nil {
		return err
	}

	if contended, err := s.lock.Contended(ctx); err != nil {
		return err
	} else if contended {
		return dfs.Errorf(dfs.Conflict, opSweep, s.Dir,
			"a dataset snapshot is being created there, or was interrupted less than %v ago: try again later",
			LockLifetime)
	}

	return s.lock.Hold(ctx, func() error {
		for ; s.first < shards; s.first += len(s.marks) {
			if err := s.markAll(ctx); err != nil {
				return err
			}
			if err := s.removeUnmarked(ctx, "copies"); err != nil {
				return err
			}
			if err := s.removeUnmarked(ctx, "chunks"); err != nil {
				return err
			}
		}

		s.removeEmptyDirectories(ctx)
		return nil
	})
}

func (s *sweeper) markAll(ctx context.Context) error {
	s.marked = 0
	s.visited = map[[sha256.Size]byte]bool{}
	s.marks = make([]map[uint64]struct{}, shards-s.first)
	for i := range s.marks {
		s.marks[i] = map[uint64]struct{}{}
	}

	for stored, err := range s.Descriptors(ctx, "") {
		if err != nil {
			return err
		}
		if err := s.markStored(ctx, stored); err != nil {
			return err
		}
	}
	return nil
}

func (s *sweeper) markStored(ctx context.Context, stored *proto.StoredSnapshot) error {
	if stored.Damage != "" {
		return dfs.Errorf(dfs.Corrupted, opSweep, "", "%s", stored.Damage)
	}

	err := s.markChunks(ctx, stored.Snapshot.Source.Root)
	if IsDamage(err) {
		return dfs.Errorf(dfs.Corrupted, opSweep, s.Dir,
			"the manifest of %q is damaged, so it is unknown what it uses: remove that snapshot first (%v)",
			stored.Snapshot.Name, err)
	}
	return err
}

// markChunks marks chunks and everything below them.
func (s *sweeper) markChunks(ctx context.Context, refs ...*proto.ManifestRef) error {
	s.inUse = true
	for group := range slices.Chunk(refs, concurrency) {
		chunks := make([]*manifest.Chunk, len(group))
		err := ForEach(ctx, s.Host, len(group), func(i int) (err error) {
			if !s.visited[[sha256.Size]byte(group[i].Digest)] {
				chunks[i], err = s.Chunk(ctx, group[i])
			}
			return err
		})

		for _, c := range chunks {
			if err == nil && c != nil {
				err = s.markChunk(ctx, c)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *sweeper) markChunk(ctx context.Context, c *manifest.Chunk) error {
	if len(s.visited) == maxVisited {
		clear(s.visited)
	}
	s.visited[[sha256.Size]byte(c.Ref().Digest)] = true

	s.mark(c.Ref().Digest)
	for i := 0; c.IsLeaf() && i < c.Len(); i++ {
		if name := c.Entry(i).Copy; len(name) > 0 {
			s.mark(name)
		}
	}

	for s.marked > s.markLimit && len(s.marks) > 1 { // Leave the last shard to a later pass.
		last := len(s.marks) - 1
		s.marked -= len(s.marks[last])
		s.marks = slices.Delete(s.marks, last, last+1)
	}
	if s.marked > maxMarks {
		return dfs.Errorf(dfs.UnsupportedFeature, opSweep, s.Dir, "it has too many objects: remove some snapshots")
	}
	return s.markChunks(ctx, c.Children()...)
}

// shardOf returns the marks of a name's shard, or nil if that belongs to another pass.
func (s *sweeper) shardOf(name []byte) map[uint64]struct{} {
	if i := int(name[0]) - s.first; i >= 0 && i < len(s.marks) {
		return s.marks[i]
	}
	return nil
}

func (s *sweeper) mark(name []byte) {
	if shard := s.shardOf(name); shard != nil {
		before := len(shard)
		shard[xxhash.Sum64(name)] = struct{}{}
		s.marked += len(shard) - before
	}
}

var (
	objectKey = regexp.MustCompile(`^[0-9a-f]{2}/[0-9a-f]{64}$`)
	shardName = regexp.MustCompile(`^[0-9a-f]{2}$`)
)

func (s *sweeper) removeUnmarked(ctx context.Context, dir string) error {
	var garbage []string
	err := s.list(ctx, dir, fmt.Sprintf("%02x", s.first), func(key string) (err error) {
		if !objectKey.MatchString(key) || key[:2] != key[3:5] {
			return nil // It is another program's.
		}

		name, _ := hex.DecodeString(key[3:]) // The pattern has matched.
		shard := s.shardOf(name)
		if shard == nil {
			return errStopped
		}

		if _, used := shard[xxhash.Sum64(name)]; !used {
			garbage = append(garbage, s.path(dir+"/"+key))
		}
		if len(garbage) == ufs.RemoveBatchFiles {
			err = s.removeFiles(ctx, garbage)
			garbage = nil
		}
		return err
	})
	if err != nil && !errors.Is(err, errStopped) {
		return err
	}
	return s.removeFiles(ctx, garbage)
}

// removeFiles removes files, but only during a time in which the lock cannot expire.
func (s *sweeper) removeFiles(ctx context.Context, paths []string) error {
	if err := s.pace(ctx, 0, int64(len(paths))); err != nil {
		return err
	}

	ctx, cancel := s.Host.WithTimeout(ctx, lockTrust-renewInterval)
	defer cancel()

	if lost, err := s.lock.renewAfter(ctx, renewInterval); err != nil {
		return err
	} else if lost {
		return dfs.Errorf(dfs.Unavailable, opSweep, s.Dir, "the repository's lock has expired: retry")
	}

	if err := ufs.RemoveFiles(ctx, s.Store, ufs.RemovalsOf(paths...)); err != nil {
		return err
	}
	s.removed += int64(len(paths))
	return nil
}

// removeEmptyDirectories removes the directories that a file system keeps after their last file.
func (s *sweeper) removeEmptyDirectories(ctx context.Context) {
	if ufs.Supports[ufs.KeyLister](s.Store) {
		return
	}

	s.removeIfEmpty(ctx, s.path(descriptorsDir))
	for _, dir := range []string{"chunks", "copies"} {
		for e, err := range s.Store.List(ctx, s.path(dir), "") {
			if err == nil && e.Dir && !s.inUse && shardName.MatchString(e.Name) {
				s.removeIfEmpty(ctx, s.path(dir+"/"+e.Name))
			}
		}
		s.removeIfEmpty(ctx, s.path(dir))
	}
}
