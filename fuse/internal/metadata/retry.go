package metadata

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/host/flow"
)

// After an ESTALE from OPEN, the kernel looks the name up again, but only once. The second OPEN
// must therefore succeed even if the file has been replaced again. It may use the version that its
// own lookup has found, but a request does not show whether there was such a lookup.
//
// So for a while after an ESTALE, the kernel may not cache that name. Each open of a node whose
// name was never cached begins with a lookup.
const (
	retryWindow       = 5 * time.Second
	maxContendedNames = 1 << 12
)

// contendedNames holds the names for which a retry is expected.
type contendedNames struct {
	latest atomic.Int64 // the latest of the times below, in Unix nanoseconds

	mu    sync.Mutex
	until flow.RecentMap[inode.Dentry, time.Time]
}

// ExpectRetry must be called before a request for n's name is answered with ESTALE.
func (fs *FS) ExpectRetry(n *inode.Node) {
	parent, name := fs.Inodes.LastName(n)
	if parent == nil {
		return
	}

	c, until := &fs.contended, fs.Host.Now().Add(retryWindow)
	c.mu.Lock()
	defer c.mu.Unlock()

	c.until.Limit = maxContendedNames
	c.until.Put(inode.Dentry{Parent: parent.ID, Name: name}, until)
	c.latest.Store(until.UnixNano())
}

// IsContended reports whether ExpectRetry was recently called for a name.
func (fs *FS) IsContended(at inode.Dentry) bool {
	c, now := &fs.contended, fs.Host.Now()
	if now.UnixNano() > c.latest.Load() {
		return false
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	return now.Before(c.until.Get(at))
}

// JustLookedUp reports whether the system call behind a request for n has itself looked n up.
func (fs *FS) JustLookedUp(n *inode.Node) bool {
	return !n.Has(inode.NameCached) && fs.Host.Now().Sub(time.Unix(0, n.Rare().LookedUp.Load())) < retryWindow
}
