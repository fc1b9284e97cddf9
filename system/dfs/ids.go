package dfs

import "fmt"

// InodeID identifies an inode. IDs are never reused.
type InodeID uint64

// RootID is the root directory's inode.
const RootID InodeID = 1

// FileVersion identifies one immutable version of a file's content. It is the key of all data
// caches.
type FileVersion struct {
	Inode   InodeID
	Version uint64
}

// String returns "inode.version".
func (f FileVersion) String() string { return fmt.Sprintf("%d.%d", uint64(f.Inode), f.Version) }

// BlockID identifies the bytes [Index*blockSize, (Index+1)*blockSize) of a file version. The last
// block may be shorter.
type BlockID struct {
	File  FileVersion
	Index uint32
}

// String returns "inode.version/index".
func (b BlockID) String() string { return fmt.Sprintf("%v/%d", b.File, b.Index) }

// MountID identifies an under-store mount. IDs are never reused.
type MountID uint64

// WorkerID identifies a worker across restarts.
type WorkerID string

// SessionID identifies a client session, within which mutations are applied exactly once.
type SessionID uint64

// The page size, and the default block size.
const (
	PageSizeBytes         = 1 << 20
	DefaultBlockSizeBytes = 64 << 20
)

// BlockLocation lists the workers that hold a block, in no particular order.
type BlockLocation struct {
	Index   uint32
	Workers []WorkerID
	// Uncertain is set if a worker that may hold the block did not answer.
	Uncertain bool
}
