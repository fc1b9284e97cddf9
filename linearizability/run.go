// Package linearizability tests, on real processes under real faults, that Forebay's namespace is
// linearizable, applies each operation exactly once, and loses nothing that was acknowledged. Run
// records a history from a cluster of masters, Go and CLI clients, and a nemesis that injects
// faults. Simulate does the same in the simulator.
//
// RunTargets records a history of the contents of files, through any interfaces that lead to one
// directory. RunStore does so with two clusters that share a store with another program.
// RunLeases does so with clients that hold cache leases.
// RunMountReads checks reads through FUSE mounts, and needs no history.
//
// The subpackages are:
//
//	history    the record of operations and faults, and its file format
//	load       the clients and their workload
//	target     the interfaces through which clients access files
//	nemesis    fault injection
//	powerloss  a disk that loses unsynced writes
//	model      the sequential specification
//	checker    the linearizability check, and minimization of violations
//	mountreads the readers and replacers of RunMountReads
//
// See docs/guide/linearizability.md for usage.
package linearizability

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/load"
	"github.com/forebay/forebay/linearizability/nemesis"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
)

// Config configures a run.
type Config struct {
	Binary string // path of the forebay binary
	// LabBinary is the path of forebay-lab. RunMountReads needs it for its readers. Run uses it
	// for masters on disks that simulate power loss; without it, Run loses no writes.
	LabBinary string
	Masters   int
	Groups    int // number of client groups
	Clients   int // clients per group
	Duration  time.Duration
	ThinkTime time.Duration // delay between two operations of one client
	Seed      uint64
	NoFaults  bool     // disables fault injection
	Faults    []string // fault kinds to inject; empty means all

	// The remaining fields apply only to the runs on file contents.
	Workloads      []string // see load.Workloads; empty means all
	Delete         string   // how the under store deletes; see history.Op.Delete
	LenientIfMatch bool     // the under store lets If-Match pass for an absent object
	FaultCommand   string   // a shell command that injects one fault and heals it; see nemesis.Command
	LogDir         string   // if not empty, where the logs of the clusters are left
}

// settleTime is how long clients keep running after the last fault, so that they observe its
// effects.
const settleTime = time.Second

// Schedule returns the fault schedule that Run uses for cfg. It fails if cfg names an unsupported
// fault kind.
func Schedule(cfg Config) (*nemesis.Schedule, error) {
	return limitedSchedule(cfg.Seed, cfg, nemesis.Names())
}

// Run records a history and writes it to out. The seed determines the faults and their order; the
// clients' interleaving depends on timing.
//
// Run returns an error if the cluster cannot start or does not recover from a fault. The error
// names the directory with the logs, which is kept only on failure. The history file is complete in
// either case.
func Run(ctx context.Context, cfg Config, out io.Writer) error {
	schedule, err := Schedule(cfg)
	if err != nil {
		return err
	}

	dir, err := os.MkdirTemp("", "forebay-check-")
	if err != nil {
		return err
	}

	start := time.Now()
	now := func() int64 { return int64(time.Since(start)) } // monotonic
	record := history.NewWriter(out,
		history.Header{Seed: cfg.Seed, Masters: cfg.Masters, Clients: cfg.Groups*cfg.Clients + 1})
	err = run(ctx, cfg, dir, schedule, record, now)
	if closeErr := record.Close(); closeErr != nil {
		err = errors.Join(err, fmt.Errorf("write the history: %w", closeErr))
	}
	if err != nil {
		return fmt.Errorf("%w\nseed %d; logs and data are kept in %s", err, cfg.Seed, dir)
	}
	return os.RemoveAll(dir)
}

// run starts the cluster, the clients and the fault injector (the nemesis), and stops them in a
// deliberate order. Clients start only after a leader is elected, so that the history does not
// begin with failures. The nemesis stops before the clients, so that the clients observe the
// effects of the last fault. The network proxies close last, because closing them earlier would be
// an unrecorded fault.
func run(
	ctx context.Context, cfg Config, dir string, schedule *nemesis.Schedule, record *history.Writer, now func() int64,
) error {
	var running atomic.Pointer[testcluster.Cluster]
	network := nemesis.NewNetwork(nemesis.Identify(running.Load))
	defer func() { _ = network.Close() }() // runs after the masters have exited

	c, err := testcluster.Start(testcluster.Config{
		Binary: cfg.Binary, MasterBinary: cfg.LabBinary, Dir: dir, Masters: cfg.Masters, JournalProxy: network.Front,
		TLS: true, Env: []string{"FOREBAY_MASTER_JOURNAL_ELECTION_TIMEOUT=" + nemesis.ElectionTimeout.String()},
	})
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

	loadCtx, stop := context.WithCancel(ctx)
	defer stop()

	loadErr := make(chan error, 1)
	go func() {
		loadErr <- load.Run(loadCtx, load.Config{
			Host: host.NewReal(), Seed: cfg.Seed, Groups: cfg.Groups, Clients: cfg.Clients, Record: record, Now: now,
			ThinkTime: cfg.ThinkTime,
			CLI:       append(c.CLI(), "--user", "root"),
			Connect: func(first int, timeout time.Duration) (*client.Client, error) {
				return c.Client(preferMaster(first, timeout))
			},
		})
	}()

	faultCtx, end := context.WithTimeout(ctx, cfg.Duration-settleTime)
	defer end()

	if cfg.NoFaults {
		<-faultCtx.Done()
	} else {
		n := &nemesis.Nemesis{Cluster: c, Network: network, Schedule: schedule, Record: record, Now: now}
		err = n.Run(faultCtx)
	}

	wait(ctx, settleTime)
	stop()
	return errors.Join(err, <-loadErr, ctx.Err())
}

// preferMaster returns an option that sets which master a client contacts first. The argument first
// is the index of that master. After half of timeout without a response, the client checks whether
// the master is alive.
func preferMaster(first int, timeout time.Duration) func(*hostclient.Config) {
	return func(c *hostclient.Config) {
		first %= len(c.Masters)
		c.Masters = append(slices.Clone(c.Masters[first:]), c.Masters[:first]...)
		c.Timeout = timeout
	}
}

// Read reads a history file.
func Read(path string) (*history.History, error) {
	f, err := os.Open(filepath.Clean(path))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return history.Read(f)
}
