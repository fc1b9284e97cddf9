package ops

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestPageCache checks that only a repeated request asks for its page to be cached, and that the
// cache is bounded.
func TestPageCache(t *testing.T) {
	var c pageCache
	large := &page{entries: make([]byte, 1<<20)}
	for dir := range dfs.InodeID(2 * maxRequested) {
		key := pageKey{dir: dir}
		_, first := c.get(key)
		_, second := c.get(key)
		c.put(key, large)
		if cached, _ := c.get(key); first || !second || cached != large {
			t.Fatalf("page %d: repeated %v and then %v, cached %v", dir, first, second, cached != nil)
		}
	}

	if pages := len(c.newer) + len(c.older); pages > maxPageBytes>>20 || len(c.requested) > maxRequested {
		t.Errorf("%d pages of 1 MiB, and %d keys", pages, len(c.requested))
	}
}
