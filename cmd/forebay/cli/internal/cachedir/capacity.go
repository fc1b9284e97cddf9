package cachedir

import (
	"path/filepath"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

const (
	// reservedBytes is left for the master's journal, which preallocates its files, and its inodes.
	reservedBytes = 256 << 20
	// MinCapacityBytes is the size of the smallest cache. It holds one block.
	MinCapacityBytes = dfs.DefaultBlockSizeBytes
)

// Resize sets the capacity in d's record, without saving it. If wantedBytes is 0, the capacity is
// half of the space that the cache could use. The rest is left for staging files, for the overhead
// of small files, and for other programs.
//
// Resize returns NoSpace if the disk cannot hold the wanted cache, or else the smallest one.
func (d *Dir) Resize(wantedBytes int64) error {
	usage, err := disk.Real.GetDiskUsage(d.Path)
	if err != nil {
		return dirError(err, d.Path)
	}

	var claimedBytes int64
	for _, other := range list(filepath.Dir(d.Path)) {
		if other.inUse && other.Path != d.Path {
			claimedBytes += max(other.Record.CapacityBytes-other.Record.UsedBytes, 0)
		}
	}

	freeBytes := int64(usage.AvailBytes)
	usableBytes := freeBytes + d.Record.UsedBytes - reservedBytes
	if wantedBytes == 0 {
		wantedBytes = max((usableBytes-claimedBytes)/2&^(1<<20-1), MinCapacityBytes)
	}

	if wantedBytes > usableBytes {
		return dfs.Errorf(dfs.NoSpace, "create the cache in", filepath.Dir(d.Path), "its disk has %d MiB free, and a "+
			"cache of %d MiB needs %d MiB more: free some space, or choose another --cache-dir or --cache-size",
			freeBytes>>20, wantedBytes>>20, (wantedBytes-usableBytes)>>20+1)
	}

	d.Record.CapacityBytes = wantedBytes
	return nil
}
