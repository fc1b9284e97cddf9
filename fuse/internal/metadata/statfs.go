package metadata

import (
	"context"
	"sync"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

const (
	spaceLifetime = 2 * time.Second // also the timeout for refreshing
	// unlimitedInodes is reported without a quota, and unknownBytes until the leader has responded.
	unlimitedInodes = 1 << 40
	unknownBytes    = 1 << 50
	blockBytes      = 4096 // the unit of the reported sizes
)

// spaceCache holds the figures that StatFs reports.
type spaceCache struct {
	mu               sync.Mutex
	fetched          time.Time
	capacity, cached int64 // of all live workers, in bytes
	quotas           []*pb.Usage
}

// refresh updates the figures if they are old. After an error it keeps them. mu is held.
func (s *spaceCache) refresh(h host.Host, c *client.Client) {
	if h.Now().Sub(s.fetched) < spaceLifetime {
		return
	}

	ctx, cancel := h.WithTimeout(context.Background(), spaceLifetime)
	defer cancel()
	defer func() { s.fetched = h.Now() }()

	workers, err := admin.For(c).Workers(ctx)
	if err != nil {
		return
	}

	s.capacity, s.cached = 0, 0
	for i := range workers {
		if w := &workers[i]; w.Live {
			s.capacity, s.cached = s.capacity+w.CapacityBytes(), s.cached+w.UsedBytes()
		}
	}

	var quotas []*pb.Usage
	for u, err := range admin.For(c).Quotas(ctx) {
		if err != nil {
			return
		}
		quotas = append(quotas, u)
	}
	s.quotas = quotas
}

// space is the size and usage of a resource.
type space struct {
	total, used, available int64
	fromQuota              bool
}

// applyQuota replaces s by a quota, if there is one and it leaves less room than any other.
func (s *space) applyQuota(limit, used int64) {
	if left := max(limit-used, 0); limit > 0 && (!s.fromQuota || left < s.available) {
		*s = space{limit, min(used, limit), left, true}
	}
}

// StatFs reports the tightest quota at or above the node. Without one, it reports the capacity of
// the workers and how much of it is used. All of that capacity is available, because cached data is
// evicted to make room.
func (fs *FS) StatFs(_ <-chan struct{}, in *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	path := fs.Root
	if n := fs.Inodes.Get(in.NodeId); n != nil {
		if own, err := fs.Inodes.Path(n); err == nil {
			path = own
		}
	}

	s := &fs.space
	s.mu.Lock()
	defer s.mu.Unlock()

	s.refresh(fs.Host, fs.Client)
	bytes := space{total: s.capacity, used: s.cached, available: s.capacity}
	if s.capacity == 0 {
		bytes = space{total: unknownBytes, available: unknownBytes}
	}

	inodes := space{total: unlimitedInodes, available: unlimitedInodes}
	for _, q := range s.quotas {
		if dfs.Path(q.Path).Contains(path) {
			bytes.applyQuota(q.QuotaBytes, q.Bytes)
			inodes.applyQuota(q.QuotaInodes, q.Files+q.Directories)
		}
	}

	out.Bsize = ioBlockBytes
	out.Frsize = blockBytes
	out.NameLen = dfs.MaxNameBytes
	out.Blocks, out.Bavail = uint64(bytes.total/blockBytes), uint64(bytes.available/blockBytes)
	out.Bfree = uint64(max(bytes.total-bytes.used, 0) / blockBytes)
	out.Files, out.Ffree = uint64(inodes.total), uint64(inodes.available)
	return fuse.OK
}
