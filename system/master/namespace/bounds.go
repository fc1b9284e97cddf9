package namespace

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// Bounds of a file's block size, which is a multiple of a page since pages are what workers check and exchange.
const (
	maxBlockSizeBytes = 4 << 30
	minBlockSizeBytes = dfs.PageSizeBytes
	maxSpecialBytes   = 64
)

// checkCreate refuses numbers that mean nothing. They are checked before they are narrowed: 256 would become 0, which
// means something else.
func checkCreate(op *proto.CreateFile, p dfs.Path) error {
	const what = "create"
	switch {
	case uint32(op.WriteType) > uint32(dfs.WriteAsyncThrough):
		return dfs.Errorf(dfs.InvalidArgument, what, string(p), "write type %d: this master knows 0 to %d", op.WriteType, dfs.WriteAsyncThrough)
	case uint32(op.TtlAction) > uint32(dfs.TTLFree):
		return dfs.Errorf(dfs.InvalidArgument, what, string(p), "TTL action %d: this master knows 0 to %d", op.TtlAction, dfs.TTLFree)
	case op.Ttl < 0:
		return dfs.Errorf(dfs.InvalidArgument, what, string(p), "TTL %d: want 0 (none) or more", op.Ttl)
	case len(op.Symlink) >= dfs.MaxLinkBytes:
		return dfs.Errorf(dfs.NameTooLong, what, string(p), "the link's target has %d bytes: want fewer than %d", len(op.Symlink), dfs.MaxLinkBytes)
	case len(op.Special) > maxSpecialBytes || op.Special != "" && op.Symlink != "":
		return dfs.Errorf(dfs.InvalidArgument, what, string(p), "a special file is described in at most %d bytes, and is no link", maxSpecialBytes)
	case op.Symlink+op.Special != "" && op.Overwrite:
		return dfs.Errorf(dfs.InvalidArgument, what, string(p), "a symbolic link or special file cannot replace anything")
	case op.WriteType != proto.WriteType(dfs.WriteMustCache) && (op.Special != "" || op.Symlink != "" && !op.Empty):
		return dfs.Errorf(dfs.InvalidArgument, what, string(p), "a symbolic link has no content, and a special file exists only in the namespace (MUST_CACHE)")
	case op.Empty && op.Overwrite:
		return dfs.Errorf(dfs.InvalidArgument, what, string(p), "an empty file that is complete at once replaces nothing: truncate the one that is there")
	case op.ReplicationDurable < 0:
		return dfs.Errorf(dfs.InvalidArgument, what, string(p), "durable replicas %d: want 0 or more", op.ReplicationDurable)
	}
	return checkReplication(op.ReplicationMin, op.ReplicationMax, what, p)
}

// checkReplication refuses replica bounds that nothing could meet. A max of 0 is no bound.
func checkReplication(low, high int32, op string, p dfs.Path) error {
	if low < 0 || high < 0 {
		return dfs.Errorf(dfs.InvalidArgument, op, string(p), "replication min %d, max %d: want 0 or more", low, high)
	}
	if high != 0 && low > high {
		return dfs.Errorf(dfs.InvalidArgument, op, string(p), "replication min %d is over max %d", low, high)
	}
	return nil
}

// MaxFileBlocks bounds a file's blocks, since some walks over them are not in steps: 64 TiB at 64 MiB, 4 PiB at 4 GiB.
const MaxFileBlocks = 1 << 20

// checkLength refuses lengths that no file can have, before anything multiplies with them. path is for the error
// alone.
func checkLength(length, blockSize int64, op, path string) error {
	if length < 0 {
		return dfs.Errorf(dfs.InvalidArgument, op, path, "length %d", length)
	}
	if blockSize > 0 && length/blockSize >= MaxFileBlocks {
		return dfs.Errorf(dfs.InvalidArgument, op, path, "length %d is over %d blocks of %d bytes: create it with a larger block size", length, MaxFileBlocks, blockSize)
	}
	return nil
}
