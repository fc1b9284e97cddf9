package blockmanager

import (
	"github.com/forebay/forebay/system/dfs"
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

// AddReported adds a worker's blocks to the block map.
func (m *Manager) AddReported(id dfs.WorkerID, files []*proto.CachedFile) error {
	if !m.Map.AddList(id, blockIDs(m.trackable(files))) {
		return dfs.Errorf(dfs.ResourceExhausted, "register worker", string(id),
			"this leader has seen more than 65,535 workers: transfer leadership to reset its worker table")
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

// Full reports whether the block map has reached MaxReplicas.
func (m *Manager) Full() bool { return m.Map.Replicas() >= m.MaxReplicas }

// trackable returns the files whose blocks the block map has room for. The other blocks stay
// readable, because clients find a block by hashing.
func (m *Manager) trackable(files []*proto.CachedFile) []*proto.CachedFile {
	if len(files) == 0 || !m.Full() {
		return files
	}

	var needed []*proto.CachedFile
	for _, f := range files {
		if f.Unpersisted || f.Pinned {
			needed = append(needed, f)
		} else {
			m.untracked.Add(int64(len(f.Blocks)))
		}
	}
	return needed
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
