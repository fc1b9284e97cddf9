package raftjournal

import (
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/journal"
)

// A rewrite converts the entries and the snapshot of a stopped member to another encoding. It keeps
// their indexes and terms, and the member's votes, so to Raft it is only a restart. Members can
// therefore be rewritten one by one, even if their logs differ.
//
// The new log and snapshot are built in rewriteDirName. Moving the old log there commits them: no
// build starts without its log, and Install can be repeated from then on.
const (
	rewriteDirName = "rewrite"
	oldLogName     = "old-log"
	logCopyName    = "log-copy"
	scratchName    = "scratch"

	rewriteBatchBytes = 4 << 20
)

// rewrittenKey is set in the stable store of a member that has been rewritten.
var rewrittenKey = []byte("rewritten")

// Stopped is the locked directory of a stopped member. Until Rewrite commits, the directory is
// changed only by temporary files, which Close removes. It is not safe for concurrent use.
type Stopped struct {
	j        *Journal // its log is nil, or a copy
	snapshot *snapshot
}

// HasLog reports whether dir has the log of a member, or a rewrite of it.
func HasLog(fs vfs.FS, dir string) bool {
	return fileSystem{fs}.exists(fs.PathJoin(dir, logDirName, metaFileName)) || IsRewriting(fs, dir)
}

// IsRewriting reports whether a rewrite of dir has been interrupted.
func IsRewriting(fs vfs.FS, dir string) bool {
	return fileSystem{fs}.exists(fs.PathJoin(dir, rewriteDirName))
}

// OpenStopped locks a directory for which HasLog is true. The caller must call Close.
func OpenStopped(h host.Host, dir string, log *slog.Logger) (*Stopped, error) {
	config := Config{Host: h, ID: "stopped", Dir: dir, Logger: log}
	if err := config.setDefaults(); err != nil {
		return nil, err
	}

	j := &Journal{config: config, host: h, fs: fileSystem{disk.Of(h)}, logger: raftLogger(config.Logger)}
	if err := j.lockDir(); err != nil {
		return nil, err
	}

	s := &Stopped{j: j}
	if s.Committed() {
		return s, nil
	}

	err := s.removeTemporary()
	if err == nil {
		err = s.findSnapshot()
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Stopped) path(names ...string) string {
	return s.j.fs.PathJoin(append([]string{s.j.config.Dir}, names...)...)
}

func (s *Stopped) staged(names ...string) string {
	return s.path(append([]string{rewriteDirName}, names...)...)
}

// findSnapshot is like openSnapshots, but removes nothing.
func (s *Stopped) findSnapshot() error {
	store := &snapshotStore{host: s.j.host, fs: s.j.fs, dir: s.path(snapshotsDirName)}
	s.j.snapshots = store

	names, err := s.j.fs.List(store.dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return diskError(err, "open snapshots", store.dir)
	}

	names = slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, temporarySuffix) })
	if len(names) == 0 {
		return nil
	}

	err = store.load(slices.Max(names))
	s.snapshot = store.newest()
	return err
}

// Snapshot returns the checkpoint in the newest snapshot, which the caller must not change, and its
// applied index. It returns "" and 0 if there is none.
func (s *Stopped) Snapshot() (dir string, index uint64) {
	if s.snapshot == nil {
		return "", 0
	}
	return s.snapshot.stateDir(s.j.fs), s.snapshot.manifest.StateIndex
}

// Scratch returns the path of a temporary directory, which does not exist yet.
func (s *Stopped) Scratch(name string) string { return s.staged(scratchName, name) }

// LinkSnapshot copies the newest checkpoint, if any, to the new directory dir, with hard links.
func (s *Stopped) LinkSnapshot(dir string) error {
	from, _ := s.Snapshot()
	if from == "" {
		return s.j.fs.MkdirAll(dir, 0o700)
	}
	return s.j.fs.linkTree(from, dir)
}

// openCopy opens a copy of the log, because opening a log repairs its end.
func (s *Stopped) openCopy() (err error) {
	j := s.j
	if j.log != nil {
		return nil
	}

	dir := s.staged(logCopyName)
	if err := j.fs.MkdirAll(dir, 0o700); err != nil {
		return diskError(err, "copy log", dir)
	}

	err = j.fs.walk(s.path(logDirName), "", func(name string, _ int64) error {
		return vfs.Copy(j.fs, s.path(logDirName, name), j.fs.PathJoin(dir, name))
	})
	if err != nil {
		return diskError(err, "copy log", dir)
	}

	j.log, err = openLog(j.host, j.fs, dir, j.config.SegmentBytes, j.logger)
	return err
}

// eachLog visits the whole log in order.
func (s *Stopped) eachLog(visit func(*raft.Log) error) error {
	if err := s.openCopy(); err != nil {
		return err
	}

	first, err := s.j.log.FirstIndex()
	if err != nil {
		return err
	}

	for index := max(first, 1); index <= s.j.log.last; index++ {
		l := new(raft.Log)
		if err := s.j.log.GetLog(index, l); err != nil {
			return corruptedError("open journal", s.path(), "entry %d cannot be read: %v", index, err)
		}
		if err := visit(l); err != nil {
			return err
		}
	}
	return nil
}

// Entries visits the state machine's entries in order, including those that may not be committed.
// It stops at the first error.
func (s *Stopped) Entries(visit func(journal.Entry) error) error {
	return s.eachLog(func(l *raft.Log) error {
		if l.Type != raft.LogCommand {
			return nil
		}
		return visit(journal.Entry{Index: l.Index, Data: l.Data})
	})
}

// MayDiffer reports whether other members may have another history. They cannot if there are none,
// or if this member has only just been restored from a backup.
func (s *Stopped) MayDiffer() (bool, error) {
	if err := s.openCopy(); err != nil {
		return false, err
	}

	_, started, err := s.j.log.readIdentity()
	if err != nil || !started {
		return false, err
	}

	end, err := s.j.readLogEnd()
	return len(end.members) > 1, err
}

// Rewrite builds and commits a new snapshot and log. checkpoint must write the converted Snapshot
// to the new directory dir, and sync it. The caller must then call Install.
func (s *Stopped) Rewrite(checkpoint func(dir string) error, convert func(entry []byte) ([]byte, error)) error {
	const op = "rewrite journal"
	fs := s.j.fs
	if err := s.rewriteSnapshot(checkpoint); err != nil {
		return diskError(err, op, s.path())
	}
	if err := s.rewriteLog(convert); err != nil {
		return diskError(err, op, s.path())
	}

	if err := errors.Join(fs.syncDir(s.staged()), fs.syncDir(s.path())); err != nil {
		return diskError(err, op, s.path())
	}
	return diskError(s.move(s.path(logDirName), s.staged(oldLogName)), op, s.path())
}

// move renames durably.
func (s *Stopped) move(from, to string) error {
	fs := s.j.fs
	if err := fs.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(fs.syncDir(fs.PathDir(to)), fs.syncDir(fs.PathDir(from)))
}

func (s *Stopped) rewriteSnapshot(checkpoint func(dir string) error) error {
	fs := s.j.fs
	if err := fs.MkdirAll(s.staged(snapshotsDirName), 0o700); err != nil || s.snapshot == nil {
		return err
	}

	snap := &snapshot{dir: s.staged(snapshotsDirName, fs.PathBase(s.snapshot.dir)), manifest: s.snapshot.manifest}
	if err := fs.MkdirAll(snap.dir, 0o700); err != nil {
		return err
	}
	if err := checkpoint(snap.stateDir(fs)); err != nil {
		return err
	}

	size, err := streamSize(fs, snap.stateDir(fs), snap.manifest.StateIndex)
	if err != nil {
		return err
	}

	snap.manifest.Raft.Size = size
	data, err := json.MarshalIndent(snap.manifest, "", "  ")
	if err != nil {
		return err
	}

	if err := fs.writeFile(fs.PathJoin(snap.dir, manifestName), data); err != nil {
		return err
	}
	return errors.Join(fs.syncDir(snap.dir), fs.syncDir(s.staged(snapshotsDirName)))
}

func (s *Stopped) rewriteLog(convert func([]byte) ([]byte, error)) (err error) {
	j := s.j
	to, err := openLog(j.host, j.fs, s.staged(logDirName), j.config.SegmentBytes, j.logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.close()) }()

	var batch []*raft.Log
	batchBytes := 0
	err = s.eachLog(func(l *raft.Log) (err error) {
		if l.Type == raft.LogCommand {
			if l.Data, err = convert(l.Data); err != nil {
				return dfs.Wrap(err, "rewrite journal", s.path())
			}
			l.Extensions = checksum(l.Data)
		}

		batch = append(batch, l)
		batchBytes += logBytes(l)
		if batchBytes < rewriteBatchBytes && l.Index < j.log.last {
			return nil
		}

		err = to.StoreLogs(batch)
		batch, batchBytes = nil, 0
		return err
	})
	if err != nil {
		return err
	}

	for key, value := range j.log.meta.state.Stable {
		if err := to.meta.SetStable([]byte(key), value); err != nil {
			return err
		}
	}
	return to.meta.SetStable(rewrittenKey, []byte{1})
}

// Committed reports whether a rewrite awaits Install.
func (s *Stopped) Committed() bool {
	return s.j.fs.exists(s.staged(oldLogName)) && s.j.fs.exists(s.staged(logDirName))
}

// Install puts a committed rewrite in place.
func (s *Stopped) Install() error {
	const op = "install rewritten journal"
	if s.j.fs.exists(s.staged(snapshotsDirName)) {
		if err := s.j.fs.RemoveAll(s.path(snapshotsDirName)); err != nil {
			return diskError(err, op, s.path())
		}
		if err := s.move(s.staged(snapshotsDirName), s.path(snapshotsDirName)); err != nil {
			return diskError(err, op, s.path())
		}
	}
	return diskError(s.move(s.staged(logDirName), s.path(logDirName)), op, s.path())
}

// Close removes the temporary files, unless a rewrite awaits Install, and unlocks the directory.
func (s *Stopped) Close() (err error) {
	if s.j.log != nil {
		err = s.j.log.close()
		s.j.log = nil
	}

	return errors.Join(err, s.removeTemporary(), s.j.closeDisk())
}

// removeTemporary removes rewriteDirName, unless that may have the only log.
func (s *Stopped) removeTemporary() error {
	if !s.j.fs.exists(s.path(logDirName)) {
		return nil
	}
	return diskError(s.j.fs.RemoveAll(s.staged()), "remove", s.staged())
}

// checkEncoding refuses a peer of a rewritten member if it may still use the earlier encoding. Each
// would drop or misread the other's entries.
func (a *admission) checkEncoding(peer hello) error {
	if mark, _ := a.log.meta.GetStable(rewrittenKey); mark == nil || peer.Rewrites {
		return nil
	}
	return dfs.Errorf(dfs.Conflict, "connect to", peer.Member,
		"master %s has converted its state to a new format, and master %s runs an earlier release: upgrade it",
		a.config.ID, peer.Member)
}
