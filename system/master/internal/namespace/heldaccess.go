package namespace

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/ufs"
)

// This file has the rule that a restore never widens access. In an object store, the permissions of
// what was written after a backup are lost with the metadata. So until the restored directories of
// a mount have been listed, each entry that is new in one of them, or has new content, is held: it
// belongs to root, and is closed to all others. The descendants of a held directory inherit that,
// and are not held themselves.

// heldPermissions are the permissions that a release gives to a held entry. Inode.Held is their
// JSON encoding.
type heldPermissions struct {
	Mode            uint32
	Owner, Group    string
	ACL, DefaultACL string `json:",omitempty"`
	Explicit        bool   `json:",omitempty"`
}

func permissionsOf(n *inodestore.Inode) heldPermissions {
	return heldPermissions{
		Mode: n.Mode, Owner: n.Owner, Group: n.Group, Explicit: n.Explicit,
		ACL: string(n.Xattr[dfs.ACLXattr]), DefaultACL: string(n.Xattr[dfs.DefaultACLXattr]),
	}
}

func heldIn(n *inodestore.Inode) (p heldPermissions) {
	_ = json.Unmarshal([]byte(n.Held), &p) // Only hold writes it.
	return p
}

func (p heldPermissions) applyTo(n *inodestore.Inode) {
	n.Owner, n.Group = p.Owner, p.Group
	n.Mode = p.Mode
	n.Explicit = p.Explicit

	access, _ := dfs.ParseACL(p.ACL) // nil if there is none
	putACL(n, dfs.ACLXattr, access)
	inherited, _ := dfs.ParseACL(p.DefaultACL)
	putACL(n, dfs.DefaultACLXattr, inherited)
}

// MarkRestored makes mount unverified, and holds its unknown entries until it is verified.
func (e *Evaluator) MarkRestored(ctx context.Context, mount *mounttable.Mount) error {
	marked := *mount
	marked.Unverified = true

	if !mount.POSIX && mount.Options[ufs.OptionCommit] == "" { // Nothing can be added to a commit.
		e.mu.Lock()
		marked.Hold = mounttable.Hold{
			FirstInode: dfs.InodeID(e.nextID), LastVersion: e.baseVersion, Until: e.now().Add(expectedSlack).Unix(),
		}
		e.mu.Unlock()
	}

	_, err := e.UpdateMount(ctx, Request{}, mount, &marked)
	return err
}

// holdIfUnknown holds n, which has the under store's entry e, if a lost operation may have written
// e. restored is the inode that does not account for e: its directory, or a file with other
// content. mount may be nil.
func holdIfUnknown(mount *mounttable.Mount, restored, n *inodestore.Inode, e *ufs.Entry) {
	if mount == nil || !mount.Hold.Covers(restored.ID) || n.Held != "" {
		return
	}
	if !e.Dir && e.ModTime.Unix() > mount.Hold.Until {
		return
	}
	hold(n)
}

// hold closes n, and keeps its permissions for the release.
func hold(n *inodestore.Inode) {
	encoded, _ := json.Marshal(permissionsOf(n)) // It cannot fail.
	n.Held = string(encoded)

	closed := heldPermissions{Mode: 0o600, Owner: "root", Group: "root", Explicit: true}
	if n.IsDir() {
		closed.Mode = 0o700
	}
	closed.applyTo(n)
}

// HoldAccess holds the entry f, unless it is held already or has left its path.
func (e *Evaluator) HoldAccess(ctx context.Context, f File) error {
	r := rootRequest(nil)
	_, err := e.do(ctx, *r, []dfs.Path{f.Path}, func(t *txn) error {
		at, err := lookup(e.view, r, f.Path)
		if err != nil || at.inode == nil || at.inode.ID != f.Inode.ID || at.inode.Held != "" {
			return err
		}

		held := *at.inode
		hold(&held)
		t.putInode(&held)
		t.reindex(at.inode, &held)
		return nil
	})
	return err
}

// reindexHeld is the part of reindex for TableHeld.
func (t *txn) reindexHeld(before, n *inodestore.Inode) {
	switch {
	case n.Held != "":
		t.putRecord(inodestore.TableHeld, idKey(uint64(n.ID)), []byte{})
	case before.Held != "":
		t.deleteRecord(inodestore.TableHeld, idKey(uint64(n.ID)))
	}
}

// HeldEntries returns up to limit held entries, in the order of their IDs, starting at from.
func (m *StateMachine) HeldEntries(from dfs.InodeID, limit int) ([]File, error) {
	return m.filesOf(inodestore.TableHeld, from, limit)
}

// DescribeHeld returns the permissions that a release gives to the held entry n.
func DescribeHeld(n *inodestore.Inode) string {
	p := heldIn(n)
	text := fmt.Sprintf("mode %04o, owner %s:%s", p.Mode, p.Owner, p.Group)
	if p.ACL != "" {
		text += ", ACL " + p.ACL
	}
	return text
}

// OpenHeld is a step in the release of the held entry top. It gives f, which is top or one of its
// descendants, the permissions that it would have had without the hold. The caller passes parents
// first, and then calls EndHeldAccess. OpenHeld skips an entry that has been given permissions or
// was moved there.
func (e *Evaluator) OpenHeld(ctx context.Context, top dfs.InodeID, f File) (*Proposal, error) {
	r := rootRequest(nil)
	return e.do(ctx, *r, []dfs.Path{f.Path}, func(t *txn) error {
		at, err := lookup(e.view, r, f.Path)
		if err != nil || at.inode == nil || at.inode.ID != f.Inode.ID {
			return err
		}

		n := *at.inode
		closedByParent := n.ID > top && !n.Explicit && n.Owner == "root" && n.Mode&0o077 == 0
		switch {
		case n.ID == top && n.Held != "":
			heldIn(&n).applyTo(&n)
		case closedByParent:
			var usual inodestore.Inode
			entry := ufs.Entry{Name: n.Name, Dir: n.IsDir(), Size: n.Length, ModTime: n.ModTime}
			mount, _ := e.m.Mounts().Resolve(f.Path)
			setDiscoveredPermissions(&usual, at.parent, &entry, ModesOf(mount))
			permissionsOf(&usual).applyTo(&n)
		default:
			return nil
		}

		t.putInode(&n)
		return nil
	})
}

// EndHeldAccess ends the hold of an entry, which keeps the permissions that it has now.
func (e *Evaluator) EndHeldAccess(ctx context.Context, id dfs.InodeID) (*Proposal, error) {
	return e.do(ctx, Request{}, nil, func(t *txn) error {
		n, err := inodeByID(e.view, e.view.Record, id)
		if err != nil || n == nil || n.Held == "" {
			return err
		}

		ended := *n
		ended.Held = ""
		t.putInode(&ended)
		t.reindex(n, &ended)
		return nil
	})
}
