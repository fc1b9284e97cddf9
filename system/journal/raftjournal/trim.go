package raftjournal

import (
	"context"
	"errors"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/host"
)

// trimLoop takes a snapshot whenever the log exceeds its limits, until the journal stops. It runs
// on every member, and retries at the next tick after a failure.
func (j *Journal) trimLoop() {
	// Raft's own snapshot loop is disabled, because it ignores the log's size in bytes.
	ticker := host.NewTicker(j.host, j.config.Timing.TrimInterval)
	for ticker.Wait(j.ctx) == nil {
		entries := j.untrimmed()
		bytes := j.log.appended.Load() - j.snapshotAt.Load()
		if entries < j.config.SnapshotEntries && (bytes < j.config.SnapshotBytes || entries == 0) {
			continue
		}
		if _, err := j.Snapshot(j.ctx); err != nil && j.ctx.Err() == nil {
			j.logger.Error("cannot take a snapshot; the log keeps growing", "error", err)
		}
	}
}

// untrimmed returns the number of entries after the newest snapshot, or 0 while the log awaits
// repair.
func (j *Journal) untrimmed() uint64 {
	last, err := j.log.LastIndex()
	if err != nil {
		return 0
	}
	if snap := j.snapshots.newest(); snap != nil {
		last -= min(last, snap.manifest.Raft.Index)
	}
	return last
}

// Snapshot implements journal.Journal. It may run on any member, concurrently with proposals, and
// does nothing if there are no new entries. It returns 0 if no snapshot exists. If ctx ends first,
// the snapshot continues in the background.
func (j *Journal) Snapshot(ctx context.Context) (uint64, error) {
	j.setTrailing()
	mark := j.log.appended.Load() // Bytes appended during this snapshot count toward the next one.
	err := j.await(ctx, "snapshot", func() raft.Future { return ignoreNothingNew{j.raft.Snapshot()} })
	if err != nil {
		return 0, err
	}

	j.snapshotAt.Store(mark)
	if snap := j.snapshots.newest(); snap != nil {
		return snap.manifest.Raft.Index, nil
	}
	return 0, nil
}

// ignoreNothingNew treats raft.ErrNothingNewToSnapshot as success.
type ignoreNothingNew struct{ raft.SnapshotFuture }

// Error implements raft.Future.
func (f ignoreNothingNew) Error() error {
	if err := f.SnapshotFuture.Error(); !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return err
	}
	return nil
}

// setTrailing tells Raft how many entries to retain before a snapshot. Raft supports only a limit
// on the number of entries, so setTrailing converts Config.TrailingBytes using the average entry
// size.
func (j *Journal) setTrailing() {
	trailing := j.config.TrailingLogs
	if entries := j.untrimmed(); entries > 0 {
		average := uint64(j.log.appended.Load()-j.snapshotAt.Load())/entries + 1
		trailing = min(trailing, uint64(j.config.TrailingBytes)/average)
	}
	// Raft reads this setting when it trims the log after the next snapshot.
	j.reload(func(rc *raft.ReloadableConfig) { rc.TrailingLogs = trailing })
}
