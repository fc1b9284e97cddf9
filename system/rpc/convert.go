package rpc

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// StatusToProto converts s, which may be nil. The result shares s.Xattr.
func StatusToProto(s *dfs.FileStatus) *pb.FileStatus {
	if s == nil {
		return nil
	}

	return &pb.FileStatus{
		Id: uint64(s.ID), Path: string(s.Path), Type: pb.FileType(s.Type), Length: s.Length, BlockSize: s.BlockSize,
		Version: s.Version, Completed: s.Completed, Mode: s.Mode, Owner: s.Owner, Group: s.Group,
		ModTime: timeToNanos(s.ModTime), Persist: pb.PersistState(s.Persist), MountId: uint64(s.MountID),
		MountPoint: s.MountPoint, UfsPath: s.UfsPath, Pinned: s.Pinned, ReplicationMin: s.ReplicationMin,
		PinnedByPolicy: s.PinnedByPolicy, PolicyReplicas: s.PolicyReplicas,
		ReplicationMax: s.ReplicationMax, ReplicationDurable: s.ReplicationDurable,
		Xattr: s.Xattr, Fingerprint: s.Fingerprint, CachedBytes: s.CachedBytes,
		CachedUncertain: s.CachedUncertain, NeverSynced: s.NeverSynced,
		Unreadable: s.Unreadable,
		AccessTime: timeToNanos(s.AccessTime), ObjectStore: s.ObjectStore, StorageClass: s.StorageClass,
		ChangeTime: timeToNanos(s.ChangeTime), Target: []byte(s.Target), Token: []byte(s.Token),
		Snapshot:    snapshotEntryToProto(s.Snapshot),
		SharedInode: uint64(s.SharedKey.Inode), SharedVersion: s.SharedKey.Version,
	}
}

func snapshotEntryToProto(e *dfs.SnapshotEntry) *pb.SnapshotEntry {
	if e == nil {
		return nil
	}
	return &pb.SnapshotEntry{Id: e.ID, Root: e.Root, Fingerprint: e.Fingerprint, ObjectVersion: e.ObjectVersion}
}

// StatusFromProto converts m, which may be nil. The result shares m.Xattr. The path is trusted and
// not validated.
func StatusFromProto(m *pb.FileStatus) *dfs.FileStatus {
	if m == nil {
		return nil
	}

	path := dfs.Path(m.Path)
	s := &dfs.FileStatus{
		ID: dfs.InodeID(m.Id), Path: path, Name: path.Name(), Type: dfs.FileType(m.Type), Length: m.Length,
		BlockSize: m.BlockSize, Version: m.Version, Completed: m.Completed, Mode: m.Mode,
		Owner: m.Owner, Group: m.Group,
		ModTime: time.Unix(0, m.ModTime).UTC(), Persist: dfs.PersistState(m.Persist), MountID: dfs.MountID(m.MountId),
		MountPoint: m.MountPoint, UfsPath: m.UfsPath, Pinned: m.Pinned, ReplicationMin: m.ReplicationMin,
		PinnedByPolicy: m.PinnedByPolicy, PolicyReplicas: m.PolicyReplicas,
		ReplicationMax: m.ReplicationMax, ReplicationDurable: m.ReplicationDurable,
		Xattr: m.Xattr, Fingerprint: m.Fingerprint, CachedBytes: m.CachedBytes,
		CachedUncertain: m.CachedUncertain, NeverSynced: m.NeverSynced,
		Unreadable: m.Unreadable, Links: max(int(m.Links), 1),
		Target: string(m.Target), Token: string(m.Token), ObjectStore: m.ObjectStore, StorageClass: m.StorageClass,
		SharedKey: dfs.FileVersion{Inode: dfs.InodeID(m.SharedInode), Version: m.SharedVersion},
	}

	if e := m.Snapshot; e != nil {
		s.Snapshot = &dfs.SnapshotEntry{
			ID: e.Id, Root: e.Root, Fingerprint: e.Fingerprint, ObjectVersion: e.ObjectVersion,
		}
	}

	if m.ChangeTime != 0 {
		s.ChangeTime = time.Unix(0, m.ChangeTime).UTC()
	}
	if m.AccessTime != 0 {
		s.AccessTime = time.Unix(0, m.AccessTime).UTC()
	}
	return s
}

// CacheKey is dfs.FileStatus.File for a message.
func CacheKey(m *pb.FileStatus) dfs.FileVersion {
	if m.SharedInode != 0 {
		return dfs.FileVersion{Inode: dfs.InodeID(m.SharedInode), Version: m.SharedVersion}
	}
	return dfs.FileVersion{Inode: dfs.InodeID(m.Id), Version: m.Version}
}

// IdentityToProto converts id.
func IdentityToProto(id dfs.Identity) *pb.Identity {
	return &pb.Identity{User: id.User, Groups: id.Groups, Gateway: id.Gateway, Scope: ScopeToProto(id.Scope)}
}

// IdentityFromProto converts m. The result shares m.Groups.
func IdentityFromProto(m *pb.Identity) dfs.Identity {
	return dfs.Identity{
		User: m.GetUser(), Groups: m.GetGroups(), Gateway: m.GetGateway(), Scope: ScopeFromProto(m.GetScope()),
	}
}

// ScopeToProto converts s. It returns nil if s restricts nothing.
func ScopeToProto(s dfs.Scope) *pb.Scope {
	if !s.Restricted() {
		return nil
	}
	return &pb.Scope{Path: string(s.Path), ReadOnly: s.ReadOnly}
}

// ScopeFromProto converts m, without validating its path.
func ScopeFromProto(m *pb.Scope) dfs.Scope {
	return dfs.Scope{Path: dfs.Path(m.GetPath()), ReadOnly: m.GetReadOnly()}
}

// LockToProto converts l.
func LockToProto(l dfs.Lock) *pb.FileLock {
	return &pb.FileLock{Flock: l.Flock, Exclusive: l.Exclusive, Owner: l.Owner, Pid: l.PID, Start: l.Start, End: l.End}
}

// LockFromProto converts m. A nil message is a shared lock on the first byte.
func LockFromProto(m *pb.FileLock) dfs.Lock {
	return dfs.Lock{
		Flock: m.GetFlock(), Exclusive: m.GetExclusive(), Owner: m.GetOwner(), PID: m.GetPid(),
		Start: m.GetStart(), End: m.GetEnd(),
	}
}

// timeToNanos returns t as Unix nanoseconds, and 0 for the zero time.
func timeToNanos(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return dfs.UnixNanos(t)
}

// UnmappableFromProto converts the unmappable entries of the directory dir.
func UnmappableFromProto(dir dfs.Path, m *pb.Unmappable) dfs.Unmappable {
	u := dfs.Unmappable{Dir: dir, Count: m.GetCount()}
	for _, e := range m.GetEntries() {
		u.Entries = append(u.Entries, dfs.UnmappableEntry{Name: string(e.Name), Reason: e.Reason})
	}
	return u
}
