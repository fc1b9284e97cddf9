package dfs

import (
	"fmt"
	"strings"
	"time"
)

// FileType is what an inode is.
type FileType uint8

// The file types.
const (
	TypeFile FileType = iota
	TypeDirectory
	TypeSymlink // the master never follows symbolic links; clients such as the FUSE mount do
	TypeSpecial // a FIFO, socket or device, which only FUSE mounts interpret
)

// ReadType says what a read does to the cache.
type ReadType uint8

// The read types, with Alluxio's meanings.
const (
	ReadCache        ReadType = iota // keep what was fetched on the worker
	ReadCachePromote                 // keep it, and move it to the top tier
	ReadNoCache                      // leave the cache as it is
)

// WriteType says where a write must be before it is acknowledged.
type WriteType uint8

// The write types, with Alluxio's meanings.
const (
	WriteCacheThrough WriteType = iota // worker and under store, both before the answer
	WriteMustCache                     // workers only: lost with them
	WriteThrough                       // under store only
	WriteAsyncThrough                  // workers now (replication.durable of them), under store in the background
)

// PersistState says where a file's bytes are.
type PersistState uint8

// The persistence states.
const (
	NotPersisted  PersistState = iota // workers only
	ToBePersisted                     // ASYNC_THROUGH, on its way
	Persisted                         // the under store has it
)

// TTLAction is what happens when a TTL runs out.
type TTLAction uint8

// The TTL actions.
const (
	TTLDelete TTLAction = iota // remove it, from the under store too
	TTLFree                    // drop cached copies only
)

var (
	readTypeNames  = []string{"CACHE", "CACHE_PROMOTE", "NO_CACHE"}
	writeTypeNames = []string{"CACHE_THROUGH", "MUST_CACHE", "THROUGH", "ASYNC_THROUGH"}
	persistNames   = []string{"NOT_PERSISTED", "TO_BE_PERSISTED", "PERSISTED"}
	ttlNames       = []string{"DELETE", "FREE"}
)

// String is the read type's name in configuration.
func (t ReadType) String() string { return nameAt(readTypeNames, int(t)) }

// String is the write type's name in configuration.
func (t WriteType) String() string { return nameAt(writeTypeNames, int(t)) }

// String is the state's name.
func (s PersistState) String() string { return nameAt(persistNames, int(s)) }

// String is the action's name.
func (a TTLAction) String() string { return nameAt(ttlNames, int(a)) }

// ParseReadType reads a read type's name, in any case.
func ParseReadType(s string) (ReadType, error) {
	i, err := indexOf(readTypeNames, s, "read type")
	return ReadType(i), err
}

// ParseWriteType reads a write type's name, in any case.
func ParseWriteType(s string) (WriteType, error) {
	i, err := indexOf(writeTypeNames, s, "write type")
	return WriteType(i), err
}

// ParseTTLAction reads a TTL action's name, in any case.
func ParseTTLAction(s string) (TTLAction, error) {
	i, err := indexOf(ttlNames, s, "TTL action")
	return TTLAction(i), err
}

// nameAt is a value's name; a number that a newer build gave stays a number.
func nameAt(names []string, i int) string {
	if i < len(names) {
		return names[i]
	}
	return fmt.Sprintf("type %d", i)
}

// indexOf finds a name in any case. InvalidArgument lists what there is.
func indexOf(names []string, s, what string) (int, error) {
	for i, n := range names {
		if strings.EqualFold(n, s) {
			return i, nil
		}
	}
	return 0, Errorf(InvalidArgument, "parse "+what, s, "want one of %s", strings.Join(names, ", "))
}

// FileStatus is what status and list answer.
//
// ID and Version name the content, Path says by which way it was asked for. Length is final once Completed is
// set.
type FileStatus struct {
	ID        InodeID
	Path      Path
	Name      string
	Type      FileType
	Target    string // see Symlink and Special
	Length    int64  // bytes; for a directory the number of known entries is not kept: 0
	BlockSize int64  // bytes
	Version   uint32
	Completed bool
	Mode      uint32 // permission bits, 0o7777
	Owner     string
	Group     string
	ModTime   time.Time
	// ChangeTime is when the attributes, or a directory's entries, last changed by the leader's clock.
	// It is zero if they never have. Writing a file's content does not move it.
	ChangeTime time.Time
	// AccessTime is what counts as the last reading, to about a day (package access). It is told only when asked for: the zero time says nothing.
	AccessTime time.Time

	Persist    PersistState
	MountID    MountID
	MountPoint bool   // a mount begins here
	UfsPath    string // the path inside the mount's under store
	Pinned     bool

	ReplicationMin     int32
	ReplicationMax     int32 // 0: no limit
	ReplicationDurable int32
	TTL                time.Duration // 0: none
	TTLAction          TTLAction
	Xattr              map[string][]byte
	Fingerprint        string // the under store's, of the content that this version is
	CachedBytes        int64  // known to be on workers; only when asked for
	Located            bool   // CachedBytes was asked for: 0 says that no worker is known to have any
	HotCopies          int32  // workers that serve it now, since it is read much; 0: as always
	Links              int    // names that the file has: 1, unless hard links were made; 0 for what is no status of a master's
	Unpublished        bool   // no version has reached the under store yet
	Unreadable         bool   // who asked may not read its content or extended attributes, as the master judged it
}

// File is the cache key of this content.
func (s *FileStatus) File() FileVersion { return FileVersion{s.ID, s.Version} }

// IsDir tells whether this is a directory.
func (s *FileStatus) IsDir() bool { return s.Type == TypeDirectory }

// MovedXattr marks symbolic links that a policy has left in the place of files. They lead to an absolute path of the namespace, whatever becomes
// of the link, and a mount, which the namespace is only a part of, must tell programs another one.
const MovedXattr = "forebay.moved"

// Moved tells whether s is such a link.
func (s *FileStatus) Moved() bool {
	_, moved := s.Xattr[MovedXattr]
	return moved && s.Symlink() != ""
}

// ArchivedXattr marks what such a link leads to, and holds an ArchiveMark.
const ArchivedXattr = "forebay.archived"

// ArchiveMark names the file whose content was moved, and the link that took its place; 0: there is none yet.
func ArchiveMark(file, link InodeID) []byte { return fmt.Appendf(nil, "%d %d", file, link) }

// ArchivedFor reads the mark; both are 0 without one.
func (s *FileStatus) ArchivedFor() (file, link InodeID) {
	if _, err := fmt.Sscanf(string(s.Xattr[ArchivedXattr]), "%d %d", &file, &link); err != nil {
		return 0, 0
	}
	return file, link
}

// CopiedXattr is the extended attribute by which a copy job knows what it has copied: of which content, and as which version.
const CopiedXattr = "forebay.copied"

// CopyMark is what a copy remembers in CopiedXattr: of which content it was made, and as which version of its own. When either side
// changes, the mark does not fit any more.
// The fingerprint is the store's own, and the same for every cluster over that store. Content that the store does not
// have is known by its inode and version.
func CopyMark(source *FileStatus, version uint32) string {
	content := source.Fingerprint
	if source.Persist != Persisted || content == "" {
		content = source.File().String()
	}
	return fmt.Sprintf("%d %d %s", version, source.Length, content)
}

// CopyOf tells whether s is a copy of the source's content, by its mark.
func (s *FileStatus) CopyOf(source *FileStatus) bool {
	return s.Completed && s.Length == source.Length && string(s.Xattr[CopiedXattr]) == CopyMark(source, s.Version)
}

// Symlink returns the target of a symbolic link, or "" for other types.
func (s *FileStatus) Symlink() string { return s.targetOf(TypeSymlink) }

// Special returns "fifo", "socket", "char MAJOR:MINOR" or "block MAJOR:MINOR" for a special file,
// and "" for other types.
func (s *FileStatus) Special() string { return s.targetOf(TypeSpecial) }

func (s *FileStatus) targetOf(t FileType) string {
	if s.Type != t {
		return ""
	}
	return s.Target
}

// Blocks is the number of blocks that Length spans.
// The last one may be short. A file without a block size, as a directory is, has none.
func (s *FileStatus) Blocks() uint32 {
	if s.BlockSize <= 0 {
		return 0
	}
	return uint32((s.Length + s.BlockSize - 1) / s.BlockSize)
}

// Sync intervals: how long the namespace trusts what it has seen of an under store.
const (
	// DefaultSyncInterval is the default for new mounts.
	DefaultSyncInterval time.Duration = time.Minute
	// SyncNever loads metadata once and never compares it again. Any negative interval does the same.
	SyncNever time.Duration = -1
)

// ModeSetID is the setuid and setgid bits of a mode. A copy of a file must not have them unless it
// also has the file's owner and group.
const ModeSetID = 0o6000

// ParseSyncInterval parses "never" or a duration such as "30s".
func ParseSyncInterval(text string) (time.Duration, error) {
	if strings.EqualFold(text, "never") {
		return SyncNever, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return 0, Errorf(InvalidArgument, "parse sync interval", text, "want a duration such as 30s, 0s for every access, or never")
	}
	return d, nil
}

// Unmappable describes what an under-store directory holds that no path of the namespace can name,
// such as a key with an empty component or a named pipe.
type Unmappable struct {
	Dir     Path
	Count   int64
	Entries []UnmappableEntry // the first ones
}

// UnmappableEntry is one such entry.
type UnmappableEntry struct {
	Name   string // the raw name or key relative to the directory; it may contain any bytes
	Reason string
}

// Errors returns one error for each of u.Entries, and one more if Count is larger than their number.
func (u Unmappable) Errors() []error {
	const op = "map under-store entry"
	var errs []error
	for _, e := range u.Entries {
		errs = append(errs, Errorf(UnsupportedFeature, op, strings.ToValidUTF8(string(u.Dir.Join(e.Name)), "\uFFFD"),
			"%s: rename or remove it in the under store", e.Reason))
	}
	if more := u.Count - int64(len(u.Entries)); more > 0 {
		errs = append(errs, Errorf(UnsupportedFeature, op, string(u.Dir), "%d more entries of this directory have no path either", more))
	}
	return errs
}
