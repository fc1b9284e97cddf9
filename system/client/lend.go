package client

import (
	"context"
	"os"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// This file finds out which files a kernel may read past everybody: those that lie whole in one file of a worker on this machine, and of which every
// byte was compared with its sum there (contract C5).

// Checks notes what of a file version was compared with its sums, where it lies on this machine. Reads by files that were opened WithChecks add to it. It
// is safe for concurrent use.
//
// What was compared counts for as long as the file there is not touched: then all begins anew.
type Checks struct {
	mu    sync.Mutex
	place place
	seen  []uint64 // a bit for each chunk
	left  int64    // chunks that were not compared
}

// place is a worker's file as it was at a time. The zero one is none.
type place struct {
	address string // of the worker
	path    string
	stamp   host.FileStamp
	length  int64 // of the version that lies there
}

// WithChecks has reads of a file note what they compare.
func WithChecks(checks *Checks) Option { return func(o *options) { o.checks = checks } }

// settled is how long ago a file must have been changed last. Some file systems tell two changes within a tick of the kernel's clock by the same time.
const settled = 20 * time.Millisecond

// placeOf is asked before anything is read from the file.
func (c *Checks) placeOf(h host.Host, address, path string, file host.ReadOnlyFile) place {
	if c == nil {
		return place{}
	}
	real, ok := file.(*os.File)
	if !ok {
		return place{}
	}
	info, err := real.Stat()
	if err != nil {
		return place{}
	}
	stamp, _ := host.StampOf(info)
	if stamp == (host.FileStamp{}) || h.Now().UnixNano()-stamp.Changed < int64(settled) {
		return place{} // a later change might leave the stamp as it is
	}
	return place{address, path, stamp, info.Size()}
}

// note notes that n bytes at offset were compared, and with them all of the chunks that they lie in.
func (c *Checks) note(part *localPart, offset, n int64) {
	if c == nil || part.place == (place{}) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.place != part.place {
		chunks := (part.place.length + part.chunkBytes - 1) / part.chunkBytes
		c.place, c.left, c.seen = part.place, chunks, make([]uint64, (chunks+63)/64)
	}
	for i := offset / part.chunkBytes; c.left > 0 && i*part.chunkBytes < min(offset+n, c.place.length); i++ {
		if c.seen[i/64]&(1<<(i%64)) == 0 {
			c.seen[i/64] |= 1 << (i % 64)
			c.left--
		}
	}
	if c.left == 0 {
		c.seen = nil
	}
}

// Whole is where the version lies, once all of its bytes were compared there. They are still the same if the file has that stamp.
func (c *Checks) Whole() (path string, stamp host.FileStamp, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.place.path, c.place.stamp, c.place.path != "" && c.left == 0
}

// Holder is the address of the worker whose file was compared; "" of nil.
func (c *Checks) Holder() string {
	if c == nil {
		return ""
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.place.address
}

// HeldBy is for who goes on with a loan of another process's: nothing is compared, and TakeOver and CloseHere find that Holder.
func HeldBy(address string) *Checks { return &Checks{place: place{address: address}} }

// Lend asks the worker that holds what was compared whether the kernel may read it from now on. The caller has the file open, with an exclusive
// flock that lasts for as long as the kernel reads: the worker neither changes nor evicts it meanwhile.
func (c *Client) Lend(ctx context.Context, status *dfs.FileStatus, checks *Checks) bool {
	path, _, ok := checks.Whole()
	r := c.updateBackingFile(ctx, status, checks, pb.BackingFileAction_BACKING_FILE_ACQUIRE)
	return ok && r.GetAccepted() && r.GetPath() == path
}

// TakeOver tells the worker that the caller is about to change a file that it was lent: the worker forgets it and leaves its bytes. A worker that does
// not hear of it finds other sums, as does everybody who reads there. So it is false at worst, and no reason to stop.
func (c *Client) TakeOver(ctx context.Context, status *dfs.FileStatus, checks *Checks) bool {
	return c.updateBackingFile(ctx, status, checks, pb.BackingFileAction_BACKING_FILE_ADOPT).GetAccepted()
}

// CloseHere has the worker close a file that the caller was lent, until the worker needs it.
func (c *Client) CloseHere(ctx context.Context, status *dfs.FileStatus, checks *Checks) {
	c.updateBackingFile(ctx, status, checks, pb.BackingFileAction_BACKING_FILE_CLOSE_IDLE)
}

// updateBackingFile sends an action to the worker that holds the file. It returns nil on failure.
func (c *Client) updateBackingFile(
	ctx context.Context, status *dfs.FileStatus, checks *Checks, action pb.BackingFileAction,
) *pb.UpdateBackingFileResponse {
	stub, err := c.core.data(checks.Holder())
	if err != nil {
		return nil
	}
	ctx, cancel := c.core.h.WithTimeout(ctx, localPatience)
	defer cancel()
	told, err := stub.UpdateBackingFile(ctx, &pb.UpdateBackingFileRequest{File: refOf(status), Action: action})
	if err != nil {
		return nil
	}
	return told
}
