// Package linearizability shows on real processes and under real faults that Forebay's namespace is linearizable (contract C1),
// that nothing is done twice (C2), and that nothing acknowledged is lost (C3). Run makes a history: a cluster of masters, clients
// of the Go API and one of the command line, and a nemesis. Simulate makes one in the simulator.
// The sub-packages have one part each:
//
//	history   what happened, as a file
//	load      the clients
//	nemesis   the faults
//	power     disks that lose what was not synced
//	model     what a correct namespace answers
//	verdict   whether there is an order that explains all answers, and the smallest part for which there is none
//
// docs/linearizability.md tells how to use it and what it has found.
package linearizability

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/load"
	"github.com/forebay/forebay/linearizability/nemesis"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
)

// Config says what to run.
type Config struct {
	Binary string // of forebay
	// MasterBinary runs the masters on disks that can lose power, as forebay-lab does; empty: Binary, whose disks lose nothing.
	MasterBinary string
	Masters      int
	Groups       int // of clients
	Clients      int // in each group
	Duration     time.Duration
	Pause        time.Duration // of a client between two operations
	Seed         uint64
	Calm         bool     // without faults
	Faults       []string // kinds of nemesis; none: all
}

// settle is how long the clients go on after the last fault, so that what it did is read.
const settle = time.Second

// Run makes a history and writes it to out. The same seed gives the same faults in the same order; what the clients do meanwhile
// depends on the machine's timing. The error is of a cluster that does not come back, or cannot be run; the folder of its logs is
// in it and is kept, while that of a run that ended is removed. The history is whole in either case.
func Run(ctx context.Context, cfg Config, out io.Writer) error {
	schedule, err := nemesis.NewSchedule(cfg.Seed, cfg.Masters, cfg.Faults...)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "forebay-check-")
	if err != nil {
		return err
	}
	began := time.Now()
	now := func() int64 { return int64(time.Since(began)) } // of the monotonic clock
	record := history.NewWriter(out, history.Header{Seed: cfg.Seed, Masters: cfg.Masters, Clients: cfg.Groups*cfg.Clients + 1})
	err = run(ctx, cfg, dir, schedule, record, now)
	if closed := record.Close(); closed != nil {
		err = errors.Join(err, fmt.Errorf("write the history: %w", closed))
	}
	if err != nil {
		return fmt.Errorf("%w\nseed %d; logs and data are kept in %s", err, cfg.Seed, dir)
	}
	return os.RemoveAll(dir)
}

// run has an order that matters at both ends. Clients begin once a master leads, so that the history has no beginning in which nobody
// answers. The nemesis ends before them: what the last fault did must be read by somebody to be judged. The network's proxies are
// closed last, since masters that lose them would take it for one more fault.
func run(ctx context.Context, cfg Config, dir string, schedule *nemesis.Schedule, record *history.Writer, now func() int64) error {
	var running atomic.Pointer[testcluster.Cluster]
	network := nemesis.NewNetwork(nemesis.Who(running.Load))
	defer func() { _ = network.Close() }() // the processes are gone by then
	c, err := testcluster.Start(testcluster.Config{Binary: cfg.Binary, MasterBinary: cfg.MasterBinary, Dir: dir, Masters: cfg.Masters, Front: network.Front})
	if err != nil {
		return err
	}
	running.Store(c)
	defer c.Close()
	ready, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := c.Ready(ready); err != nil {
		return err
	}

	working, stop := context.WithCancel(ctx)
	defer stop()
	loaded := make(chan error, 1)
	go func() {
		loaded <- load.Run(working, load.Config{
			Host: host.NewReal(), Seed: cfg.Seed, Groups: cfg.Groups, Clients: cfg.Clients, Record: record, Now: now, Pause: cfg.Pause,
			CLI:     []string{cfg.Binary, "--master", strings.Join(c.Masters(), ","), "--user", "root"},
			Connect: func(first int, notice time.Duration) (*client.Client, error) { return c.Client(beginAt(first, notice)) },
		})
	}()
	breaking, end := context.WithTimeout(ctx, cfg.Duration-settle)
	defer end()
	if cfg.Calm {
		<-breaking.Done()
	} else {
		n := &nemesis.Nemesis{Cluster: c, Network: network, Schedule: schedule, Record: record, Now: now}
		err = n.Run(breaking)
	}
	select {
	case <-ctx.Done():
	case <-time.After(settle):
	}
	stop()
	return errors.Join(err, <-loaded, ctx.Err())
}

// beginAt makes a client ask one of the masters first. From half of notice on it looks whether one that is silent still serves.
func beginAt(first int, notice time.Duration) func(*client.Config) {
	return func(c *client.Config) {
		first %= len(c.Masters)
		c.Masters = append(slices.Clone(c.Masters[first:]), c.Masters[:first]...)
		c.Timeout = notice
	}
}

// Read reads a history's file.
func Read(path string) (*history.History, error) {
	f, err := os.Open(filepath.Clean(path))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return history.Read(f)
}
