package namespace

import (
	"cmp"

	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/ufs"
)

// WouldOpen reports whether the entry n of the directory parent would give some user more access
// if its store were mounted anew with the options of mount. It assumes that no ancestor of n in the
// store would.
func WouldOpen(mount *mounttable.Mount, parent, n *inodestore.Inode) bool {
	if n.Unpublished || isContentless(n) { // It would not come back, or has no mode.
		return false
	}

	now := PlainAttributes(n)
	switch {
	case mount.POSIX:
		// The store has the mode that StoreMode returns, and the servers' user owns what it must.
		stored := StoredAttributes(n)
		stored.Owner = now.Owner
		return grantsMore(stored, now)
	case n.MountID == 0:
		anew := Discovered(mount, parent, ufs.Entry{Dir: n.IsDir()})
		return !samePermissions(anew, n) && grantsMore(attributesOf(anew), now)
	case isPrivate(mount):
		return false
	}

	return grantsMore(ufs.Attributes{
		Mode:  ModesOf(mount).Dir,
		Owner: cmp.Or(mount.Options[ufs.OptionOwner], "root"), Group: mount.Options[ufs.OptionGroup],
	}, now)
}

// grantsMore reports whether a gives a user access that b does not. Of what an owner gains, only
// reading counts, because an entry gets the owner of its directory, who may replace it anyway.
func grantsMore(a, b ufs.Attributes) bool {
	gainedByGroup := a.Mode &^ b.Mode & 0o070
	if a.Group != b.Group {
		gainedByGroup = a.Mode >> 3 &^ b.Mode & 0o007
	}

	ownerGains := a.Owner != b.Owner && a.Owner != "root" && b.Mode&permRead == 0
	return a.Mode&^b.Mode&0o007 != 0 || gainedByGroup != 0 || ownerGains
}
