package metadata

import (
	"sync"
	"time"

	"github.com/forebay/forebay/system/host/flow"
)

// The kernel looks a name up before it unlinks it, unless it has that cached. While a program
// empties a directory, those lookups need not ask the under store, which removes any version.
const (
	// A directory is being emptied after minUnlinks unlinks with no missing name looked up in between,
	// as it is before a create, and until maxUnlinkGap after the last.
	minUnlinks   = 2
	maxUnlinkGap = 20 * time.Millisecond
	maxEmptied   = 256
)

// emptiedDirectories is safe for concurrent use.
type emptiedDirectories struct {
	mu      sync.Mutex
	unlinks flow.RecentMap[uint64, unlinks] // by the directory's node
}

type unlinks struct {
	count int
	last  time.Time
}

// NoteUnlink records that a file has been removed from the directory with the given node.
func (fs *FS) NoteUnlink(dir uint64) {
	e := &fs.emptied
	e.mu.Lock()
	defer e.mu.Unlock()

	e.unlinks.Limit = maxEmptied
	e.unlinks.Put(dir, unlinks{e.unlinks.Get(dir).count + 1, fs.Host.Now()})
}

func (e *emptiedDirectories) has(dir uint64, now time.Time) bool {
	e.mu.Lock()
	defer e.mu.Unlock()

	u := e.unlinks.Get(dir)
	return u.count >= minUnlinks && now.Sub(u.last).Abs() < maxUnlinkGap
}

func (e *emptiedDirectories) forget(dir uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.unlinks.Delete(dir)
}
