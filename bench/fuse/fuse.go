// Package fuse benchmarks file systems through system calls: repeated reads of small files, reads
// and writes of large files, and creates, renames and removals. It compares Forebay's FUSE mount,
// in its general and dataset profiles, with the local disk, go-fuse's loopback, rclone and any
// other mounted directory. All data that is read is verified.
//
// The main result is CPU time per operation, summed over this process and the target's daemons.
// Throughput is too noisy on a shared machine.
//
// # Cache states
//
//   - warm: the data is in the kernel's page cache, if the daemon lets it keep pages across opens.
//   - evicted: the FUSE mount's pages were dropped, but those of the worker's files were not, so
//     only the local disk target really reads the disk. Files that use passthrough stay warm,
//     because the kernel reads them from the worker's pages.
//   - first epoch, as in the first pass of a training job: the FUSE mount is new and the worker has
//     the data. The local disk target reads the disk.
//   - cold: the data is only on the under store's disk.
//
// Some machines reclaim pages that were unused for a minute even when memory is free. The table
// notes the affected runs.
//
// # What the figures include
//
// Forebay's rows include the servers' idle CPU time for heartbeats and scrubbing. It matters most
// in the "until persisted" rows, which mainly wait for the master's persistence delay. Renames and
// removals act on persisted files, the expensive case. The rows labeled "without a pause" instead
// act on files that have just been created and are not persisted yet. No row includes kernel
// threads, such as writeback.
package fuse

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/testcluster"
)

// Config configures a run.
type Config struct {
	Binary        string
	Runs          int      // measured runs, at least 1
	Files         int      // number of small files
	KiB           int      // size of a small file; 0 means 100
	Only          []Part   // parts to run; empty means all
	Exclude       []string // names from Daemons to skip
	Masters       int      // 3 for a replicated journal
	MetadataFiles int      // number of files to create, rename and remove
	Entries       int      // size of the huge directory; 0 skips it
	// Loopback is the command that runs the function Loopback in a new process. The source
	// directory and the mount point are appended to it. If nil, the loopback file system is not
	// measured.
	Loopback []string
	Rclone   string // path of rclone; empty skips it
	Peers    []Target
	Rec      *record.Recorder
}

// Part is a group of measurements that can run by itself.
type Part string

// The groups of measurements.
const (
	Small    Part = "small"    // reads of small files: first epoch, warm and evicted
	Large    Part = "large"    // reads of the large file
	Statuses Part = "statuses" // cached and uncached stats, and a listing with attributes
	Names    Part = "names"    // creates, renames and removals
	Cold     Part = "cold"     // reads from the under store
	Writes   Part = "writes"
	Listing  Part = "listing" // a listing of the huge directory
)

// Parts lists all parts.
var Parts = []Part{Small, Large, Statuses, Names, Cold, Writes, Listing}

func (cfg Config) has(p Part) bool { return len(cfg.Only) == 0 || slices.Contains(cfg.Only, p) }

// Target is a mounted file system to measure.
type Target struct {
	Name string
	Dir  string
	// ReadOnly skips the measurements that modify files.
	ReadOnly bool
	// Daemons lists the PIDs whose CPU time counts toward the target.
	Daemons []int

	backingDir string // the directory that the daemon reads from, if known
	isForebay  bool   // whether this is a Forebay FUSE mount
	once       bool   // measure this file system only once, because it is very slow
}

const (
	threads    = 8
	smallBytes = 100 << 10
	pieceBytes = 4 << 10 // size of a random read
)

// largeBytes is the size of the large file. Tests reduce it.
var largeBytes = 1 << 30

// Run measures all targets. It needs permission to mount FUSE file systems, and disk space for
// three copies of the data set. After an error the recorded rows must be discarded.
func Run(ctx context.Context, cfg Config) error {
	// Raise GOMAXPROCS so that all threads can be in system calls at the same time.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(runtime.NumCPU() + threads))
	dir, err := os.MkdirTemp("", "forebay-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b := &bench{cfg: cfg, under: filepath.Join(dir, "under")}
	if err := cfg.Rec.Uncounted("write the data set", func() error { return b.writeDataSet(b.under) }); err != nil {
		return err
	}
	b.c, err = testcluster.Start(testcluster.Config{
		Binary: cfg.Binary, Dir: dir, Masters: cfg.Masters, Workers: 1,
		Capacity: fmt.Sprint(cfg.capacityBytes()), RootURI: b.under,
	})
	if err != nil {
		return err
	}
	defer b.c.Close()
	ready, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := b.c.Ready(ready); err != nil {
		return err
	}
	if b.client, err = b.c.Client(nil); err != nil {
		return err
	}
	defer b.client.Close()
	cfg.Rec.Note("%d masters, %d small files, %d files per metadata benchmark, %d threads",
		cfg.Masters, cfg.Files, cfg.MetadataFiles, threads)
	cfg.Rec.Note("dataset: mounted with %s", strings.Join(dataset.flags, " "))
	if err := cfg.Rec.Uncounted("load the worker", func() error { return b.load(ctx) }); err != nil {
		return err
	}
	others := cfg.others()
	if err := b.rounds(ctx, cfg.wanted(slices.Concat(forebayServers, others))); err != nil {
		return err
	}
	return b.onNewMounts(ctx, others)
}

// capacityBytes returns the worker's cache capacity: three times the size of the data set. Nothing
// is then evicted, and the large file qualifies for FUSE passthrough, which may pin at most half of
// a cache tier.
func (cfg Config) capacityBytes() int64 {
	return 3 * (int64(largeBytes) + int64(cfg.Files)*cfg.fileBytes())
}

func (cfg Config) fileBytes() int64 { return cmp.Or(int64(cfg.KiB)<<10, smallBytes) }

// native returns the baseline for the FUSE mounts: the under store's own directory, which holds the
// same files on the same disk but involves no daemon.
func (b *bench) native() Target { return Target{Name: "native", Dir: b.under} }

// rounds runs the measurements of small files, large files, stats and metadata operations. It
// alternates between the file systems under test, so that changes in machine speed affect all of
// them.
func (b *bench) rounds(ctx context.Context, servers []server) error {
	permanent := []Target{b.native()}
	for _, peer := range b.cfg.Peers {
		if err := b.writeDataSet(peer.Dir); err != nil {
			return fmt.Errorf("peer %s: %w", peer.Name, err)
		}
		if len(peer.Daemons) == 0 {
			b.cfg.Rec.Note("%s: the CPU time of its daemons is missing: list them with --peer-pid", peer.Name)
		}
		permanent = append(permanent, peer)
	}
	if b.cfg.has(Small) {
		if err := b.smallRuns(ctx, permanent, servers); err != nil {
			return err
		}
	}
	targets := permanent
	for _, s := range servers {
		t, end, err := b.mount(ctx, s)
		if err != nil {
			return err
		}
		defer end()
		targets = append(targets, t)
	}
	for run := range b.cfg.Runs + 1 {
		for _, t := range targets {
			if t.once && run != 1 {
				continue
			}
			if err := b.round(ctx, t, run); err != nil {
				return fmt.Errorf("%s: %w", t.Name, err)
			}
		}
	}
	return nil
}

// onNewMounts runs the measurements that need a new FUSE mount each time. It must run last, because
// the cold reads empty the worker's cache.
func (b *bench) onNewMounts(ctx context.Context, others []server) error {
	servers := b.cfg.wanted(append([]server{general}, others...))
	for _, p := range []struct {
		part Part
		do   func(context.Context, []server) error
	}{{Statuses, b.uncachedRuns}, {Cold, b.coldRun}, {Writes, b.writes}, {Listing, b.listings}} {
		if !b.cfg.has(p.part) {
			continue
		}
		if err := p.do(ctx, servers); err != nil {
			return err
		}
	}
	return nil
}

// bench holds the cluster and the contents of the data set.
type bench struct {
	cfg    Config
	c      *testcluster.Cluster
	client *client.Client
	mounts int // number of FUSE mounts so far
	under  string
	small  []byte
	large  []byte
}

// writeDataSet writes the data set below dir, unless it already exists. The contents are
// pseudo-random with a fixed seed.
func (b *bench) writeDataSet(dir string) error {
	if b.large == nil {
		rng := rand.NewChaCha8([32]byte{2})
		b.small, b.large = make([]byte, b.cfg.fileBytes()), make([]byte, largeBytes)
		_, _ = rng.Read(b.small) // cannot fail
		_, _ = rng.Read(b.large)
	}
	if _, err := os.Stat(filepath.Join(dir, "small", name(b.cfg.Files-1))); err == nil {
		return nil
	}
	if err := os.MkdirAll(filepath.Join(dir, "small"), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "large"), b.large, 0o644); err != nil {
		return err
	}
	for i := range b.cfg.Files {
		if err := os.WriteFile(filepath.Join(dir, "small", name(i)), b.small, 0o644); err != nil {
			return err
		}
	}
	return syncAll(dir)
}

func name(i int) string { return fmt.Sprintf("%06d.jpg", i) }

// round runs the large-file, stat and metadata measurements once on one file system.
func (b *bench) round(ctx context.Context, t Target, run int) error {
	small, large := filepath.Join(t.Dir, "small"), filepath.Join(t.Dir, "large")
	steps := []struct {
		part Part
		name string
		work work
	}{
		{Large, "read 1 GiB, evicted", func() (int64, int64, error) { return b.readLarge(large) }},
		{Large, "read 1 GiB, warm", func() (int64, int64, error) { return b.readLarge(large) }},
		{Large, "read 4 KiB at random, warm", func() (int64, int64, error) { return b.readRandom(large) }},
		{Statuses, "stat", func() (int64, int64, error) { return b.stat(small) }},
		{Statuses, "list with attributes", func() (int64, int64, error) { return b.list(small) }},
	}
	if err := dropPages(large); err != nil {
		return err
	}
	for _, s := range steps {
		if err := ctx.Err(); err != nil {
			return err
		}
		if !b.cfg.has(s.part) {
			continue
		}
		if err := b.measure(t, s.name, run, s.work); err != nil {
			return err
		}
	}
	if t.Dir != b.under { // Otherwise the page cache would hold one copy of the large file per FUSE mount.
		if err := dropPages(large); err != nil {
			return err
		}
	}
	if t.ReadOnly || !b.cfg.has(Names) {
		return nil
	}
	if err := b.metadata(ctx, t, run, 1, ""); err != nil {
		return err
	}
	if err := b.metadata(ctx, t, run, threads, perThreadDirs); err != nil {
		return err
	}
	return b.metadata(ctx, t, run, threads, withoutPause)
}

// work performs one run of a measurement.
type work func() (ops, size int64, err error)

// measure runs do and records it, unless run is 0, the warm-up. Calls may nest, in which case the
// outer row includes the inner one.
func (b *bench) measure(t Target, name string, run int, do work) error {
	name = strings.Replace(name, "100 KiB", fmt.Sprintf("%d KiB", b.cfg.fileBytes()>>10), 1) + ", " + t.Name
	if run == 0 {
		return b.cfg.Rec.Uncounted(name, func() error { _, _, err := do(); return dfs.Wrap(err, "warm up", name) })
	}
	before, err := t.cpu()
	if err != nil {
		return err
	}
	defer b.noteReclaim(name, run, reclaimed())
	row, own, start := record.Row{Name: name, Run: run}, testcluster.OwnCPU(), time.Now()
	if row.Ops, row.Bytes, err = do(); err != nil {
		return fmt.Errorf("%s: %w", row.Name, err)
	}
	row.Wall, row.ClientCPU = time.Since(start), testcluster.OwnCPU()-own
	after, err := t.cpu()
	if row.ServerCPU = after - before; err == nil {
		b.cfg.Rec.Add(row)
	}
	return err
}

// stat stats every small file by name. It does not list the directory, which would prefetch the
// attributes.
func (b *bench) stat(dir string) (ops, size int64, err error) {
	return b.each(dir, func(path string) error { _, err := os.Stat(path); return err })
}

// each calls fn on every small file, on several goroutines.
func (b *bench) each(dir string, fn func(path string) error) (ops, size int64, err error) {
	var next atomic.Int64
	var wg sync.WaitGroup
	errs := make([]error, threads)
	for t := range threads {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(b.cfg.Files) && errs[t] == nil; i = next.Add(1) - 1 {
				errs[t] = fn(filepath.Join(dir, name(int(i))))
			}
		})
	}
	wg.Wait()
	return int64(b.cfg.Files), 0, errors.Join(errs...)
}

// buffers holds read buffers. Allocating one per file would cost more than some of the reads.
var buffers = sync.Pool{New: func() any { buf := make([]byte, 1<<20); return &buf }}

// verifyFile reads a file in 1 MiB pieces and compares it with want. It uses raw system calls,
// because os.Open registers FUSE files with Go's poller but does not register disk files, which
// would bias the comparison.
func verifyFile(path string, want []byte) error {
	fd, err := call(unix.SYS_OPENAT, path, "", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer func() { _, _, _ = unix.RawSyscall(unix.SYS_CLOSE, fd, 0, 0) }()
	buf := buffers.Get().(*[]byte)
	defer buffers.Put(buf)
	for at := 0; ; {
		n, err := read(fd, *buf)
		if errors.Is(err, io.EOF) && at == len(want) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%s: %d bytes of %d: %w", path, at, len(want), err)
		}
		if at+n > len(want) || !bytes.Equal((*buf)[:n], want[at:at+n]) {
			return fmt.Errorf("%s differs from the original after byte %d", path, at)
		}
		at += n
	}
}

func (b *bench) readLarge(path string) (ops, size int64, err error) {
	return 1, int64(len(b.large)), verifyFile(path, b.large)
}

// readRandom reads and verifies pieces at fixed pseudo-random offsets, for at most one second.
func (b *bench) readRandom(path string) (ops, size int64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, 0, err
	}
	defer f.Close()
	r, buf := rand.New(rand.NewPCG(5, 6)), make([]byte, pieceBytes)
	reads := int64(len(b.large) / pieceBytes / 8)
	for start := time.Now(); ops < reads && (ops%256 != 0 || time.Since(start) < time.Second); ops++ {
		at := r.Int64N(int64(len(b.large) - pieceBytes))
		if _, err := f.ReadAt(buf, at); err != nil || !bytes.Equal(buf, b.large[at:at+pieceBytes]) {
			return 0, 0, fmt.Errorf("%s differs from the original at %d: %w", path, at, err)
		}
	}
	return ops, ops * pieceBytes, nil
}

// list reads a directory with the attributes of each file, as `ls -l` does.
func (b *bench) list(dir string) (ops, size int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			_, err = d.Info()
			ops++
		}
		return err
	})
	if err == nil && ops != int64(b.cfg.Files) {
		err = fmt.Errorf("%s has %d files, want %d", dir, ops, b.cfg.Files)
	}
	return ops, 0, err
}
