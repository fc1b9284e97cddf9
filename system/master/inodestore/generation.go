package inodestore

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/errors/oserror"
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
)

// The Pebble driver's directory holds a lock file, numbered subdirectories with one database each
// (generations), and a CURRENT file that names the active one. Replace installs a new generation
// beside the old one, so readers never block or see a closed database. The old generation is
// removed when its last reader finishes.
//
// CURRENT is updated atomically, and only to name a complete, synced generation. The next open
// removes all others.
const (
	lockFileName    = "LOCK"
	currentName     = "CURRENT"
	firstGeneration = 1
)

// generation is a reference-counted open Pebble database. The store holds one reference until the
// database is replaced by a checkpoint. Once the count reaches 0 it never rises again, and the
// database is closed.
type generation struct {
	store    *pebbleStore
	number   uint64
	dir      string
	db       *pebble.DB
	buffer   writeBuffer
	draining atomic.Bool // a goroutine that writes buffer to db is scheduled or running
	refs     atomic.Int64
	retired  atomic.Bool // remove the directory after closing
	closed   chan error  // receives the result of closing
}

// acquire returns a reference to the current generation, which the caller must release. It never
// blocks, and retries if the generation is replaced concurrently.
func (s *pebbleStore) acquire() *generation {
	for {
		g := s.current.Load()
		if g.tryRef() {
			return g
		}
		if s.current.Load() == g {
			panic("inodestore: used after Close")
		}
	}
}

// tryRef takes a reference and reports whether it could, which fails once the generation is closed.
func (g *generation) tryRef() bool {
	for n := g.refs.Load(); n > 0; n = g.refs.Load() {
		if g.refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
	return false
}

// drainInBackground starts a goroutine that writes the contents of the write buffer to the
// database, unless such a goroutine is already pending. The goroutine takes its reference to the
// database only when it runs. Taking the reference here could deadlock: Close waits for all
// references, and a simulated host starts no goroutine during that wait.
func (g *generation) drainInBackground() {
	if !g.draining.CompareAndSwap(false, true) {
		return
	}
	g.store.h.Go("inode-store-drain", func() {
		defer g.draining.Store(false)
		if g.tryRef() {
			defer g.release()
			_ = g.buffer.drain(g.db) // The next Apply reports the error.
		}
	})
}

// release drops a reference. The last one closes the database, and removes it if it was replaced.
func (g *generation) release() {
	if g.refs.Add(-1) > 0 {
		return
	}

	err := g.db.Close()
	if g.retired.Load() {
		err = errors.Join(err, g.store.fs.RemoveAll(g.dir))
	}
	if err != nil {
		g.store.opts.Logger.Error("inode store: cannot close a database", "path", g.dir, "err", err.Error())
	}
	g.closed <- err
}

func (s *pebbleStore) generationDir(number uint64) string {
	return s.fs.PathJoin(s.dir, fmt.Sprintf("%06d", number))
}

// openCurrent opens the database that the CURRENT file names. It removes all other database
// directories first, to free the space left by a failed Replace.
func (s *pebbleStore) openCurrent() error {
	number, err := s.readCurrent()
	if err != nil {
		return err
	}

	if err := s.removeOthers(number); err != nil {
		return diskError(err, "open inode store", s.dir)
	}

	g, index, err := s.openGeneration(number, s.generationDir(number))
	if err != nil {
		return err
	}

	s.current.Store(g)
	s.applied.Store(index)
	return nil
}

// readCurrent returns the number of the current generation, or firstGeneration if CURRENT does not
// exist. A malformed file is Corrupted, because falling back could serve a replaced state.
func (s *pebbleStore) readCurrent() (uint64, error) {
	name := s.fs.PathJoin(s.dir, currentName)
	data, err := s.fs.readFile(name)
	if oserror.IsNotExist(err) {
		return firstGeneration, nil
	}
	if err != nil {
		return 0, diskError(err, "open inode store", name)
	}

	number, err := strconv.ParseUint(strings.TrimSpace(string(data)), 10, 64)
	if err != nil || number < firstGeneration {
		return 0, corruptedError("open inode store", name, "it does not name a database")
	}
	return number, nil
}

// removeOthers removes all numbered database directories except the one numbered keep. It ignores
// non-numeric names.
func (s *pebbleStore) removeOthers(keep uint64) error {
	names, err := s.fs.List(s.dir)
	if err != nil {
		return err
	}

	for _, name := range names {
		number, err := strconv.ParseUint(name, 10, 64)
		if err != nil || number == keep {
			continue
		}
		if err := s.fs.RemoveAll(s.fs.PathJoin(s.dir, name)); err != nil {
			return err
		}
	}
	return nil
}

// openGeneration opens a database and returns it, with one reference, and its applied index.
func (s *pebbleStore) openGeneration(number uint64, dir string) (g *generation, index uint64, err error) {
	defer func() { // Pebble can panic on a corrupted table or manifest.
		if r := recover(); r != nil {
			err = corruptedError("open inode store", dir, r)
		}
	}()

	db, err := pebble.Open(dir, s.health.watch(s.opts.pebble(markerFS{s.fs}, s.block)))
	if err != nil {
		return nil, 0, openError(err, dir)
	}

	index, err = readApplied(db, nil)
	if err != nil {
		return nil, 0, errors.Join(openError(err, dir), db.Close())
	}

	g = &generation{store: s, number: number, dir: dir, db: db, closed: make(chan error, 1)}
	g.refs.Store(1)
	return g, index, nil
}

// Replace implements Store. It moves the checkpoint into a new numbered directory, opens the
// database there, and then switches to it. Readers of the old database continue undisturbed. After
// an error the old database stays current, and the next Replace or open removes the leftovers.
func (s *pebbleStore) Replace(dir string) error {
	old := s.current.Load()
	if err := s.repairCurrent(old.number); err != nil {
		return diskError(err, "replace inode store", s.dir)
	}

	number := old.number + 1
	next := s.generationDir(number)
	if _, err := s.fs.Stat(dir); err != nil {
		return diskError(err, "replace inode store", dir)
	}
	if err := s.fs.RemoveAll(next); err != nil && !oserror.IsNotExist(err) { // left by a failed Replace
		return diskError(err, "replace inode store", next)
	}
	if err := s.moveCheckpoint(dir, next); err != nil {
		return diskError(err, "replace inode store", dir)
	}

	g, index, err := s.openGeneration(number, next)
	if err != nil {
		return dfs.Wrap(err, "replace inode store", dir)
	}

	if err := s.makeCurrent(number); err != nil {
		s.currentDirty.Store(true)
		_ = s.repairCurrent(old.number) // If this fails too, the next Flush or Replace retries.
		return errors.Join(diskError(err, "replace inode store", s.dir), g.db.Close())
	}

	s.current.Store(g)
	// A reader notes the cache's version before it acquires a database. Clearing the cache advances
	// the version, so a reader of the old database cannot add its result to the cache afterwards.
	s.cache.clear()
	s.applied.Store(index)
	old.retired.Store(true)
	old.release()
	return nil
}

// moveCheckpoint renames a checkpoint, or copies it if the journal is on another file system.
func (s *pebbleStore) moveCheckpoint(from, to string) error {
	if err := s.fs.Rename(from, to); !errors.Is(err, syscall.EXDEV) {
		return err
	}

	names, err := s.fs.List(from)
	if err != nil {
		return err
	}
	if err := s.fs.makeDir(to); err != nil {
		return err
	}

	for _, name := range names {
		if err := vfs.Copy(s.fs, s.fs.PathJoin(from, name), s.fs.PathJoin(to, name)); err != nil {
			return err
		}
	}
	return errors.Join(s.fs.syncDir(to), s.fs.RemoveAll(from))
}

// repairCurrent rewrites the CURRENT file to name the open database, if a failed Replace may have
// left it naming the replacement database. Until the rewrite succeeds, a restart might open the
// replacement. Meanwhile the replacement's directory must not be removed, and FlushedIndex must
// return 0.
func (s *pebbleStore) repairCurrent(present uint64) error {
	s.currentMu.Lock()
	defer s.currentMu.Unlock()
	if !s.currentDirty.Load() {
		return nil
	}
	if err := s.makeCurrent(present); err != nil {
		return err
	}
	s.currentDirty.Store(false)
	return nil
}

// makeCurrent durably updates CURRENT. After an error the file names either the old generation or
// this one.
func (s *pebbleStore) makeCurrent(number uint64) error {
	name := s.fs.PathJoin(s.dir, currentName)
	if err := s.fs.syncDir(s.dir); err != nil { // Make the generation's directory entry durable first.
		return err
	}
	if err := s.fs.writeFile(name+".new", fmt.Appendf(nil, "%d\n", number)); err != nil {
		return err
	}
	if err := s.fs.Rename(name+".new", name); err != nil {
		return err
	}
	return s.fs.syncDir(s.dir)
}
