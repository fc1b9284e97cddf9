// Package failover takes the leader away from a real cluster again and again, under a steady load of writers, and measures how long
// their writes stood still each time. It fails when a write was refused, or when anything that was acknowledged is not there in the
// end.
//
// # What is measured
//
// Every writer notes when each of its operations was acknowledged. The gap of a kill is the longest time between two successive
// acknowledgements, of all writers together, of which the second came after the kill and before the next one. So it begins with
// the last write that the old leader acknowledged, and whatever else held writes up on the way back to three masters, such as the
// return of the old one, counts as well. Worst is the same for the one writer that waited longest: what an unlucky application felt.
//
// A master that was killed is started again, and the next kill waits until it has caught up. Terms counts the elections: one is the
// kill's own, others are elections that failed, or that nobody needed.
//
// # What is not
//
// Everything runs on one machine, whose kernel tells the others at once that a process is gone. With Pause it says nothing, as
// when a machine or its network dies: then the leader's silence is all that there is to go by.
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
	"strconv"
	"time"

	"github.com/forebay/forebay/system/node/testcluster"
)

// How a leader is taken away.
type How string

// The ways. After Pause the master goes on where it stood, and finds that another leads.
const (
	Kill  How = "kill"  // SIGKILL
	Stop  How = "stop"  // SIGTERM: it hands leadership over first
	Pause How = "pause" // SIGSTOP for two seconds
)

// Config says how often, and how.
type Config struct {
	Binary  string
	Kills   int
	How     How
	Writers int
	Seed    uint64 // of the pauses before the kills
	Out     io.Writer
}

// Death is what one kill did.
type Death struct {
	At     time.Duration // since the load began
	Leader string
	Next   string
	Gap    time.Duration // no writer's operation was acknowledged for so long
	Worst  time.Duration // the longest wait of one writer
	Terms  uint64        // by which the quorum's term rose: one for each election
	Back   time.Duration // from the restart of the old leader until it had caught up
}

// Report is what was seen; it exists only when nothing was refused or lost.
type Report struct {
	Deaths       []Death
	Acknowledged int // operations, each of them looked for in the end
	Took         time.Duration
}

const (
	opTimeout   = 20 * time.Second
	readyWithin = 60 * time.Second
	pausedFor   = 2 * time.Second
	poll        = 5 * time.Millisecond
)

// Run takes leaders away and returns what their writers saw. After an error the processes' logs and data are kept, and the error
// names their folder.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	dir, err := os.MkdirTemp("", "forebay-failover-")
	if err != nil {
		return nil, err
	}
	under := filepath.Join(dir, "under")
	if err := os.Mkdir(under, 0o755); err != nil {
		return nil, err
	}
	c, err := testcluster.Start(testcluster.Config{Binary: cfg.Binary, Dir: dir, Masters: 3, Workers: 1, Capacity: "8GiB", RootURI: under})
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

// run loads the cluster, takes its leaders away, and looks for what was acknowledged.
func run(ctx context.Context, cfg Config, c *testcluster.Cluster) (*Report, error) {
	if err := ready(ctx, c); err != nil {
		return nil, err
	}
	l, err := startLoad(ctx, c, cfg.Writers)
	if err != nil {
		return nil, err
	}
	defer l.close()
	b := &breaker{cfg: cfg, c: c, l: l, rng: rand.New(rand.NewPCG(cfg.Seed, 1))}
	var deaths []Death
	for i := range cfg.Kills {
		d, err := b.next(ctx)
		if err != nil {
			return nil, fmt.Errorf("%s %d: %w", cfg.How, i+1, errors.Join(err, l.fault()))
		}
		deaths = append(deaths, d)
	}
	took := time.Since(l.begun)
	acks, err := l.stop()
	if err != nil {
		return nil, err
	}
	measure(deaths, acks, took)
	for i, d := range deaths {
		fmt.Fprintf(cfg.Out, "failover: %3d: %s, then %s: gap %4d ms, worst %4d ms, %d elections, back after %d ms\n", i+1, d.Leader,
			d.Next, d.Gap.Milliseconds(), d.Worst.Milliseconds(), d.Terms, d.Back.Milliseconds())
	}
	fmt.Fprintf(cfg.Out, "failover: looking for what was acknowledged\n")
	n, err := l.judge(ctx)
	return &Report{Deaths: deaths, Acknowledged: n, Took: took}, err
}

// ready waits until a master leads and the worker is registered with it.
func ready(ctx context.Context, c *testcluster.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, readyWithin)
	defer cancel()
	return c.Ready(ctx)
}

// breaker takes leaders away, one at a time.
type breaker struct {
	cfg Config
	c   *testcluster.Cluster
	l   *load
	rng *rand.Rand
}

// next takes the present leader away, after a pause whose length has nothing to do with the masters' heartbeats, and returns when
// all three masters are level again.
//
// It waits for a whole cluster at its end and not at its beginning, so that the last death is measured like the others.
// The term is asked of the old leader when it has caught up: it is then what all agree on.
func (b *breaker) next(ctx context.Context) (Death, error) {
	if err := sleep(ctx, 200*time.Millisecond+time.Duration(b.rng.Int64N(int64(300*time.Millisecond)))); err != nil {
		return Death{}, err
	}
	leader := b.c.Leader(ctx)
	if leader == nil {
		return Death{}, errors.New("no master leads")
	}
	term := b.c.Term(ctx, leader)
	d := Death{At: time.Since(b.l.begun), Leader: leader.Name}
	back := b.takeAway(leader)
	next, err := b.successor(ctx, leader)
	if err != nil {
		return d, err
	}
	d.Next = next.Name
	begun, err := back(ctx)
	if err == nil {
		err = b.level(ctx, leader)
	}
	d.Back = time.Since(begun)
	d.Terms = b.c.Term(ctx, leader) - term
	return d, err
}

// takeAway does it, and returns how to have the master back, which tells when it began to come.
//
// How the master comes back is returned as a function, since the time of that is measured, and since a paused process
// cannot be started.
func (b *breaker) takeAway(n *testcluster.Node) (back func(context.Context) (time.Time, error)) {
	paused := time.Now()
	switch b.cfg.How {
	case Pause:
		n.Pause()
		return func(ctx context.Context) (time.Time, error) {
			err := sleep(ctx, pausedFor-time.Since(paused))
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

// successor waits for another master that serves.
func (b *breaker) successor(ctx context.Context, old *testcluster.Node) (*testcluster.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, readyWithin)
	defer cancel()
	for {
		for _, n := range b.c.Nodes("master") {
			if n != old && b.c.Serves(ctx, n) {
				return n, nil
			}
		}
		if err := sleep(ctx, poll); err != nil {
			return nil, fmt.Errorf("no other master took over from %s: %w", old.Name, err)
		}
	}
}

// level waits until n follows and has what the leader had when it was asked, and until the worker is known: the next kill must meet
// a whole cluster.
func (b *breaker) level(ctx context.Context, n *testcluster.Node) error {
	ctx, cancel := context.WithTimeout(ctx, readyWithin)
	defer cancel()
	for !b.c.CaughtUp(ctx, n) {
		if err := sleep(ctx, poll); err != nil {
			return fmt.Errorf("%s did not catch up: %w; its log:\n%s", n.Name, err, n.Log(20))
		}
	}
	return b.c.Ready(ctx)
}

// sleep is cut short by ctx.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// measure finds the gaps of all deaths. acks are when each writer's operations were acknowledged, in order; end is when the load
// was told to stop, behind which silence says nothing. Silence until then does: a writer that still waits for an answer counts as if
// it had got it at the end, or the longest wait of all would not be seen.
func measure(deaths []Death, acks [][]time.Duration, end time.Duration) {
	acks = slices.Clone(acks)
	for i, one := range acks {
		n, _ := slices.BinarySearch(one, end)
		acks[i] = append(slices.Clone(one[:n]), end)
	}
	all := slices.Concat(acks...)
	slices.Sort(all)
	for i := range deaths {
		until := end + 1
		if i+1 < len(deaths) {
			until = deaths[i+1].At
		}
		deaths[i].Gap = longest(all, deaths[i].At, until)
		for _, one := range acks {
			deaths[i].Worst = max(deaths[i].Worst, longest(one, deaths[i].At, until))
		}
	}
}

// longest is the longest time between two successive values of which the second is in [from, until). When nothing came in all that
// time, it is the time since the last value before.
//
// Both ends are found by halving: there are a few hundred thousand acknowledgements and a hundred deaths, and each
// writer is looked at for each of them.
func longest(sorted []time.Duration, from, until time.Duration) time.Duration {
	first, _ := slices.BinarySearch(sorted, from)
	end, _ := slices.BinarySearch(sorted, until)
	last := time.Duration(0)
	if first > 0 {
		last = sorted[first-1]
	}
	if first == end {
		return until - last
	}
	most := time.Duration(0)
	for _, at := range sorted[first:end] {
		most, last = max(most, at-last), at
	}
	return most
}

// Rows are the raw data: a line for each death, under their names with units.
func (r *Report) Rows() [][]string {
	ms := func(d time.Duration) string { return strconv.FormatFloat(float64(d.Microseconds())/1000, 'f', 3, 64) }
	rows := [][]string{{"at_ms", "leader", "next", "gap_ms", "worst_writer_ms", "elections", "back_ms"}}
	for _, d := range r.Deaths {
		rows = append(rows, []string{ms(d.At), d.Leader, d.Next, ms(d.Gap), ms(d.Worst), strconv.FormatUint(d.Terms, 10), ms(d.Back)})
	}
	return rows
}
