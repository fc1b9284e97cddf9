// Package fuse measures file systems by what programs do to them: read a data set of small files again and again, read large ones, and
// make, rename and remove names. It compares the mount of a real cluster, in both profiles, with the local disk below it, go-fuse's loopback, rclone, and any
// other mounted folder that holds the same files.
//
// The figure to look at is CPU time for each operation, summed over this process and the target's daemons: rates on a shared machine
// are noise, and a server that works elsewhere is not free. Bytes are compared with the originals on the way.
//
// # Who has the bytes
//
//   - warm: the kernel, if the daemon lets it keep pages from one open to the next.
//   - evicted: the kernel has dropped the mount's pages. Those of the files behind it stay, the worker's or the served folder's, so
//     that the local disk alone really goes to the disk. With passthrough a mount has no pages of its own to drop.
//   - first epoch: the worker; the mount is new. For the local disk, the disk.
//   - cold: the under store's disk, and nobody else.
//
// Some machines take pages back that were not used for a minute, however much memory is free. A note tells of the runs that met this.
//
// # What the figures include
//
// Masters and the worker use some CPU time while idle, for heartbeats and the scrub. It is in all rows of our mounts, and weighs most
// in those that wait: "until persisted" of a few names is mostly the pause for which the master leaves a new file alone.
// Renames and removals are of files that the under store has by then, which is the dear case; but for the rows "without a pause".
// Work that the kernel does in threads of its own, such as writing back, is in no row of any target.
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

// Config says how much to measure, and where.
type Config struct {
	Binary   string
	Runs     int      // at least 1, after one to warm up
	Files    int      // small ones
	KiB      int      // of each; 0: 100
	Only     []Part   // that are measured; empty: all
	Without  []string // of Daemons, those that are left out
	Masters  int      // 3 for a replicated journal
	Names    int      // files of each storm
	Entries  int      // of the huge directory; 0: none
	Loopback []string // the command that calls Loopback with two more arguments; nil: not measured
	Rclone   string   // its program; empty: not measured
	Peers    []Target
	Rec      *record.Recorder
}

// Part is some measurements that can be had without the others.
type Part string

// The parts.
const (
	Small    Part = "small"    // reads of the small files: evicted, warm, and a first epoch
	Large    Part = "large"    // reads of the large file
	Statuses Part = "statuses" // stat, also uncached, and a listing with attributes
	Names    Part = "names"    // storms of creates, renames and removals
	Cold     Part = "cold"     // reads of what the under store alone has
	Writes   Part = "writes"
	Listing  Part = "listing" // of the huge directory
)

// Parts has all of them.
var Parts = []Part{Small, Large, Statuses, Names, Cold, Writes, Listing}

func (cfg Config) has(p Part) bool { return len(cfg.Only) == 0 || slices.Contains(cfg.Only, p) }

// Target is a file system to measure: a folder in which others and this process may make files.
type Target struct {
	Name string
	Dir  string
	// ReadOnly leaves out what changes files.
	ReadOnly bool
	// Daemons are the processes whose CPU time counts for it.
	Daemons []int

	behind string // the folder that its daemon reads from; "": none, or not known
	ours   bool   // a mount of the cluster
	once   bool   // measured in run 1 alone: it would take longer than all others together
}

const (
	threads    = 8
	smallBytes = 100 << 10
	pieceBytes = 4 << 10 // of a random read
)

// largeBytes is the size of the large file; tests read a smaller one.
var largeBytes = 1 << 30

// Run measures all targets beside each other. It needs a machine that lets it mount, and room for three times the files. An error ends it;
// the rows recorded by then are not to be used.
func Run(ctx context.Context, cfg Config) error {
	// Go lets no more threads make calls than there are cores, until it notices that they wait: there would be two and not eight.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(runtime.NumCPU() + threads))
	dir, err := os.MkdirTemp("", "forebay-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b := &bench{cfg: cfg, under: filepath.Join(dir, "under")}
	if err := cfg.Rec.Uncounted("write the data set", func() error { return b.originals(b.under) }); err != nil {
		return err
	}
	b.c, err = testcluster.Start(testcluster.Config{Binary: cfg.Binary, Dir: dir, Masters: cfg.Masters, Workers: 1, Capacity: fmt.Sprint(cfg.capacityBytes()), RootURI: b.under})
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
	cfg.Rec.Note("%d masters, %d small files, %d names in a storm, %d threads", cfg.Masters, cfg.Files, cfg.Names, threads)
	cfg.Rec.Note("dataset: mounted with %s", strings.Join(dataset.flags, " "))
	if err := cfg.Rec.Uncounted("load the worker", func() error { return b.load(ctx) }); err != nil {
		return err
	}
	others := cfg.others()
	if err := b.rounds(ctx, cfg.wanted(slices.Concat(ours, others))); err != nil {
		return err
	}
	return b.onNewMounts(ctx, others)
}

// capacityBytes is so much that nothing is evicted, and that the large file may be lent to the kernel, which half of a tier may.
func (cfg Config) capacityBytes() int64 {
	return 3 * (int64(largeBytes) + int64(cfg.Files)*cfg.fileBytes())
}

func (cfg Config) fileBytes() int64 { return cmp.Or(int64(cfg.KiB)<<10, smallBytes) }

// native is the under store's own folder: the same disk and files, without a daemon.
func (b *bench) native() Target { return Target{Name: "native", Dir: b.under} }

// rounds has the targets take turns, so that a change of the machine's speed meets all of them.
func (b *bench) rounds(ctx context.Context, servers []server) error {
	standing := []Target{b.native()}
	for _, peer := range b.cfg.Peers {
		if err := b.originals(peer.Dir); err != nil {
			return fmt.Errorf("peer %s: %w", peer.Name, err)
		}
		if len(peer.Daemons) == 0 {
			b.cfg.Rec.Note("%s: the CPU time of its daemons is missing: name them with --peer-pid", peer.Name)
		}
		standing = append(standing, peer)
	}
	if b.cfg.has(Small) {
		if err := b.smallRuns(ctx, standing, servers); err != nil {
			return err
		}
	}
	targets := standing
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

// onNewMounts comes last, since it empties the worker. There is nothing to warm up for it.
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

// bench is the cluster and the bytes that every target holds.
type bench struct {
	cfg    Config
	c      *testcluster.Cluster
	client *client.Client
	mounts int // so far
	under  string
	small  []byte
	large  []byte
}

// originals writes the data set below dir, unless it is there. All targets hold the same bytes, which are the same on every machine.
func (b *bench) originals(dir string) error {
	if b.large == nil {
		rng := rand.NewChaCha8([32]byte{2})
		b.small, b.large = make([]byte, b.cfg.fileBytes()), make([]byte, largeBytes)
		_, _ = rng.Read(b.small) // it cannot fail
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

// round does all but the reads of small files once to one target. What is evicted was read before, so that the worker holds it and the kernel does not.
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
	if err := forget(large); err != nil {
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
	if t.Dir != b.under { // or the kernel would hold the data set once for each target
		if err := forget(large); err != nil {
			return err
		}
	}
	if t.ReadOnly || !b.cfg.has(Names) {
		return nil
	}
	if err := b.names(ctx, t, run, 1, ""); err != nil {
		return err
	}
	if err := b.names(ctx, t, run, threads, apart); err != nil {
		return err
	}
	return b.names(ctx, t, run, threads, atOnce)
}

// work is one run of a measurement.
type work func() (ops, size int64, err error)

// measure records one run, unless it is the warm-up (run 0).
// Calls may nest: the outer row then includes the inner one.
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
	row, own, begin := record.Row{Name: name, Run: run}, testcluster.OwnCPU(), time.Now()
	if row.Ops, row.Bytes, err = do(); err != nil {
		return fmt.Errorf("%s: %w", row.Name, err)
	}
	row.Wall, row.ClientCPU = time.Since(begin), testcluster.OwnCPU()-own
	after, err := t.cpu()
	if row.ServerCPU = after - before; err == nil {
		b.cfg.Rec.Add(row)
	}
	return err
}

// stat asks by name, without a listing, which would bring the attributes along.
func (b *bench) stat(dir string) (ops, size int64, err error) {
	return b.each(dir, func(path string) error { _, err := os.Stat(path); return err })
}

// each does one thing to every small file, by several threads.
func (b *bench) each(dir string, one func(path string) error) (ops, size int64, err error) {
	var next atomic.Int64
	var wg sync.WaitGroup
	errs := make([]error, threads)
	for t := range threads {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(b.cfg.Files) && errs[t] == nil; i = next.Add(1) - 1 {
				errs[t] = one(filepath.Join(dir, name(int(i))))
			}
		})
	}
	wg.Wait()
	return int64(b.cfg.Files), 0, errors.Join(errs...)
}

// rooms are buffers that reads go into: to make one for each file would cost more than some of the reads.
var rooms = sync.Pool{New: func() any { room := make([]byte, 1<<20); return &room }}

// same reads all of a file, in pieces of a megabyte, and compares it. It makes the calls that a C program would: os.Open has a mount's files polled, and not the disk's.
func same(path string, want []byte) error {
	fd, err := call(unix.SYS_OPENAT, path, "", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.RawSyscall(unix.SYS_CLOSE, fd, 0, 0)
	room := rooms.Get().(*[]byte)
	defer rooms.Put(room)
	for at := 0; ; {
		n, err := read(fd, *room)
		if errors.Is(err, io.EOF) && at == len(want) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%s: %d bytes of %d: %w", path, at, len(want), err)
		}
		if at+n > len(want) || !bytes.Equal((*room)[:n], want[at:at+n]) {
			return fmt.Errorf("%s differs from the original behind byte %d", path, at)
		}
		at += n
	}
}

func (b *bench) readLarge(path string) (ops, size int64, err error) {
	return 1, int64(len(b.large)), same(path, b.large)
}

// readRandom reads pieces at places that are the same in every run, for a second at most.
func (b *bench) readRandom(path string) (ops, size int64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, 0, err
	}
	defer f.Close()
	r, room := rand.New(rand.NewPCG(5, 6)), make([]byte, pieceBytes)
	reads := int64(len(b.large) / pieceBytes / 8)
	for begin := time.Now(); ops < reads && (ops%256 != 0 || time.Since(begin) < time.Second); ops++ {
		at := r.Int64N(int64(len(b.large) - pieceBytes))
		if _, err := f.ReadAt(room, at); err != nil || !bytes.Equal(room, b.large[at:at+pieceBytes]) {
			return 0, 0, fmt.Errorf("%s differs from the original at %d: %w", path, at, err)
		}
	}
	return ops, ops * pieceBytes, nil
}

// list reads the directory with what stat would tell of each file, as `ls -l` does.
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
