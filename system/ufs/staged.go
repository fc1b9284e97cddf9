package ufs

import (
	"fmt"
	"time"
)

// StagedWrite returns the path of the staged object that holds a new version of a file until the
// leader publishes it. The nonce separates the attempts of one write, and clusters sharing a store.
func StagedWrite(inode uint64, version uint32, nonce uint64) string {
	return Staged(fmt.Sprintf("write-%d-%d-%016x", inode, version, nonce))
}

// RenameTime returns how long to allow for renaming an object of the given size in a store that
// renames by copying.
func RenameTime(sizeBytes int64) time.Duration {
	const bytesPerSecond = 16 << 20
	return time.Duration(min(max(sizeBytes, 0)/bytesPerSecond, 24*3600)) * time.Second
}
