package blockmanager

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// AddRegistered adds one batch of a registration to the block map and extends the worker's lease.
func (m *Manager) AddRegistered(id dfs.WorkerID, lease uint64, msg *proto.RegisterRequest) error {
	if m.Ctx.Err() != nil {
		return m.NotLeader("register worker")
	}
	if !m.Workers.Touch(id, lease, m.Host.Now()) {
		return dfs.Errorf(dfs.Conflict, "register worker", string(id), "its lease has expired: register again")
	}
	return m.AddReported(id, msg.Files)
}

// AddReported adds the blocks that need tracking to the block map. It removes the worker's location
// of the other blocks, which is how a file leaves the map once it is persisted.
func (m *Manager) AddReported(id dfs.WorkerID, files []*proto.CachedFile) error {
	listed, err := m.queuedOrReplicated(files)
	if err != nil {
		return err
	}

	candidates := slices.DeleteFunc(slices.Clone(files), func(f *proto.CachedFile) bool {
		return !f.Unpersisted && !listed[dfs.InodeID(f.Inode)]
	})
	if !m.Map.AddList(id, blockIDs(candidates)) {
		return dfs.Errorf(dfs.ResourceExhausted, "register worker", string(id),
			"this leader has seen more than 65,535 workers: transfer leadership to reset its worker table")
	}

	// Check after adding, so that a concurrent call of untrack cannot leave an entry behind.
	for _, f := range files {
		keep := f.Unpersisted || (listed[dfs.InodeID(f.Inode)] && m.tracksVersion(fileVersion(f)))
		if !keep {
			m.Map.Remove(id, fileVersion(f), f.Blocks)
		}
	}
	return nil
}

// Corrections returns the commands that correct the pinned and unpersisted flags in a block report.
// Outdated copies that are already evictable need none, because no reader requests their version.
//
// The caller must send them in its response to that report. In the worker's queue, the corrections
// of a large registration would cause an overflow, and so another registration, without end.
func (m *Manager) Corrections(files []*proto.CachedFile) ([]*proto.WorkerCommand, error) {
	// Pins come first, so that a pinned file is never evictable in between.
	commands, err := m.reconcilePins(files)
	if err != nil {
		return nil, err
	}

	for _, f := range files {
		if !f.Unpersisted {
			continue
		}
		if action := m.reconcile(fileVersion(f)); action != proto.WorkerCommand_NONE {
			commands = append(commands, &proto.WorkerCommand{Action: action, Inode: f.Inode, Version: f.Version})
		}
	}
	return commands, nil
}

// queuedOrReplicated returns the inodes that are reported as persisted, and that have replication
// bounds or wait to be persisted.
func (m *Manager) queuedOrReplicated(files []*proto.CachedFile) (map[dfs.InodeID]bool, error) {
	var ids []dfs.InodeID
	for _, f := range files {
		if !f.Unpersisted && len(f.Blocks) > 0 {
			ids = append(ids, dfs.InodeID(f.Inode))
		}
	}

	listed := map[dfs.InodeID]bool{}
	for _, table := range []inodestore.Table{inodestore.TableReplicas, inodestore.TablePersist} {
		if err := m.State.ListedAmong(table, ids, func(id dfs.InodeID, _ []byte) { listed[id] = true }); err != nil {
			return nil, err
		}
	}
	return listed, nil
}

// tracked reports whether the blocks of n's current version belong in the block map.
func tracked(n *inodestore.Inode) bool {
	return n.Persist != dfs.Persisted || namespace.ReplicatedVersion(n) != 0
}

// tracksVersion reports whether f is the current version of a tracked file, or cannot be read.
func (m *Manager) tracksVersion(f dfs.FileVersion) bool {
	_, n, err := m.State.PathOf(f.Inode)
	if err != nil {
		return !dfs.IsKind(err, dfs.NotFound)
	}
	return n.Version == f.Version && tracked(n)
}

// UpdateTracking starts or stops tracking a file whose replication bounds or version have changed.
func (m *Manager) UpdateTracking(before, after *inodestore.Inode) {
	was, is := namespace.ReplicatedVersion(before), namespace.ReplicatedVersion(after)
	if was == is {
		return
	}

	if was != 0 && before.Persist == dfs.Persisted {
		m.untrack(before)
	}
	if is != 0 {
		m.filter.add(after.ID)
	} else {
		m.filter.shrinkable.Store(true)
	}
	m.RequestReport(after.ID)
}

// RequestReport has all workers report their blocks of a file once.
func (m *Manager) RequestReport(id dfs.InodeID) {
	m.Workers.Broadcast(proto.WorkerCommand_REPORT, dfs.FileVersion{Inode: id})
}

// untrack removes n's current version from the block map. Waiting for reports would not suffice,
// because a worker may get a filter without the file before it drops the blocks.
func (m *Manager) untrack(n *inodestore.Inode) {
	f := FileVersion(n, n.Version)
	for index := range BlockCount(n) {
		for _, w := range m.Map.Locate(dfs.BlockID{File: f, Index: index}) {
			m.Map.Remove(w, f, []uint32{index})
		}
	}
}

// blockIDs flattens files into a list of blocks.
func blockIDs(files []*proto.CachedFile) []dfs.BlockID {
	n := 0
	for _, f := range files {
		n += len(f.Blocks)
	}

	ids := make([]dfs.BlockID, 0, n)
	for _, f := range files {
		for _, index := range f.Blocks {
			ids = append(ids, dfs.BlockID{File: fileVersion(f), Index: index})
		}
	}
	return ids
}

func fileVersion(f *proto.CachedFile) dfs.FileVersion {
	return dfs.FileVersion{Inode: dfs.InodeID(f.Inode), Version: f.Version}
}

// reconcile returns the command for a version that a worker holds as unpersisted. If the file's
// state cannot be read, the worker keeps the data, because it may have the only copy.
func (m *Manager) reconcile(f dfs.FileVersion) proto.WorkerCommand_Action {
	_, n, err := m.State.PathOf(f.Inode)
	switch {
	case dfs.IsKind(err, dfs.NotFound):
		return proto.WorkerCommand_SET_PERSISTED // The file was removed or persisted.
	case err != nil || (n.Writing && f.Version == n.LastVersion):
		return proto.WorkerCommand_NONE // The worker keeps the data.
	case f.Version != n.Version || n.Persist == dfs.Persisted:
		// The version was replaced, abandoned or persisted.
		return proto.WorkerCommand_SET_PERSISTED
	}
	return proto.WorkerCommand_NONE
}
