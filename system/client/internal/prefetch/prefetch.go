// Package prefetch decides what workers should fetch before a client reads it. It watches the reads
// of all interfaces that a client serves, and recognizes a directory whose small files are read in
// any order (directory.go), and the shards of a model (shards.go). It buffers no data, and ignores
// errors, which the read itself then reports. Package blockio calls it.
package prefetch

import (
	"context"
	"iter"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
)

// Cluster accesses the cluster on behalf of the reader.
type Cluster interface {
	// PrefetchFiles has files of one block cached if there is space, and returns a result for each.
	PrefetchFiles(ctx context.Context, files []*dfs.FileStatus) []Result
	// PrefetchRange is like PrefetchFiles for a range within one block.
	PrefetchRange(ctx context.Context, file *dfs.FileStatus, offset, length int64) error
	// Children lists the entries of a directory after a name, with the number of cached bytes of
	// each file. It requests pageEntries entries at a time. Unless it resumes a listing, it may ask the store.
	Children(
		ctx context.Context, dir dfs.Path, startAfter string, resumes bool, pageEntries int32,
	) iter.Seq2[*dfs.FileStatus, error]
}

// Result is the outcome of prefetching one file.
type Result struct {
	WasCached bool
	Err       error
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
	models      flow.RecentMap[modelKey, *model]
}

// New returns a Prefetcher that works until ctx ends. It does nothing unless enabled is set.
func New(ctx context.Context, h host.Host, enabled bool) *Prefetcher {
	p := &Prefetcher{h: h, ctx: ctx, enabled: enabled}
	p.models.Limit = maxModels
	return p
}

// Read records that length bytes of a persisted file have been read, whether they were cached, and
// how long the reader waited for them, or 0. It does not block.
func (p *Prefetcher) Read(c Cluster, file *dfs.FileStatus, length int64, cached bool, waited time.Duration) {
	if !p.enabled || file.Length == 0 {
		return
	}
	if file.Length > smallFileBytes {
		p.readLarge(c, file, length)
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.readSmall(c, file, length, cached, waited)
}
