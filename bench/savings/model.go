package savings

import (
	"cmp"
	"context"
	"time"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs/objectstore"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/eviction"
	"github.com/forebay/forebay/system/worker/missratio"
	"github.com/forebay/forebay/workloads/trace"
)

const (
	// fetchBytes is the size of the requests with which a client has a large file read ahead.
	fetchBytes = 4 << 20
	// openingLists is the measured number of requests with which the servers first check a bucket.
	openingLists = 4
	// uploadPuts is the number of requests that start, record and complete an upload in parts.
	uploadPuts = 3
)

func divideUp(a, b int64) int64 { return (a + b - 1) / b }

// model runs the reads and writes of a trace through a cache of one size.
type model struct {
	cache *missratio.Cache
	files []missratio.File // by their index in the plan, which is also their inode ID

	hits    int
	fetches Traffic
}

// predict returns the hit ratio and the fetches with one size of cache. It calls step after each
// operation.
func predict(ctx context.Context, plan *trace.Plan, cacheBytes int64, step func()) (Estimate, error) {
	m := newModel(plan, cacheBytes)
	for o, err := range plan.All() {
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return Estimate{}, err
		}

		switch f := &m.files[o.Object]; o.Op {
		case trace.Read:
			m.read(*f, o.Offset, o.Length)
		case trace.Write, trace.Append:
			m.replace(f, o.Size)
		case trace.Remove:
			m.replace(f, 0)
		default:
		}
		step()
	}

	hitRatio := float64(m.hits) / float64(max(plan.Counts[trace.Read], 1))
	return Estimate{CacheBytes: cacheBytes, HitRatio: hitRatio, Fetches: m.fetches}, nil
}

func newModel(plan *trace.Plan, cacheBytes int64) *model {
	settings := config.Default()
	m := &model{cache: missratio.NewCache(eviction.New(settings.Worker.Eviction), missratio.Capacity{
		HighBytes: settings.Worker.Watermark.High * float64(cacheBytes),
		LowBytes:  settings.Worker.Watermark.Low * float64(cacheBytes),
		PageSpace: blockstore.PageSpace(int64(settings.Worker.Pack.Threshold), cacheBytes),
	})}

	for i, f := range plan.Files {
		m.files = append(m.files, missratio.File{
			ID: dfs.FileVersion{Inode: dfs.InodeID(i)}, Length: f.Size, BlockBytes: int64(settings.Master.Block.Size),
		})
	}
	return m
}

// read counts a request for each fetchBytes that a read misses in each block. The first page of a
// file has a request of its own, because readahead begins after it.
func (m *model) read(f missratio.File, offset, length int64) {
	hit := true
	for r := range f.Ranges(offset, length) {
		fetched := m.cache.Read(r).FetchedBytes
		m.fetches.Add(Traffic{Gets: divideUp(fetched, fetchBytes), Bytes: fetched})
		if r.Block.Index == 0 && r.From == 0 && fetched > dfs.PageSizeBytes {
			m.fetches.Gets++
		}
		hit = hit && fetched == 0
	}

	if hit {
		m.hits++
	}
}

// replace frees a file, and caches a new version with the given length.
func (m *model) replace(f *missratio.File, length int64) {
	for r := range f.Ranges(0, f.Length) {
		m.cache.Remove(r.Block)
	}

	f.ID.Version++
	f.Length = length
	for r := range f.Ranges(0, length) {
		m.cache.Read(r)
	}
}

// writeRequests returns the requests with which Forebay writes or removes an object. Package
// objectstore documents them.
func writeRequests(o trace.Operation) Traffic {
	switch {
	case o.Op == trace.Remove:
		return Traffic{Heads: 1, Lists: 1, Deletes: 1, Bytes: pageBytes}
	case o.Op != trace.Write && o.Op != trace.Append:
		return Traffic{}
	case o.Size <= objectstore.DefaultPartBytes:
		return Traffic{Heads: 1, Puts: 1}
	}
	return Traffic{Heads: 2, Puts: uploadPuts + divideUp(o.Size, objectstore.DefaultPartBytes), Deletes: 1}
}

// healthChecks returns the requests with which the servers check a bucket during a period.
func healthChecks(period time.Duration) Traffic {
	checks := openingLists + int64(period/config.Default().Master.Health.Interval)
	return Traffic{Lists: checks, Bytes: checks * pageBytes}
}
