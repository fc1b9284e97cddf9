package identity

import (
	"fmt"
	"hash/maphash"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// Permission bits.
const (
	Read    = 4
	Write   = 2
	Execute = 1
)

// Callers resolves the process behind a FUSE request to an identity in the cluster.
type Callers struct {
	*Names
	client     *client.Client
	allowOther bool
	groups     groupCache
	clients    clientCache
	removals   atomic.Pointer[removals] // nil until they are known
}

// NewCallers returns a resolver for a mount that uses c. With allowOther, requests act as the
// calling user. Otherwise they all act as c's user.
func NewCallers(c *client.Client, allowOther bool) *Callers {
	return &Callers{Names: NewNames(), client: c, allowOther: allowOther}
}

// Client returns the client that acts for the caller.
func (c *Callers) Client(caller fuse.Caller) *client.Client {
	if !c.allowOther {
		return c.client
	}
	return c.clients.get(c.client, c.identity(caller))
}

// OwnerClient returns a client that acts as the owner of a file. It must be used only for changes
// that OnlyClearsSetID accepts.
func (c *Callers) OwnerClient(s *dfs.FileStatus) *client.Client {
	owner := dfs.Identity{User: s.Owner, Groups: []string{s.Group}, Gateway: c.client.Identity().User}
	return c.clients.get(c.client, owner)
}

func (c *Callers) identity(caller fuse.Caller) dfs.Identity {
	id := dfs.Identity{
		User: c.User(caller.Uid), Groups: []string{c.Group(caller.Gid)}, Gateway: c.client.Identity().User,
	}
	if caller.Uid != 0 { // root needs no supplementary groups
		for _, gid := range c.groups.get(caller) {
			if group := c.Group(parseID(gid)); group != id.Groups[0] {
				id.Groups = append(id.Groups, group)
			}
		}
	}
	return id
}

// MayOpen reports whether the mode and ACL of s let the caller open the file with flags. It ignores
// capabilities such as CAP_DAC_OVERRIDE, so a false result is not final and the kernel must repeat
// its own check.
func (c *Callers) MayOpen(caller fuse.Caller, s *dfs.FileStatus, flags uint32) bool {
	if caller.Uid == 0 {
		return true
	}

	const fmodeExec = 0x20 // the kernel's __FMODE_EXEC
	want := [...]uint32{
		syscall.O_RDONLY: Read, syscall.O_WRONLY: Write, syscall.O_RDWR: Read | Write, 3: Read | Write,
	}[flags&syscall.O_ACCMODE]
	if flags&fmodeExec != 0 {
		want = Execute
	} else if flags&syscall.O_TRUNC != 0 {
		want |= Write
	}
	return permits(s, c.identity(caller), want)
}

// permits reports whether the mode and ACL of s give id the permission bits in want.
func permits(s *dfs.FileStatus, id dfs.Identity, want uint32) bool {
	switch a := dfs.ACLIn(s.Xattr, dfs.ACLXattr); {
	case a != nil && s.Mode&0o070 != 0:
		return a.Allows(id, s.Owner, s.Group, want)
	case id.User == s.Owner:
		want <<= 6
	case id.MemberOf(s.Group):
		want <<= 3
	}
	return s.Mode&want == want
}

var permissionsSeed = maphash.MakeSeed()

// HashPermissions hashes everything that decides whether a file may be opened. It never returns 0.
func HashPermissions(s *dfs.FileStatus) uint32 {
	type permissions struct {
		mode              uint32
		owner, group, acl string
	}
	p := permissions{s.Mode, s.Owner, s.Group, string(s.Xattr[dfs.ACLXattr])}
	return uint32(maphash.Comparable(permissionsSeed, p)) | 1
}

// OnlyClearsSetID reports whether a leaves the owner, group and mode of s unchanged except for
// clearing the setuid and setgid bits. Any writer causes that change, not only the owner.
func OnlyClearsSetID(s *dfs.FileStatus, a client.Attributes) bool {
	const setID = 0o6000
	return a.Mode != nil && a.Owner == nil && a.Group == nil && *a.Mode|setID == s.Mode|setID && *a.Mode&^s.Mode == 0
}

// groupsTTL is how long a change of a process's supplementary groups can go unnoticed.
const groupsTTL = time.Second

// groupCache caches the supplementary groups of processes. A request carries only the primary
// group, and reading the others from /proc costs about as much as an RPC.
type groupCache struct {
	mu      sync.Mutex
	entries map[fuse.Caller]groupEntry
}

type groupEntry struct {
	gids   []string
	loaded time.Time
}

// get returns the supplementary group IDs of the calling process. It returns none if the process
// has exited or is not visible in /proc.
func (g *groupCache) get(caller fuse.Caller) []string {
	now := time.Now()
	g.mu.Lock()
	e, ok := g.entries[caller]
	g.mu.Unlock()

	if ok && now.Sub(e.loaded) < groupsTTL {
		return e.gids
	}

	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", caller.Pid))
	_, line, _ := strings.Cut(string(text), "\nGroups:")
	line, _, _ = strings.Cut(line, "\n")
	e = groupEntry{strings.Fields(line), now}

	g.mu.Lock()
	defer g.mu.Unlock()

	if g.entries == nil || len(g.entries) >= maxCacheEntries {
		g.entries = make(map[fuse.Caller]groupEntry)
	}

	g.entries[caller] = e
	return e.gids
}

// clientCache keeps one client per identity, so that a user's operations are batched together. All
// of them share the base client's connections and caches.
type clientCache struct {
	mu      sync.Mutex
	entries map[string]*client.Client
}

func (c *clientCache) get(base *client.Client, id dfs.Identity) *client.Client {
	key := id.User + "\x00" + strings.Join(id.Groups, "\x00")
	c.mu.Lock()
	defer c.mu.Unlock()

	if found := c.entries[key]; found != nil {
		return found
	}
	if c.entries == nil || len(c.entries) >= maxCacheEntries {
		c.entries = make(map[string]*client.Client)
	}

	c.entries[key] = base.As(id)
	return c.entries[key]
}
