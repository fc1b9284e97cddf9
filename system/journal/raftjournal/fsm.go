package raftjournal

import (
	"fmt"
	"io"
	"runtime"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
)

// fsm adapts a journal.StateMachine to Raft. Raft calls ApplyBatch, Snapshot and Restore from one
// goroutine, and Persist from another.
type fsm struct {
	journal *Journal
	sm      journal.StateMachine

	restoreMu sync.Mutex // excludes Restore during Checkpoint
}

var _ raft.BatchingFSM = (*fsm)(nil)

// ApplyBatch implements raft.BatchingFSM. It skips configuration entries and entries that the state
// machine has already applied.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	results := make([]any, len(logs))
	entries := make([]journal.Entry, 0, len(logs))
	positions := make([]int, 0, len(logs))

	// Only this goroutine changes the applied index, so one read is enough.
	applied := f.sm.AppliedIndex()
	for i, l := range logs {
		if l.Type != raft.LogCommand || l.Index <= applied {
			continue
		}
		if !checksumOK(l) {
			f.journal.fail(
				corruptedError("apply entry", f.journal.config.Dir, "entry %d does not match its checksum", l.Index))
			runtime.Goexit() // Stop Raft's FSM goroutine, so that no later entry is applied.
		}
		entries = append(entries, journal.Entry{Index: l.Index, Data: l.Data})
		positions = append(positions, i)
	}

	if len(entries) == 0 {
		return results
	}

	defer f.journal.watchdog.End(f.journal.watchdog.Begin())

	// A rejection is the proposal's result, identical on every member, and not a journal failure.
	refusals := f.sm.Apply(entries)
	if len(refusals) != len(entries) {
		panic(fmt.Sprintf("raftjournal: the state machine returned %d results for %d entries",
			len(refusals), len(entries)))
	}

	for i, err := range refusals {
		if err != nil {
			results[positions[i]] = err
		}
	}
	return results
}

// Apply implements raft.FSM. Raft calls ApplyBatch instead.
func (f *fsm) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// Snapshot implements raft.FSM. The work is deferred to Persist so that Apply is not blocked. The
// checkpoint may therefore include entries above the snapshot's Raft index, which replay skips.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	return &checkpointer{fsm: f, minIndex: f.sm.AppliedIndex()}, nil
}

// checkpointer writes a state machine checkpoint into a snapshotSink.
type checkpointer struct {
	fsm      *fsm
	minIndex uint64 // the applied index when Raft requested the snapshot
}

// Persist implements raft.FSMSnapshot. After an error, Raft cancels the sink.
func (c *checkpointer) Persist(sink raft.SnapshotSink) error {
	s := sink.(*snapshotSink)
	c.fsm.restoreMu.Lock()
	defer c.fsm.restoreMu.Unlock()

	// Apply runs concurrently, so the checkpoint may be ahead of minIndex, but never behind it.
	index, err := c.fsm.sm.Checkpoint(s.stateDir())
	if err != nil {
		return err
	}
	if index < c.minIndex {
		return fmt.Errorf("checkpoint at %d, but %d was applied", index, c.minIndex)
	}

	s.manifest.StateIndex = index
	return nil
}

// Release implements raft.FSMSnapshot.
func (c *checkpointer) Release() {}

// Restore implements raft.FSM. Raft calls it after receiving a snapshot from the leader.
func (f *fsm) Restore(rc io.ReadCloser) error {
	if w, ok := rc.(raft.ReadCloserWrapper); ok {
		rc = w.WrappedReadCloser()
	}
	r, ok := rc.(*snapshotReader)
	if !ok {
		return fmt.Errorf("raftjournal: cannot restore from a snapshot reader of type %T", rc)
	}
	return f.restore(r.store, r.snapshot)
}

// restore restores the state machine from a hard-linked copy of snap. After an error the state is
// undefined, and the next start restores the same snapshot again.
func (f *fsm) restore(store *snapshotStore, snap *snapshot) error {
	f.restoreMu.Lock()
	defer f.restoreMu.Unlock()

	fs := store.fs
	// The state machine consumes a copy, so that the snapshot survives a failed restore. The
	// temporary suffix makes the next start remove the copy after a crash.
	dir := snap.dir + ".restore" + temporarySuffix
	if err := fs.RemoveAll(dir); err != nil && fs.exists(dir) {
		return diskError(err, "restore snapshot", dir)
	}
	if err := fs.linkTree(snap.stateDir(fs), dir); err != nil {
		return diskError(err, "restore snapshot", dir)
	}
	if err := f.sm.Restore(dir); err != nil {
		return err
	}

	if fs.exists(dir) {
		if err := fs.RemoveAll(dir); err != nil {
			return diskError(err, "restore snapshot", dir)
		}
	}

	if applied := f.sm.AppliedIndex(); applied != snap.manifest.StateIndex {
		return dfs.Errorf(dfs.Corrupted, "restore snapshot", snap.dir,
			"the restored state is at index %d, but the snapshot is at %d", applied,
			snap.manifest.StateIndex)
	}
	return nil
}
