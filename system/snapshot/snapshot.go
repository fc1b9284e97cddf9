// Package snapshot presents dataset snapshots as read-only trees. A dataset snapshot is a fixed
// version of a directory, and is unrelated to the Raft snapshots of the journal.
//
// The masters keep one record per snapshot. They answer a read below DIR/.snapshot/NAME with a
// grant, with which a Reader executes that read and later ones from the snapshot's manifest. This
// package has what masters, workers and clients must agree on: paths, statuses, and the locations
// and cache keys of files and chunks. It does no I/O.
package snapshot

import (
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
		MountId: source.DataMount, UfsPath: ufs.Join(source.DataDir, e.Path),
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
