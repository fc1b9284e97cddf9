// Package crash repeatedly kills random masters and workers of a real cluster with SIGKILL under a
// mixed load. It checks that no acknowledged write is lost or corrupted and that the cluster always
// recovers. All random choices come from one seed.
//
// # Checks
//
// Four writers create, rename and remove files of every write type, using each path once. Two
// readers verify random files. A file is acknowledged once its write, and its rename if any,
// succeeded. The checks are:
//
//   - During faults, reading an acknowledged file returns its contents or an error other than
//     NotFound.
//   - After recovery, every acknowledged file has its original contents.
//   - The cluster serves again within a minute of each kill.
//   - Within a minute of recovery, the under store has every file whose write type persists it, and
//     no removed or renamed file under its old name.
//
// A failed operation may or may not have taken effect, so its path is not checked.
//
// # Limitations
//
// SIGKILL loses nothing that reached the kernel. Config.LoseDisks also erases a killed worker's
// disk. The load then uses only write types that keep another copy, and the next kill waits until
// acknowledged files are persisted. Power loss and torn or reordered writes are covered by the
// simulator and by the journal's and block store's tests. Only one process is down at a time.
package crash

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/testcluster"
)

// Config configures a run.
type Config struct {
	Binary string
	Kills  int
	Seed   uint64
	// LoseDisks restarts killed workers with empty disks, and shrinks the tiers so that files are
	// evicted continuously.
	LoseDisks bool
	Duration  time.Duration // minimum length of the run, regardless of Kills
	Out       io.Writer
}

// Report holds the statistics of a run. Kills counts the kills from which the cluster recovered.
// MasterKills and WorkerKills count all kills, so their sum is Kills+1 if the cluster did not
// recover from the last one.
type Report struct {
	Kills        int           `json:"kills"`
	MasterKills  int           `json:"masterKills"`
	WorkerKills  int           `json:"workerKills"`
	Acknowledged int           `json:"acknowledged"`
	Failed       int64         `json:"failed"` // failed operations, which are expected during kills
	Reads        int64         `json:"reads"`
	RecoverP50   time.Duration `json:"recoverP50Ns"` // from the kill until the cluster serves again
	RecoverMax   time.Duration `json:"recoverMaxNs"`
}

// opTimeout is longer than a leader election, so most operations survive a master's death.
// readyTimeout limits the wait for the cluster to recover, and the wait for files to be persisted.
const (
	writers      = 4
	readers      = 2
	opTimeout    = 20 * time.Second
	readyTimeout = 60 * time.Second
	maxTracked   = 500_000 // limit on the files that are checked; enough for several hours
)

// types lists the write types that the workload uses. Each has a top-level directory named after
// it. MUST_CACHE comes first, so that runs with LoseDisks can skip it: it keeps data only on
// workers.
var types = []dfs.WriteType{dfs.WriteMustCache, dfs.WriteCacheThrough, dfs.WriteAsyncThrough, dfs.WriteThrough}

// Run runs the crash test. It returns an error if data was lost or corrupted, the cluster did not
// recover, nothing was acknowledged, or ctx is done. The error includes the seed and the directory
// of logs and data, which is kept only on failure. The report covers the run up to the failure, and
// is nil only if no process started.
//
// The seed determines which processes are killed and the pauses in between. The load's interleaving
// depends on timing.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	dir, err := os.MkdirTemp("", "forebay-crash-")
	if err != nil {
		return nil, err
	}
	under := filepath.Join(dir, "under")
	if err := os.Mkdir(under, 0o755); err != nil {
		return nil, err
	}
	capacity := "4GiB"
	if cfg.LoseDisks {
		capacity = "64MiB"
	}
	c, err := testcluster.Start(testcluster.Config{
		Binary: cfg.Binary, Dir: dir, Masters: 3, Workers: 3, Capacity: capacity, RootURI: under, TLS: true,
	})
	if err != nil { // no process ran, so there are no logs to keep
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	defer c.Close()
	l := &load{cfg: cfg, c: c, under: under, files: map[dfs.Path]digest{}, report: &Report{}}
	err = l.run(ctx)
	if err != nil {
		return l.report, fmt.Errorf("%w\nseed %d; logs and data are kept in %s", err, cfg.Seed, dir)
	}
	if err := c.Close(); err != nil {
		return l.report, err
	}
	return l.report, os.RemoveAll(dir)
}

// load runs the workload and tracks what was acknowledged. mu guards the fields below it. An entry
// in files never changes once added. Only the goroutine that injects faults uses report.
type load struct {
	cfg    Config
	c      *testcluster.Cluster
	under  string // the under store's directory
	client *client.Client
	report *Report

	mu         sync.Mutex
	files      map[dfs.Path]digest // acknowledged files
	order      []dfs.Path
	removed    []dfs.Path // paths whose removal or rename was acknowledged
	violations []error

	stop   atomic.Bool
	failed atomic.Int64
	reads  atomic.Int64
}

// run starts the load, injects faults and verifies the result. It stops the load before verifying,
// so that the set of acknowledged files is final.
func (l *load) run(ctx context.Context) error {
	if err := l.ready(ctx); err != nil {
		return err
	}
	var err error
	if l.client, err = l.c.Client(func(c *hostclient.Config) { c.Timeout = opTimeout }); err != nil {
		return err
	}
	defer l.client.Close()
	for _, t := range types {
		if err := l.client.Mkdir(ctx, "/"+t.String()); err != nil {
			return err
		}
	}
	var wg sync.WaitGroup
	for i := range writers {
		wg.Go(func() { l.write(ctx, i) })
	}
	for i := range readers {
		wg.Go(func() { l.readBack(ctx, i) })
	}
	err = l.injectFaults(ctx)
	l.stop.Store(true)
	wg.Wait()
	l.report.Failed, l.report.Reads = l.failed.Load(), l.reads.Load()
	if err != nil {
		return err
	}
	return l.verify(ctx)
}

// ready waits up to readyTimeout for the cluster to serve.
func (l *load) ready(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return l.c.Ready(ctx)
}

// injectFaults repeatedly kills one process, restarts it and waits for recovery. It stops at the
// first violation that a reader has found, to preserve the cluster's state for debugging.
func (l *load) injectFaults(ctx context.Context) error {
	rng := rand.New(rand.NewPCG(l.cfg.Seed, 1))
	nodes := l.c.Nodes("")
	var recoveries []time.Duration
	started, safe := time.Now(), 0
	for i := 0; i < l.cfg.Kills || time.Since(started) < l.cfg.Duration; i++ {
		n := nodes[rng.IntN(len(nodes))]
		time.Sleep(time.Duration(rng.IntN(300)) * time.Millisecond) // let the load run
		if n.Role == "master" {
			l.report.MasterKills++
		} else {
			l.report.WorkerKills++
		}
		start := time.Now()
		n.Kill()
		time.Sleep(time.Duration(rng.IntN(500)) * time.Millisecond)
		if l.cfg.LoseDisks && n.Role == "worker" {
			if err := n.Erase(); err != nil {
				return err
			}
		}
		if err := n.Start(); err != nil {
			return err
		}
		if err := l.ready(ctx); err != nil {
			return fmt.Errorf("after kill %d (%s): %w; its log:\n%s", i+1, n.Name, err, n.Log(15))
		}
		recoveries = append(recoveries, time.Since(start))
		l.report.Kills++
		if err := l.err(); err != nil {
			return fmt.Errorf("after kill %d (%s): %w", i+1, n.Name, err)
		}
		if l.cfg.LoseDisks {
			var err error
			if safe, err = l.waitPersisted(ctx, safe); err != nil {
				return fmt.Errorf("after kill %d (%s): %w", i+1, n.Name, err)
			}
		}
		if (i+1)%10 == 0 {
			l.mu.Lock()
			fmt.Fprintf(l.cfg.Out, "crash: %d kills, %d files acknowledged, %d operations failed, %d reads checked\n",
				i+1, len(l.files), l.failed.Load(), l.reads.Load())
			l.mu.Unlock()
		}
	}
	sort.Slice(recoveries, func(i, j int) bool { return recoveries[i] < recoveries[j] })
	if len(recoveries) > 0 {
		l.report.RecoverP50, l.report.RecoverMax = recoveries[len(recoveries)/2], recoveries[len(recoveries)-1]
	}
	return nil
}

// err returns the violations found so far, or nil.
func (l *load) err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return errors.Join(l.violations...)
}

// addViolation records a violation. The load continues, so that the report shows its extent.
func (l *load) addViolation(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.violations = append(l.violations, fmt.Errorf(format, args...))
}

// write creates, renames and removes this writer's files until the workload stops. After an error
// the state of the path is unknown, so the path is never used or checked again.
//
// With LoseDisks, ASYNC_THROUGH writes go to two workers, because one worker may lose its disk
// before the file is persisted.
func (l *load) write(ctx context.Context, id int) {
	rng := rand.New(rand.NewPCG(l.cfg.Seed, uint64(100+id)))
	types, copies := types, int32(1)
	if l.cfg.LoseDisks {
		types, copies = types[1:], 2
	}
	for i := 0; !l.stop.Load(); i++ {
		t := types[rng.IntN(len(types))]
		p := dfs.Path(fmt.Sprintf("/%s/%d-%06d", t, id, i))
		data := content(p, rng.IntN(200_000))
		if err := l.client.WriteFile(ctx, string(p), data, client.WithWriteType(t),
			client.WithDurableReplicas(copies)); err != nil {
			l.failed.Add(1)
			continue
		}
		switch rng.IntN(10) {
		case 0:
			q := p + moved
			if err := l.client.Rename(ctx, string(p), string(q)); err != nil {
				l.failed.Add(1)
				continue
			}
			l.rememberRemoved(p)
			p = q
		case 1:
			if err := l.client.Remove(ctx, string(p), client.RemoveOptions{}); err != nil {
				l.failed.Add(1)
			} else {
				l.rememberRemoved(p)
			}
			continue
		}
		l.remember(p, data)
	}
}

// content returns at least size bytes that depend on the path and offset, so that misplaced data is
// detected.
func content(p dfs.Path, size int) []byte {
	out := make([]byte, 0, size+64)
	for i := 0; len(out) < size; i++ {
		out = fmt.Appendf(out, "%s line %d\n", p, i)
	}
	return out
}

// digest identifies a file's contents by length and checksum. Keeping the contents themselves would
// exhaust memory within minutes.
type digest struct {
	length   int
	checksum uint64
}

func digestOf(data []byte) digest { return digest{len(data), xxhash.Sum64(data)} }

// content regenerates the data that was written to p, possibly before a rename.
func (d digest) content(p dfs.Path) []byte {
	return content(dfs.Path(strings.TrimSuffix(string(p), moved)), d.length)[:d.length]
}

// moved is the suffix of renamed files.
const moved = "-moved"

// remember records an acknowledged file. Beyond maxTracked, files are still written but not
// checked.
func (l *load) remember(p dfs.Path, data []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.files) < maxTracked {
		l.files[p] = digestOf(data)
		l.order = append(l.order, p)
	}
}

// rememberRemoved records a path that must not exist in the under store at the end of the run.
func (l *load) rememberRemoved(p dfs.Path) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.removed) < maxTracked {
		l.removed = append(l.removed, p)
	}
}

// waitPersisted waits until the acknowledged files l.order[from:] are persisted, verifies their
// contents, and returns the value of from for the next call. It reads the under store's directory
// directly, so that a cached copy cannot mask a missing file.
func (l *load) waitPersisted(ctx context.Context, from int) (int, error) {
	deadline := time.Now().Add(readyTimeout) // deadline for persistence; verification may take longer
	l.mu.Lock()
	// l.order is append-only, so this slice can be read without the lock.
	order := l.order[from:]
	l.mu.Unlock()
	for _, p := range order {
		if strings.HasPrefix(string(p), "/"+dfs.WriteMustCache.String()+"/") {
			continue
		}
		for {
			s, err := l.client.Stat(ctx, string(p))
			if err == nil && s.Persist == dfs.Persisted {
				break
			}
			if ctx.Err() != nil || time.Now().After(deadline) || dfs.IsKind(err, dfs.NotFound) {
				return from, fmt.Errorf("%s was acknowledged and is not in the under store: %w; %s",
					p, cmp.Or(err, ctx.Err(), context.DeadlineExceeded), l.describeFile(context.WithoutCancel(ctx), p))
			}
			time.Sleep(20 * time.Millisecond)
		}
		l.mu.Lock()
		want := l.files[p]
		l.mu.Unlock()
		if got, err := os.ReadFile(filepath.Join(l.under, string(p))); err != nil || digestOf(got) != want {
			return from, fmt.Errorf("%s in the under store: %s, %w", p, difference(got, want.content(p)), err)
		}
	}
	return from + len(order), nil
}

// readBack verifies random acknowledged files during faults. Errors are expected, but NotFound and
// wrong data are violations.
func (l *load) readBack(ctx context.Context, id int) {
	rng := rand.New(rand.NewPCG(l.cfg.Seed, uint64(200+id)))
	for !l.stop.Load() {
		l.mu.Lock()
		if len(l.order) == 0 {
			l.mu.Unlock()
			time.Sleep(10 * time.Millisecond)
			continue
		}
		p := l.order[rng.IntN(len(l.order))]
		want := l.files[p]
		l.mu.Unlock()
		got, err := l.client.ReadFile(ctx, string(p))
		switch {
		case dfs.IsKind(err, dfs.NotFound):
			l.addViolation("%s was acknowledged and is gone: %w", p, err)
		case err != nil:
			l.failed.Add(1)
		case digestOf(got) != want:
			l.addViolation("%s: wrong bytes: %s", p, difference(got, want.content(p)))
		default:
			l.reads.Add(1)
		}
	}
}

// difference describes where two contents first differ, which helps to tell a torn write from a
// misplaced page.
func difference(got, want []byte) string {
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			return fmt.Sprintf("first at %d of %d (read %d)", i, len(want), len(got))
		}
	}
	return fmt.Sprintf("%d bytes, want %d", len(got), len(want))
}

// describeFile returns the cluster's view of a file for a violation report. Errors are included in
// the text.
func (l *load) describeFile(ctx context.Context, p dfs.Path) string {
	s, err := l.client.Stat(ctx, string(p))
	if err != nil {
		return err.Error()
	}
	locations, err := l.client.Locate(ctx, string(p))
	text := fmt.Sprintf("inode %d version %d, %d bytes, %v, located at %v, %v",
		s.ID, s.Version, s.Length, s.Persist, locations, err)
	workers, err := admin.For(l.client).Workers(ctx)
	if err != nil {
		return text + ", " + err.Error()
	}
	for _, w := range workers {
		text += fmt.Sprintf("; worker %s at %s live %v registered %v with %d blocks",
			w.ID, w.Address, w.Live, w.Registered, w.Blocks)
	}
	return text
}

// verify checks all acknowledged and removed files after recovery. The writers and readers must
// have stopped, because verify does not lock l.mu.
func (l *load) verify(ctx context.Context) error {
	if err := l.ready(ctx); err != nil {
		return err
	}
	if err := l.compare(ctx); err != nil {
		return err
	}
	if _, err := l.waitPersisted(ctx, 0); err != nil {
		return err
	}
	for _, p := range l.removed {
		if _, err := os.Lstat(filepath.Join(l.under, string(p))); !errors.Is(err, os.ErrNotExist) {
			l.addViolation("%s was removed or renamed but is still in the under store: %w", p, err)
		}
	}
	return l.err()
}

// compare reads back the acknowledged files and returns all violations, including those that the
// readers found earlier. It stops reading once there are ten violations.
func (l *load) compare(ctx context.Context) error {
	l.report.Acknowledged = len(l.files)
	if len(l.files) == 0 {
		l.addViolation("nothing was acknowledged: %d operations failed, so nothing was checked", l.failed.Load())
	}
	for _, p := range l.order {
		got, err := l.client.ReadFile(ctx, string(p))
		if err != nil {
			l.addViolation("%s was acknowledged and cannot be read: %w; %s", p, err, l.describeFile(ctx, p))
		} else if digestOf(got) != l.files[p] {
			l.addViolation("%s: wrong bytes: %s", p, difference(got, l.files[p].content(p)))
		}
		if len(l.violations) >= 10 {
			break
		}
	}
	return l.err()
}
