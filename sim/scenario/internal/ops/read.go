package ops

import (
	"context"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// stat gets the status of a shared file or one of the user's files. Shared files never change, so
// NotFound or a wrong length is a violation even under faults.
func stat(ctx context.Context, u *user.User) error {
	if p, own := u.PickOwn(); own && u.Rand.IntN(2) == 0 {
		return u.StatOwn(ctx, p)
	}

	i, ok := u.PickShared()
	if !ok {
		return nil
	}

	s, err := u.Client.Stat(ctx, string(u.Run.Spec.ReadPath(i)))
	if dfs.IsKind(err, dfs.NotFound) || (err == nil && s.Length != int64(u.Run.Spec.FileSize)) {
		u.Run.Violations.Report("acknowledged", "client %d: wrong status of the shared file %s: %+v, %v",
			u.ID, u.Run.Spec.ReadPath(i), s, err)
	}
	return err
}

// read reads a shared file or one of the user's files, and verifies every byte.
func read(ctx context.Context, u *user.User) error {
	p, own := u.PickOwn()
	if i, ok := u.PickShared(); ok && (!own || u.Rand.IntN(2) == 0) {
		c := u.Run.SharedContent(i)
		return u.ReadAndCheck(ctx, u.Run.Spec.ReadPath(i), &oracle.File{Content: c})
	}
	if !own {
		return nil
	}
	return u.ReadAndCheck(ctx, p, u.Tree.File(p))
}

// list lists one of the user's directories and checks it against the model, or lists a shared
// directory if the user has no files. A listing that fails partway is not checked.
func list(ctx context.Context, u *user.User) error {
	dir := u.Home()
	if below, ok := user.Choose(u, u.Tree.Dirs()); ok && u.Rand.IntN(2) == 0 {
		dir = below
	}

	if u.Tree.Len() == 0 {
		i, ok := u.PickShared()
		if !ok {
			return nil
		}
		dir = u.Run.Spec.ReadPath(i).Parent()
	}

	var opts []client.ListOption
	if u.Rand.IntN(3) == 0 {
		// Force a metadata sync, to verify that it does not drop unpersisted files from the
		// listing.
		opts = append(opts, client.WithSyncInterval(0))
	}

	var names []string
	for s, err := range u.Client.List(ctx, string(dir), opts...) {
		if err != nil {
			return err
		}
		names = append(names, s.Name)
	}

	if u.Home().Contains(dir) {
		u.Tree.CheckListing(dir, names)
	}
	return nil
}
