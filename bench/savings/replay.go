package savings

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/target"
	"github.com/forebay/forebay/workloads/trace"
)

// threads limits the concurrent operations of a replay.
const threads = 4096

// ReplayConfig configures Compare.
type ReplayConfig struct {
	CacheBytes   int64
	SyncInterval time.Duration // as in Config
	// Binary, Dir and Progress are as in testbed.Config.
	Binary, Dir string
	Progress    io.Writer
	// Started, if not nil, is called when the store is filled and the cluster is ready.
	Started func()
}

// Comparison holds a prediction, and what the store has counted in a replay. Both leave out the
// requests that no cache affects.
type Comparison struct {
	CacheBytes int64   `json:"cacheBytes"`
	Predicted  Traffic `json:"predicted"`
	Measured   Traffic `json:"measured"`
	// Delay is the 99th percentile of the time from when an operation was due until it ended.
	Delay time.Duration `json:"delayNs"`
}

// Tolerance is the error, as a fraction, within which the report claims to be for logs that read
// whole objects.
const Tolerance = 0.25

// Agrees reports whether both errors are within Tolerance.
func (c *Comparison) Agrees() bool {
	return max(math.Abs(c.RequestError()), math.Abs(c.ByteError())) <= Tolerance
}

// FellBehind reports whether operations were so slow that they may have bunched up. That changes
// what is evicted, prefetched and looked up.
func (c *Comparison) FellBehind() bool { return c.Delay > time.Second }

// RequestError returns the error of the predicted requests, as a fraction of the measured ones.
func (c *Comparison) RequestError() float64 {
	return change(c.Measured.Requests(), c.Predicted.Requests())
}

// ByteError is like RequestError for the bytes that the store has sent.
func (c *Comparison) ByteError() float64 { return change(c.Measured.Bytes, c.Predicted.Bytes) }

func change(from, to int64) float64 { return float64(to-from) / float64(max(from, 1)) }

// Compare predicts the traffic of a trace, and then replays it at its own pace on a real cluster
// with default settings, whose store counts the requests. The program must have called
// remotestore.RunIfChild.
func Compare(ctx context.Context, plan *trace.Plan, c ReplayConfig) (_ *Comparison, err error) {
	report, err := Analyze(ctx, plan, Config{CacheBytes: []int64{c.CacheBytes}, SyncInterval: c.SyncInterval})
	if err != nil {
		return nil, err
	}

	w, err := workloads.Replay(plan, threads)
	if err != nil {
		return nil, err
	}

	bed, err := testbed.New(
		testbed.Config{Binary: c.Binary, Dir: c.Dir, Store: remotestore.Default, Progress: c.Progress},
		harness.New("savings", nil, nil))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, bed.Close()) }()

	dir, err := bed.TempDir("space")
	if err == nil {
		need := report.DataBytes + report.Objects*(4<<10)
		err = harness.CheckSpace(dir, need+min(need, c.CacheBytes), "replay less with --first, or set --temp-dir")
	}
	if err != nil {
		return nil, err
	}

	e := report.Caches[0]
	result := &Comparison{CacheBytes: c.CacheBytes}
	result.Predicted.Add(e.Fetches, e.Metadata, e.Writes, e.Health)
	if err := result.measure(ctx, bed, w, c); err != nil {
		return nil, err
	}
	return result, nil
}

func (c *Comparison) measure(
	ctx context.Context, bed *testbed.Testbed, w *workloads.Workload, cfg ReplayConfig,
) (err error) {
	system := testbed.Of(testbed.Forebay)
	system.CacheBytes = c.CacheBytes
	in, err := bed.Start(ctx, system, w)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, in.Close()) }()

	store, err := bed.Store(ctx)
	if err == nil {
		update := admin.MountUpdate{SyncInterval: &cfg.SyncInterval}
		err = admin.For(in.Client).UpdateMount(ctx, testbed.DataPath, update)
	}
	if err != nil {
		return err
	}

	before, err := store.Counts()
	if err != nil {
		return err
	}

	if cfg.Started != nil {
		cfg.Started()
	}

	in.Target = target.Forebay{Client: in.Client, Root: testbed.DataPath, ImplicitDirectories: true}
	noteDelay := func(p *workloads.Phase) (name string, x float64) {
		c.Delay = time.Duration(p.Latency().ValueAtQuantile(99))
		return "", 0
	}
	err = bed.Measure(ctx, in, testbed.Trial{Workload: w, System: system, At: noteDelay}, 1)

	after, countErr := store.Counts()
	n := after.Since(before)
	c.Measured = Traffic{Gets: n.Gets, Heads: n.Heads, Lists: n.Lists, Deletes: n.Deletes, Bytes: n.ReadBytes}
	c.Measured.Puts = n.Requests - c.Measured.Requests()
	return cmp.Or(err, countErr)
}
