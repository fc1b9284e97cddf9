package hf

import (
	"container/list"
	"sync"

	"github.com/forebay/forebay/system/host"
)

const (
	// maxListingBytes limits the cached listings of a store, and so also the size of one directory.
	// It is enough for about 400,000 entries. The hub allows 10,000 in a directory.
	maxListingBytes = 64 << 20
	// Estimates of the memory that a listing and an entry take besides their strings.
	listingOverheadBytes = 512
	entryOverheadBytes   = 80
)

// listing is the content of a directory. It keeps the pages that have arrived, so that callers with
// short deadlines still make progress in a large directory.
type listing struct {
	dir         string
	cachedBytes int // guarded by listingCache.mu

	loading *host.Mutex // guards progress
	progress
}

// progress is the part of a listing that has arrived.
type progress struct {
	entries   []entry // sorted and constant once complete
	sizeBytes int
	pages     int
	nextQuery string
	complete  bool
}

// listingCache keeps the most recently used listings. It is safe for concurrent use.
type listingCache struct {
	h          host.Host
	limitBytes int

	mu        sync.Mutex
	byDir     map[string]*list.Element
	recent    list.List // of *listing, the most recent first
	usedBytes int
}

func newListingCache(h host.Host) *listingCache {
	return &listingCache{h: h, limitBytes: maxListingBytes, byDir: map[string]*list.Element{}}
}

// get returns the listing of dir, which may be new and empty.
func (c *listingCache) get(dir string) *listing {
	c.mu.Lock()
	defer c.mu.Unlock()

	if element := c.byDir[dir]; element != nil {
		c.recent.MoveToFront(element)
		return element.Value.(*listing)
	}

	l := &listing{dir: dir, loading: host.NewMutex(c.h)}
	c.byDir[dir] = c.recent.PushFront(l)
	c.resizeLocked(l)
	return l
}

// resize records the size of l, unless it has been evicted. The caller must hold l.loading.
func (c *listingCache) resize(l *listing) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if element := c.byDir[l.dir]; element != nil && element.Value == l {
		c.recent.MoveToFront(element)
		c.resizeLocked(l)
	}
}

func (c *listingCache) resizeLocked(l *listing) {
	c.usedBytes -= l.cachedBytes
	l.cachedBytes = listingOverheadBytes + len(l.dir) + len(l.nextQuery) + l.sizeBytes
	c.usedBytes += l.cachedBytes

	for c.usedBytes > c.limitBytes {
		oldest := c.recent.Remove(c.recent.Back()).(*listing)
		delete(c.byDir, oldest.dir)
		c.usedBytes -= oldest.cachedBytes
	}
}
