package raftjournal

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/format"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/journal"
)

var _ journal.BackupTaker = (*Journal)(nil)

// Backup implements journal.BackupTaker. A backup has the format of a snapshot stream. Backup takes
// its own checkpoint, because Raft takes no snapshot without a quorum, which is when a backup
// matters most. The checkpoint is removed when the reader is closed, or at the next start.
func (j *Journal) Backup(context.Context) (*journal.Backup, error) {
	store := j.snapshots
	store.mu.Lock()
	store.created++
	snap := &snapshot{
		dir:     j.fs.PathJoin(store.dir, fmt.Sprintf("backup-%06d%s", store.created, temporarySuffix)),
		readers: 1, dropped: true,
	}
	store.mu.Unlock()

	index, size, err := j.checkpointInto(snap.dir)
	if err != nil {
		return nil, errors.Join(diskError(err, "back up", snap.dir), j.fs.RemoveAll(snap.dir))
	}

	snap.manifest.StateIndex = index
	return &journal.Backup{ReadCloser: &snapshotReader{store: store, snapshot: snap}, Index: index, Size: size}, nil
}

// checkpointInto creates dir with a checkpoint in the layout of a snapshot, and returns its index
// and stream size.
func (j *Journal) checkpointInto(dir string) (index uint64, size int64, err error) {
	if err := j.fs.MkdirAll(dir, 0o755); err != nil {
		return 0, 0, err
	}

	state := j.fs.PathJoin(dir, stateDirName)
	j.fsm.restoreMu.Lock()
	index, err = j.sm.Checkpoint(state)
	j.fsm.restoreMu.Unlock()

	if err == nil && index == 0 {
		err = dfs.Errorf(dfs.Unavailable, "back up", j.config.Dir, "this member has no state yet: retry in a moment")
	}
	if err != nil {
		return 0, 0, err
	}

	size, err = streamSize(j.fs, state, index)
	return index, size, err
}

// restoredName is the name of a marker file in a journal directory that was restored from a backup.
// When a member first starts in such a directory, it records in its identity which backup it came
// from. The restored members then start a new generation of the cluster.
const restoredName = "restored"

// Restore initializes config.Dir from a backup and returns the backup's index. Every member in
// config.Peers must restore the same backup before any of them is opened.
//
// It returns AlreadyExists if the directory is not empty, and Corrupted if the backup is damaged or
// truncated. A failed Restore leaves nothing that Open would accept as a journal.
func Restore(config Config, backup io.Reader) (uint64, error) {
	if err := config.setDefaults(); err != nil {
		return 0, err
	}

	const op = "restore journal"
	dir, fs := config.Dir, fileSystem{disk.Of(config.Host)}
	if !canRestoreInto(fs, dir) {
		return 0, dfs.Errorf(dfs.AlreadyExists, op, dir,
			"the directory is not empty: move it away, or restore into a new one")
	}

	index, stream, err := peekIndex(backup)
	if dfs.IsKind(err, dfs.UnsupportedFeature) {
		return 0, err
	} else if err != nil {
		return 0, dfs.Errorf(dfs.Corrupted, op, dir, "not a Forebay backup: %v", err)
	}

	if err := config.unpack(fs, index, stream); err != nil {
		// Removing dir is safe, because it was empty before the restore.
		err = errors.Join(err, fs.RemoveAll(dir))
		if _, ok := errors.AsType[syscall.Errno](err); ok {
			return 0, diskError(err, op, dir)
		}
		return 0, dfs.Errorf(dfs.Corrupted, op, dir, "the backup is damaged or truncated: %v", err)
	}
	return index, nil
}

// canRestoreInto reports whether dir is empty or holds only the remains of an interrupted restore.
func canRestoreInto(fs fileSystem, dir string) bool {
	names, _ := fs.List(dir) // If dir cannot be listed, creating it reports any real error.
	for _, name := range names {
		if name != restoredName && name != logDirName && name != snapshotsDirName {
			return false
		}
	}
	return !hasSnapshot(fs, dir)
}

// hasSnapshot reports whether a journal directory has a complete snapshot, which is the last step
// of a restore.
func hasSnapshot(fs fileSystem, dir string) bool {
	snapshots, _ := fs.List(fs.PathJoin(dir, snapshotsDirName))
	return slices.ContainsFunc(snapshots, func(name string) bool { return !strings.HasSuffix(name, temporarySuffix) })
}

// checkRestored returns an error if a restore into dir was interrupted. The log is then valid but
// empty, so restarted members would bootstrap an empty namespace and the workers would drop every
// block. It must run before anything is created in dir, so that Restore can be repeated.
func checkRestored(fs fileSystem, dir string) error {
	if !fs.exists(fs.PathJoin(dir, restoredName)) || hasSnapshot(fs, dir) {
		return nil
	}
	return dfs.Errorf(dfs.Corrupted, "open journal", dir, "the restore of a backup was interrupted: move this "+
		"directory and the inode store away, and restore again")
}

// unpack creates the journal directory with the backup as its first snapshot. It writes the
// restoredName marker first, so that an interrupted restore is always detected.
func (c *Config) unpack(fs fileSystem, index uint64, stream io.Reader) error {
	if err := disk.MakePrivateDir(fs.FS, c.Dir); err != nil {
		return err
	}
	if err := errors.Join(fs.writeFile(fs.PathJoin(c.Dir, restoredName), nil), fs.syncDir(c.Dir),
		fs.syncDir(fs.PathDir(c.Dir))); err != nil {
		return err
	}
	if err := c.createLog(fs, index); err != nil {
		return err
	}

	store, err := openSnapshots(c.Host, fs, fs.PathJoin(c.Dir, snapshotsDirName))
	if err != nil {
		return err
	}

	// Term 1 precedes every election, so the log can continue after the snapshot.
	sink, err := store.Create(raft.SnapshotVersionMax, index, 1, c.initialConfiguration(), index, nil)
	if err != nil {
		return err
	}

	if _, err = io.Copy(sink, stream); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// createLog creates an empty log for a cluster that begins at index.
func (c *Config) createLog(fs fileSystem, index uint64) error {
	dir := fs.PathJoin(c.Dir, logDirName)
	if err := fs.RemoveAll(dir); err != nil { // left by an interrupted restore
		return err
	}
	log, err := openLog(c.Host, fs, dir, c.SegmentBytes, raftLogger(c.Logger))
	if err != nil {
		return err
	}
	return errors.Join(log.markLearner(len(c.Peers), index), log.close())
}

// peekIndex returns the state index from the stream's header, and a reader for the whole stream.
func peekIndex(r io.Reader) (uint64, io.Reader, error) {
	start := make([]byte, 2*tarBlockBytes) // one tar header and one block of data
	if _, err := io.ReadFull(r, start); err != nil {
		return 0, nil, err
	}

	data, err := readEntry(tar.NewReader(bytes.NewReader(start)), streamHeadName, tarBlockBytes)
	if err != nil {
		return 0, nil, err
	}

	var head streamHead
	if err := json.Unmarshal(data, &head); err != nil {
		return 0, nil, err
	}
	if head.Format > streamFormat {
		return 0, nil, format.Unknown("the backup", strconv.Itoa(head.Format))
	}
	if head.StateIndex == 0 {
		return 0, nil, errors.New("it contains no state")
	}
	return head.StateIndex, io.MultiReader(bytes.NewReader(start), r), nil
}

// initialConfiguration returns c.Peers as a Raft configuration.
func (c *Config) initialConfiguration() (first raft.Configuration) {
	for _, p := range c.Peers {
		first.Servers = append(first.Servers, raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(p.ID),
			Address: raft.ServerAddress(p.Address)})
	}
	return first
}
