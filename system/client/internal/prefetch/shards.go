package prefetch

import (
	"context"
	"regexp"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// A model's weights come in numbered shards, and a program that reads through the first will read
// the others. They are fetched in order, for as long as it keeps reading any of them. The shards of
// a data set have other extensions, and are left alone: a job may read only its own.
var shardName = regexp.MustCompile(`^(.*-)(\d+)(-of-\d+\.(?:safetensors|bin|gguf))$`)

const (
	// The first shard is being read through once 1/readThroughShare of it has been read.
	readThroughShare = 4
	// Workers decide how many ranges they fetch at a time. maxShardRanges keeps their queues filled.
	shardRangeBytes, maxShardRanges = 32 << 20, 32
	maxModels                       = 256
	shardsPerPage                   = 64
)

// modelKey is the name of a model's shards without their number.
type modelKey struct {
	dir            dfs.Path
	prefix, suffix string
}

// model is guarded by Prefetcher.mu.
type model struct {
	lastRead   time.Time
	firstBytes int64 // read from the first shard
	started    bool
}

// parseShard returns the model of a file, and whether the file is its first shard.
func parseShard(file *dfs.FileStatus) (key modelKey, first, ok bool) {
	if !strings.Contains(file.Name, "-of-") { // This is on the path of every read.
		return key, false, false
	}

	parts := shardName.FindStringSubmatch(file.Name)
	if parts == nil {
		return key, false, false
	}
	return modelKey{file.Path.Parent(), parts[1], parts[3]}, strings.TrimLeft(parts[2], "0") == "1", true
}

// readLarge records a read of a file that is not small.
func (p *Prefetcher) readLarge(c Cluster, file *dfs.FileStatus, length int64) {
	key, first, ok := parseShard(file)
	if !ok {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	now := p.h.Now()
	m := p.models.Get(key)
	if m == nil || now.Sub(m.lastRead) > restartAfter {
		m = &model{}
	}

	p.models.Put(key, m)
	m.lastRead = now
	if first {
		m.firstBytes += length
	}
	if first && !m.started && m.firstBytes >= file.Length/readThroughShare {
		m.started = true
		p.h.Go("prefetch-shards", func() { p.fetchShards(c, key, m, file.Name) })
	}
}

// fetchShards fetches the shards that follow the named one, until a range fails.
func (p *Prefetcher) fetchShards(c Cluster, key modelKey, m *model, after string) {
	ctx, stop := p.h.WithCancel(p.ctx)
	defer stop()

	ranges := host.NewGroup(p.h, maxShardRanges)
	defer func() { _ = ranges.Wait(ctx) }()

	for file, err := range c.Children(ctx, key.dir, after, false, shardsPerPage) {
		if err != nil || !strings.HasPrefix(file.Name, key.prefix) {
			return
		}
		if other, _, _ := parseShard(file); other != key || !isFetchable(file) {
			continue
		}

		for at := int64(0); at < file.Length && ctx.Err() == nil; {
			offset := at
			at = min(at+shardRangeBytes, at-at%file.BlockSize+file.BlockSize, file.Length)
			length := at - offset
			_ = ranges.Go(ctx, "prefetch-shard", func() error { // It fails only if ctx has ended.
				if !p.fetchShardRange(ctx, c, m, file, offset, length) {
					stop()
				}
				return nil
			})
		}
	}
}

// fetchShardRange reports whether it has fetched a range. It waits for the reader to free space.
func (p *Prefetcher) fetchShardRange(
	ctx context.Context, c Cluster, m *model, file *dfs.FileStatus, offset, length int64,
) bool {
	for p.isLoading(m) {
		err := c.PrefetchRange(ctx, file, offset, length)
		if !dfs.IsKind(err, dfs.ResourceExhausted) || p.h.Sleep(ctx, firstRetryDelay) != nil {
			return err == nil
		}
	}
	return false
}

func (p *Prefetcher) isLoading(m *model) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.h.Now().Sub(m.lastRead) < pauseAfter
}
