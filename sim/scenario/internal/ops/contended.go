package ops

import (
	"context"
	"fmt"
	"slices"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// contendedSubdirs is small so that most operations conflict.
const contendedSubdirs = 3

// rejections lists the error kinds that guarantee that a mutation was not applied. Any other error
// leaves the outcome unknown.
var rejections = []dfs.Kind{
	dfs.NotFound, dfs.AlreadyExists, dfs.NotEmpty, dfs.NotDirectory, dfs.IsDirectory, dfs.InvalidArgument,
}

// contendedRename performs several mutations in state.ContendedDir back to back, to provoke
// conflicts with other users.
func contendedRename(ctx context.Context, u *user.User) error {
	for range 4 {
		if err := contendedStep(ctx, u); err != nil {
			return err
		}
	}
	return nil
}

// contendedStep removes a directory, moves one directory into or out of another, or writes a file.
// It records failures for checkContendedDir. After a failed write, that check ignores the file.
// After a directory operation with an unknown outcome, the check forces a metadata sync first.
func contendedStep(ctx context.Context, u *user.User) error {
	some := func() dfs.Path { return state.ContendedDir.Join(fmt.Sprintf("d%d", u.Rand.IntN(contendedSubdirs))) }
	var err error
	switch dir := some(); u.Rand.IntN(6) {
	case 0:
		err = u.Client.Remove(ctx, string(dir), client.RemoveOptions{Recursive: true})
	case 1, 2:
		err = u.Client.Rename(ctx, string(dir), string(some().Join(fmt.Sprintf("m%d", u.Rand.IntN(2)))))
	case 3:
		err = u.Client.Rename(ctx, string(dir.Join(fmt.Sprintf("m%d", u.Rand.IntN(2)))), string(some()))
	default:
		u.Seq++
		c := oracle.Content{Name: dir.Join(fmt.Sprintf("%d-%d", u.ID, u.Seq)), Size: 100}
		err = u.CreateExclusive(ctx, c.Name, c.Bytes(), client.WithWriteType(dfs.WriteCacheThrough))
		if err != nil { // The failed write may have left an object that is not in the namespace.
			u.Run.ContendedFailedWrites[c.Name.Name()] = true
			return nil
		}
	}

	if err != nil && !slices.Contains(rejections, dfs.KindOf(err)) {
		u.Run.ContendedIndeterminate = true
		return err
	}
	return nil
}
