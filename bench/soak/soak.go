// Package soak kills the processes of a real, secured cluster under load, and checks that nothing
// acknowledged is lost. It has two profiles, which share the load and its checks:
//
//   - [Run] uses all interfaces at a moderate rate for a long time, and kills masters, workers,
//     gateways and FUSE daemons. It also checks that memory, descriptors and disk use level off.
//   - [Crash] uses the Go client at full speed, with concurrent readers, and kills masters and
//     workers in quick succession. It can also erase the disks of the workers.
//
// # Load
//
// Each of several users of the cluster, called writers, owns a fixed number of paths. It writes,
// reads, renames, copies and removes them one at a time, through an interface that is chosen at
// random for each operation, and so always knows what each path must hold. It reads every
// acknowledged change back through another interface, and again before the next change. At the end
// it compares all paths with both the cluster and the under store.
//
// A failed operation may or may not have taken effect, so either state is accepted. It may also
// take effect later, so its paths are then removed and replaced by new ones.
//
// # Resources
//
// A restart hides a leak, so the first process of each role is never killed, and neither are the
// supervisors of the FUSE mounts. Memory and descriptors are judged for those processes, and disk
// use for all. See [Trend] for the rule.
//
// Each sample first makes the servers collect their garbage. An almost idle process otherwise keeps
// the pooled buffers of a burst for minutes, which can both hide a leak and look like one.
//
// # Limitations
//
// SIGKILL loses nothing that reached the kernel, only one process is down at a time, and no
// operation overlaps a change of its path. Packages sim and linearizability cover the rest.
package soak

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/internal/killloop"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/security/pki"
)

// Config configures a run.
type Config struct {
	Binary   string
	Duration time.Duration
	Rate     int           // operations started per second, not counting the reads that verify them
	Files    int           // paths in the working set
	Pause    time.Duration // mean time between kills
	Seed     uint64
	Out      io.Writer
}

func (c Config) writers() int { return max(minWriters, c.Rate/writerRate) }

// Report holds the statistics of a run.
type Report struct {
	// Dir has the logs and data of a run that failed.
	Dir        string
	Interfaces map[string]Counts
	Kills      map[string]int // by kind of process
	// ChangeLatencies has the durations of the acknowledged changes of all interfaces.
	ChangeLatencies harness.Latencies
	// StoreChecks counts the comparisons with the under store.
	StoreChecks int
	// NoFUSE is the reason why the run had no FUSE mounts, or nil.
	NoFUSE  error
	Samples []Sample
	Trends  []Trend // empty if the run was shorter than MinDuration
}

// Totals returns the number of kills, and the operations of all interfaces.
func (r *Report) Totals() (kills int, total Counts) {
	for _, n := range r.Kills {
		kills += n
	}
	for _, n := range r.Interfaces {
		total.Changes += n.Changes
		total.Reads += n.Reads
		total.Failed += n.Failed
	}
	return kills, total
}

// Counts holds the numbers of operations of one interface.
type Counts struct {
	Changes int // acknowledged writes, renames, copies and removals
	Reads   int // reads whose result was verified
	Failed  int
}

const (
	minWriters = 4
	// writerRate is the number of operations per second that one writer can keep up.
	writerRate = 10
	// opTimeout is longer than the reassignment of a killed worker's tasks.
	opTimeout = time.Minute
	// recoveryTimeout limits the wait for the cluster to serve, and for a file to be readable or
	// persisted.
	recoveryTimeout = 3 * time.Minute
	pollInterval    = 100 * time.Millisecond
	// checkpointInterval replaces the masters' own trigger of 100,000 journal entries, which this
	// load reaches too rarely to show that the journal is trimmed.
	checkpointInterval = 2 * time.Minute
	// maxFailedShare is the share of an interface's operations that may fail.
	maxFailedShare = 0.1
)

// run is the state of one call of Run or Crash.
type run struct {
	Config
	dir      string
	cluster  *testcluster.Cluster
	masters  *admin.Masters
	gateways []*testcluster.Gateway
	mounts   []*testcluster.Node

	liveBytes atomic.Int64 // total size of the files that should exist

	mu     sync.Mutex
	report Report
}

// Run runs the soak test. The report covers the run up to the first failure. The error then names
// the directory of logs and data, which is otherwise removed.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	if cfg.Files < 2*cfg.writers() || cfg.Rate <= 0 || cfg.Pause <= 0 {
		return &Report{}, fmt.Errorf("soak: want at least %d files, and a positive rate and pause", 2*cfg.writers())
	}

	return execute(cfg, func(r *run) error {
		fmt.Fprintf(cfg.Out, "soak: running for %v; logs and data are in %s\n", cfg.Duration, r.dir)
		if err := r.startCluster(ctx, "24MiB"); err != nil {
			return err
		}
		if err := r.startFrontEnds(ctx); err != nil {
			return err
		}
		return r.load(ctx)
	})
}

// execute runs a profile in a new directory, and stops whatever it started. It keeps the directory
// if the profile fails after starting a cluster.
func execute(cfg Config, profile func(*run) error) (*Report, error) {
	dir, err := os.MkdirTemp("", "forebay-soak-")
	if err != nil {
		return &Report{}, err
	}

	r := &run{Config: cfg, dir: dir, report: Report{Interfaces: map[string]Counts{}, Kills: map[string]int{}}}
	err = errors.Join(profile(r), r.stop())
	if err != nil && r.cluster != nil {
		r.report.Dir = dir
		return &r.report, fmt.Errorf("%w\nseed %d; logs and data are kept in %s", err, cfg.Seed, dir)
	}
	return &r.report, errors.Join(err, os.RemoveAll(dir))
}

func (r *run) underStore() string { return filepath.Join(r.dir, "under") }

// startCluster starts three masters, and three workers with the given capacity. The masters' caches
// are small, so that they fill during the warm-up.
func (r *run) startCluster(ctx context.Context, capacity string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()

	if err := errors.Join(os.Mkdir(r.underStore(), 0o700), os.Chmod(r.underStore(), 0o777)); err != nil {
		return err
	}

	r.cluster, err = testcluster.Start(testcluster.Config{
		Binary: r.Binary, Dir: r.dir, Masters: 3, Workers: 3, Capacity: capacity, RootURI: r.underStore(), TLS: true,
		Metrics: true,
		Env: []string{
			"FOREBAY_MASTER_HTTP_PROFILES=true", "FOREBAY_WORKER_HTTP_PROFILES=true",
			"FOREBAY_GATEWAY_HTTP_PROFILES=true",
			"FOREBAY_MASTER_BLOCK_SIZE=2MiB", "FOREBAY_MASTER_JOBS_HISTORY=50",
			"FOREBAY_MASTER_METADATA_CACHE_SIZE=8MiB", "FOREBAY_MASTER_METADATA_CACHE_BLOCKS=8MiB",
		},
	})
	if err != nil {
		return err
	}

	r.masters = admin.NewMasters(r.cluster.Host(), r.cluster.Masters(), opTimeout)
	return r.cluster.Ready(ctx)
}

// startFrontEnds starts two gateways and two FUSE mounts.
func (r *run) startFrontEnds(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()

	https := filepath.Join(r.dir, "certs", "https")
	if _, err := r.cluster.CA().Issue(https, pki.Request{
		Principal: "gateway/https", Hosts: []string{"127.0.0.1"}, Expires: time.Now().Add(r.Duration + 24*time.Hour),
	}); err != nil {
		return err
	}

	for _, name := range []string{"g1", "g2"} {
		g, err := r.cluster.Gateway(ctx, name,
			"gateway.tls.cert="+filepath.Join(https, "tls.crt"), "gateway.tls.key="+filepath.Join(https, "tls.key"))
		if err != nil {
			return err
		}
		r.gateways = append(r.gateways, g)
	}

	device, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		r.report.NoFUSE = err
		fmt.Fprintf(r.Out, "soak: skipping the FUSE mounts: %v\n", err)
		return nil
	}

	_ = device.Close() // Nothing was written.
	certs, err := r.cluster.Certs("user/" + user)
	if err != nil {
		return err
	}

	for _, name := range []string{"f1", "f2"} {
		m, err := r.cluster.Mount(ctx, name, "--restart", "--certs", certs, "--http-profiles", "--passthrough=auto")
		if err != nil {
			return err
		}
		r.mounts = append(r.mounts, m)
	}
	return nil
}

// stop stops all processes.
func (r *run) stop() error {
	if r.cluster == nil {
		return nil
	}
	for _, m := range r.mounts {
		m.Unmount()
	}
	return errors.Join(r.masters.Close(), r.cluster.Close())
}

// load runs the writers, the faults and the sampling for the duration, and then the final checks.
func (r *run) load(ctx context.Context) error {
	interfaces, closeAll, err := r.connect(ctx)
	if err != nil {
		return err
	}
	defer closeAll()

	processes, err := r.processes()
	if err != nil {
		return err
	}

	var all []*writer
	for i := range r.writers() {
		w := newWriter(r, i, interfaces)
		w.sampleStore = true
		if err := w.prepare(ctx); err != nil {
			return err
		}
		all = append(all, w)
	}

	began := time.Now()
	g, running := errgroup.WithContext(ctx)

	// every repeats a step until the duration is over. It does not interrupt a step at that time.
	every := func(interval time.Duration, step func(context.Context) error) {
		g.Go(func() error {
			for last := began; ; {
				next := last.Add(interval)
				if max(next.Sub(began), time.Since(began)) >= r.Duration {
					return nil
				}

				if err := killloop.Sleep(running, time.Until(next)); err != nil {
					return err
				}

				last = time.Now()
				if err := step(running); err != nil {
					return fmt.Errorf("after %v: %w", time.Since(began).Round(time.Second), err)
				}
			}
		})
	}

	// No operation starts around a sample, because the buffers of those in flight vary by more than
	// the tolerance for the heap.
	var sampling atomic.Bool
	for _, w := range all {
		every(time.Duration(len(all))*time.Second/time.Duration(r.Rate), func(ctx context.Context) error {
			if sampling.Load() {
				return nil
			}
			return w.step(ctx)
		})
	}

	g.Go(func() error { return killloop.Run(running, r.cluster, r.schedule(began)) })
	sampleInterval := max(r.Duration/samples, time.Second)
	every(sampleInterval, func(ctx context.Context) error {
		sampling.Store(true)
		defer sampling.Store(false)
		if err := killloop.Sleep(ctx, min(sampleInterval/20, time.Second)); err != nil {
			return err
		}
		return r.sample(ctx, processes, time.Since(began))
	})

	every(checkpointInterval, r.checkpoint)
	every(time.Minute, func(context.Context) error { r.printProgress(time.Since(began)); return nil })
	if err := g.Wait(); err != nil {
		return err
	}

	for _, w := range all {
		if err := w.verifyAll(ctx); err != nil {
			return fmt.Errorf("at the end: %w", err)
		}
	}

	r.printProgress(time.Since(began))
	return errors.Join(r.judgeInterfaces(interfaces), r.judgeResources())
}

// judgeInterfaces returns an error if an interface did too little to count as tested.
func (r *run) judgeInterfaces(interfaces []*access) (err error) {
	for _, a := range interfaces {
		n := r.report.Interfaces[a.name]
		if n.Changes == 0 || float64(n.Failed) > maxFailedShare*float64(n.Changes+n.Reads+n.Failed) {
			err = errors.Join(err, fmt.Errorf("%s made %d changes and %d reads, and %d of its operations failed",
				a.name, n.Changes, n.Reads, n.Failed))
		}
	}
	return err
}

// judgeResources returns an error if the use of a resource does not level off.
func (r *run) judgeResources() (err error) {
	if r.Duration < MinDuration {
		fmt.Fprintf(r.Out, "soak: the growth of resources is not judged in a run shorter than %v\n", MinDuration)
		return nil
	}

	r.report.Trends = trends(r.report.Samples, r.Duration)
	for i := range r.report.Trends {
		t := &r.report.Trends[i]
		if t.Owner == storeOverhead {
			t.Tolerance += r.recentTemporaryMB()
		}
		err = errors.Join(err, t.check())
	}
	return err
}

// schedule returns the faults of a run that began at the given time. It takes the kinds of process
// in turn.
func (r *run) schedule(began time.Time) killloop.Schedule {
	kinds := []string{"leader", "worker", "gateway", "follower", "worker"}
	if len(r.mounts) > 0 {
		kinds = append(kinds, "FUSE daemon")
	}

	rng := rand.New(rand.NewPCG(r.Seed, 1))
	last := began
	return killloop.Schedule{
		Delay: func(int) (time.Duration, bool) {
			delay := max(time.Until(last.Add(r.Pause/2+time.Duration(rng.Int64N(int64(r.Pause))))), 0)
			return delay, time.Since(began)+delay < r.Duration
		},
		Choose: func(ctx context.Context, turn int) (killloop.Fault, error) {
			last = time.Now()
			victim := 1 + (turn/len(kinds)+turn%len(kinds))%2
			return r.fault(ctx, kinds[turn%len(kinds)], victim, time.Duration(rng.IntN(3000))*time.Millisecond)
		},
	}
}

// fault prepares the kill of a process of the given kind. victim is the index of a master or
// worker.
func (r *run) fault(ctx context.Context, kind string, victim int, downtime time.Duration) (killloop.Fault, error) {
	f := killloop.Fault{Method: killloop.Kill, Downtime: downtime}
	f.Recovered = func(context.Context, killloop.Times) error {
		r.update(func(report *Report) { report.Kills[kind]++ })
		return nil
	}

	masters := r.cluster.Nodes("master")
	switch kind {
	case "FUSE daemon":
		f.Node, f.Method = r.mounts[1], killloop.KillDaemon
	case "gateway":
		f.Node, f.AfterRestart = r.gateways[1].Node, r.gateways[1].Ready
	case "worker":
		f.Node = r.cluster.Nodes("worker")[victim]
	default:
		f.Node = masters[victim]
		// The master that is never killed leads for most of the run, so that a leader's leaks show.
		f.AfterRestart = func(ctx context.Context) error {
			return errors.Join(killloop.AwaitCaughtUp(ctx, r.cluster, masters[victim]), r.lead(ctx, masters[0]))
		}
	}

	if kind == "leader" {
		if err := r.lead(ctx, f.Node); err != nil {
			return f, err
		}
	}

	r.logf("killing %s (%s)", f.Node.Name, kind)
	return f, nil
}

// lead makes n the leader.
func (r *run) lead(ctx context.Context, n *testcluster.Node) error {
	return poll(ctx, func() (err error) {
		if !r.cluster.Serves(ctx, n) {
			_, err = r.masters.TransferLeadership(ctx, n.Name)
		}
		return err
	})
}

// checkpoint makes each master take a snapshot and trim its journal.
func (r *run) checkpoint(ctx context.Context) error {
	for _, address := range r.cluster.Masters() {
		if err := poll(ctx, func() error { _, err := r.masters.Checkpoint(ctx, address); return err }); err != nil {
			return fmt.Errorf("checkpoint %s: %w", address, err)
		}
	}
	return nil
}

func (r *run) update(change func(*Report)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.report)
}

// logf appends a line to events.log, which helps to read the servers' logs after a failure.
func (r *run) logf(format string, args ...any) {
	line := time.Now().UTC().Format("15:04:05.000 ") + fmt.Sprintf(format, args...) + "\n"
	if err := appendFile(filepath.Join(r.dir, "events.log"), line); err != nil {
		fmt.Fprintln(r.Out, "soak:", err)
	}
}

func (r *run) printProgress(elapsed time.Duration) {
	r.update(func(report *Report) {
		kills, total := report.Totals()
		fmt.Fprintf(r.Out, "%v: %d kills, %d changes acknowledged, %d reads verified, %d operations failed\n",
			elapsed.Round(time.Second), kills, total.Changes, total.Reads, total.Failed)
	})
}

func appendFile(name, text string) error {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// poll calls try until it succeeds. After recoveryTimeout, or when ctx is done, it returns the last
// error.
func poll(ctx context.Context, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	for {
		if err := try(); err == nil || killloop.Sleep(ctx, pollInterval) != nil {
			return err
		}
	}
}
