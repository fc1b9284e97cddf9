package raftjournal

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// This file handles a disk that hangs. Raft writes its log in its main loop and sends heartbeats
// from other goroutines, so a leader whose disk hangs keeps its followers from electing another,
// and cannot transfer its leadership either. It is therefore fenced: its transport stops sending.

// maxDiskCheckInterval is the longest time between two calls of Config.Health.
const maxDiskCheckInterval = 500 * time.Millisecond

var errFenced = errors.New("this member's disk is stalled")

// fencedPipeline sends nothing while its member is fenced.
type fencedPipeline struct {
	raft.AppendPipeline
	fenced *atomic.Bool
}

// AppendEntries implements raft.AppendPipeline.
func (p fencedPipeline) AppendEntries(
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	if p.fenced.Load() {
		return nil, errFenced
	}
	return p.AppendPipeline.AppendEntries(args, resp)
}

// diskState is the outcome of checkDisk.
type diskState struct {
	fault    error
	logBytes int64
}

// checkDisk gathers what Status reports about the disk, so that Status need not wait for it.
func (j *Journal) checkDisk() {
	defer j.watchdog.End(j.watchdog.Begin())
	state := &diskState{logBytes: j.log.sizeBytes(), fault: diskError(j.lock.Check(), "check disk", j.config.Dir)}
	if state.fault == nil && j.config.Health != nil {
		state.fault = j.config.Health()
	}
	j.disk.Store(state)
}

// diskCheckLoop runs checkDisk, and stops this member once it has lost state that it acknowledged.
func (j *Journal) diskCheckLoop() {
	for j.host.Sleep(j.ctx, min(j.config.Timing.Heartbeat, maxDiskCheckInterval)) == nil {
		j.checkDisk()
		if err := j.lostState(); err != nil {
			j.fail(err)
			return
		}
	}
}

// lostState returns Corrupted if a directory or a part of the log was deleted while in use.
func (j *Journal) lostState() error {
	if fault := j.disk.Load().fault; errors.Is(fault, disk.ErrLockLost) {
		return dfs.Errorf(dfs.Corrupted, "check the directories of master", j.config.ID, "%s: put it back and "+
			"restart the master, or see \"A master lost its disk\" in docs/guide/recovery.md", dfs.DetailOf(fault))
	}
	if err := j.log.failed(); dfs.IsKind(err, dfs.Corrupted) {
		return corruptedError("write log", j.config.Dir, "%s", dfs.DetailOf(err))
	}
	return nil
}

// stall returns an error if the disk is stalled.
func (j *Journal) stall() error {
	if !j.watchdog.Stalled() {
		return nil
	}
	return dfs.Errorf(dfs.Unavailable, "write the journal", j.config.Dir, "an operation on the disk of the journal or "+
		"the inode store has not finished in %v: check the disk, and the master continues by itself",
		j.watchdog.Timeout())
}

// stallLoop fences this member while its disk is stalled. The only voter is never fenced, because
// no other member could take over.
func (j *Journal) stallLoop() {
	for j.host.Sleep(j.ctx, min(j.config.Timing.Stall/10, maxDiskCheckInterval)) == nil {
		stall := j.stall()
		switch {
		case stall != nil && !j.fenced.Load() && j.hasOtherVoters():
			j.config.Logger.Error("journal: leaving the leadership to the other masters", "error", stall)
			j.fenced.Store(true)
			j.setTerm(0)
			j.resolveAll(dfs.Errorf(dfs.NotLeader, "wait for the journal", "",
				"this master's disk stalled during the operation; its outcome is unknown"))
		case stall == nil && j.fenced.Load():
			j.config.Logger.Info("journal: the disk responds again")
			j.fenced.Store(false)
			if term := j.raft.CurrentTerm(); j.raft.State() == raft.Leader {
				j.setTerm(term) // The stall may have ended before Raft lost its leadership.
			}
		}
	}
}
