package ops

import (
	"slices"
	"strings"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// Limits of a pageCache, which then holds the listings of about 1.5 million files.
const (
	maxPageBytes      = 256 << 20
	pageMemoryShare   = 16
	pageOverheadBytes = 512
)

// pageCache holds encoded pages of listings, because thousands of clients list the same directories
// at the start of a training job. A page stays valid until its directory or a subdirectory
// changes. The zero value is empty. It is safe for concurrent use.
type pageCache struct {
	mu           sync.Mutex
	newer, older map[pageKey]*page
	newerBytes   int
	// requested has the keys that have been read once. Only a second request caches a page, so that
	// one walk of a large tree does not fill the cache.
	requested map[pageKey]bool
}

// maxRequested limits pageCache.requested.
const maxRequested = 1 << 14

// pageKey has everything besides the entries that a page depends on.
type pageKey struct {
	dir          dfs.InodeID
	path, after  string
	limit        int32
	user, groups string
	gateway      string
	signer       security.SignerID
}

// page is immutable.
type page struct {
	entries []byte // an encoded Result with no other field
	next    string
	// The page is valid while these directories are as they were at the applied index: the listed
	// one, and its subdirectories in the page, whose times it shows.
	directories []dfs.InodeID
	index       uint64
}

// readSharedPage is a pageReader that encodes each page once for all clients. The entries of a
// shared page appear in res only after a client has decoded that.
func (v *view) readSharedPage(p dfs.Path, dir *inodestore.Inode, op *proto.ListStatus, res *proto.Result) error {
	if !dir.IsDir() || namespace.CheckAccess(v.req, dir, permList, "list", p) != nil {
		return v.readPage(p, dir, op, res)
	}

	who := &v.req.Identity
	key := pageKey{
		dir.ID, op.Path, op.StartAfter, op.Limit, who.User, strings.Join(who.Groups, "\x00"), who.Gateway,
		v.req.Signer().ID(),
	}

	cached, wanted := v.pages.get(key)
	if cached != nil && cached.isCurrent(v.state) {
		res.ProtoReflect().SetUnknown(cached.entries)
		res.NextToken = cached.next
		return nil
	}

	if err := v.readPage(p, dir, op, res); err != nil || !wanted {
		return err
	}

	fresh := &page{next: res.NextToken, directories: []dfs.InodeID{dir.ID}, index: v.state.AppliedIndex()}
	for _, e := range res.Entries {
		if e.Type == proto.FileType_FILE_TYPE_DIRECTORY {
			fresh.directories = append(fresh.directories, dfs.InodeID(e.Id))
		} else if dfs.PersistState(e.Persist) == dfs.ToBePersisted {
			return nil // Its status also depends on the queue of uploads; see CheckNotOutdated.
		}
	}

	fresh.entries, _ = (&proto.Result{Entries: res.Entries}).MarshalVT() // It cannot fail.
	v.pages.put(key, fresh)
	return nil
}

func (p *page) isCurrent(state *namespace.StateMachine) bool {
	return !slices.ContainsFunc(p.directories, func(dir dfs.InodeID) bool {
		return !state.UnchangedSince(dir, p.index)
	})
}

// get returns the page with the given key, or nil, and whether it has been requested before.
func (c *pageCache) get(key pageKey) (_ *page, repeated bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if p := c.newer[key]; p != nil {
		return p, true
	}
	if p := c.older[key]; p != nil || c.requested[key] {
		return p, true
	}

	if c.requested == nil || len(c.requested) >= maxRequested {
		c.requested = map[pageKey]bool{}
	}
	c.requested[key] = true
	return nil, false
}

// put adds a page. If the cache is full, it forgets the half that was added longest ago.
func (c *pageCache) put(key pageKey, p *page) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.newer == nil || int64(c.newerBytes) >= min(maxPageBytes, host.MemoryBytes(nil)/pageMemoryShare)/2 {
		c.newer, c.older, c.newerBytes = map[pageKey]*page{}, c.newer, 0
	}
	if replaced := c.newer[key]; replaced != nil {
		c.newerBytes -= replaced.bytes(key)
	}

	c.newer[key] = p
	c.newerBytes += p.bytes(key)
}

func (p *page) bytes(key pageKey) int {
	return pageOverheadBytes + len(key.path) + len(key.groups) + len(p.entries) + 8*len(p.directories)
}
