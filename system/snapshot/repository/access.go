package repository

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

const (
	othersWrite = 0o022
	sticky      = 0o1000
)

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

// Replacers returns the users of a file system, except root and the repository's owner, who can
// put another directory in the repository's place. If unnamed is set, further users can.
func (r *Repository) Replacers(ctx context.Context) (users []string, unnamed bool, _ error) {
	own, err := r.Store.Stat(ctx, r.Dir)
	if err != nil {
		return nil, false, err
	}

	for dir := r.Dir; dir != ""; {
		dir, _ = ufs.Split(dir)
		e, err := r.Store.Stat(ctx, dir)
		if err != nil {
			return nil, false, err
		}

		if e.Owner != own.Owner && e.Owner != "root" {
			users = append(users, e.Owner)
		}
		unnamed = unnamed || (e.Mode&othersWrite != 0 && e.Mode&sticky == 0)
	}
	return users, unnamed, nil
}
