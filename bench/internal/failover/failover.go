// Package failover repeatedly stops the leader of a real cluster under a steady write load, and
// measures how long writes stall. It fails if any write fails or any acknowledged write is lost.
//
// The "gap" of a failover is the longest time in which no writer received an acknowledgement. All
// stalls that end before the next failure are considered, including any while the old leader
// rejoins. The "worst" gap is the longest time that a single writer waited.
//
// After each failure the old leader is restarted, and must catch up before the next failure. A
// clean failover takes one election; more indicate failed or unnecessary elections.
//
// All processes run on one machine, so the kernel closes a killed leader's connections as soon as
// it has freed the process's memory. The Pause method models a dead machine or network, which the
// followers can detect only by timeout.
package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/forebay/forebay/bench/internal/killloop"
	"github.com/forebay/forebay/system/node/testcluster"
)

// Config configures a run.
type Config struct {
	Binary  string
	Kills   int
	Method  killloop.Method // Kill, Stop, or Pause for two seconds
	Writers int
	Seed    uint64 // seeds the delays before the failures
	Out     io.Writer
}

// Event holds the measurements of one failover.
type Event struct {
	At     time.Duration // time since the load started
	Leader string
	Next   string
	Exit   time.Duration // time from the signal until the process had exited; about 0 for Pause
	Gap    time.Duration // longest time without an acknowledgement to any writer
	Worst  time.Duration // longest wait of a single writer
	Terms  uint64        // increase in the Raft term, one per election
	Rejoin time.Duration // time from the old leader's restart until it caught up
}

// Report holds the results of a successful run.
type Report struct {
	Events       []Event
	Acknowledged int // acknowledged operations, all of which were verified
	Took         time.Duration
}

const (
	opTimeout     = 20 * time.Second
	readyTimeout  = 60 * time.Second
	pauseDuration = 2 * time.Second
)

// Run runs the experiment. On failure it keeps the logs and data, and the error names their
// directory.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	dir, err := os.MkdirTemp("", "forebay-failover-")
	if err != nil {
		return nil, err
	}

	under := filepath.Join(dir, "under")
	if err := os.Mkdir(under, 0o755); err != nil {
		return nil, err
	}

	c, err := testcluster.Start(testcluster.Config{
		Binary: cfg.Binary, Dir: dir, Masters: 3, Workers: 1, Capacity: "8GiB", RootURI: under,
	})
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	defer c.Close()

	report, err := run(ctx, cfg, c)
	if err != nil {
		return nil, fmt.Errorf("%w\nseed %d; logs and data are kept in %s", err, cfg.Seed, dir)
	}
	return report, errors.Join(c.Close(), os.RemoveAll(dir))
}

// run starts the load, triggers the failovers and verifies the acknowledged writes.
func run(ctx context.Context, cfg Config, c *testcluster.Cluster) (*Report, error) {
	if err := ready(ctx, c); err != nil {
		return nil, err
	}

	l, err := startLoad(ctx, c, cfg.Writers)
	if err != nil {
		return nil, err
	}
	defer l.close()

	events, err := failLeaders(ctx, cfg, c, l.startTime)
	if err != nil {
		return nil, errors.Join(err, l.err())
	}

	took := time.Since(l.startTime)
	acks, err := l.stop()
	if err != nil {
		return nil, err
	}

	measure(events, acks, took)
	for i, d := range events {
		fmt.Fprintf(cfg.Out,
			"failover: %3d: %s to %s: gap %4d ms, worst %4d ms, %d elections, rejoined after %d ms\n", i+1, d.Leader,
			d.Next, d.Gap.Milliseconds(), d.Worst.Milliseconds(), d.Terms, d.Rejoin.Milliseconds())
	}

	fmt.Fprintf(cfg.Out, "failover: verifying acknowledged operations\n")
	n, err := l.verify(ctx)
	return &Report{Events: events, Acknowledged: n, Took: took}, err
}

// ready waits until there is a leader and the worker has registered with it.
func ready(ctx context.Context, c *testcluster.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return c.Ready(ctx)
}

// failLeaders makes each leader in turn fail, and lets it rejoin as a follower. The times of the
// events are relative to start.
func failLeaders(ctx context.Context, cfg Config, c *testcluster.Cluster, start time.Time) (events []Event, err error) {
	// The random delay keeps failures from always hitting the same point of the heartbeat cycle.
	rng := rand.New(rand.NewPCG(cfg.Seed, 1))
	delay := func(turn int) (time.Duration, bool) {
		return 200*time.Millisecond + time.Duration(rng.Int64N(int64(300*time.Millisecond))), turn < cfg.Kills
	}

	choose := func(ctx context.Context, _ int) (killloop.Fault, error) {
		leader := c.Leader(ctx)
		if leader == nil {
			return killloop.Fault{}, errors.New("no leader")
		}

		event := Event{Leader: leader.Name}
		term := c.Term(ctx, leader)
		fault := killloop.Fault{Node: leader, Method: cfg.Method}
		if cfg.Method == killloop.Pause {
			fault.Downtime = pauseDuration
		}

		fault.WhileDown = func(ctx context.Context) (err error) {
			event.Next, err = awaitSuccessor(ctx, c, leader)
			return err
		}
		fault.AfterRestart = func(ctx context.Context) error { return killloop.AwaitCaughtUp(ctx, c, leader) }

		fault.Recovered = func(ctx context.Context, t killloop.Times) error {
			event.At = t.Signaled.Sub(start)
			event.Exit = t.Exited.Sub(t.Signaled)
			event.Rejoin = time.Since(t.Restarted)
			event.Terms = c.Term(ctx, leader) - term
			events = append(events, event)
			return nil
		}
		return fault, nil
	}

	err = killloop.Run(ctx, c, killloop.Schedule{Delay: delay, Choose: choose})
	return events, err
}

// awaitSuccessor waits until a master other than old is serving, and returns its name.
func awaitSuccessor(ctx context.Context, c *testcluster.Cluster, old *testcluster.Node) (name string, err error) {
	err = killloop.Await(ctx, "another master to take over", func() bool {
		for _, n := range c.Nodes("master") {
			if n != old && c.Serves(ctx, n) {
				name = n.Name
				return true
			}
		}
		return false
	})
	return name, err
}

// measure sets Gap and Worst in all events. acks holds each writer's acknowledgement times in
// order, and end is the time at which the load was stopped. measure adds an artificial
// acknowledgement at end for each writer, so that a stall that never ended is also counted.
func measure(events []Event, acks [][]time.Duration, end time.Duration) {
	acks = slices.Clone(acks)
	for i, one := range acks {
		n, _ := slices.BinarySearch(one, end)
		acks[i] = append(slices.Clone(one[:n]), end)
	}

	all := slices.Concat(acks...)
	slices.Sort(all)

	for i := range events {
		until := end + 1
		if i+1 < len(events) {
			until = events[i+1].At
		}
		events[i].Gap = longestGap(all, events[i].At, until)
		for _, one := range acks {
			events[i].Worst = max(events[i].Worst, longestGap(one, events[i].At, until))
		}
	}
}

// longestGap returns the longest interval between consecutive values that ends in [from, until). If
// no value is in that range, it returns the time from the previous value to until.
func longestGap(sorted []time.Duration, from, until time.Duration) time.Duration {
	first, _ := slices.BinarySearch(sorted, from)
	end, _ := slices.BinarySearch(sorted, until)
	last := time.Duration(0)
	if first > 0 {
		last = sorted[first-1]
	}
	if first == end {
		return until - last
	}

	longest := time.Duration(0)
	for _, at := range sorted[first:end] {
		longest, last = max(longest, at-last), at
	}
	return longest
}
