package fuse

import (
	"fmt"
	"hash/maphash"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// as is the cluster as the asking process may see it. A mount that is open to others passes their names on; one that is not serves
// its own user, as whom the client was made.
//
// Names go to the cluster and not numbers: two machines may number the same people differently.
func (f *fileSystem) as(caller fuse.Caller) *client.Client {
	if !f.o.AllowOther {
		return f.c
	}
	return f.o.views.get(f.c, f.identity(caller))
}

// identity returns the names of the calling process's user and groups.
func (f *fileSystem) identity(caller fuse.Caller) dfs.Identity {
	who := dfs.Identity{User: f.ids.user(caller.Uid), Groups: []string{f.ids.group(caller.Gid)}, Gateway: f.c.Identity().User}
	if caller.Uid != 0 { // the superuser needs none
		for _, gid := range f.groups.of(caller) {
			if group := f.ids.group(number(gid)); group != who.Groups[0] {
				who.Groups = append(who.Groups, group)
			}
		}
	}
	return who
}

// permits reports whether the mode and access control list of s let the caller open it with flags.
// It does not know the caller's capabilities, so the kernel has the last word on a refusal.
func (f *fileSystem) permits(caller fuse.Caller, s *dfs.FileStatus, flags uint32) bool {
	if caller.Uid == 0 {
		return true
	}
	const read, write, execute, forExec = 4, 2, 1, 0x20 // the last is the kernel's __FMODE_EXEC
	want := [...]uint32{syscall.O_RDONLY: read, syscall.O_WRONLY: write, syscall.O_RDWR: read | write, 3: read | write}[flags&syscall.O_ACCMODE]
	if flags&forExec != 0 {
		want = execute
	} else if flags&syscall.O_TRUNC != 0 {
		want |= write
	}
	who := f.identity(caller)
	switch a := dfs.ACLIn(s.Xattr, dfs.ACLXattr); {
	case a != nil && s.Mode&0o070 != 0:
		return a.Allows(who, s.Owner, s.Group, want)
	case who.User == s.Owner:
		want <<= 6
	case who.MemberOf(s.Group):
		want <<= 3
	}
	return s.Mode&want == want
}

// checkAgain returns Stale if the kernel has allowed an open by permissions that another client has
// since taken away. The kernel then fetches the attributes again and repeats its check.
func (f *fileSystem) checkAgain(caller fuse.Caller, n *node, s *dfs.FileStatus, flags uint32) error {
	if known := n.rights.Load(); known == 0 || known == rightsOf(s) || f.permits(caller, s, flags) {
		return nil
	}
	f.forgetAttributes(n.id)
	return dfs.Errorf(dfs.Stale, "open", string(s.Path), "its permissions have changed")
}

var rightsSeed = maphash.MakeSeed()

// rightsOf hashes everything that decides who may open a file. The result is never 0.
func rightsOf(s *dfs.FileStatus) uint64 {
	type rights struct {
		mode              uint32
		owner, group, acl string
	}
	return maphash.Comparable(rightsSeed, rights{s.Mode, s.Owner, s.Group, string(s.Xattr[dfs.ACLXattr])}) | 1
}

// asOwner is the cluster as the owner of the file s sees it.
//
// It is used for one thing only, which lendsLess has checked: nobody may be given more by it.
func (f *fileSystem) asOwner(s *dfs.FileStatus) *client.Client {
	return f.o.views.get(f.c, dfs.Identity{User: s.Owner, Groups: []string{s.Group}, Gateway: f.c.Identity().User})
}

// lendsLess tells whether a changes nothing of the file s but to take away bits that lend its owner's and its group's rights. The kernel asks
// for that in the name of each writer, who need not be the owner.
func lendsLess(s *dfs.FileStatus, a client.Attributes) bool {
	const lending = 0o6000
	return a.Mode != nil && a.Owner == nil && a.Group == nil && *a.Mode|lending == s.Mode|lending && *a.Mode&^s.Mode == 0
}

// groups are the further groups of processes. The kernel tells the first one with each request; the others stand in /proc, where
// reading them takes about as long as asking the cluster. So an answer is good for a second.
//
// A process that changes its groups is seen with those before for at most that long.
type groups struct {
	mu  sync.Mutex
	all map[fuse.Caller]membership
}

type membership struct {
	gids []string
	read time.Time
}

const groupsValid = time.Second

// of is empty for a process that is gone, or that this one cannot see.
func (g *groups) of(caller fuse.Caller) []string {
	now := time.Now()
	g.mu.Lock()
	m, known := g.all[caller]
	g.mu.Unlock()
	if known && now.Sub(m.read) < groupsValid {
		return m.gids
	}
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", caller.Pid))
	_, line, _ := strings.Cut(string(text), "\nGroups:")
	line, _, _ = strings.Cut(line, "\n")
	m = membership{strings.Fields(line), now}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.all == nil || len(g.all) >= maxIDs {
		g.all = make(map[fuse.Caller]membership)
	}
	g.all[caller] = m
	return m.gids
}

// views are the clients of other users, at most maxIDs. Operations of one view share messages, so that they are kept.
//
// At the bound all are forgotten. Clients that are in use go on until their last operation, and are made anew for the
// next one.
type views struct {
	mu  sync.Mutex
	all map[string]*client.Client
}

// get is the client by which a user and his groups ask. Views share all connections and caches of the mount's client, so that one costs little; at the bound all are
// forgotten, and made anew when they are asked for.
func (v *views) get(c *client.Client, who dfs.Identity) *client.Client {
	key := who.User + "\x00" + strings.Join(who.Groups, "\x00")
	v.mu.Lock()
	defer v.mu.Unlock()
	if view := v.all[key]; view != nil {
		return view
	}
	if v.all == nil || len(v.all) >= maxIDs {
		v.all = make(map[string]*client.Client)
	}
	v.all[key] = c.As(who)
	return v.all[key]
}
