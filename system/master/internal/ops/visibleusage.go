package ops

import (
	"math"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// usagePart is the number of entries that one GetUsage visits. The client then asks for the next
// part.
var usagePart = host.NewLimit("ops.usagePart", 4096, 1)

// keepVisible replaces the totals in usage, which are those of the directory dir, by those of the
// part that op asks for of what the caller may list.
func (v *view) keepVisible(usage *proto.Usage, dir *inodestore.Inode, op *proto.GetUsage) error {
	all, err := namespace.UsageOf(v.reader, dir)
	if err != nil || v.req.Identity.Superuser(v.req.Superuser) || (op.After == "" && isAllVisible(&all)) {
		return err
	}

	usage.Unloaded -= all.Unloaded // That leaves dir itself, which belongs to the first part.
	if op.After != "" {
		usage.Unloaded = 0
	}

	usage.Files, usage.Directories, usage.Bytes, usage.PolicySettings = 0, 0, 0, 0
	usage.Oldest, usage.Newest = math.MaxInt64, math.MinInt64
	usage.Changed = 0 // It is not known for a part.

	c := usageCounter{v: v, usage: usage, left: usagePart.On(v.host)}
	if op.Shallow {
		c.left = 1
	}
	return c.countEntries(dir, "", op.After)
}

// isAllVisible reports whether whoever may list a directory with the usage u may know its totals.
// A quota is of no use without them.
func isAllVisible(u *namespace.Usage) bool { return u.Directories == 0 || u.Quota != dfs.Quota{} }

// usageCounter adds the entries that a caller may list to usage, parents first. When it has visited
// its share, it sets usage.Next to the relative path of the last one.
type usageCounter struct {
	v     *view
	usage *proto.Usage
	left  int
}

// countEntries counts the descendants of dir that follow the relative path after. prefix is the
// relative path of dir with a slash, or empty for the top of the tree.
func (c *usageCounter) countEntries(dir *inodestore.Inode, prefix, after string) error {
	name, below, _ := strings.Cut(after, "/")
	if name != "" {
		if err := c.resumeIn(dir, prefix, name, below); err != nil {
			return err
		}
	}

	for c.left > 0 {
		entries, err := c.listUntilDirectory(dir, name)
		if err != nil || len(entries) == 0 {
			return err
		}

		for _, n := range entries {
			name = n.Name
			if err := c.count(n, prefix+name); err != nil {
				return err
			}
		}
	}
	return nil
}

// listUntilDirectory returns as many entries after the given name as are left to visit. It stops
// after a directory, whose descendants come next.
func (c *usageCounter) listUntilDirectory(dir *inodestore.Inode, after string) (list []*inodestore.Inode, err error) {
	err = c.v.reader.List(dir.ID, after, func(n *inodestore.Inode) bool {
		list = append(list, n)
		return !n.IsDir() && len(list) < c.left
	})
	return list, err
}

// resumeIn counts what an earlier part has left of the descendants of the entry name of dir.
func (c *usageCounter) resumeIn(dir *inodestore.Inode, prefix, name, after string) error {
	n, err := c.v.reader.Child(dir.ID, name)
	if err != nil || n == nil || !n.IsDir() || !c.mayList(n) {
		return err
	}

	u, err := namespace.UsageOf(c.v.reader, n)
	if err != nil || isAllVisible(&u) { // It was counted as a whole.
		return err
	}
	return c.countEntries(n, prefix+name+"/", after)
}

// count counts the entry n with the given relative path, and its descendants.
func (c *usageCounter) count(n *inodestore.Inode, path string) error {
	c.left--
	if c.left == 0 {
		c.usage.Next = path
	}

	if n.IsDir() {
		c.usage.Directories++
		if !c.mayList(n) {
			c.usage.Hidden++
			return nil
		}
		if !n.Loaded {
			c.usage.Unloaded++
		}
	}

	u, err := namespace.UsageOf(c.v.reader, n)
	if err != nil {
		return err
	}
	if !isAllVisible(&u) {
		return c.countEntries(n, path+"/", "")
	}

	rpc.AddUsage(c.usage, usageToProto(&u))
	return nil
}

func (c *usageCounter) mayList(dir *inodestore.Inode) bool {
	return namespace.CheckAccess(c.v.req, dir, namespace.PermRead|namespace.PermSearch, "", "") == nil
}
