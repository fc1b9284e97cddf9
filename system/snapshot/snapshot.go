// Package snapshot presents dataset snapshots as read-only trees. A dataset snapshot is a fixed
// version of a directory, and is unrelated to the Raft snapshots of the journal.
//
// The store holds the snapshots, and the masters keep a record of each that they have seen there.
// They answer a read below DIR/.snapshot/NAME with a grant, with which a Reader executes that read
// and later ones from the snapshot's manifest. This package has what masters, workers and clients
// must agree on: paths, statuses, and the locations and cache keys of files and chunks. It does no
// I/O.
package snapshot

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"iter"
	"strings"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/ufs"
)

// DirName is the name below which a directory's snapshots appear.
const DirName = ".snapshot"

// Lease is how long a client uses a grant before it needs a master's confirmation. A removed
// snapshot keeps its name for this long, so that no such client mistakes it for its successor.
const Lease = 10 * time.Second

// Root returns DIR/.snapshot/NAME.
func Root(s *proto.DatasetSnapshot) dfs.Path {
	return dfs.Path(s.Directory).Join(DirName).Join(s.Name)
}

// ValidName reports whether a snapshot can have the name.
func ValidName(name string) bool {
	return !strings.Contains(name, "/") && ufs.WhyUnmappable(name) == "" && !ufs.IsRepositoryName(name)
}

// InOwnRepository reports whether the repository of s is in its directory. Every cluster finds such
// a snapshot by itself. Any other must be imported.
func InOwnRepository(s *proto.DatasetSnapshot) bool { return s.Repository == s.Directory }

// Same reports whether two records or descriptors come from one creation.
func Same(a, b *proto.DatasetSnapshot) bool {
	if a.Source.Id == b.Source.Id {
		return true
	}
	return a.Created == b.Created && bytes.Equal(a.Source.Root.GetDigest(), b.Source.Root.GetDigest())
}

// NarrowAccess takes read permission from the group of s, and from others, unless every one of
// those users may read an entry with the given attributes.
func NarrowAccess(s *proto.DatasetSnapshot, dir bool, a ufs.Attributes) {
	need := uint32(0o4)
	if dir {
		need = 0o5
	}

	owner := a.Mode>>6&need == need || a.Owner == s.Owner
	group := a.Mode>>3&need == need
	other := a.Mode&need == need
	switch {
	case owner && group && other:
	case owner && group && a.Group == s.Group:
		s.Mode &= 0o440
	default:
		s.Mode &= 0o400
	}
}

// Locate returns the directory and the name of the snapshot that p would be in, by its first
// component DirName. name is empty if p ends there. ok is false if p has no such component.
func Locate(p dfs.Path) (dir dfs.Path, name string, ok bool) {
	for root := range PossibleRoots(p) {
		return root.Parent().Parent(), root.Name(), true
	}
	return p.Parent(), "", p.Name() == DirName
}

// PossibleRoots yields the prefixes of p that have the form DIR/.snapshot/NAME, shortest first.
// Each may also be a directory of an under store.
func PossibleRoots(p dfs.Path) iter.Seq[dfs.Path] {
	return func(yield func(dfs.Path) bool) {
		const marker = "/" + DirName + "/"
		for from := 0; ; {
			i := strings.Index(string(p[from:]), marker)
			if i < 0 {
				return
			}

			start := from + i + len(marker)
			name, _, _ := strings.Cut(string(p[start:]), "/")
			if !yield(p[:start+len(name)]) {
				return
			}
			from = start - 1
		}
	}
}

// ChunkPath returns the path of a manifest chunk within a repository.
func ChunkPath(digest []byte) string { return shardedPath("chunks", digest) }

// CopyPath returns the path of a file's copy within a repository.
func CopyPath(name []byte) string { return shardedPath("copies", name) }

func shardedPath(dir string, name []byte) string {
	text := hex.EncodeToString(name)
	return dir + "/" + text[:2] + "/" + text
}

// FirstDerivedID is the lowest ID that is derived from a hash. No inode has such an ID.
const FirstDerivedID dfs.InodeID = 1 << 62

// DeriveKey hashes its arguments to a cache key or an ID. A key has 124 bits of the hash, so a user
// cannot make up an object that is cached in the place of a given one.
func DeriveKey(a, b uint64, texts ...string) dfs.FileVersion {
	input := make([]byte, 0, 256)
	input = binary.AppendUvarint(binary.AppendUvarint(input, a), b)
	for _, text := range texts {
		input = append(binary.AppendUvarint(input, uint64(len(text))), text...)
	}

	sum := sha256.Sum256(input)
	return dfs.FileVersion{
		Inode:   FirstDerivedID | dfs.InodeID(binary.BigEndian.Uint64(sum[:])>>2),
		Version: max(binary.BigEndian.Uint64(sum[8:])>>2, 1),
	}
}

// withDerivedKey gives f the cache key that follows from its object.
func withDerivedKey(f *proto.FileRef) *proto.FileRef {
	key := DeriveKey(f.MountId, uint64(f.Length), f.UfsPath, f.Fingerprint)
	f.Inode, f.Version = uint64(key.Inode), key.Version
	f.BlockSize = dfs.DefaultBlockSizeBytes
	return f
}

// ChunkRef returns the file as which workers cache a chunk. chunk must pass manifest.ValidRef.
func ChunkRef(source *proto.SnapshotSource, chunk *proto.ManifestRef) *proto.FileRef {
	return withDerivedKey(&proto.FileRef{
		Length: chunk.Size, Persisted: true,
		MountId: source.RepositoryMount, UfsPath: ufs.Join(source.RepositoryDir, ChunkPath(chunk.Digest)),
	})
}

// FileRef returns the location and the cache key of a file's content, without a token.
//
// A key names the source of its bytes. The one in the manifest is that of the live file, so it is
// used only to read that file's own object. A copy, which other users may be able to change, has a
// key that is derived from its place and fingerprint. So has all that an imported manifest names.
func FileRef(source *proto.SnapshotSource, e *manifest.Entry) *proto.FileRef {
	f := &proto.FileRef{
		Inode: e.Inode, Version: e.Version, BlockSize: e.BlockSize, Length: e.Length, Persisted: true,
		MountId: source.DataMount, UfsPath: ufs.Join(source.DataDir, cmp.Or(e.Object, e.Path)),
		Fingerprint: e.Fingerprint, Snapshot: &proto.SnapshotRef{Id: source.Id, ObjectVersion: e.ObjectVersion},
	}

	if len(e.Copy) > 0 {
		f.MountId = source.RepositoryMount
		f.UfsPath = ufs.Join(source.RepositoryDir, CopyPath(e.Copy))
		f.Fingerprint = e.CopyFingerprint
	}

	if source.Imported || len(e.Copy) > 0 {
		return withDerivedKey(f)
	}
	return f
}

// MaxFilesPerRequest limits the files and chunks in a request that pins, frees or locates them.
const MaxFilesPerRequest = 4096

// OnlyPins reports whether set does nothing but pin or unpin, which snapshots allow.
func OnlyPins(set *proto.SetAttribute) bool {
	pin := &proto.SetAttribute{Path: set.Path, Recursive: set.Recursive, Cursor: set.Cursor, Pinned: set.Pinned}
	return set.Pinned != nil && protobuf.Equal(set, pin)
}

// ModeOfCopy returns the mode for a copy of s. It is that of s, except that the owner can write to
// what is copied out of a snapshot.
func ModeOfCopy(s *dfs.FileStatus) uint32 {
	if s.Snapshot != nil {
		return s.PlainMode() | 0o200
	}
	return s.PlainMode()
}

// IsRoot reports whether s is the status of DIR/.snapshot/NAME.
func IsRoot(s *dfs.FileStatus) bool { return s.Snapshot != nil && s.Snapshot.Root }

// ErrDepends returns the error for a change that would take away a directory that s needs.
func ErrDepends(op string, dir dfs.Path, s *proto.DatasetSnapshot) error {
	return dfs.Errorf(dfs.NotEmpty, op, string(dir),
		"the dataset snapshot %s depends on it: run 'forebay snapshot rm %s %s' first", Root(s), s.Directory, s.Name)
}
