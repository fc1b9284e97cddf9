package blockmanager

import (
	"github.com/forebay/forebay/system/dfs"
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

// SendPinChange tells all workers about a change.
func (m *Manager) SendPinChange(c namespace.PinChange) {
	if c.After == 0 {
		// Unpin all versions, which includes one that is being written.
		m.Workers.Broadcast(proto.WorkerCommand_UNPIN, dfs.FileVersion{Inode: c.Inode})
		m.filter.shrinkable.Store(true)
		return
	}

	m.filter.add(c.Inode)
	if c.Before != 0 {
		m.Workers.Broadcast(proto.WorkerCommand_UNPIN, dfs.FileVersion{Inode: c.Inode, Version: c.Before})
	}
	m.Workers.Broadcast(proto.WorkerCommand_PIN, dfs.FileVersion{Inode: c.Inode, Version: c.After})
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
		if f.Pinned == (pinned[dfs.InodeID(f.Inode)] == f.Version) {
			continue
		}
		if want := m.shouldBePinned(f); want != f.Pinned {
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
