package ops

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// TestPages checks that a cached page is returned only for the same user, path and applied index,
// and that the cache is bounded.
func TestPages(t *testing.T) {
	var s pageCache
	key := func(user, path string) pageKey {
		return keyOf(&namespace.Request{Identity: dfs.Identity{User: user}}, &proto.ListStatus{Path: path})
	}
	s.put(5, key("ann", "/a"), page{next: "z"})

	for _, c := range []struct {
		index      uint64
		user, path string
		known      bool
	}{{5, "ann", "/a", true}, {5, "bob", "/a", false}, {5, "ann", "/b", false}, {6, "ann", "/a", false}} {
		if p, known := s.get(c.index, key(c.user, c.path)); known != c.known || (known && p.next != "z") {
			t.Errorf("%+v: %v, %v", c, p, known)
		}
	}

	s.put(6, key("ann", "/b"), page{})
	if _, known := s.get(6, key("ann", "/a")); known {
		t.Error("a page outlived its state")
	}

	for i := range 3 * maxPages {
		s.put(7, key("ann", "/"+string(rune('a'+i))), page{})
		if len(s.known) > maxPages {
			t.Fatalf("%d pages", len(s.known))
		}
	}
}
