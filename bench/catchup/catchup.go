// Package catchup measures how masters come back from far behind while clients work: one that was down for millions of operations, and
// a new one with nothing. It tells how long each takes, what it costs the clients in latency, and what the processes take in memory and
// on disk meanwhile.
//
// The clients are of two kinds: some make one directory at a time and are the ones whose latency counts, others make files in batches and
// are the load. The figures before, between and after belong to the same run, and only their ratios are worth quoting.
//
// # What may be compared
//
// All processes share one machine, so that a master which loads a snapshot takes processor and disk from those that
// serve, as it would not on a machine of its own. The latencies are therefore an upper bound of what clients feel, and
// the times to catch up one of what a new machine takes. Memory and disk are the same either way.
//
// # What would make a run wrong
//
// Clients must not fail while a majority is up, and their errors end the run: figures of a cluster that refused
// operations would be better than those of one that did them. The follower counts as back when it has applied what was
// committed at that moment, and not when its process answers.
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

	"github.com/forebay/forebay/bench/metadata"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Config says how much to measure.
//
// Nothing has a default here.
type Config struct {
	Binary     string
	Operations int           // by which the follower is behind
	Window     time.Duration // in which latency is measured without anybody catching up
	Callers    int           // whose latency counts
	Pace       time.Duration // of a caller between two operations
	Load       time.Duration // between two batches of the load
	Patience   time.Duration // for each that catches up
	Out        io.Writer     // of progress
}

// The phases of a run, in their order.
const (
	Before  = "before"
	Behind  = "behind" // a follower comes back that missed Operations
	Between = "between"
	Empty   = "empty" // a new master joins
	After   = "after"
)

// run is one measurement.
//
// One goroutine goes through the phases and writes the report. Callers and the load share the door and the samples with
// it, which lock by themselves.
type run struct {
	cfg     Config
	dir     string
	c       *testcluster.Cluster
	door    *door
	samples *samples
	report  *Report
}

// Run starts three masters, and ends with none. An error is of a master that did not catch up in time, or of an operation that failed
// though a majority was up all the time.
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
	r := &run{cfg: cfg, dir: dir, c: c, door: &door{c: c}, samples: newSamples(), report: &Report{Operations: cfg.Operations}}
	defer r.door.close()
	if err := r.all(ctx); err != nil {
		return nil, fmt.Errorf("catch-up: %w", err)
	}
	r.report.summarize(r.samples)
	return r.report, nil
}

// all goes through the phases, while the clients work.
//
// The follower is killed before the files are made, and not stopped: it comes back to a log that ends anywhere, as after
// a failure of its machine. Callers begin only then, so that the first phase measures them without the load that put the
// follower behind.
func (r *run) all(ctx context.Context) error {
	follower := r.other(r.c.Leader(ctx))
	follower.Kill()
	began := time.Now()
	if _, err := metadata.Fill(ctx, r.door.execute, 1, r.cfg.Operations); err != nil {
		return fmt.Errorf("make %d files: %w", r.cfg.Operations, err)
	}
	r.say("%d operations in %v while %s was down", r.cfg.Operations, time.Since(began).Round(time.Millisecond), follower.Name)
	working, stop := context.WithCancel(ctx)
	failed := r.work(working)
	err := r.phases(ctx, follower)
	stop()
	return errors.Join(err, <-failed)
}

// The empty master comes after the one that was behind, in the same cluster: what it is sent is then as large as the
// follower's log was long, and the two can be compared.
func (r *run) phases(ctx context.Context, follower *testcluster.Node) error {
	r.rest(ctx, Before)
	err := r.catchUp(ctx, Behind, follower, func(ctx context.Context) error {
		if err := follower.Start(); err != nil {
			return err
		}
		return r.reaches(ctx, follower)
	})
	if err != nil {
		return err
	}
	r.rest(ctx, Between)
	fresh, err := r.c.Join()
	if err != nil {
		return err
	}
	if err := r.catchUp(ctx, Empty, fresh, func(ctx context.Context) error { return r.add(ctx, fresh) }); err != nil {
		return err
	}
	r.rest(ctx, After)
	return ctx.Err()
}

// rest measures while nobody catches up.
func (r *run) rest(ctx context.Context, phase string) {
	r.samples.begin(phase)
	select {
	case <-ctx.Done():
	case <-time.After(r.cfg.Window):
	}
}

// catchUp measures while somebody does.
//
// The watcher ends before the result is looked at, also after an error, so that no process is looked at after the
// cluster is gone.
func (r *run) catchUp(ctx context.Context, phase string, who *testcluster.Node, until func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Patience)
	defer cancel()
	watching, stop := context.WithCancel(ctx)
	watched := make(chan Use)
	go func() { watched <- r.watch(watching, phase, who) }()
	r.samples.begin(phase)
	began := time.Now()
	err := until(ctx)
	took := time.Since(began)
	stop()
	use := <-watched
	if err != nil {
		return fmt.Errorf("%s (%s) did not catch up within %v: %w; its log:\n%s", who.Name, phase, r.cfg.Patience, err, who.Log(10))
	}
	use.Took = took
	r.report.Uses = append(r.report.Uses, use)
	r.say("%s: %s caught up in %v", phase, who.Name, took.Round(time.Millisecond))
	return nil
}

// reaches waits until a follower has applied all that was committed a moment ago.
//
// The target moves, since clients go on. It is taken anew at each look: a follower that had reached where the leader was
// a second ago could still be falling behind.
func (r *run) reaches(ctx context.Context, follower *testcluster.Node) error {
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

// add makes a new master a voter, asking again for as long as it takes to catch up.
//
// The first answer says that the member follows and has no vote yet; adding it again goes on from there. What is
// measured is therefore the time until it counts for majorities.
func (r *run) add(ctx context.Context, fresh *testcluster.Node) error {
	change := &proto.ChangeQuorumRequest{Change: &proto.ChangeQuorumRequest_Add{Add: &proto.QuorumMember{Id: fresh.Name, Address: fresh.Journal, Voter: true}}}
	for {
		conn, err := r.door.leader(ctx)
		if err != nil {
			return err
		}
		_, err = proto.NewAdminClient(conn).ChangeQuorum(ctx, change)
		if err = rpc.FromStatus(err); err == nil || !r.door.again(ctx, err) {
			return err
		}
	}
}

// work runs the clients until ctx ends; what it sends is their first error, or nil.
func (r *run) work(ctx context.Context) <-chan error {
	failed := make(chan error, 1)
	errs := make([]error, r.cfg.Callers+1)
	var wg sync.WaitGroup
	// The nonce is of a session of its own: Fill has taken smaller ones.
	wg.Go(func() { _, errs[r.cfg.Callers] = metadata.Trickle(ctx, r.door.execute, "/load", 1<<60, r.cfg.Load) })
	for i := range r.cfg.Callers {
		wg.Go(func() { errs[i] = r.caller(ctx, dfs.Path(fmt.Sprintf("/caller-%d", i))) })
	}
	go func() { wg.Wait(); failed <- errors.Join(errs...) }()
	return failed
}

// caller makes one directory after the other.
//
// An operation is not cut short at the end of the run: its session would leave it in doubt, and a refusal would be taken
// for a fault. It is made with a client of its own, which has to find the leader as an application has to.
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
		began := time.Now()
		if err := cl.Mkdir(context.WithoutCancel(ctx), path); err != nil {
			return fmt.Errorf("with a majority up: %w", err)
		}
		r.samples.add(began, time.Since(began))
		time.Sleep(r.cfg.Pace)
	}
	return nil
}

// other is a master that does not lead.
func (r *run) other(leader *testcluster.Node) *testcluster.Node {
	for _, n := range r.c.Nodes("master") {
		if n != leader {
			return n
		}
	}
	return nil
}

func (r *run) say(format string, args ...any) {
	fmt.Fprintf(r.cfg.Out, "catch-up: "+format+"\n", args...)
}

// watch samples what the one that catches up takes, and the largest of the others, until ctx ends.
//
// Peaks are what an operator must provide for. Between two looks of 200 ms a short one can be missed, but not one of a
// snapshot that is loaded.
func (r *run) watch(ctx context.Context, phase string, who *testcluster.Node) Use {
	use := Use{Phase: phase}
	for first := true; ; first = false {
		for _, n := range r.c.Nodes("master") {
			memory, disk := n.Memory(), folderBytes(filepath.Join(r.dir, n.Name))
			if n == who {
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
