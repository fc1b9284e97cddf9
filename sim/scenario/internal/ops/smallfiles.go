package ops

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// compaction writes small files, which workers pack together, and removes most of them. The others
// must stay intact while the workers compact their segments.
func compaction(ctx context.Context, u *user.User) error {
	const written, kept = 12, 3
	dir := u.Scratch()
	steps := []func() error{func() error { return u.Client.Mkdir(ctx, string(dir), client.WithParents()) }}
	remove := func(p dfs.Path) func() error {
		return func() error { return u.Client.Remove(ctx, string(p), client.RemoveOptions{Recursive: p == dir}) }
	}

	var removals, reads []func() error
	for i := range written {
		f := u.NewFile(dir.Join(fmt.Sprint(i)), 1+u.Rand.Int64N(6<<10))
		f.WriteType = dfs.WriteCacheThrough
		steps = append(steps, func() error { return u.Put(ctx, f.Name, f) })

		if i%(written/kept) != 0 {
			removals = append(removals, remove(f.Name))
			continue
		}
		reads = append(reads,
			func() error { return u.Node.Sleep(ctx, time.Second) },
			func() error { checkSegmentSpace(u); return u.ReadAndCheck(ctx, f.Name, f) })
	}

	steps = append(slices.Concat(steps, removals, reads), remove(dir))
	return u.RunSteps("compaction", dir, steps...)
}

func checkSegmentSpace(u *user.User) {
	c := u.Run.Cluster
	for i, n := range c.Workers {
		if w := c.Worker(i); w != nil {
			oracle.Capacity{Log: u.Run.Violations}.CheckSegments(n.Name(), w.Store().Tiers(), c.SegmentBytes(i))
		}
	}
}
