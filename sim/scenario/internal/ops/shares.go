package ops

import (
	"context"
	"fmt"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// share gives a new directory a tiny maximum share of the cache, and then writes, pins and reads
// more than that. The reads must work, and no worker that knows the share may exceed it.
func share(ctx context.Context, u *user.User) error {
	dir := u.Scratch()
	return u.RunSteps("share", dir,
		func() error { return u.Client.Mkdir(ctx, string(dir), client.WithParents()) },
		func() error { return admin.For(u.Client).SetShare(ctx, dir, nil, new(0.01*float64(1+u.Rand.IntN(3)))) },
		func() error { return u.Node.Sleep(ctx, 2*time.Second) },
		func() error { return overfillShare(ctx, u, dir) },
		func() error { return u.Client.Remove(ctx, string(dir), client.RemoveOptions{Recursive: true}) },
	)
}

func overfillShare(ctx context.Context, u *user.User, dir dfs.Path) error {
	d, err := u.Client.Stat(ctx, string(dir))
	if err != nil {
		return err
	}

	before := shareLimits(u, d.ID)
	var files []*dfs.FileStatus
	for i := range 6 {
		f := u.NewFile(dir.Join(fmt.Sprint(i)), 1+u.Rand.Int64N(100<<10))
		f.WriteType = dfs.WriteCacheThrough
		err := u.Put(ctx, f.Name, f)
		if err == nil && u.Rand.IntN(3) == 0 {
			err = u.Client.Pin(ctx, string(f.Name))
		}
		if err == nil {
			err = u.ReadAndCheck(ctx, f.Name, f)
		}
		if err != nil {
			return err
		}

		s, err := u.Client.Stat(ctx, string(f.Name))
		if err != nil {
			return err
		}
		files = append(files, s)

		for w, limit := range shareLimits(u, d.ID) {
			if limit.store != nil && limit == before[w] {
				oracle.Shares{Log: u.Run.Violations}.CheckMaximum(limit.store, dir, files, limit.maxBytes)
			}
		}
	}
	return nil
}

// shareLimit is the maximum of a share in one worker process. It is zero if the worker is down or
// does not know the share.
type shareLimit struct {
	store    *blockstore.Store
	maxBytes int64
}

func shareLimits(u *user.User, id dfs.InodeID) []shareLimit {
	limits := make([]shareLimit, len(u.Run.Cluster.Workers))
	for i := range limits {
		w := u.Run.Cluster.Worker(i)
		if w == nil {
			continue
		}

		shares, _ := w.Store().Shares()
		for _, s := range shares {
			if s.Id == uint64(id) && s.MaxBytes > 0 {
				limits[i] = shareLimit{w.Store(), s.MaxBytes}
			}
		}
	}
	return limits
}
