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
	"strings"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
)

// A backup is a snapshot's stream in a file (stream.go): its checksums are in it, and Restore compares them before the first
// start can see any of it.

var _ journal.BackupTaker = (*Journal)(nil)

// Backup implements journal.BackupTaker. It takes a checkpoint of its own, beside Raft's snapshots: without a quorum Raft takes none,
// and that is when the last member's state is worth most. The checkpoint's files go with the reader, or with the next start.
func (j *Journal) Backup(context.Context) (*journal.Backup, error) {
	store := j.snapshots
	store.mu.Lock()
	store.made++
	snap := &snapshot{dir: j.fs.PathJoin(store.dir, fmt.Sprintf("backup-%06d%s", store.made, temporarySuffix)), readers: 1, dropped: true}
	store.mu.Unlock()
	index, size, err := j.checkpointInto(snap.dir)
	if err != nil {
		return nil, errors.Join(diskError(err, "back up", snap.dir), j.fs.RemoveAll(snap.dir))
	}
	snap.description.StateIndex = index
	return &journal.Backup{ReadCloser: &snapshotReader{store: store, snapshot: snap}, Index: index, Size: size}, nil
}

// checkpointInto makes dir with the state, as a snapshot has it, and tells how long its stream is.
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

// restoredName is a file beside a journal that began with a backup. The first start records the backup in the
// member's identity, and the members then start a new generation of the cluster.
const restoredName = "restored"

// Restore founds a new quorum, config.Peers, whose state is that of a backup: each of its members restores the same one into a
// directory of its own before any of them is opened. It returns the index that the backup stands for.
//
// Errors: AlreadyExists when the directory has a journal, Corrupted when the backup is damaged or ends early; nothing is left
// behind then that a start would take for a journal.
func Restore(config Config, backup io.Reader) (uint64, error) {
	if err := config.setDefaults(); err != nil {
		return 0, err
	}
	const op = "restore journal"
	dir, fs := config.Dir, fileSystem{config.Host.FS()}
	if !vacant(fs, dir) {
		return 0, dfs.Errorf(dfs.AlreadyExists, op, dir, "the folder is not empty: restore into a new one, or move it away")
	}
	index, stream, err := peekIndex(backup)
	if err != nil {
		return 0, dfs.Errorf(dfs.Corrupted, op, dir, "this is no backup: %v", err)
	}
	if err := config.unpack(fs, index, stream); err != nil {
		err = errors.Join(err, fs.RemoveAll(dir)) // nothing else was in it
		var disk syscall.Errno
		if errors.As(err, &disk) {
			return 0, diskError(err, op, dir)
		}
		return 0, dfs.Errorf(dfs.Corrupted, op, dir, "the backup is damaged or not whole: %v", err)
	}
	return index, nil
}

// vacant tells whether dir has nothing, or only what a restore leaves that was killed.
func vacant(fs fileSystem, dir string) bool {
	names, _ := fs.List(dir) // a folder that cannot be listed is made, or fails to be
	for _, name := range names {
		if name != restoredName && name != logDirName && name != snapshotsDirName {
			return false
		}
	}
	return !hasSnapshot(fs, dir)
}

// hasSnapshot tells whether a journal's folder has a snapshot that was finished, which is a restore's last step.
func hasSnapshot(fs fileSystem, dir string) bool {
	snapshots, _ := fs.List(fs.PathJoin(dir, snapshotsDirName))
	return slices.ContainsFunc(snapshots, func(name string) bool { return !strings.HasSuffix(name, temporarySuffix) })
}

// checkRestored refuses a journal whose restore was cut off. Its log is whole and empty, so that members which are started again
// after a crash, as service managers do, would found a quorum without any files, and have the workers drop every block.
// It comes before anything is made in the folder: Restore takes the folder again as it is.
func checkRestored(fs fileSystem, dir string) error {
	if !fs.exists(fs.PathJoin(dir, restoredName)) || hasSnapshot(fs, dir) {
		return nil
	}
	return dfs.Errorf(dfs.Corrupted, "open journal", dir, "a backup was being restored here, and not to its end: move this "+
		"folder and the member's state away, and restore it again")
}

// unpack makes the journal's folder with the backup as its first snapshot. The mark comes first, so that no start sees the one
// without the other.
func (c *Config) unpack(fs fileSystem, index uint64, stream io.Reader) error {
	if err := host.MakePrivateDir(fs.FS, c.Dir); err != nil {
		return err
	}
	if err := errors.Join(fs.writeFile(fs.PathJoin(c.Dir, restoredName), nil), fs.syncDir(c.Dir), fs.syncDir(fs.PathDir(c.Dir))); err != nil {
		return err
	}
	if err := c.foundLog(fs, index); err != nil {
		return err
	}
	store, err := openSnapshots(c.Host, fs, fs.PathJoin(c.Dir, snapshotsDirName))
	if err != nil {
		return err
	}
	// The state's index is the snapshot's, and the first term comes before every election: the log goes on behind both.
	sink, err := store.Create(raft.SnapshotVersionMax, index, 1, c.quorum(), index, nil)
	if err != nil {
		return err
	}
	if _, err = io.Copy(sink, stream); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// foundLog makes an empty log for a quorum that begins at index.
func (c *Config) foundLog(fs fileSystem, index uint64) error {
	dir := fs.PathJoin(c.Dir, logDirName)
	if err := fs.RemoveAll(dir); err != nil { // of a restore that was killed
		return err
	}
	log, err := openLog(c.Host, fs, dir, c.SegmentBytes, raftLogger(c.Logger))
	if err != nil {
		return err
	}
	return errors.Join(log.firstOpen(len(c.Peers), index), log.close())
}

// peekIndex reads the state's index from the stream's head, and returns the stream with its head.
func peekIndex(r io.Reader) (uint64, io.Reader, error) {
	start := make([]byte, 2*tarBlockBytes) // the head's name and its data, which fits one block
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
	if head.StateIndex == 0 {
		return 0, nil, errors.New("it stands for no state")
	}
	return head.StateIndex, io.MultiReader(bytes.NewReader(start), r), nil
}

// quorum is the first one, as Raft has it.
func (c *Config) quorum() (first raft.Configuration) {
	for _, p := range c.Peers {
		first.Servers = append(first.Servers, raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(p.ID),
			Address: raft.ServerAddress(p.Address)})
	}
	return first
}
