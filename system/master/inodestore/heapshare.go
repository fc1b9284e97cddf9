package inodestore

import (
	"reflect"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// Heaps is heap stores in one process that apply the same journal, as the masters of a simulation do. Of equal inodes that they
// store at about the same time they keep one copy. Each still decodes its own, so members that differ go on differing.
// The zero value is ready, and safe for concurrent use.
type Heaps struct {
	mu     sync.Mutex
	recent map[dfs.InodeID]*Inode
}

// maxRecent bounds Heaps.recent, which is emptied then: a member that lags behind keeps copies of its own.
const maxRecent = 1 << 17

// Open is OpenHeap for one of the stores.
func (g *Heaps) Open(h host.Host, dir string) (Store, error) { return openHeap(h, dir, g) }

// share is n, or an equal inode that a store has already.
func (g *Heaps) share(n *Inode) *Inode {
	g.mu.Lock()
	defer g.mu.Unlock()
	if other := g.recent[n.ID]; reflect.DeepEqual(other, n) {
		return other
	}
	if g.recent == nil || len(g.recent) >= maxRecent {
		g.recent = map[dfs.InodeID]*Inode{}
	}
	g.recent[n.ID] = n
	return n
}
