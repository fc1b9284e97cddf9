package namespace

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// Limits on a new file. The block size must be a multiple of the page size.
const (
	maxBlockSizeBytes = 4 << 30
	minBlockSizeBytes = dfs.PageSizeBytes
	maxSpecialBytes   = 64
)

// checkCreate validates op. It checks enum values before they are narrowed to a byte.
func checkCreate(op *proto.CreateFile, p dfs.Path) error {
	const what = "create"
	switch {
	case uint32(op.WriteType) > uint32(dfs.WriteAsyncThrough):
		return dfs.Errorf(dfs.InvalidArgument, what, string(p), "unknown write type %d: want 0 to %d",
			op.WriteType, dfs.WriteAsyncThrough)
	case len(op.Symlink) >= dfs.MaxLinkBytes:
		return dfs.Errorf(dfs.NameTooLong, what, string(p), "the link's target has %d bytes: want fewer than %d",
			len(op.Symlink), dfs.MaxLinkBytes)
	case len(op.Special) > maxSpecialBytes || (op.Special != "" && op.Symlink != ""):
		return dfs.Errorf(dfs.InvalidArgument, what, string(p),
			"a special file needs a description of at most %d bytes, and cannot be a symbolic link", maxSpecialBytes)
	case op.Symlink+op.Special != "" && op.Overwrite:
		return dfs.Errorf(dfs.InvalidArgument, what, string(p),
			"a symbolic link or special file cannot replace anything")
	case op.WriteType != proto.WriteType(dfs.WriteMustCache) && (op.Special != "" || (op.Symlink != "" && !op.Empty)):
		return dfs.Errorf(dfs.InvalidArgument, what, string(p),
			"a symbolic link has no content, and a special file exists only in the namespace (MUST_CACHE)")
	case op.Empty && op.Overwrite:
		return dfs.Errorf(dfs.InvalidArgument, what, string(p),
			"an empty file cannot be created with overwrite: truncate the existing file")
	case op.Readable && (op.Empty || op.Overwrite || op.Atomic || op.Symlink+op.Special != ""):
		return dfs.Errorf(dfs.InvalidArgument, what, string(p), "only the write of a new file can be readable")
	case op.ReplicationDurable < 0:
		return dfs.Errorf(dfs.InvalidArgument, what, string(p), "durable replicas %d: want 0 or more",
			op.ReplicationDurable)
	}
	return checkReplication(op.ReplicationMin, op.ReplicationMax, what, p)
}

// checkReplication validates replication bounds. A maximum of 0 means no limit.
func checkReplication(low, high int32, op string, p dfs.Path) error {
	if low < 0 || high < 0 {
		return dfs.Errorf(dfs.InvalidArgument, op, string(p), "replication min %d, max %d: want 0 or more", low, high)
	}
	if high != 0 && low > high {
		return dfs.Errorf(dfs.InvalidArgument, op, string(p), "replication min %d is over max %d", low, high)
	}
	return nil
}

// MaxFileBlocks limits the blocks of a file, because some loops over them cannot be interrupted. It
// allows 64 TiB with 64 MiB blocks.
const MaxFileBlocks = 1 << 20

// checkLength rejects a negative length, or one that needs more than MaxFileBlocks.
func checkLength(length, blockSize int64, op, path string) error {
	if length < 0 {
		return dfs.Errorf(dfs.InvalidArgument, op, path, "length %d", length)
	}
	if blockSize > 0 && length/blockSize >= MaxFileBlocks {
		return dfs.Errorf(dfs.InvalidArgument, op, path,
			"length %d is over %d blocks of %d bytes: create it with a larger block size",
			length, MaxFileBlocks, blockSize)
	}
	return nil
}
