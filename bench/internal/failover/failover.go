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

	"github.com/forebay/forebay/system/node/testcluster"
)

// Method is a way to make the leader fail.
type Method string

// The failure methods.
const (
	Kill  Method = "kill"  // SIGKILL
	Stop  Method = "stop"  // SIGTERM, on which the leader transfers leadership and exits
	Pause Method = "pause" // SIGSTOP, then SIGCONT after two seconds
)

// Config configures a run.
type Config struct {
	Binary  string
	Kills   int
	Method  Method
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
	pollInterval  = 5 * time.Millisecond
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

	b := &injector{cfg: cfg, c: c, l: l, rng: rand.New(rand.NewPCG(cfg.Seed, 1))}
	var events []Event
	for i := range cfg.Kills {
		d, err := b.next(ctx)
		if err != nil {
			return nil, fmt.Errorf("%s %d: %w", cfg.Method, i+1, errors.Join(err, l.err()))
		}
		events = append(events, d)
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

// injector makes leaders fail, one at a time.
type injector struct {
	cfg Config
	c   *testcluster.Cluster
	l   *load
	rng *rand.Rand
}

// next makes the current leader fail, and returns once that master has rejoined as a follower. It
// first sleeps for a random time, so that failures do not always hit the same point of the
// heartbeat cycle.
func (b *injector) next(ctx context.Context) (Event, error) {
	if err := sleep(ctx, 200*time.Millisecond+time.Duration(b.rng.Int64N(int64(300*time.Millisecond)))); err != nil {
		return Event{}, err
	}

	leader := b.c.Leader(ctx)
	if leader == nil {
		return Event{}, errors.New("no leader")
	}

	term := b.c.Term(ctx, leader)
	d := Event{At: time.Since(b.l.startTime), Leader: leader.Name}
	restore := b.fail(leader)
	d.Exit = time.Since(b.l.startTime) - d.At
	next, err := b.successor(ctx, leader)
	if err != nil {
		return d, err
	}

	d.Next = next.Name
	begun, err := restore(ctx)
	if err == nil {
		err = b.waitRejoined(ctx, leader)
	}

	d.Rejoin = time.Since(begun)
	d.Terms = b.c.Term(ctx, leader) - term
	return d, err
}

// fail makes n fail by the configured method. It returns a function that restarts or resumes n and
// returns the time at which it did so.
func (b *injector) fail(n *testcluster.Node) (restore func(context.Context) (time.Time, error)) {
	paused := time.Now()
	switch b.cfg.Method {
	case Pause:
		n.Pause()
		return func(ctx context.Context) (time.Time, error) {
			err := sleep(ctx, pauseDuration-time.Since(paused))
			n.Resume()
			return time.Now(), err
		}
	case Stop:
		n.Stop()
	default:
		n.Kill()
	}
	return func(context.Context) (time.Time, error) { return time.Now(), n.Start() }
}

// successor waits until a master other than old is serving.
func (b *injector) successor(ctx context.Context, old *testcluster.Node) (*testcluster.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()

	for {
		for _, n := range b.c.Nodes("master") {
			if n != old && b.c.Serves(ctx, n) {
				return n, nil
			}
		}
		if err := sleep(ctx, pollInterval); err != nil {
			return nil, fmt.Errorf("no other master took over from %s: %w", old.Name, err)
		}
	}
}

// waitRejoined waits until n has caught up as a follower and the worker is registered, so that the
// next failure hits a healthy cluster.
func (b *injector) waitRejoined(ctx context.Context, n *testcluster.Node) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for !b.c.CaughtUp(ctx, n) {
		if err := sleep(ctx, pollInterval); err != nil {
			return fmt.Errorf("%s did not catch up: %w; its log:\n%s", n.Name, err, n.Log(20))
		}
	}
	return b.c.Ready(ctx)
}

// sleep waits for d or until ctx is done.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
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
