package namespace

import (
	"bytes"
	"cmp"
	"context"
	"maps"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// objectStoreOf returns the scheme of a mount's URI if its store keeps dfs.Properties, and
// otherwise "".
func objectStoreOf(m *mounttable.Mount) string {
	switch scheme, _, _ := ufs.SplitURI(m.URI); scheme {
	case "s3", "gs", "az", "swift":
		return scheme
	}
	return ""
}

// CheckRead returns the inode at p, if r may read it.
func (e *Evaluator) CheckRead(r Request, p dfs.Path, op string) (*inodestore.Inode, error) {
	e.mu.Lock()
	defer e.mu.Unlock()

	f, err := lookup(e.view, &r, p)
	if err == nil {
		err = f.mustExist(op, p)
	}
	if err != nil {
		return nil, err
	}
	return f.inode, checkAccess(&r, f.inode, permRead, op, p)
}

// SetProperties replaces the properties of the file at p, which the caller has examined as seen. It
// returns Stale if the file's version or properties have changed since. The caller must check
// permissions.
func (e *Evaluator) SetProperties(
	ctx context.Context, r Request, p dfs.Path, seen *inodestore.Inode, properties dfs.Properties,
) (Outcome, error) {
	const what = "set properties"
	value := properties.Encode()
	if _, err := dfs.DecodeProperties(value); err != nil {
		return Outcome{}, dfs.Wrap(err, what, string(p))
	}

	r.OnlyIf = func(n *inodestore.Inode) bool {
		return n.ID == seen.ID && n.Version == seen.Version &&
			bytes.Equal(n.Xattr[dfs.PropertiesXattr], seen.Xattr[dfs.PropertiesXattr])
	}
	return e.change(ctx, r, p, what, func(_ *txn, n *inodestore.Inode) error {
		setProperties(n, value)
		return nil
	}, nil)
}

// setProperties sets dfs.PropertiesXattr in a copy of n.Xattr, because readers share the original.
func setProperties(n *inodestore.Inode, value []byte) {
	all := make(map[string][]byte, len(n.Xattr)+1)
	maps.Copy(all, n.Xattr)
	all[dfs.PropertiesXattr] = value
	n.Xattr = all
}

// syncedProperties returns the value that dfs.PropertiesXattr of n gets from the entry e, which has
// the same content, or nil if it stays as it is. A sync never adds the attribute.
//
// A listing shows no properties. But a store changes an object's time when they are replaced, and
// they are then read again when they are next needed.
func syncedProperties(n *inodestore.Inode, e *ufs.Entry) []byte {
	old := n.Xattr[dfs.PropertiesXattr]
	if old == nil {
		return nil
	}

	p, _ := dfs.PropertiesIn(n.Xattr)
	switch {
	case e.Properties != nil:
		tags := p.Tags
		p = *e.Properties
		p.Tags = tags
		p.InStore = e.TagCount > 0 && e.TagCount != len(tags)
	case e.ModTime.Unix() > cmp.Or(p.ObjectTime, n.ModTime.Unix()):
		p.InStore = true
	default:
		return nil
	}

	if value := p.Encode(); !bytes.Equal(value, old) {
		return value
	}
	return nil
}

// adoptProperties updates the file n from the entry e, and reports whether it has changed n.
func adoptProperties(n *inodestore.Inode, e *ufs.Entry) bool {
	value := syncedProperties(n, e)
	if value != nil {
		setProperties(n, value)
	}

	changed := value != nil || n.StorageClass != e.StorageClass
	n.StorageClass = e.StorageClass
	return changed
}

// editedProperties returns the properties that an edit of the file n keeps. An edit is a write in
// place that depends on the file's previous version, such as an append.
func editedProperties(n *inodestore.Inode, objectStore string) dfs.Properties {
	p, _ := dfs.PropertiesIn(n.Xattr)
	p = p.Edited()
	p.InStore = objectStore != "" && (p.InStore || n.Persist == dfs.Persisted)
	return p
}

// EditHeader returns the value of WriteHeader.properties for r's edit of the file n, whose status
// has the given ObjectStore.
func EditHeader(r *Request, n *inodestore.Inode, objectStore string) []byte {
	p := editedProperties(n, objectStore)
	switch {
	case objectStore == "" || p.IsZero():
		return nil
	case p.InStore:
		p = dfs.Properties{InStore: true}
	case !MayRead(r, n):
		p = dfs.Properties{Storage: p.Storage}
	}
	return p.Encode()
}

// completeProperties sets the properties of the new version n, which has the attributes of op.
//
// Of the properties that a persisted file has got from an object store, the inode keeps only the
// tags, which not every store has. The others are read again if they are ever needed.
func completeProperties(mounts *mounttable.Table, c Completion, op *proto.CompleteFile, n *inodestore.Inode) {
	objectStore := ""
	if p, err := dfs.ParsePath(cmp.Or(c.open.atomic.GetPath(), op.Path)); err == nil {
		if mount, _ := mounts.Resolve(p); mount != nil {
			objectStore = objectStoreOf(mount)
		}
	}

	p, given := dfs.PropertiesIn(op.Xattrs)
	if edit := !given && c.Conditional && c.open.atomic == nil; edit {
		p = editedProperties(c.Replaced, objectStore)
	} else if objectStore == "s3" && p.Storage.Service == "" {
		n.StorageClass = p.Storage.Class
	} else {
		n.StorageClass = ""
	}

	fromStore := p.InStore || p.ObjectTime != 0
	if fromStore && objectStore != "" && n.Persist == dfs.Persisted {
		p = dfs.Properties{Tags: p.Tags, InStore: len(p.Tags) > 0}
		given = false
	}

	if given || !p.IsZero() {
		setProperties(n, p.Encode())
	} else {
		delete(n.Xattr, dfs.PropertiesXattr) // The map is the new version's own.
	}

	if len(n.Xattr) == 0 {
		n.Xattr = nil
	}
}
