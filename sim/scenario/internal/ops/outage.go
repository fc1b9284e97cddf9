package ops

import (
	"bytes"
	"context"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// awaitStore uses the under store with a long deadline. No step may fail for an outage of the store
// while there is time left.
func awaitStore(ctx context.Context, u *user.User) error {
	const timeout, margin = 2 * time.Minute, 20 * time.Second
	ctx, cancel := u.Node.WithTimeout(ctx, timeout)
	defer cancel()

	err := useStore(ctx, u)
	deadline, _ := ctx.Deadline()
	if left := deadline.Sub(u.Node.Now()); dfs.IsKind(err, dfs.UnderStore) && ufs.IsOutage(err) && left > margin &&
		ctx.Err() == nil {
		u.Run.Violations.Report("workload", "client %d: gave up on the under store with %v left: %v", u.ID, left, err)
	}
	return err
}

// useStore writes a file, renames it, fetches it and removes it.
func useStore(ctx context.Context, u *user.User) error {
	dir := u.Scratch()
	from, to := dir.Join("f"), dir.Join("g")
	f := u.NewFile(from, 100)
	w, err := u.Client.Create(ctx, string(from), client.WithParents(), client.WithWriteType(dfs.WriteThrough))
	if err != nil {
		return err
	}

	_, err = w.Write(f.Bytes())
	if err := w.CloseWithError(err); err != nil {
		return err
	}
	if err := u.Client.Rename(ctx, string(from), string(to)); err != nil {
		return err
	}

	got, err := u.Client.ReadFile(ctx, string(to), client.WithSyncInterval(0))
	if err != nil {
		return err
	}
	if !bytes.Equal(got, f.Bytes()) || !isStored(u, to, f) {
		u.Run.Violations.Report("acknowledged", "client %d: %s is not what was written", u.ID, to)
	}
	return u.Client.Remove(ctx, string(to), client.RemoveOptions{})
}
