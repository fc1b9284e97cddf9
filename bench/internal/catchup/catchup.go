// Package catchup measures how a lagging master catches up under load. It covers a follower that
// missed millions of operations and a new, empty master. For each it reports the time to catch up,
// the effect on client latency, and peak memory and disk usage.
//
// Some clients create one directory at a time and have their latency measured. Another creates
// files in batches as background load. Latency is also measured before, between and after the
// catch-ups, and only ratios within one run are meaningful.
//
// All processes share one machine, so a master that loads a snapshot competes with the others for
// CPU and disk. The latencies and catch-up times are therefore upper bounds for a real deployment.
//
// Any client error fails the run, because a majority is always up. A follower has caught up when it
// has applied the leader's current commit index.
package catchup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/internal/metadata"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
)

// Config configures a run. There are no defaults.
type Config struct {
	Binary        string
	Operations    int           // number of operations that the follower misses
	Window        time.Duration // length of each baseline phase
	Callers       int           // number of clients whose latency is measured
	Interval      time.Duration // delay between two operations of one caller
	BatchInterval time.Duration // delay between two batches of background load
	Timeout       time.Duration // time limit for each catch-up
	Out           io.Writer     // progress output
}

// The phases of a run, in order.
const (
	Before  = "before"
	Behind  = "behind" // a follower that missed Config.Operations restarts
	Between = "between"
	Empty   = "empty" // a new master joins
	After   = "after"
)

// run is the state of one run. One goroutine drives the phases and writes the report. The clients
// share conn and samples with it, which are safe for concurrent use.
type run struct {
	cfg     Config
	dir     string
	c       *testcluster.Cluster
	conn    *leaderConn
	samples *samples
	report  *Report
}

// Run starts three masters, measures both catch-ups and stops the cluster. It fails if a master
// does not catch up in time or if any operation fails.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	dir, err := os.MkdirTemp("", "forebay-catchup-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)

	c, err := testcluster.Start(testcluster.Config{Binary: cfg.Binary, Dir: dir, Masters: 3})
	if err != nil {
		return nil, err
	}
	defer c.Close()

	ready, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	if err := c.Ready(ready); err != nil {
		return nil, err
	}

	r := &run{
		cfg: cfg, dir: dir, c: c, conn: newLeaderConn(c.Masters()), samples: newSamples(),
		report: &Report{Operations: cfg.Operations},
	}
	defer r.conn.close()

	if err := r.execute(ctx); err != nil {
		return nil, fmt.Errorf("catch-up: %w", err)
	}

	r.report.summarize(r.samples)
	return r.report, nil
}

// execute kills a follower, applies the operations that the follower will miss, and then runs the
// phases under load. The clients whose latency is measured start only after those operations, so
// that the first baseline phase is undisturbed.
func (r *run) execute(ctx context.Context) error {
	follower := r.follower(r.c.Leader(ctx))
	follower.Kill()
	start := time.Now()
	if _, err := metadata.Fill(ctx, r.conn.execute, 1, r.cfg.Operations); err != nil {
		return fmt.Errorf("create %d files: %w", r.cfg.Operations, err)
	}

	r.logf("%d operations in %v while %s was down",
		r.cfg.Operations, time.Since(start).Round(time.Millisecond), follower.Name)
	clientCtx, stop := context.WithCancel(ctx)
	failed := r.startClients(clientCtx)
	err := r.phases(ctx, follower)
	stop()
	return errors.Join(err, <-failed)
}

// phases runs the phases in order. The empty master joins the same cluster after the follower has
// caught up, so the two masters have about the same amount of data to fetch.
func (r *run) phases(ctx context.Context, follower *testcluster.Node) error {
	r.baseline(ctx, Before)
	err := r.catchUp(ctx, Behind, follower, func(ctx context.Context) error {
		if err := follower.Start(); err != nil {
			return err
		}
		return r.waitCaughtUp(ctx, follower)
	})
	if err != nil {
		return err
	}

	r.baseline(ctx, Between)
	fresh, err := r.c.Join()
	if err != nil {
		return err
	}

	if err := r.catchUp(ctx, Empty, fresh, func(ctx context.Context) error { return r.add(ctx, fresh) }); err != nil {
		return err
	}

	r.baseline(ctx, After)
	return ctx.Err()
}

// baseline measures latency for one window in which no master is catching up.
func (r *run) baseline(ctx context.Context, phase string) {
	r.samples.beginPhase(phase)
	select {
	case <-ctx.Done():
	case <-time.After(r.cfg.Window):
	}
}

// catchUp measures one phase in which node catches up with the leader. The phase ends when the
// function until returns. catchUp samples memory and disk usage meanwhile, and stops sampling
// before it returns.
func (r *run) catchUp(
	ctx context.Context, phase string, node *testcluster.Node, until func(context.Context) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()

	sampleCtx, stop := context.WithCancel(ctx)
	usageCh := make(chan Usage)
	go func() { usageCh <- r.sampleUsage(sampleCtx, phase, node) }()
	r.samples.beginPhase(phase)
	start := time.Now()
	err := until(ctx)
	took := time.Since(start)
	stop()
	use := <-usageCh
	if err != nil {
		return fmt.Errorf("%s (%s) did not catch up within %v: %w; its log:\n%s",
			node.Name, phase, r.cfg.Timeout, err, node.Log(10))
	}

	use.Took = took
	r.report.Usages = append(r.report.Usages, use)
	r.logf("%s: %s caught up in %v", phase, node.Name, took.Round(time.Millisecond))
	return nil
}

// waitCaughtUp waits until a follower has applied the leader's commit index. It fetches the index
// again on each poll, because a follower that reached an old index could still be falling behind.
func (r *run) waitCaughtUp(ctx context.Context, follower *testcluster.Node) error {
	for {
		target := r.c.CommitIndex(ctx)
		if target > 0 && r.c.Report(ctx, follower).GetAppliedIndex() >= target {
			return nil
		}
		if err := host.NewReal().Sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}

// add adds a new master to the Raft group as a voter. The leader rejects the request with a
// retryable error until the new master has caught up, so add returns only when the new master
// counts toward the quorum.
func (r *run) add(ctx context.Context, fresh *testcluster.Node) error {
	change := &proto.ChangeMembershipRequest{
		Change: &proto.ChangeMembershipRequest_Add{
			Add: &proto.Member{Id: fresh.Name, Address: fresh.Journal, Voter: true},
		},
	}
	return r.conn.call(ctx, func(conn host.Conn) error {
		_, err := proto.NewAdminClient(conn).ChangeMembership(ctx, change)
		return err
	})
}

// startClients runs the clients until ctx is done, and then sends their errors, or nil, on the
// channel.
func (r *run) startClients(ctx context.Context) <-chan error {
	failed := make(chan error, 1)
	errs := make([]error, r.cfg.Callers+1)
	var wg sync.WaitGroup

	// Each client session needs a unique nonce. 1<<60 is above all those that metadata.Fill used.
	wg.Go(func() {
		_, errs[r.cfg.Callers] = metadata.Trickle(ctx, r.conn.execute, "/load", 1<<60, r.cfg.BatchInterval)
	})

	for i := range r.cfg.Callers {
		wg.Go(func() { errs[i] = r.caller(ctx, dfs.Path(fmt.Sprintf("/caller-%d", i))) })
	}

	go func() { wg.Wait(); failed <- errors.Join(errs...) }()
	return failed
}

// caller creates directories one after another and records the latency of each Mkdir. It uses a
// client of its own, which must find the leader as an application would. When ctx is done, the
// Mkdir in flight is allowed to finish, because a canceled operation would fail the run.
func (r *run) caller(ctx context.Context, dir dfs.Path) error {
	cl, err := r.c.Client(nil)
	if err != nil {
		return err
	}
	defer cl.Close()

	for i := -1; ctx.Err() == nil; i++ {
		path := dir
		if i >= 0 {
			path = dfs.Path(fmt.Sprintf("%s/%d", dir, i))
		}
		start := time.Now()
		if err := cl.Mkdir(context.WithoutCancel(ctx), string(path)); err != nil {
			return fmt.Errorf("operation failed although a majority is up: %w", err)
		}
		r.samples.add(start, time.Since(start))
		time.Sleep(r.cfg.Interval)
	}
	return nil
}

// follower returns a master other than leader.
func (r *run) follower(leader *testcluster.Node) *testcluster.Node {
	for _, n := range r.c.Nodes("master") {
		if n != leader {
			return n
		}
	}
	return nil
}

func (r *run) logf(format string, args ...any) {
	fmt.Fprintf(r.cfg.Out, "catch-up: "+format+"\n", args...)
}

// sampleUsage records the peak memory and disk usage of node and of the other masters until ctx is
// done. It samples every 200 ms, which is often enough to see a snapshot being loaded.
func (r *run) sampleUsage(ctx context.Context, phase string, node *testcluster.Node) Usage {
	use := Usage{Phase: phase}
	for first := true; ; first = false {
		for _, n := range r.c.Nodes("master") {
			memory := n.Memory()
			disk := harness.DiskUsage(filepath.Join(r.dir, n.Name))
			if n == node {
				use.Memory, use.Disk = max(use.Memory, memory), max(use.Disk, disk)
				continue
			}
			use.OthersMemory, use.OthersDisk = max(use.OthersMemory, memory), max(use.OthersDisk, disk)
			if first {
				use.OthersBefore = max(use.OthersBefore, memory)
			}
		}

		select {
		case <-ctx.Done():
			return use
		case <-time.After(200 * time.Millisecond):
		}
	}
}
