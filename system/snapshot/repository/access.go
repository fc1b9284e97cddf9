package repository

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

const othersWrite = 0o022

// checkPrivate returns Conflict if another user of a file system can change the repository, as
// one who has planted it can. own is a file that the caller has just written with privateMode.
func (r *Repository) checkPrivate(ctx context.Context, own ufs.Entry) error {
	if !ufs.IsPOSIX(r.Store) {
		return nil
	}

	dir, err := r.Store.Stat(ctx, r.Dir)
	if err != nil {
		return err
	}

	// Some shares show one fixed mode for everything.
	if dir.Owner != own.Owner || dir.Mode&^own.Mode&othersWrite != 0 {
		return dfs.Errorf(dfs.Conflict, "use repository", r.Dir,
			"it has owner %q and mode %04o, but only %q may be able to change it: "+
				"remove it in the under store, or name another place with --manifest-to or --copy-to",
			dir.Owner, dir.Mode, own.Owner)
	}
	return nil
}
