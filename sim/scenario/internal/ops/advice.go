package ops

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
)

// cacheAdvice reads a shared file while the workers trace their reads and estimate their miss
// ratios. Without faults, both must include that read. Workers limit concurrent traces, so only the
// first client does this.
func cacheAdvice(ctx context.Context, u *user.User) error {
	const window, margin = time.Second, 200 * time.Millisecond
	i, ok := u.PickShared()
	if !ok || u.ID != 0 {
		return nil
	}

	s, err := u.Client.Stat(ctx, string(spec.SharedPath(i)))
	if err != nil {
		return err
	}

	var trace *admin.Trace
	var advice *admin.CacheAdvice
	began := u.Run.World.Sched.Elapsed()
	observers := host.NewGroup(u.Node, 0)
	err = cmp.Or(
		observers.Go(ctx, "trace", func() (err error) {
			trace, err = admin.For(u.Client).TraceReads(ctx, window, 1)
			return err
		}),
		observers.Go(ctx, "advice", func() (err error) {
			advice, err = admin.For(u.Client).CacheAdvice(ctx, window)
			return err
		}),
		u.Node.Sleep(ctx, margin))
	if err == nil {
		_, err = u.Client.ReadFile(ctx, string(s.Path))
	}

	inTime := u.Run.World.Sched.Elapsed()-began < window
	if err := cmp.Or(err, observers.Wait(context.WithoutCancel(ctx))); err != nil {
		return err
	}

	// The read lies within both windows only if they started before it did.
	inTime = inTime && u.Run.World.Sched.Elapsed()-began < window+margin
	traced := slices.ContainsFunc(trace.Reads, func(r *proto.TracedRead) bool { return r.Inode == uint64(s.ID) })
	if inTime && s.Length > 0 && u.Run.FaultFree() && (!traced || advice.ReadBytes < s.Length) {
		u.Run.Violations.Report("cache-advice", "the workers did not record a read of %s: traced %v, advice %+v",
			s.Path, traced, advice)
	}

	if advice.ReadBytes < 0 || slices.ContainsFunc(advice.Predictions, func(p admin.CachePrediction) bool {
		return p.HitRatio > 1 || p.StoreBytes < 0
	}) {
		u.Run.Violations.Report("cache-advice", "the advice is impossible: %+v", advice)
	}
	return nil
}

// activity reads a shared file, and then fetches the leader's throughput history. Without faults,
// the history must include that read. That takes 11 seconds, so only the first client does this.
func activity(ctx context.Context, u *user.User) error {
	const step, settle = 5 * time.Second, 3 * time.Second
	i, ok := u.PickShared()
	if !ok || u.ID != 0 {
		return nil
	}

	// The leader spreads a heartbeat's bytes over the time since the previous heartbeat.
	from := u.Node.Now().Add(-settle)
	data, err := u.Client.ReadFile(ctx, string(spec.SharedPath(i)))
	if err == nil {
		err = u.Node.Sleep(ctx, step+2*settle)
	}
	if err != nil {
		return err
	}

	masters := admin.NewMasters(u.Node, u.Run.Cluster.Addresses(), user.OperationTimeout)
	defer masters.Close()

	a, err := masters.Activity(ctx)
	if err != nil {
		return err
	}

	var bytes float64
	for _, r := range a.History {
		if !(min(r.CacheBytesPerSecond, r.StoreBytesPerSecond, r.WriteBytesPerSecond) >= 0) { // or NaN
			u.Run.Violations.Report("activity", "the rates are impossible: %+v", r)
		}
		if r.Time.After(from) {
			bytes += (r.CacheBytesPerSecond + r.StoreBytesPerSecond) * step.Seconds()
		}
	}

	covered := len(a.History) > 0 && a.History[0].Time.Add(-step).Before(from)
	if covered && u.Run.FaultFree() && math.Round(bytes) < float64(len(data)) {
		u.Run.Violations.Report("activity", "the history has %.0f bytes since a read of %d", bytes, len(data))
	}
	return nil
}
