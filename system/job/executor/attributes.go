package executor

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// A copy only adds attributes, and does without those that it may not set. A migration needs them
// to be equal.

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

	change.xattrs = slices.DeleteFunc(change.xattrs, func(name string) bool { // The copy has its own.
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
	if original.OwnPin() != copied.OwnPin() {
		set.Pinned = new(original.OwnPin())
	}

	if original.OwnReplicationMin() != copied.OwnReplicationMin() || original.ReplicationMax != copied.ReplicationMax {
		set.ReplicationMin = new(original.OwnReplicationMin())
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
		var err error
		if value, ok := a.original.Xattr[name]; ok {
			err = admin.For(c).SetXattrOf(ctx, a.copied, name, value)
		} else {
			err = admin.For(c).RemoveXattrOf(ctx, a.copied, name)
		}
		if err != nil {
			return err
		}
	}

	if a.retag {
		if err := admin.For(c).SetTags(ctx, a.copied.Path, a.original.KnownProperties().Tags); err != nil {
			return err
		}
	}

	if a.set == (client.Attributes{}) {
		return nil
	}
	a.set.Only = a.copied.ID
	return c.SetAttr(ctx, path, a.set)
}
