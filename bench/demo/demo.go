// Package demo demonstrates Forebay on real processes, and fails if any of its checks does.
//
// It reads a directory of real files natively to get their checksums, and mounts the directory as a
// read-only under store. It lists the files and reads them cold and then warm, verifying names,
// sizes and contents, and that warm reads come from the cache. Finally it kills the leader during
// writes, and verifies that a new leader takes over and no acknowledged write is lost.
//
// The timings come from a single run. Use packages metadata and data for benchmarks.
package demo

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/testcluster"
)

// Config configures the demo. The scan of Source stops at the first file that exceeds a limit.
// MaxBytes must fit in the workers' caches (3 x 2 GiB), or the warm read fails its check.
type Config struct {
	Binary   string
	Source   string // directory of files to read; empty means GOROOT
	MaxFiles int    // limit on the files that are read
	MaxBytes int64
	Out      io.Writer
}

// Report holds the results of a successful demo. Native, Cold and Warm are the times to read and
// hash all files with the same number of readers.
type Report struct {
	Files          int           `json:"files"`
	Bytes          int64         `json:"bytes"`
	List           time.Duration `json:"listNs"`
	Native         time.Duration `json:"nativeNs"`
	Cold           time.Duration `json:"coldNs"`
	Warm           time.Duration `json:"warmNs"`
	Acknowledged   int           `json:"acknowledged"`
	FailoverGap    time.Duration `json:"failoverGapNs"`
	LeaderBefore   string        `json:"leaderBefore"`
	LeaderAfter    string        `json:"leaderAfter"`
	CachedFraction float64       `json:"cachedFraction"`
}

// readers is the concurrency of both native reads and reads through Forebay.
const readers = 8

// file is one source file. readNative sets its checksum.
type file struct {
	rel      string
	size     int64
	checksum [sha256.Size]byte
}

// Run runs the demo and returns an error at the first failed check. It does not modify the source
// directory, and always stops its processes and removes their data before returning.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	dir, err := os.MkdirTemp("", "forebay-demo-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	d := &demo{cfg: cfg, ctx: ctx, report: &Report{}}
	if err := d.scanSource(); err != nil {
		return nil, err
	}
	under := filepath.Join(dir, "under")
	if err := os.Mkdir(under, 0o755); err != nil {
		return nil, err
	}
	d.logf("starting 3 masters and 3 workers in %s", dir)
	d.c, err = testcluster.Start(testcluster.Config{
		Binary: cfg.Binary, Dir: dir, Masters: 3, Workers: 3, Capacity: "2GiB", RootURI: under,
	})
	if err != nil {
		return nil, err
	}
	defer d.c.Close()
	if err := d.steps(); err != nil {
		return nil, err
	}
	d.table()
	return d.report, d.c.Close()
}

// demo is the state of one run.
type demo struct {
	cfg    Config
	ctx    context.Context
	c      *testcluster.Cluster
	client *client.Client
	files  []file
	report *Report
}

// logf prints a progress message.
func (d *demo) logf(format string, args ...any) {
	fmt.Fprintf(d.cfg.Out, "demo: "+format+"\n", args...)
}

// steps waits for the cluster and runs the steps in order, stopping at the first error. The
// client's timeout is longer than an election, so a leader failure causes only a pause.
func (d *demo) steps() error {
	ready, cancel := context.WithTimeout(d.ctx, 30*time.Second)
	defer cancel()
	if err := d.c.Ready(ready); err != nil {
		return err
	}
	var err error
	if d.client, err = d.c.Client(func(c *client.Config) { c.Timeout = 20 * time.Second }); err != nil {
		return err
	}
	defer d.client.Close()
	for _, step := range []func() error{d.readNative, d.mount, d.list, d.readCold, d.readWarm, d.failover} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// scanSource selects regular files in name order, up to the limits. An unreadable directory or a
// source without files is an error.
func (d *demo) scanSource() error {
	if d.cfg.Source == "" {
		out, err := exec.Command("go", "env", "GOROOT").Output()
		if err != nil {
			return fmt.Errorf("find GOROOT: %w; choose another directory with --source", err)
		}
		d.cfg.Source = strings.TrimSpace(string(out))
	}
	stop := errors.New("enough")
	err := filepath.WalkDir(d.cfg.Source, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		if len(d.files) >= d.cfg.MaxFiles || d.report.Bytes+info.Size() > d.cfg.MaxBytes {
			return stop
		}
		rel, err := filepath.Rel(d.cfg.Source, path)
		d.files = append(d.files, file{rel: rel, size: info.Size()})
		d.report.Bytes += info.Size()
		return err
	})
	d.report.Files = len(d.files)
	if err != nil && !errors.Is(err, stop) {
		return fmt.Errorf("scan %s: %w; choose another directory with --source", d.cfg.Source, err)
	}
	if len(d.files) == 0 {
		return fmt.Errorf("scan %s: no regular files; choose another directory with --source", d.cfg.Source)
	}
	d.logf("%d files, %.1f MB of %s", len(d.files), megabytes(d.report.Bytes), d.cfg.Source)
	return nil
}

// megabytes converts bytes to units of 10^6 bytes.
func megabytes(n int64) float64 { return float64(n) / 1e6 }

// readAll reads every file once with concurrent readers, passes each result to got, and returns the
// elapsed time. Each reader stops at its first error, and all errors are joined.
func (d *demo) readAll(
	open func(f *file) (io.ReadCloser, error), got func(f *file, checksum [sha256.Size]byte, n int64) error,
) (time.Duration, error) {
	start := time.Now()
	var next atomic.Int64
	var wg sync.WaitGroup
	errs := make([]error, readers)
	for r := range readers {
		wg.Go(func() {
			for {
				i := int(next.Add(1)) - 1
				if i >= len(d.files) || errs[r] != nil {
					return
				}
				errs[r] = readOne(&d.files[i], open, got)
			}
		})
	}
	wg.Wait()
	return time.Since(start), errors.Join(errs...)
}

// readOne reads one file and passes its checksum and length to got.
func readOne(
	f *file, open func(f *file) (io.ReadCloser, error), got func(f *file, checksum [sha256.Size]byte, n int64) error,
) error {
	r, err := open(f)
	if err != nil {
		return err
	}
	defer r.Close()
	h := sha256.New()
	n, err := io.Copy(h, r)
	if err != nil {
		return fmt.Errorf("read %s: %w", f.rel, err)
	}
	return got(f, [sha256.Size]byte(h.Sum(nil)), n)
}

// readNative reads the source files directly from the local disk and records their checksums and
// lengths. It reads them twice and times the second pass, which is served from the page cache. The
// files must not change afterwards.
func (d *demo) readNative() error {
	native := func(f *file) (io.ReadCloser, error) { return os.Open(filepath.Join(d.cfg.Source, f.rel)) }
	keep := func(f *file, checksum [sha256.Size]byte, n int64) error {
		f.checksum, f.size = checksum, n
		return nil
	}
	if _, err := d.readAll(native, keep); err != nil {
		return err
	}
	var err error
	d.report.Native, err = d.readAll(native, keep)
	return err
}

const mountPoint = dfs.Path("/data")

// mount adds the source as a read-only under-store mount, with metadata sync disabled.
func (d *demo) mount() error {
	return admin.For(d.client).Mount(d.ctx,
		admin.Mount{Path: mountPoint, URI: d.cfg.Source, ReadOnly: true, Shared: true, SyncInterval: -1})
}

// list walks the under-store mount and compares names and sizes with the source directory. It
// ignores files that scanSource left out because of MaxFiles or MaxBytes.
func (d *demo) list() error {
	start := time.Now()
	sizes := map[string]int64{}
	err := d.client.WalkDir(d.ctx, string(mountPoint), func(visited string, s *dfs.FileStatus, err error) error {
		p := dfs.Path(visited)
		if err == nil && !s.IsDir() {
			sizes[mountPoint.Relative(p)] = s.Length
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("list: %w", err)
	}
	d.report.List = time.Since(start)
	for _, f := range d.files {
		if size, ok := sizes[f.rel]; !ok || size != f.size {
			return fmt.Errorf("list: %s: listed with %d bytes (found: %v), the original has %d",
				f.rel, size, ok, f.size)
		}
	}
	d.logf("listed %d files in %.2f s; all names and sizes agree", len(sizes), d.report.List.Seconds())
	return nil
}

// read reads all files through Forebay and verifies their checksums.
func (d *demo) read() (time.Duration, error) {
	return d.readAll(func(f *file) (io.ReadCloser, error) {
		p, err := dfs.ParsePath(string(mountPoint) + "/" + filepath.ToSlash(f.rel))
		if err != nil {
			return nil, err
		}
		return d.client.Open(d.ctx, string(p))
	}, func(f *file, checksum [sha256.Size]byte, n int64) error {
		if checksum != f.checksum || n != f.size {
			return fmt.Errorf("%s: the bytes differ from the original (%d of %d bytes)", f.rel, n, f.size)
		}
		return nil
	})
}

// readCold reads the files for the first time. The source is in the page cache, so the difference
// from the native read is Forebay's cost of fetching and caching.
func (d *demo) readCold() (err error) {
	if d.report.Cold, err = d.read(); err == nil {
		d.logf("read cold in %.2f s; all checksums agree", d.report.Cold.Seconds())
	}
	return err
}

// readWarm reads the files again, and uses the client's statistics to verify that they came from
// the workers' cache.
func (d *demo) readWarm() (err error) {
	before := d.client.Stats()
	if d.report.Warm, err = d.read(); err != nil {
		return err
	}
	after := d.client.Stats()
	total := after.BytesRead - before.BytesRead
	cached := after.BytesFromCache - before.BytesFromCache
	d.report.CachedFraction = float64(cached) / float64(max(total, 1))
	d.logf("read warm in %.2f s; all checksums agree, %.1f%% of the bytes came from the workers' cache",
		d.report.Warm.Seconds(), 100*d.report.CachedFraction)
	if d.report.CachedFraction < 0.99 {
		return fmt.Errorf("warm read: only %.1f%% came from the cache", 100*d.report.CachedFraction)
	}
	return nil
}
