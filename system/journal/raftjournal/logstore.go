package raftjournal

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// logStore wraps raft-wal. It adds recovery from failed writes, checksum verification, a cache of
// recent entries, and tracking of Raft's internal entries. It is safe for concurrent use.
//
// After a failed write, neither the disk contents above last nor raft-wal's in-memory state can be
// trusted. Before the next write, the log is therefore closed, repaired (see repairTail), reopened
// and truncated to last.
//
// Deletions are atomic: a failed one is rolled back, because Raft assumes that the entries still
// exist and would retry reading them forever.
//
// The lock order is writeMu, walMu, metaFile.mu. Readers take only walMu, so a sync does not block
// them.
type logStore struct {
	host          host.Host
	fs            fileSystem
	dir           string
	segmentBytes  int
	logger        hclog.Logger
	meta          *metaFile
	snapshotIndex func() uint64 // returns the newest snapshot's index; may be nil
	cache         logCache
	internal      internalEntries
	appended      atomic.Int64 // bytes of entries appended since Open
	failure       atomic.Pointer[error]

	writeMu    sync.Mutex // serializes StoreLogs and DeleteRange
	writeErr   error      // why the last write or repair failed, or nil
	repairedAt time.Time  // when the last repair began
	last       uint64
	// undo is the segment list from before a failed deletion. It is kept until a repair restores
	// it.
	undo *types.PersistentState

	walMu sync.RWMutex // guards wal, which reopen replaces
	wal   *wal.WAL
}

var _ raft.LogStore = (*logStore)(nil)

// repairInterval is the minimum time between repairs. A repair reads a whole segment from the
// failing disk, and precedes every write after a failure. Such writes are frequent: the only member
// of a cluster starts an election, and so writes, several times per second.
const repairInterval = 250 * time.Millisecond

// openLog opens or creates the log in dir.
func openLog(h host.Host, fs fileSystem, dir string, segmentBytes int, logger hclog.Logger) (*logStore, error) {
	s := &logStore{host: h, fs: fs, dir: dir, segmentBytes: segmentBytes, logger: logger, meta: &metaFile{fs: fs}}
	s.cache.limit = cacheBytes
	if err := fs.MkdirAll(dir, 0o755); err != nil {
		return nil, diskError(err, "open log", dir)
	}
	if err := fs.syncDir(fs.PathDir(dir)); err != nil {
		return nil, diskError(err, "open log", dir)
	}
	if err := s.open(noLimit); err != nil {
		return nil, errors.Join(openLogError(err, dir), s.meta.Close())
	}
	return s, nil
}

// openLogError classifies an error from opening raft-wal. Anything other than a full disk or
// missing permissions is treated as corruption.
func openLogError(err error, dir string) error {
	if dfs.IsKind(diskError(err, "", ""), dfs.NoSpace) || strings.Contains(err.Error(), "permission denied") {
		return diskError(err, "open log", dir)
	}
	return corruptedError("open log", dir, "%v", err)
}

// open discards the entries above keep from the last segment, opens raft-wal, and sets s.last.
func (s *logStore) open(keep uint64) error {
	if err := s.repairTail(keep); err != nil {
		return err
	}

	w, err := wal.Open(s.dir, wal.WithMetaStore(sharedMeta{s.meta}), wal.WithLogger(s.logger),
		wal.WithSegmentSize(s.segmentBytes),
		wal.WithSegmentFiler(segment.NewFiler(s.dir, segmentFS{s.fs, s.meta})))
	if err != nil {
		return err
	}

	s.last, err = w.LastIndex()
	if err != nil {
		return errors.Join(err, w.Close())
	}

	s.wal = w
	return nil
}

// repair reopens the log if the last write failed. Within repairInterval of the previous attempt,
// it returns the previous error instead. s.writeMu must be held.
func (s *logStore) repair() error {
	if s.writeErr == nil {
		return nil
	}

	// raft-wal returns ErrSealed, instead of the real cause, after it has failed to start a new
	// segment. Repair without the usual delay in that case, to find the cause. This cannot loop,
	// because ErrSealed occurs only after a successful append.
	now := s.host.Now()
	if !errors.Is(s.writeErr, wal.ErrSealed) && now.Sub(s.repairedAt) < repairInterval {
		return s.writeErr
	}

	s.repairedAt = now
	s.writeErr = s.reopen()
	return s.writeErr
}

// reopen closes and reopens the log, truncating it to the last acknowledged entry. It can be
// repeated after a failure at any step. Readers are blocked while it reads one segment.
func (s *logStore) reopen() error {
	s.walMu.Lock()
	defer s.walMu.Unlock()

	if s.wal != nil {
		w := s.wal
		s.wal = nil // The WAL is unusable even if Close fails.
		if err := w.Close(); err != nil {
			return err
		}
	}

	if err := s.undoDeletion(); err != nil {
		return err
	}

	acknowledged := s.last
	err := s.open(acknowledged)
	found := s.last
	s.last = acknowledged

	switch {
	case err != nil:
		return err
	case found < acknowledged:
		return dfs.Errorf(dfs.Corrupted, "reopen log", s.dir, "the log ends at entry %d, but entry %d was synced",
			found, acknowledged)
	// repairTail has truncated the last segment, so the unacknowledged entries must be in a later
	// segment.
	case found > acknowledged:
		return s.wal.DeleteRange(acknowledged+1, found)
	}
	return nil
}

// undoDeletion restores the segment list from before a failed deletion. The listed files still
// exist, because raft-wal updates the list first and removes files last. Segment IDs are not
// reused.
func (s *logStore) undoDeletion() error {
	if s.undo == nil {
		return nil
	}

	state, err := s.meta.Load(s.dir)
	if err != nil {
		return err
	}

	state.Segments = s.undo.Segments
	if err := s.meta.CommitState(state); err != nil {
		return err
	}

	s.undo = nil
	return nil
}

// sharedMeta is the metaFile as passed to raft-wal. Its Close does nothing, because Raft must be
// able to save votes while the log is being reopened.
type sharedMeta struct{ *metaFile }

// Close implements types.MetaStore.
func (sharedMeta) Close() error { return nil }

// view calls f with the WAL under a read lock. f must not take writeMu.
func (s *logStore) view(f func(w *wal.WAL) error) error {
	s.walMu.RLock()
	defer s.walMu.RUnlock()
	return s.use(f)
}

// exclusive is like view, but excludes all readers. Deletions need it because raft-wal can close a
// removed segment after a reader has found it but before the reader has taken a reference.
func (s *logStore) exclusive(f func(w *wal.WAL) error) error {
	s.walMu.Lock()
	defer s.walMu.Unlock()
	return s.use(f)
}

// use calls f with the WAL, or returns Unavailable if a failed repair left it closed. walMu must be
// held.
func (s *logStore) use(f func(w *wal.WAL) error) error {
	if s.wal == nil {
		return dfs.Errorf(dfs.Unavailable, "read log", s.dir, "the log has not been reopened after a disk failure")
	}
	return f(s.wal)
}

// FirstIndex implements raft.LogStore. Like LastIndex, it returns 0 for an empty log and
// Unavailable while the log awaits repair.
func (s *logStore) FirstIndex() (index uint64, err error) {
	err = s.view(func(w *wal.WAL) (err error) { index, err = w.FirstIndex(); return err })
	return index, err
}

// LastIndex implements raft.LogStore.
func (s *logStore) LastIndex() (index uint64, err error) {
	err = s.view(func(w *wal.WAL) (err error) { index, err = w.LastIndex(); return err })
	return index, err
}

// IsMonotonic implements raft.MonotonicLogStore. It makes Raft delete the whole log after
// installing a snapshot, because raft-wal does not allow gaps.
func (s *logStore) IsMonotonic() bool { return true }

// GetLog implements raft.LogStore. It returns raft.ErrLogNotFound, dfs.Corrupted on a checksum
// mismatch, or dfs.Unavailable while the log awaits repair. guardedLog hides the last two from
// Raft.
func (s *logStore) GetLog(index uint64, log *raft.Log) error {
	if s.cache.get(index, log) {
		return nil
	}

	err := s.view(func(w *wal.WAL) error { return w.GetLog(index, log) })
	if err != nil {
		return err
	}

	if !checksumOK(log) || log.Index != index {
		return dfs.Errorf(dfs.Corrupted, "read log", s.dir, "entry %d does not match its checksum", index)
	}
	return nil
}

// checksum returns the CRC32C that is stored in an entry's Extensions. It covers only the data;
// GetLog checks the index separately.
func checksum(data []byte) []byte {
	return binary.BigEndian.AppendUint32(nil, crc32.Checksum(data, castagnoli))
}

// checksumOK reports whether a command matches its checksum. Other entry types have none.
func checksumOK(l *raft.Log) bool {
	if l.Type != raft.LogCommand {
		return true
	}
	return len(l.Extensions) == 4 && binary.BigEndian.Uint32(l.Extensions) == crc32.Checksum(l.Data, castagnoli)
}

// StoreLog implements raft.LogStore.
func (s *logStore) StoreLog(log *raft.Log) error { return s.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore. After an error none of logs is stored, although they may
// reappear after a crash that precedes the repair, which Raft tolerates.
//
// It returns dfs.NoSpace if the disk is full, dfs.Corrupted if synced entries were lost, and
// dfs.Unavailable for other failures.
func (s *logStore) StoreLogs(logs []*raft.Log) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()

	err := s.closeGap(logs[0].Index)
	if err == nil {
		err = s.append(logs)
	}
	if errors.Is(err, wal.ErrSealed) {
		// A background rotation failed. Retry, so that the repair fixes or reports the cause.
		err = s.append(logs)
	}

	if err != nil {
		err = diskError(err, "write log", s.dir)
		s.failure.Store(&err)
		return err
	}

	s.failure.Store(nil)
	s.last = logs[len(logs)-1].Index

	for _, l := range logs {
		s.internal.record(l)
		s.appended.Add(int64(logBytes(l)))
	}

	// Update the cache last, so that it never has an entry that the log lacks.
	s.cache.add(logs)
	return nil
}

// closeGap deletes the whole log if there is a gap between its last entry and the index next, and a
// local snapshot covers the gap. Such a gap arises when Raft installs a snapshot, fails to delete
// the old log, and continues anyway. s.writeMu must be held.
func (s *logStore) closeGap(next uint64) error {
	if s.last == 0 || next <= s.last+1 || s.snapshotIndex == nil || s.snapshotIndex() < next-1 {
		return nil // raft-wal rejects any remaining gap.
	}
	return s.deleteRange(0, s.last)
}

// append repairs the log if necessary and writes logs. s.writeMu must be held.
func (s *logStore) append(logs []*raft.Log) error {
	if err := s.repair(); err != nil {
		return err
	}
	s.writeErr = s.view(func(w *wal.WAL) error { return w.StoreLogs(logs) })
	return s.writeErr
}

// DeleteRange implements raft.LogStore. Raft deletes a prefix that a snapshot covers, a suffix that
// conflicts with the leader's log, or everything. After an error no entry is deleted.
func (s *logStore) DeleteRange(min, max uint64) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	return diskError(s.deleteRange(min, max), "trim log", s.dir)
}

// deleteRange implements DeleteRange. After a failure it saves the previous segment list for the
// next repair. s.writeMu must be held.
func (s *logStore) deleteRange(min, max uint64) error {
	if err := s.repair(); err != nil {
		return err
	}

	// Read the first index before deleting. The code below uses it to tell whether a suffix or the
	// whole log was deleted.
	first, err := s.FirstIndex()
	if err != nil {
		return err
	}

	before, err := s.meta.Load(s.dir)
	if err != nil {
		return err
	}

	s.cache.invalidate(min, max) // first, so that the cache never has an entry that the log lacks
	if err := s.exclusive(func(w *wal.WAL) error { return w.DeleteRange(min, max) }); err != nil {
		s.writeErr, s.undo = err, &before
		return err
	}

	switch {
	case max < s.last:
	case min <= first:
		s.last = 0
	case min <= s.last:
		s.last = min - 1
		s.internal.truncateFrom(min)
	}
	return nil
}

// tryRepair repairs the log on behalf of a reader, since no write may arrive to trigger it.
func (s *logStore) tryRepair() {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	if err := s.repair(); err != nil {
		s.logger.Error("cannot reopen the log", "error", err)
	}
}

// failed returns the error of the last append, or nil if it succeeded.
func (s *logStore) failed() error {
	if err := s.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// sizeBytes returns the total size of the log's files.
func (s *logStore) sizeBytes() (total int64) {
	_ = s.fs.walk(s.dir, "", func(_ string, size int64) error { total += size; return nil }) // best effort
	return total
}

// close closes the log. It needs no disk space. The next open handles an unfinished rotation or a
// failed write.
func (s *logStore) close() error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.walMu.Lock()
	defer s.walMu.Unlock()
	var err error
	if s.wal != nil {
		err = s.wal.Close()
	}
	return errors.Join(err, s.meta.Close())
}
