// Package prefetch decides what workers should fetch before a client reads it. It watches the reads
// of all interfaces that a client serves, and recognizes a directory whose small files are read in
// any order. It acts only after cache misses, buffers no data, and ignores errors, which the read
// itself then reports. Package blockio calls it.
package prefetch

import (
	"context"
	"iter"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// Cluster accesses the cluster on behalf of the reader.
type Cluster interface {
	// Prefetch makes a worker cache a range within one block, and returns the number of bytes that
	// were not cached yet.
	Prefetch(ctx context.Context, file *dfs.FileStatus, offset, length int64, why pb.PrefetchReason) (int64, error)
	// Children lists the entries of a directory after a name, with the number of cached bytes of
	// each file. It requests pageEntries entries at a time.
	Children(ctx context.Context, dir dfs.Path, startAfter string, pageEntries int32) iter.Seq2[*dfs.FileStatus, error]
}

// Prefetcher holds the patterns that one client has seen. It is safe for concurrent use.
type Prefetcher struct {
	h       host.Host
	ctx     context.Context
	enabled bool

	mu          sync.Mutex
	stores      map[dfs.MountID]*store
	directories map[dfs.Path]*directory
	readFiles   int // in all directories
}

// New returns a Prefetcher that works until ctx ends. It does nothing unless enabled is set.
func New(ctx context.Context, h host.Host, enabled bool) *Prefetcher {
	return &Prefetcher{h: h, ctx: ctx, enabled: enabled}
}

// Read records that length bytes of a persisted file have been read, and whether they were cached.
// It does not block.
func (p *Prefetcher) Read(c Cluster, file *dfs.FileStatus, length int64, cached bool) {
	if !p.enabled || file.Length == 0 || file.Length > smallFileBytes {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.readSmall(c, file, length, cached)
}
