package dfs

import (
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
	"unique"
)

// CompactStatus is an immutable FileStatus in about a fifth of the memory, for caches of millions
// of files. Copies share their memory, which holds no pointers. The zero value has no status.
type CompactStatus struct {
	common unique.Handle[commonStatus]
	own    string // the name, and then the other fields that differ between files; see appendOwn
}

// commonStatus holds the fields of a FileStatus that the files of a directory usually share.
type commonStatus struct {
	pathPrefix string // Path without the name
	// If ufsNamed is set, UfsPath is ufsPrefix followed by the name.
	ufsPrefix                               string
	owner, group, objectStore, storageClass string

	blockSize int64
	mountID   MountID
	snapshot  uint64
	links     int
	mode      uint32
	fileType  FileType
	persist   PersistState

	replicationMin, replicationMax, replicationDurable, policyReplicas int32

	ufsNamed, completed, mountPoint, pinned, pinnedByPolicy bool
	unreadable, located, cachedUncertain, neverSynced       bool
	inSnapshot, snapshotRoot                                bool
}

// ownBufferBytes holds the own fields of most files, so that encoding them needs no allocation.
const ownBufferBytes = 256

// Compact returns the compact form of s, whose Name must be that in its Path.
func Compact(s *FileStatus) CompactStatus {
	common := commonOf(s)
	own := appendOwn(make([]byte, 0, ownBufferBytes), s, &common)
	return CompactStatus{unique.Make(common), string(own)}
}

// NameOnly returns a CompactStatus that has a name, but no status.
func NameOnly(name string) CompactStatus {
	return CompactStatus{own: string(appendString(nil, name))}
}

func commonOf(s *FileStatus) commonStatus {
	name := s.Path.Name()
	c := commonStatus{
		pathPrefix: strings.TrimSuffix(string(s.Path), name),
		owner:      s.Owner, group: s.Group, objectStore: s.ObjectStore, storageClass: s.StorageClass,
		blockSize: s.BlockSize, mountID: s.MountID, links: s.Links, mode: s.Mode, fileType: s.Type, persist: s.Persist,
		replicationMin: s.ReplicationMin, replicationMax: s.ReplicationMax,
		replicationDurable: s.ReplicationDurable, policyReplicas: s.PolicyReplicas,
		completed: s.Completed, mountPoint: s.MountPoint, pinned: s.Pinned, pinnedByPolicy: s.PinnedByPolicy,
		unreadable: s.Unreadable, located: s.Located, cachedUncertain: s.CachedUncertain, neverSynced: s.NeverSynced,
	}

	if prefix, ok := strings.CutSuffix(s.UfsPath, name); ok {
		c.ufsPrefix, c.ufsNamed = prefix, true
	}
	if e := s.Snapshot; e != nil {
		c.inSnapshot = true
		c.snapshot = e.ID
		c.snapshotRoot = e.Root
	}
	return c
}

func appendOwn(b []byte, s *FileStatus, common *commonStatus) []byte {
	b = appendString(b, s.Path.Name())
	for _, n := range [...]uint64{
		uint64(s.ID), s.Version, uint64(s.Length), uint64(s.SharedKey.Inode), s.SharedKey.Version,
		uint64(s.CachedBytes),
	} {
		b = binary.AppendUvarint(b, n)
	}

	b = appendTime(appendTime(appendTime(b, s.ModTime), s.ChangeTime), s.AccessTime)
	b = appendString(appendString(appendString(b, s.Fingerprint), s.Token), s.Target)
	if !common.ufsNamed {
		b = appendString(b, s.UfsPath)
	}

	if e := s.Snapshot; e != nil && e.Fingerprint == s.Fingerprint {
		b = appendString(append(b, 0), e.ObjectVersion)
	} else if e != nil {
		b = appendString(appendString(append(b, 1), e.Fingerprint), e.ObjectVersion)
	}

	if len(s.Xattr) > 0 {
		for _, name := range slices.Sorted(maps.Keys(s.Xattr)) {
			b = appendString(appendString(b, name), string(s.Xattr[name]))
		}
	}
	return b
}

func appendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// appendTime appends 0 for the zero time. Otherwise it appends the nanoseconds plus one, and the
// seconds.
func appendTime(b []byte, t time.Time) []byte {
	if t.IsZero() {
		return append(b, 0)
	}
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(t.Nanosecond())+1), uint64(t.Unix()))
}

// ownReader reads what appendOwn has written.
type ownReader string

func (r *ownReader) number() (n uint64) {
	for shift := 0; ; shift += 7 {
		b := (*r)[0]
		*r = (*r)[1:]
		n |= uint64(b&math.MaxInt8) << shift
		if b <= math.MaxInt8 {
			return n
		}
	}
}

func (r *ownReader) text() string {
	n := r.number()
	s := (*r)[:n]
	*r = (*r)[n:]
	return string(s)
}

func (r *ownReader) time() time.Time {
	nanos := r.number()
	if nanos == 0 {
		return time.Time{}
	}
	return time.Unix(int64(r.number()), int64(nanos-1)).UTC()
}

// HasStatus reports whether c was made by Compact.
func (c CompactStatus) HasStatus() bool { return c.common != unique.Handle[commonStatus]{} }

// Name returns the name, which shares c's memory.
func (c CompactStatus) Name() string {
	if c.own == "" {
		return ""
	}
	r := ownReader(c.own)
	return r.text()
}

// Version returns the status's ID and Version. c must have a status.
func (c CompactStatus) Version() FileVersion {
	r := ownReader(c.own)
	r.text()
	return FileVersion{Inode: InodeID(r.number()), Version: r.number()}
}

// Bytes returns about how much memory c does not share with the statuses of other files.
func (c CompactStatus) Bytes() int { return len(c.own) }

// Matches reports whether c equals Compact(s).
func (c CompactStatus) Matches(s *FileStatus) bool {
	common := commonOf(s)
	return c.HasStatus() && c.common.Value() == common &&
		c.own == string(appendOwn(make([]byte, 0, ownBufferBytes), s, &common))
}

// Status returns a new copy of the status, or nil if c has none.
func (c CompactStatus) Status() *FileStatus { return c.StatusAt("") }

// StatusAt is like Status. It saves an allocation if path is that of the status.
func (c CompactStatus) StatusAt(path Path) *FileStatus {
	if !c.HasStatus() {
		return nil
	}

	common := c.common.Value()
	r := ownReader(c.own)
	s := &FileStatus{
		Path: path, Name: r.text(),
		ID: InodeID(r.number()), Version: r.number(), Length: int64(r.number()),
		SharedKey: FileVersion{Inode: InodeID(r.number()), Version: r.number()}, CachedBytes: int64(r.number()),
		ModTime: r.time(), ChangeTime: r.time(), AccessTime: r.time(),
		Fingerprint: r.text(), Token: r.text(), Target: r.text(),
	}
	common.fill(s)

	if !common.ufsNamed {
		s.UfsPath = r.text()
	}
	if common.inSnapshot {
		s.Snapshot = &SnapshotEntry{ID: common.snapshot, Root: common.snapshotRoot, Fingerprint: s.Fingerprint}
		if r.number() != 0 {
			s.Snapshot.Fingerprint = r.text()
		}
		s.Snapshot.ObjectVersion = r.text()
	}

	if r != "" {
		s.Xattr = map[string][]byte{}
	}
	for r != "" {
		name := r.text()
		s.Xattr[name] = []byte(r.text())
	}
	return s
}

// fill sets the common fields of s, which has its Name.
func (c *commonStatus) fill(s *FileStatus) {
	if name, ok := strings.CutPrefix(string(s.Path), c.pathPrefix); !ok || name != s.Name {
		s.Path = Path(c.pathPrefix + s.Name)
	}

	if c.ufsNamed && strings.HasSuffix(c.pathPrefix, c.ufsPrefix) {
		s.UfsPath = string(s.Path[len(c.pathPrefix)-len(c.ufsPrefix):])
	} else if c.ufsNamed {
		s.UfsPath = c.ufsPrefix + s.Name
	}

	s.Type = c.fileType
	s.Mode = c.mode
	s.Owner = c.owner
	s.Group = c.group
	s.Links = c.links
	s.BlockSize = c.blockSize
	s.Completed = c.completed
	s.Persist = c.persist
	s.MountID = c.mountID
	s.MountPoint = c.mountPoint
	s.ObjectStore = c.objectStore
	s.StorageClass = c.storageClass
	s.Pinned = c.pinned
	s.PinnedByPolicy = c.pinnedByPolicy
	s.PolicyReplicas = c.policyReplicas
	s.ReplicationMin = c.replicationMin
	s.ReplicationMax = c.replicationMax
	s.ReplicationDurable = c.replicationDurable
	s.Unreadable = c.unreadable
	s.Located = c.located
	s.CachedUncertain = c.cachedUncertain
	s.NeverSynced = c.neverSynced
}
