package blockmanager

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// Each worker keeps a pinned flag for each file version of which it has any page. Two rules make
// these flags converge to the namespace, whichever commands are lost or reordered, and whatever
// outdated status a client presents:
//
//  1. The leader sends each change in the namespace to all live workers (SendPinChange).
//  2. If a flag is set or the report filter matches its file, the worker reports it when it
//     registers, when it starts to cache the version, and whenever the flag changes, even by a
//     command. The leader corrects a wrong flag (reconcilePins).
//
// A flag's last report is either checked against the final namespace, or followed by rule 1. A flag
// without a report is clear, and its file was not pinned as of the worker's filter.
//
// A version is pinned if any file with its key, or any dataset snapshot, pins it.

// SendPinChange tells all workers about a change.
func (m *Manager) SendPinChange(c namespace.PinChange) {
	if c.After == 0 {
		// Unpin all versions, which includes one that is being written.
		m.release(proto.WorkerCommand_UNPIN, dfs.FileVersion{Inode: c.Inode}, c.Before)
		m.filter.shrinkable.Store(true)
		return
	}

	m.filter.add(c.Inode)
	if c.Before != 0 {
		m.release(proto.WorkerCommand_UNPIN, dfs.FileVersion{Inode: c.Inode, Version: c.Before}, c.Before)
	}
	m.Workers.Broadcast(proto.WorkerCommand_PIN, dfs.FileVersion{Inode: c.Inode, Version: c.After})
}

// release broadcasts UNPIN or FREE for f, but spares the versions that have a shared pin. If f
// stands for all versions and includes such a one, the command names only the version current, and
// reports correct the flags of the others.
func (m *Manager) release(action proto.WorkerCommand_Action, f dfs.FileVersion, current uint64) {
	if !m.HasSharedPin(f) {
		m.Workers.Broadcast(action, f)
		return
	}

	if f.Version == 0 && current != 0 {
		m.release(action, dfs.FileVersion{Inode: f.Inode, Version: current}, current)
		m.RequestReport(f.Inode)
	}
}

// HasSharedPin reports whether a dataset snapshot or a file with the shared key f pins f, or the
// state cannot be read.
func (m *Manager) HasSharedPin(f dfs.FileVersion) bool {
	pinned, err := m.State.HasSharedPin(f, 0)
	return pinned || err != nil
}

// MustKeep reports whether f is pinned or unpersisted, or the state cannot be read. It ignores the
// pins of the dataset snapshot with the ID except.
func (m *Manager) MustKeep(f dfs.FileVersion, except uint64) bool {
	if pinned, err := m.State.HasSharedPin(f, except); pinned || err != nil {
		return true
	}

	_, n, err := m.State.PathOf(f.Inode)
	if err != nil {
		return !dfs.IsKind(err, dfs.NotFound)
	}
	return f.Version > n.Version || (f.Version == n.Version && (n.Pinned || n.Persist != dfs.Persisted))
}

// SendSnapshotPins tells all workers that a dataset snapshot has pinned files.
func (m *Manager) SendSnapshotPins(files []dfs.FileVersion) {
	for _, f := range files {
		m.filter.add(f.Inode)
		m.Workers.Broadcast(proto.WorkerCommand_PIN, f)
	}
}

// unpinStep is the number of files that ReleaseSnapshotPins handles in one journal entry.
var unpinStep = host.NewLimit("blockmanager.unpinStep", 512, 1)

// ReleaseSnapshotPins unpins the files that dataset snapshots have ceased to pin. The leader calls
// it periodically.
func (m *Manager) ReleaseSnapshotPins() {
	err := m.Evaluator.PurgeSnapshotPins(m.Ctx, unpinStep.On(m.Host), func(files []dfs.FileVersion) error {
		for _, f := range files {
			if !m.MustKeep(f, 0) {
				m.Workers.Broadcast(proto.WorkerCommand_UNPIN, f)
			}
		}

		m.filter.shrinkable.Store(true)
		return m.AwaitBacklog(m.Ctx)
	})
	if err != nil && m.Ctx.Err() == nil {
		m.Log.Warn("cannot release the pins of a dataset snapshot; trying again", "error", err)
	}
}

// reconcilePins returns the commands that correct the pinned flags in a block report.
func (m *Manager) reconcilePins(files []*proto.CachedFile) ([]*proto.WorkerCommand, error) {
	ids := make([]dfs.InodeID, len(files))
	for i, f := range files {
		ids[i] = dfs.InodeID(f.Inode)
	}
	pinned, err := m.State.PinnedAmong(ids)
	if err != nil {
		return nil, err
	}

	var commands []*proto.WorkerCommand
	for _, f := range files {
		inSnapshot, err := m.State.HasSharedPin(fileVersion(f), 0)
		if err != nil {
			return nil, err
		}

		if f.Pinned == (inSnapshot || pinned[dfs.InodeID(f.Inode)] == f.Version) {
			continue
		}
		if want := inSnapshot || m.shouldBePinned(f); want != f.Pinned {
			commands = append(commands, pinCommand(fileVersion(f), want))
		}
	}
	return commands, nil
}

// shouldBePinned returns the right flag for a reported version. It keeps the reported flag if the
// file's state cannot be read, and for the unfinished successor of a pinned version.
func (m *Manager) shouldBePinned(f *proto.CachedFile) bool {
	_, n, err := m.State.PathOf(dfs.InodeID(f.Inode))
	switch {
	case dfs.IsKind(err, dfs.NotFound):
		return false // PathOf finds every pinned file.
	case err != nil, n.Pinned && n.Version != 0 && n.Writing && f.Version == n.LastVersion:
		return f.Pinned
	}
	return n.Pinned && f.Version == n.Version
}

func pinCommand(f dfs.FileVersion, pinned bool) *proto.WorkerCommand {
	action := proto.WorkerCommand_UNPIN
	if pinned {
		action = proto.WorkerCommand_PIN
	}
	return &proto.WorkerCommand{Action: action, Inode: uint64(f.Inode), Version: f.Version}
}
