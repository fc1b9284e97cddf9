package namespace

import (
	"cmp"
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// SetAttribute atomically sets the fields that are present in op on p, ignoring op.Recursive. The
// caller must change the under store first. onApplied, if not nil, is called on the leader with the
// new inode.
//
// It returns InvalidArgument for values out of range, and PermissionDenied by the rules of chmod(2)
// and chown(2).
func (e *Evaluator) SetAttribute(
	ctx context.Context, r Request, p dfs.Path, op *proto.SetAttribute, onApplied func(*inodestore.Inode),
) (Outcome, error) {
	const what = "set attribute"
	return e.change(ctx, r, p, what, func(t *txn, n *inodestore.Inode) error {
		if err := cmp.Or(checkChange(&r, n, op, p), checkNotFrozen(e.m.Mounts(), what, p)); err != nil {
			return err
		}

		if op.Owner != nil && *op.Owner != n.Owner { // The superuser vouches for a tree that it hands over.
			n.Writer = ""
			n.Unattributed = false
		}

		mode := ModeAfter(&r, n, op)
		if err := setAttributes(n, op, p); err != nil {
			return err
		}

		chmod(n, mode)
		if op.Mode != nil {
			n.Private = false
		}
		if op.Mode != nil || op.Owner != nil || op.Group != nil {
			markExplicit(n)
		}
		if op.Mode != nil || op.Owner != nil || op.Group != nil || op.ModTime != nil {
			t.attributesChanged(n, op.ModTime != nil)
		}
		return nil
	}, onApplied)
}

// ModeAfter returns the mode that n will have after op. As in chown(2) and chmod(2), changing a
// file's owner or group clears its set-ID bits, and only a member of the group can set the setgid
// bit.
func ModeAfter(r *Request, n *inodestore.Inode, op *proto.SetAttribute) uint32 {
	mode, group := n.Mode, n.Group
	if !n.IsDir() && (op.Owner != nil || op.Group != nil) {
		mode = withoutSetID(r, n)
	}
	if op.Group != nil {
		group = *op.Group
	}

	if op.Mode != nil {
		mode = *op.Mode
		if !r.super() && !r.Identity.MemberOf(group) {
			mode &^= modeSetGID
		}
	}
	return mode
}

// withoutSetID returns n's mode without its set-ID bits. It keeps the setgid bit if the mode has no
// group execute permission, which makes the bit harmless, and r is the superuser or a member of n's
// group.
func withoutSetID(r *Request, n *inodestore.Inode) uint32 {
	mode := n.Mode &^ modeSetUID
	if mode&(permExecute<<3) != 0 || (!r.super() && !r.Identity.MemberOf(n.Group)) {
		mode &^= modeSetGID
	}
	return mode
}

// checkChange checks that r may apply op to n. Only the owner may change the mode or group, and
// only the superuser the owner. Other attributes need write permission, except that the owner may
// always set the modification time, as in utimensat(2).
func checkChange(r *Request, n *inodestore.Inode, op *proto.SetAttribute, p dfs.Path) error {
	const what = "set attribute"
	if op.IfInode != 0 && op.IfInode != uint64(n.ID) {
		return dfs.Errorf(dfs.Stale, what, string(p), "another file has this path now")
	}

	if op.ByPolicy && !r.super() {
		return dfs.Errorf(dfs.PermissionDenied, what, string(p), "only the superuser may enforce policies")
	}
	if op.Owner != nil && *op.Owner != n.Owner && !r.super() {
		return dfs.Errorf(dfs.PermissionDenied, what, string(p), "only the superuser may change the owner")
	}
	if op.Group != nil && *op.Group != n.Group && !r.super() && !r.Identity.MemberOf(*op.Group) {
		return dfs.Errorf(dfs.PermissionDenied, what, string(p), "user %q is not in group %q",
			r.Identity.User, *op.Group)
	}
	if op.Mode != nil || op.Owner != nil || op.Group != nil {
		return checkOwner(r, n, what, p)
	}

	timeOnly := op.Pinned == nil && op.ReplicationMin == nil && op.ReplicationMax == nil
	if op.ModTime != nil && timeOnly && r.Identity.User == n.Owner {
		return nil
	}
	return checkAccess(r, n, permWrite, what, p)
}

// setAttributes validates op and applies it to n. n must be a copy, because an error can leave it
// partly changed.
func setAttributes(n *inodestore.Inode, op *proto.SetAttribute, p dfs.Path) error {
	if op.Mode != nil {
		if *op.Mode > 0o7777 {
			return dfs.Errorf(dfs.InvalidArgument, "set attribute", string(p), "mode %o: want at most 7777", *op.Mode)
		}
		n.Mode = *op.Mode
	}

	if op.Owner != nil {
		n.Owner = *op.Owner
	}
	if op.Group != nil {
		n.Group = *op.Group
	}
	if op.ModTime != nil {
		n.ModTime = time.Unix(0, *op.ModTime)
	}
	return setCaching(n, op, p)
}

// setCaching applies the pin and the replication bounds of op. The inode has the values in force,
// and says how much of them is from a policy, so that the user's own return when the policy ends.
func setCaching(n *inodestore.Inode, op *proto.SetAttribute, p dfs.Path) error {
	ownPin := n.Pinned && !n.PinnedByPolicy
	ownMin := n.ReplicationMin - n.PolicyReplicas
	policyPin := n.PinnedByPolicy
	policyMin := n.ReplicationMin

	if op.ByPolicy {
		policyPin = op.GetPinned()
		policyMin = op.GetReplicationMin()
	}

	// What a user sets takes effect at once. The next policy run adds to it again.
	if !op.ByPolicy && op.Pinned != nil {
		ownPin = *op.Pinned
		policyPin = false
	}
	if !op.ByPolicy && op.ReplicationMin != nil {
		ownMin = *op.ReplicationMin
		policyMin = 0
	}

	if op.ReplicationMax != nil {
		n.ReplicationMax = *op.ReplicationMax
	}
	if n.ReplicationMax > 0 {
		policyMin = min(policyMin, n.ReplicationMax)
	}

	n.Pinned = ownPin || policyPin
	n.PinnedByPolicy = policyPin && !ownPin
	n.ReplicationMin = max(ownMin, policyMin)
	n.PolicyReplicas = n.ReplicationMin - ownMin
	return checkReplication(ownMin, n.ReplicationMax, "set attribute", p)
}

// change edits a copy of p's inode and logs it. edit must replace the inode's maps instead of
// modifying them. onApplied, if not nil, runs on this leader after the entry is applied, and is
// lost in a failover.
func (e *Evaluator) change(
	ctx context.Context, r Request, p dfs.Path, op string, edit func(*txn, *inodestore.Inode) error,
	onApplied func(*inodestore.Inode),
) (Outcome, error) {
	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, []dfs.Path{p}, func(t *txn) error {
		f, err := lookup(e.view, &r, p)
		if err == nil {
			err = f.mustExist(op, p)
		}
		if err != nil {
			return dfs.Wrap(err, op, string(p))
		}

		n := *f.inode
		if err := r.onlyIf(&n, op, p); err != nil {
			return err
		}
		if err := edit(t, &n); err != nil {
			return err
		}

		keepStored(e.m.Mounts(), p, f.inode, &n)
		recordStored(&n, r.Stored)
		if r.Stored != nil && r.Stored.Fingerprint == n.Fingerprint { // The caller has synced the file before.
			n.ChangeStamp = r.Stored.ChangeStamp
		}

		t.putInode(&n)
		t.reindex(f.inode, &n)
		if err := t.keepAccessTime(&n, f.inode.ModTime); err != nil {
			return err
		}

		t.result.inode = n.ID
		t.result.version = n.Version
		t.result.count = 1
		out.Inode = &n
		if onApplied != nil {
			t.then(func() { onApplied(&n) })
		}
		return nil
	})
	return out, err
}

// CheckSetAttribute returns the inode at p if r has the permissions for op. An empty op needs write
// permission. It does not validate the values.
func (e *Evaluator) CheckSetAttribute(r Request, p dfs.Path, op *proto.SetAttribute) (*inodestore.Inode, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	f, err := lookup(e.view, &r, p)
	if err == nil {
		err = f.mustExist("set attribute", p)
	}
	if err != nil {
		return nil, err
	}
	return f.inode, checkChange(&r, f.inode, op, p)
}

const (
	maxXattrBytes = 64 << 10 // per value, as on Linux
	maxXattrTotal = 256 << 10
)

// SetXattr sets or removes an extended attribute, which needs write permission. The file's version
// and modification time do not change.
//
// It returns NotFound or AlreadyExists as setxattr(2) does, InvalidArgument for an oversized name
// or value, and NoSpace if the file's attributes would be too large in total.
func (e *Evaluator) SetXattr(ctx context.Context, r Request, p dfs.Path, op *proto.SetXattr) (Outcome, error) {
	const what = "set xattr"
	return e.change(ctx, r, p, what, func(t *txn, n *inodestore.Inode) error {
		if err := checkNotFrozen(e.m.Mounts(), what, p); err != nil {
			return err
		}
		if op.IfInode != 0 && op.IfInode != uint64(n.ID) {
			return dfs.Errorf(dfs.Stale, what, string(p), "another file has this path now")
		}

		t.attributesChanged(n, false)
		if op.Name == dfs.ACLXattr || op.Name == dfs.DefaultACLXattr {
			return setACL(&r, n, op, p)
		}
		if err := checkAccess(&r, n, permWrite, what, p); err != nil {
			return err
		}

		_, exists := n.Xattr[op.Name]
		switch {
		case op.Name == "" || len(op.Name) > dfs.MaxNameBytes:
			return dfs.Errorf(dfs.InvalidArgument, what, string(p), "attribute name of %d bytes: want 1 to %d",
				len(op.Name), dfs.MaxNameBytes)
		case len(op.Value) > maxXattrBytes:
			return dfs.Errorf(dfs.InvalidArgument, what, string(p), "value of %d bytes, the limit is %d",
				len(op.Value), maxXattrBytes)
		case (op.Remove || op.Replace) && !exists:
			return dfs.Errorf(dfs.NotFound, what, string(p), "no attribute %q", op.Name)
		case op.Create && exists:
			return dfs.Errorf(dfs.AlreadyExists, what, string(p), "attribute %q exists", op.Name)
		}
		return changeXattr(n, op, p)
	}, nil)
}

// changeXattr applies op to a copy of n.Xattr, because readers share the original map.
func changeXattr(n *inodestore.Inode, op *proto.SetXattr, p dfs.Path) error {
	total := len(op.Name) + len(op.Value)
	all := make(map[string][]byte, len(n.Xattr)+1)
	for k, v := range n.Xattr {
		if k == op.Name {
			continue
		}
		all[k] = v
		total += len(k) + len(v)
	}

	if !op.Remove {
		if total > maxXattrTotal {
			return dfs.Errorf(dfs.NoSpace, "set xattr", string(p), "%d bytes of attributes, the limit is %d",
				total, maxXattrTotal)
		}
		all[op.Name] = append([]byte{}, op.Value...)
	}

	n.Xattr = all
	return nil
}

// AppliesToTarget reports whether op, if its path is a symbolic link, changes the link's target. A
// recursive change of the owner or group does not, as with chown -R. Neither does a change that is
// conditional on an inode.
func AppliesToTarget(op *proto.SetAttribute) bool {
	recursiveChown := op.Recursive && (op.Owner != nil || op.Group != nil)
	return op.IfInode == 0 && !recursiveChown
}
