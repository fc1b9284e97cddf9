package ops

import (
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/ufs"
)

// Limits on newObjects.
const (
	maxNewObjects     = 4096
	newObjectLifetime = time.Second
)

// newObjects remembers the small files that have just become objects without properties of their
// own. Programs such as rsync rename each file at once, and the store then need not be asked about it.
// It is safe for concurrent use.
type newObjects struct {
	mu      sync.Mutex
	written flow.RecentMap[dfs.InodeID, newObject]
}

type newObject struct {
	fingerprint string
	at          time.Time
}

// add records that the file id has become e, which has replaced no other object.
func (o *newObjects) add(id dfs.InodeID, e ufs.Entry, now time.Time) {
	if e.Size > ufs.SpliceAlignmentBytes { // It may have parts.
		return
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	o.written.Limit = maxNewObjects
	o.written.Put(id, newObject{e.Fingerprint, now})
}

// has reports whether n is still such an object.
func (o *newObjects) has(n *inodestore.Inode, now time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()

	known := o.written.Get(n.ID)
	return n.Persist == dfs.Persisted && n.Fingerprint == known.fingerprint && n.Xattr[dfs.PropertiesXattr] == nil &&
		now.Sub(known.at).Abs() < newObjectLifetime
}
