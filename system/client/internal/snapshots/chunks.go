package snapshots

import (
	"container/list"
	"context"
	"crypto/sha256"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/manifest"
)

// maxChunkBytes limits the memory of a client's chunks. It suffices for about 1.5 million files.
const maxChunkBytes, chunkMemoryShare = 256 << 20, 8

// chunkCache keeps the most recently used manifest chunks. It is safe for concurrent use.
type chunkCache struct {
	fetch      snapshot.ChunkLoader
	fetches    *flow.Singleflight[chunkKey, *manifest.Chunk]
	limitBytes int

	mu        sync.Mutex
	elements  map[chunkKey]*list.Element
	recent    list.List // of cachedChunk, the most recent first
	usedBytes int
}

// chunkKey identifies a chunk with its proofs, which hold only for one snapshot and one key.
type chunkKey struct {
	digest   [sha256.Size]byte
	snapshot uint64
	tokenKey uint32
}

type cachedChunk struct {
	key   chunkKey
	chunk *manifest.Chunk
}

func newChunkCache(h host.Host, limitBytes int, fetch snapshot.ChunkLoader) *chunkCache {
	return &chunkCache{
		fetch: fetch, fetches: flow.NewSingleflight[chunkKey, *manifest.Chunk](h), limitBytes: limitBytes,
		elements: map[chunkKey]*list.Element{},
	}
}

// load is a snapshot.ChunkLoader. Concurrent callers share one fetch.
func (c *chunkCache) load(ctx context.Context, q *pb.ReadManifestRequest) (*manifest.Chunk, error) {
	key := chunkKey{[sha256.Size]byte(q.Chunk.Digest), q.Source.Id, security.KeyID(q.Token)}
	if chunk := c.get(key); chunk != nil {
		return chunk, nil
	}

	fetch := func() (*manifest.Chunk, error) {
		chunk, err := c.fetch(ctx, q)
		if err == nil {
			c.put(key, chunk)
		}
		return chunk, err
	}

	chunk, shared, err := c.fetches.Do(ctx, key, fetch)
	switch dfs.KindOf(err) {
	case dfs.Canceled, dfs.DeadlineExceeded, dfs.Unauthenticated:
		if shared { // The cause may be the other caller's context or token.
			return fetch()
		}
	}
	return chunk, err
}

func (c *chunkCache) get(key chunkKey) *manifest.Chunk {
	c.mu.Lock()
	defer c.mu.Unlock()

	e := c.elements[key]
	if e == nil {
		return nil
	}
	c.recent.MoveToFront(e)
	return e.Value.(cachedChunk).chunk
}

func (c *chunkCache) put(key chunkKey, chunk *manifest.Chunk) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.elements[key] != nil {
		return
	}
	c.elements[key] = c.recent.PushFront(cachedChunk{key, chunk})
	c.usedBytes += chunk.MemoryBytes()

	for c.usedBytes > c.limitBytes {
		oldest := c.recent.Remove(c.recent.Back()).(cachedChunk)
		delete(c.elements, oldest.key)
		c.usedBytes -= oldest.chunk.MemoryBytes()
	}
}
