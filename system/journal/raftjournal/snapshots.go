package raftjournal

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/host"
)

// snapshotStore implements raft.SnapshotStore. Each snapshot is a directory with a manifest and,
// under "state", the state machine's checkpoint. The store keeps only the newest snapshot and those
// that are being read.
//
// A directory without the temporary suffix is always complete and synced.
type snapshotStore struct {
	host host.Host
	fs   fileSystem
	dir  string

	// mu is never held during disk I/O, so that a transfer cannot delay a snapshot that would free
	// disk space.
	mu        sync.Mutex
	snapshots []*snapshot // newest first
	created   int
	// receiveErr is why the disk refused the last snapshot from the leader, which had the index
	// receiveIndex.
	receiveErr   error
	receiveIndex uint64
}

// snapshot is one snapshot directory. Its files are immutable, so readers need no lock.
type snapshot struct {
	dir      string
	manifest manifest

	readers int  // guarded by the store's mu, as is dropped
	dropped bool // remove the directory when the last reader closes
}

// manifest is the content of a snapshot's metadata file.
type manifest struct {
	Raft raft.SnapshotMeta
	// StateIndex is the checkpoint's applied index. It can be below Raft.Index, which counts
	// internal entries, or above it, if entries were applied while the snapshot was taken.
	StateIndex uint64
}

const (
	manifestName    = "snapshot.json"
	stateDirName    = "state"
	temporarySuffix = ".tmp"
)

func (s *snapshot) stateDir(fs fileSystem) string { return fs.PathJoin(s.dir, stateDirName) }

// openSnapshots loads the snapshots in dir and removes unfinished ones.
func openSnapshots(h host.Host, fs fileSystem, dir string) (*snapshotStore, error) {
	s := &snapshotStore{host: h, fs: fs, dir: dir}
	if err := fs.MkdirAll(dir, 0o755); err != nil {
		return nil, diskError(err, "open snapshots", dir)
	}
	if err := fs.syncDir(fs.PathDir(dir)); err != nil {
		return nil, diskError(err, "open snapshots", dir)
	}

	names, err := fs.List(dir)
	if err != nil {
		return nil, diskError(err, "open snapshots", dir)
	}

	// A crash between finishing a snapshot and removing its predecessor leaves several.
	slices.Sort(names) // by index
	slices.Reverse(names)

	for _, name := range names {
		if err := s.load(name); err != nil {
			return nil, err
		}
	}

	s.dropOld()
	return s, nil
}

// load adds the named snapshot to the store, or removes it if it is unfinished. An unreadable
// snapshot is an error rather than skipped, because the log that it replaced may have been trimmed.
func (s *snapshotStore) load(name string) error {
	dir := s.fs.PathJoin(s.dir, name)
	if strings.HasSuffix(name, temporarySuffix) {
		return diskError(s.fs.RemoveAll(dir), "remove an unfinished snapshot", dir)
	}

	snap := &snapshot{dir: dir}
	data, err := s.fs.readFile(s.fs.PathJoin(dir, manifestName))
	if err == nil {
		err = json.Unmarshal(data, &snap.manifest)
	}
	if err != nil {
		return corruptedError("open snapshot", dir, "%v", err)
	}

	s.snapshots = append(s.snapshots, snap)
	return nil
}

// newest returns the newest snapshot, or nil. It may be removed at any time; use Open to read its
// files.
func (s *snapshotStore) newest() *snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.snapshots) == 0 {
		return nil
	}
	return s.snapshots[0]
}

// dropOld drops all snapshots but the newest, and removes those that have no readers.
func (s *snapshotStore) dropOld() {
	s.mu.Lock()
	var remove []string
	for i, old := range s.snapshots {
		if i == 0 {
			continue
		}
		old.dropped = true
		if old.readers == 0 {
			remove = append(remove, old.dir)
		}
	}

	if len(s.snapshots) > 1 {
		s.snapshots = s.snapshots[:1]
	}
	s.mu.Unlock()

	for _, dir := range remove {
		s.remove(dir)
	}
}

// remove deletes a snapshot. It renames the directory to a temporary name first, so that a crash
// cannot leave a partial snapshot under its final name.
func (s *snapshotStore) remove(dir string) {
	// Neither a sync nor error handling is needed: the next start removes whatever remains.
	if s.fs.Rename(dir, dir+temporarySuffix) == nil {
		_ = s.fs.RemoveAll(dir + temporarySuffix)
	}
}

// List implements raft.SnapshotStore. It returns only the newest snapshot.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	snap := s.newest()
	if snap == nil {
		return nil, nil
	}
	meta := snap.manifest.Raft
	return []*raft.SnapshotMeta{&meta}, nil
}

// Open implements raft.SnapshotStore. id must name the newest snapshot. The reader yields the
// snapshot stream, and pins the directory until it is closed.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, snap := range s.snapshots {
		if snap.manifest.Raft.ID == id {
			snap.readers++
			meta := snap.manifest.Raft
			return &meta, &snapshotReader{store: s, snapshot: snap}, nil
		}
	}
	return nil, nil, fmt.Errorf("snapshot %s no longer exists", id)
}

// release unpins snap, and removes it if it was dropped and has no other readers.
func (s *snapshotStore) release(snap *snapshot) {
	s.mu.Lock()
	snap.readers--
	remove := snap.dropped && snap.readers == 0
	s.mu.Unlock()
	if remove {
		s.remove(snap.dir)
	}
}

// Create implements raft.SnapshotStore. The sink is filled by a checkpoint for a local snapshot,
// and by Write for one from the leader.
func (s *snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	s.mu.Lock()
	// The counter keeps names unique when the clock does not advance. Names sort by index, then by
	// term.
	s.created++
	id := fmt.Sprintf("%020d-%020d-%020d-%06d", index, term, s.host.Now().UnixNano(), s.created)
	s.mu.Unlock()

	sink := &snapshotSink{store: s, final: s.fs.PathJoin(s.dir, id)}
	sink.dir = sink.final + temporarySuffix
	sink.manifest.Raft = raft.SnapshotMeta{Version: version, ID: id, Index: index, Term: term,
		Configuration: configuration, ConfigurationIndex: configurationIndex}
	if err := s.fs.MkdirAll(sink.dir, 0o755); err != nil {
		return nil, diskError(err, "create snapshot", sink.dir)
	}
	return sink, nil
}

// snapshotSink is a snapshot under construction. It is used by one goroutine. Only the first call
// to Close or Cancel has an effect.
type snapshotSink struct {
	store      *snapshotStore
	dir, final string
	manifest   manifest
	receiver   *receiver // nil for a local snapshot
	done       bool
}

var _ raft.SnapshotSink = (*snapshotSink)(nil)

// ID implements raft.SnapshotSink.
func (s *snapshotSink) ID() string { return s.manifest.Raft.ID }

func (s *snapshotSink) stateDir() string { return s.store.fs.PathJoin(s.dir, stateDirName) }

// Write implements raft.SnapshotSink. It unpacks the next part of the leader's stream, blocking on
// the disk. Errors are sticky.
func (s *snapshotSink) Write(p []byte) (int, error) {
	if s.receiver == nil {
		s.receiver = newReceiver(s.store.host, s.store.fs, s.stateDir(), s.store.partialDir())
	}

	n, err := s.receiver.Write(p)
	if err != nil {
		s.recordTransfer(err)
	}
	return n, err
}

// recordTransfer saves the outcome of receiving the snapshot, unless it failed for another reason
// than the disk.
func (s *snapshotSink) recordTransfer(err error) {
	if errno := syscall.Errno(0); err != nil && !errors.As(err, &errno) {
		return
	}

	s.store.mu.Lock()
	defer s.store.mu.Unlock()

	s.store.receiveErr = diskError(err, "receive the leader's snapshot", s.store.dir)
	s.store.receiveIndex = s.manifest.Raft.Index
}

// fault returns why the disk keeps a member that has applied the given index from catching up, or
// nil. A failed transfer frees its space, so the disk need not look full.
func (s *snapshotStore) fault(applied uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if applied >= s.receiveIndex {
		return nil
	}
	return s.receiveErr
}

// Close implements raft.SnapshotSink. It makes the snapshot durable and the newest one. If that
// fails, it removes the snapshot's files.
func (s *snapshotSink) Close() error {
	if s.done {
		return nil
	}

	s.done = true
	err := s.finish()
	if s.receiver != nil {
		s.recordTransfer(err)
	}
	if err != nil {
		return errors.Join(diskError(err, "finish snapshot", s.dir), s.store.fs.RemoveAll(s.dir))
	}

	s.store.dropOld()
	return s.store.fs.RemoveAll(s.store.partialDir())
}

// finish publishes the snapshot, whose files are already synced. It writes the manifest, syncs the
// directory, renames it, and syncs the parent, all before Raft can trim the log.
func (s *snapshotSink) finish() error {
	fs := s.store.fs
	if s.receiver != nil {
		stateIndex, err := s.receiver.finish()
		if err != nil {
			return err
		}
		s.manifest.StateIndex = stateIndex
	} else if err := fs.syncDir(s.stateDir()); err != nil {
		return err
	}

	size, err := streamSize(fs, s.stateDir(), s.manifest.StateIndex)
	if err != nil {
		return err
	}

	s.manifest.Raft.Size = size
	data, err := json.MarshalIndent(s.manifest, "", "  ")
	if err != nil {
		return err
	}

	if err := fs.writeFile(fs.PathJoin(s.dir, manifestName), data); err != nil {
		return err
	}
	if err := fs.syncDir(s.dir); err != nil {
		return err
	}
	if err := fs.Rename(s.dir, s.final); err != nil {
		return err
	}
	if err := fs.syncDir(s.store.dir); err != nil {
		return err
	}

	s.store.mu.Lock()
	defer s.store.mu.Unlock()

	s.store.snapshots = append([]*snapshot{{dir: s.final, manifest: s.manifest}}, s.store.snapshots...)
	return nil
}

// Cancel implements raft.SnapshotSink. If a transfer was interrupted, its complete files replace
// the contents of partialDir, so that the next transfer can reuse them. Otherwise all space is
// freed before Cancel returns.
func (s *snapshotSink) Cancel() error {
	if s.done {
		return nil
	}
	s.done = true
	fs, partial := s.store.fs, s.store.partialDir()
	err := fs.RemoveAll(partial)
	if s.receiver != nil && s.receiver.abort() && fs.exists(s.stateDir()) {
		err = errors.Join(err, fs.Rename(s.stateDir(), partial))
	}
	return errors.Join(err, fs.RemoveAll(s.dir))
}

// snapshotReader pins a snapshot from Open to Close. A local restore uses the snapshot's directory
// directly and never calls Read.
type snapshotReader struct {
	store    *snapshotStore
	snapshot *snapshot
	reused   []string // files omitted from the stream
	stream   *io.PipeReader
	closed   bool
}

// Read implements io.Reader. The first call starts a goroutine that produces the stream.
func (r *snapshotReader) Read(p []byte) (int, error) {
	if r.stream == nil {
		reader, writer := io.Pipe()
		r.stream = reader
		fs, snap := r.store.fs, r.snapshot
		r.store.host.Go("send snapshot", func() {
			writer.CloseWithError(writeStream(writer, fs, snap.stateDir(fs), snap.manifest.StateIndex, r.reused...))
		})
	}
	return r.stream.Read(p)
}

// Close implements io.Closer. The producing goroutine exits at its next write; any error that it
// meets before then is discarded.
func (r *snapshotReader) Close() error {
	if r.closed {
		return nil
	}
	r.closed = true
	if r.stream != nil {
		_ = r.stream.Close() // stops the producer; cannot fail
	}
	r.store.release(r.snapshot)
	return nil
}
