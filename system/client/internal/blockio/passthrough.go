package blockio

import (
	"context"
	"os"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// This file supports FUSE passthrough, for files that are cached whole in one local file and whose
// checksums have all been verified.

// VerifiedSet records which chunks of a local cache file have passed checksum verification. It
// starts over when the file changes. It is safe for concurrent use.
type VerifiedSet struct {
	mu   sync.Mutex
	file cacheFile
	seen []uint64 // one bit per chunk
	left int64    // unverified chunks
}

// cacheFile identifies a worker's cache file in a particular state. The zero value means none.
type cacheFile struct {
	address string // the address of the worker
	path    string
	stamp   host.FileStamp
	length  int64
}

// stampGranularity is how old a file's last change must be before its ctime can be trusted to
// reveal further changes. Some file systems give the same ctime to all changes within one clock
// tick.
const stampGranularity = 20 * time.Millisecond

// identify records the current state of an open cache file, so that later changes can be detected.
// It returns the zero value if that is not possible. Call it before reading from the file.
func (c *VerifiedSet) identify(h host.Host, address, path string, file host.ReadOnlyFile) cacheFile {
	if c == nil {
		return cacheFile{}
	}

	real, ok := file.(*os.File)
	if !ok {
		return cacheFile{}
	}

	info, err := real.Stat()
	if err != nil {
		return cacheFile{}
	}

	stamp, _ := host.StampOf(info)
	if stamp == (host.FileStamp{}) || h.Now().UnixNano()-stamp.Changed < int64(stampGranularity) {
		return cacheFile{} // A later change might leave the stamp unchanged.
	}
	return cacheFile{address, path, stamp, info.Size()}
}

// add records that the chunks that overlap the given range were verified.
func (c *VerifiedSet) add(file cacheFile, chunkBytes, offset, n int64) {
	if c == nil || file == (cacheFile{}) {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.file != file {
		chunks := (file.length + chunkBytes - 1) / chunkBytes
		c.file = file
		c.left = chunks
		c.seen = make([]uint64, (chunks+63)/64)
	}

	for i := offset / chunkBytes; c.left > 0 && i*chunkBytes < min(offset+n, c.file.length); i++ {
		if c.seen[i/64]&(1<<(i%64)) == 0 {
			c.seen[i/64] |= 1 << (i % 64)
			c.left--
		}
	}

	if c.left == 0 {
		c.seen = nil
	}
}

// Whole returns the path and stamp of the cache file if all of its chunks have been verified. The
// result is valid only while the file still has that stamp, which changes when the file is
// modified.
func (c *VerifiedSet) Whole() (path string, stamp host.FileStamp, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.file.path, c.file.stamp, c.file.path != "" && c.left == 0
}

// Holder returns the address of the worker that owns the cache file, or "" if c is nil.
func (c *VerifiedSet) Holder() string {
	if c == nil {
		return ""
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.file.address
}

// HeldBy returns a VerifiedSet that records only the address of the worker that owns the cache
// file.
func HeldBy(address string) *VerifiedSet { return &VerifiedSet{file: cacheFile{address: address}} }

// AcquireBackingFile implements fuseclient.Client.AcquireBackingFile.
func (c *Client) AcquireBackingFile(ctx context.Context, status *dfs.FileStatus, verified *VerifiedSet) bool {
	path, _, ok := verified.Whole()
	r := c.updateBackingFile(ctx, status, verified, pb.BackingFileAction_BACKING_FILE_ACQUIRE)
	return ok && r.GetAccepted() && r.GetPath() == path
}

// AdoptBackingFile implements fuseclient.Client.AdoptBackingFile.
func (c *Client) AdoptBackingFile(ctx context.Context, status *dfs.FileStatus, verified *VerifiedSet) bool {
	return c.updateBackingFile(ctx, status, verified, pb.BackingFileAction_BACKING_FILE_ADOPT).GetAccepted()
}

// CloseBackingFile implements fuseclient.Client.CloseBackingFile.
func (c *Client) CloseBackingFile(ctx context.Context, status *dfs.FileStatus, verified *VerifiedSet) {
	c.updateBackingFile(ctx, status, verified, pb.BackingFileAction_BACKING_FILE_CLOSE_IDLE)
}

// updateBackingFile sends an action to the worker that holds the file. It returns nil on failure.
func (c *Client) updateBackingFile(
	ctx context.Context, status *dfs.FileStatus, verified *VerifiedSet, action pb.BackingFileAction,
) *pb.UpdateBackingFileResponse {
	stub, err := c.DataClient(verified.Holder())
	if err != nil {
		return nil
	}

	ctx, cancel := c.core.Host.WithTimeout(ctx, localTimeout)
	defer cancel()

	response, err := stub.UpdateBackingFile(ctx, &pb.UpdateBackingFileRequest{File: RefOf(status), Action: action})
	if err != nil {
		return nil
	}
	return response
}
