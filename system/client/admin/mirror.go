package admin

import (
	"bytes"
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

const (
	// maxMirrorPasses bounds how often mirrorTree compares the trees.
	maxMirrorPasses = 5
	// mirrorConcurrency is the number of files whose attributes are changed at a time.
	mirrorConcurrency = 64
)

// mirror is one pass that gives a copy of a tree everything that is attached to the paths of the
// original: owners, modes, ACLs, extended attributes, times, pins, replication and quotas. It also
// removes the attributes that the original lacks, which a copy job does not.
type mirror struct {
	h        host.Host
	c        *client.Client
	from, to dfs.Path
	changed  dfs.Path // a path of the original whose copy this pass has changed, or ""
}

// mirrorTree makes the tree to, which a copy job has filled, equal to the tree from in everything
// but inode IDs. Users can change attributes even in a read-only mount, so it makes passes until
// one finds no difference.
func mirrorTree(ctx context.Context, h host.Host, c *client.Client, from, to dfs.Path) error {
	for pass := 1; ; pass++ {
		m := &mirror{h: h, c: c, from: from, to: to}
		if err := m.directory(ctx, from); err != nil {
			return err
		}

		if m.changed == "" {
			if err := m.shares(ctx); err != nil {
				return err
			}
			return m.quotas(ctx)
		}
		if pass == maxMirrorPasses {
			return dfs.Errorf(dfs.Conflict, "migrate", string(m.changed),
				"its attributes keep changing, or the new store does not keep them: run the migration again")
		}
	}
}

// undoMirror removes the quotas that an interrupted mirrorTree has left in the tree root. A copy
// job could otherwise exceed an old quota.
func undoMirror(ctx context.Context, c *client.Client, root dfs.Path) error {
	quotas, err := quotasIn(ctx, c, root)
	if err != nil {
		return err
	}

	for _, relative := range slices.Sorted(maps.Keys(quotas)) {
		if err := For(c).SetQuota(ctx, root+relative, new(int64(0)), new(int64(0))); err != nil {
			return err
		}
	}
	return nil
}

// directory mirrors the entries of dir, and then dir itself, whose time and mode the entries'
// changes depend on.
func (m *mirror) directory(ctx context.Context, dir dfs.Path) error {
	files := host.NewGroup(m.h, mirrorConcurrency)
	err := m.entries(ctx, dir, files)
	if err = cmp.Or(files.Wait(context.WithoutCancel(ctx)), err); err != nil {
		return err
	}

	original, err := m.c.Stat(ctx, string(dir), client.WithoutSync())
	if err != nil {
		return err
	}

	copied, err := m.c.Stat(ctx, string(m.to+dir[len(m.from):]), client.WithoutSync())
	if err != nil {
		return err
	}

	change := changeBetween(original, copied)
	if change.isEmpty() {
		return nil
	}
	m.changed = dir
	return change.apply(ctx, m.c)
}

// entries mirrors the entries of dir. The changes of files run in the group files.
func (m *mirror) entries(ctx context.Context, dir dfs.Path, files *host.Group) error {
	nextCopy, stop := iter.Pull2(m.c.List(ctx, string(m.to+dir[len(m.from):]), client.WithoutSync()))
	defer stop()

	for original, err := range m.c.List(ctx, string(dir), client.WithoutSync()) {
		if err != nil {
			return err
		}

		copied, err, more := nextCopy()
		for more && err == nil && copied.Name < original.Name {
			copied, err, more = nextCopy()
		}

		switch {
		case err != nil:
		case !more || copied.Name != original.Name || copied.IsDir() != original.IsDir():
			err = dfs.Errorf(dfs.Stale, "migrate", string(original.Path),
				"it was added after the last copy: stop the programs that write to the old store, and try again")
		case original.IsDir():
			err = m.directory(ctx, original.Path)
		default:
			err = m.file(ctx, original, copied, files)
		}

		if err != nil {
			return err
		}
	}
	return nil
}

// file mirrors an entry that is not a directory.
func (m *mirror) file(ctx context.Context, original, copied *dfs.FileStatus, files *host.Group) error {
	if original.Moved() {
		// The copy job has restored the archived file, with the permissions of its content.
		content, err := m.c.Resolve(ctx, string(original.Path))
		if err != nil || !content.Pinned || copied.Pinned {
			return err
		}
		return m.c.SetAttr(ctx, string(copied.Path), client.Attributes{Pinned: new(true), Only: copied.ID})
	}

	change := changeBetween(original, copied)
	if change.isEmpty() {
		return nil
	}
	m.changed = original.Path
	return files.Go(ctx, "mirror-file", func() error { return change.apply(ctx, m.c) })
}

// quotas copies the quotas. The copy has none before.
func (m *mirror) quotas(ctx context.Context) error {
	quotas, err := quotasIn(ctx, m.c, m.from)
	if err != nil {
		return err
	}

	for _, relative := range slices.Sorted(maps.Keys(quotas)) {
		quota := quotas[relative]
		if err := For(m.c).SetQuota(ctx, m.to+relative, &quota.Inodes, &quota.Bytes); err != nil {
			return err
		}
	}
	return nil
}

// quotasIn returns the quotas in the tree at root, by what follows root in their paths.
func quotasIn(ctx context.Context, c *client.Client, root dfs.Path) (map[dfs.Path]dfs.Quota, error) {
	quotas := map[dfs.Path]dfs.Quota{}
	for u, err := range For(c).Quotas(ctx) {
		if err != nil {
			return nil, err
		}
		if p := dfs.Path(u.Path); root.Contains(p) {
			quotas[p[len(root):]] = dfs.Quota{Inodes: u.QuotaInodes, Bytes: u.QuotaBytes}
		}
	}
	return quotas, nil
}

// attributeChange is what makes the attributes of a copy equal to those of its original.
type attributeChange struct {
	original *dfs.FileStatus
	copied   *dfs.FileStatus
	xattrs   []string // the names of the extended attributes that differ
	retag    bool     // the tags have changed since the file was copied
	set      client.Attributes
}

// changeBetween returns the change that the copy needs.
func changeBetween(original, copied *dfs.FileStatus) attributeChange {
	change := attributeChange{original: original, copied: copied}
	for name, value := range original.Xattr {
		if have, ok := copied.Xattr[name]; !ok || !bytes.Equal(have, value) {
			change.xattrs = append(change.xattrs, name)
		}
	}

	for name := range copied.Xattr {
		if _, ok := original.Xattr[name]; !ok {
			change.xattrs = append(change.xattrs, name)
		}
	}

	change.xattrs = slices.DeleteFunc(change.xattrs, func(name string) bool { // The copy job sets these.
		return name == dfs.CopiedXattr || (name == dfs.PropertiesXattr && !original.IsDir())
	})
	slices.Sort(change.xattrs)

	if p, known := dfs.PropertiesIn(original.Xattr); known && !original.IsDir() {
		change.retag = !maps.Equal(p.Tags, copied.KnownProperties().Tags)
	}

	set := &change.set
	if original.Owner != copied.Owner || original.Group != copied.Group {
		set.Owner = &original.Owner
		set.Group = &original.Group
	}

	// A new owner clears the set-ID bits, and a new ACL changes the group's bits.
	mayChangeMode := set.Owner != nil || slices.Contains(change.xattrs, dfs.ACLXattr)
	if original.Type != dfs.TypeSymlink && (original.Mode != copied.Mode || mayChangeMode) {
		set.Mode = &original.Mode
	}

	if original.Type != dfs.TypeSymlink && !original.ModTime.Equal(copied.ModTime) {
		set.ModTime = &original.ModTime
	}
	if original.Pinned != copied.Pinned {
		set.Pinned = &original.Pinned
	}

	if original.ReplicationMin != copied.ReplicationMin || original.ReplicationMax != copied.ReplicationMax {
		set.ReplicationMin = &original.ReplicationMin
		set.ReplicationMax = &original.ReplicationMax
	}
	return change
}

func (a attributeChange) isEmpty() bool {
	return len(a.xattrs) == 0 && !a.retag && a.set == client.Attributes{}
}

// apply makes the change. The ACLs come first, because setting one also sets the mode.
func (a attributeChange) apply(ctx context.Context, c *client.Client) error {
	path := string(a.copied.Path)
	if a.set.Mode != nil && slices.Contains(a.xattrs, dfs.ACLXattr) {
		// Neither the old mask nor the new ACL may apply to the old group in between.
		closed := client.Attributes{Mode: new(a.copied.Mode & 0o1700), Group: a.set.Group, Only: a.copied.ID}
		if err := c.SetAttr(ctx, path, closed); err != nil {
			return err
		}
	}

	for _, name := range a.xattrs {
		value, ok := a.original.Xattr[name]
		if err := For(c).changeXattr(ctx, a.copied, &pb.SetXattr{Name: name, Value: value, Remove: !ok}); err != nil {
			return err
		}
	}

	if a.retag {
		if err := For(c).SetTags(ctx, a.copied.Path, a.original.KnownProperties().Tags); err != nil {
			return err
		}
	}

	if a.set == (client.Attributes{}) {
		return nil
	}
	a.set.Only = a.copied.ID
	return c.SetAttr(ctx, path, a.set)
}
