// Package jobs benchmarks the job service. Load compares a load job from a real S3 server with
// `rclone copy` from the same server to the local disk. Schedule stresses the scheduler alone with
// very many tasks and jobs.
//
// In Load, the cluster's cache and rclone's destination both start empty, and both copies are
// verified byte by byte. The cluster's copy is read with the S3 server stopped, so the data must
// come from the cache.
package jobs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/s3"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

// LoadConfig configures Load. Runs and Workers must be at least 1.
type LoadConfig struct {
	Binary    string // path of forebay
	VersityGW string // path of the S3 server
	Rclone    string // path of rclone; if empty, only the cluster is measured
	Runs      int
	Workers   int
	Sets      []Set
	Cold      bool // drop the page cache before each run; needs root
	Rec       *record.Recorder
}

// Set is a group of equally sized files, loaded by one job. Sizes are not mixed, so that per-file
// and per-byte costs can be told apart.
type Set struct {
	Name  string // directory name
	Files int
	Bytes int64 // size of each file
}

const (
	bucket       = "data"
	filesPerDir  = 1000
	threads      = 16 // for filling the bucket and verifying files
	transfers    = 32 // rclone's concurrency; the fastest of 4, 8, 16, 32 and 64 on the test machine
	pollInterval = 50 * time.Millisecond
	readyTimeout = 30 * time.Second

	// Files of at least this size are removed right after each run. See discard.
	discardedBytes = 1 << 20
)

// Load runs the comparison. After an error the recorded rows must be discarded.
func Load(ctx context.Context, cfg LoadConfig) error {
	dir, err := os.MkdirTemp("", "forebay-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b := &loadBench{cfg: cfg, dir: dir, data: newContent()}
	if err := b.fill(ctx); err != nil {
		return fmt.Errorf("fill the bucket: %w", err)
	}
	sides := []func(context.Context, int) error{b.byForebay, b.byRclone}
	if cfg.Rclone == "" {
		cfg.Rec.Note("rclone was not found, so only the cluster was measured; `make rclone` installs it")
		sides = sides[:1]
	}
	for run := range cfg.Runs {
		for _, side := range sides {
			if err := side(ctx, run+1); err != nil {
				return err
			}
		}
		slices.Reverse(sides) // alternate whether Forebay or rclone goes first
	}
	cfg.Rec.Note("server CPU covers all masters and workers; client CPU is rclone's, or that of this process while " +
		"it waits for the job; the S3 server is in neither")
	return nil
}

// loadBench is the state of one comparison between Forebay and rclone. dir holds the bucket and the
// output of all runs. The S3 server is restarted for each run, so that neither tool benefits from a
// server that the other has warmed up.
type loadBench struct {
	cfg  LoadConfig
	dir  string
	data *content
}

// serve starts the S3 server on the existing data.
func (b *loadBench) serve() (*s3server.Server, func(), error) {
	return s3server.Run(b.cfg.VersityGW, b.dir, s3server.KeepAlive)
}

// name returns the key of file i in the bucket.
func (s Set) name(i int) string { return fmt.Sprintf("%s/%04d/%07d", s.Name, i/filesPerDir, i) }

// fill uploads all files through the S3 server, so that they get its object metadata.
func (b *loadBench) fill(ctx context.Context) error {
	server, stop, err := b.serve()
	if err != nil {
		return err
	}
	defer stop()
	if err := os.Mkdir(filepath.Join(server.Dir, bucket), 0o755); err != nil {
		return err
	}
	options, err := s3.ParseOptions(server.Options())
	if err != nil {
		return err
	}
	store, err := s3.Open(ctx, host.NewReal(), bucket, "", options)
	if err != nil {
		return err
	}
	defer store.Close()
	return b.each(func(s Set, i int) error {
		w, err := store.Create(ctx, s.name(i), ufs.CreateOptions{Mode: 0o644})
		if err != nil {
			return err
		}
		defer w.Abort()
		if _, err := io.Copy(w, b.data.reader(s, i)); err != nil {
			return err
		}
		_, err = w.Commit(ctx)
		return err
	})
}

// each calls fn concurrently for every file of every set, and stops at the first error.
func (b *loadBench) each(fn func(s Set, i int) error) error {
	for _, s := range b.cfg.Sets {
		if err := each(s.Files, func(i int) error { return fn(s, i) }); err != nil {
			return err
		}
	}
	return nil
}

// byForebay loads each set into a new cluster, and verifies the files with the S3 server stopped.
// Only the jobs are timed. Metadata sync is disabled, so only the job lists the bucket.
func (b *loadBench) byForebay(ctx context.Context, run int) error {
	server, stop, err := b.serve()
	if err != nil {
		return err
	}
	defer stop()
	dir := filepath.Join(b.dir, fmt.Sprintf("cluster%d", run))
	defer discard(dir)
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	c, err := testcluster.Start(testcluster.Config{
		Binary: b.cfg.Binary, Dir: dir, Masters: 1, Workers: b.cfg.Workers,
		Capacity: strconv.FormatInt(b.capacity(), 10),
	})
	if err != nil {
		return err
	}
	defer c.Close()
	ready, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if err := c.Ready(ready); err != nil {
		return err
	}
	cl, err := c.Client(nil)
	if err != nil {
		return err
	}
	defer cl.Close()
	if err := admin.For(cl).Mount(ctx, admin.Mount{
		Path: "/" + bucket, URI: "s3://" + bucket, Options: server.Options(), SyncInterval: -1,
	}); err != nil {
		return err
	}
	for _, s := range b.cfg.Sets {
		if err := b.resetCaches(server, s); err != nil {
			return err
		}
		row := s.row("forebay", run)
		stored, used, own, start := testcluster.ProcessCPU(server.PID), c.CPU(""), testcluster.OwnCPU(), time.Now()
		if err := b.load(ctx, cl, s); err != nil {
			return err
		}
		row.Wall, row.ServerCPU, row.ClientCPU = time.Since(start), c.CPU("")-used, testcluster.OwnCPU()-own
		b.cfg.Rec.Add(row)
		b.noteServer(row, testcluster.ProcessCPU(server.PID)-stored)
	}
	stop()
	return b.each(func(s Set, i int) error {
		f, err := cl.Open(ctx, "/"+bucket+"/"+s.name(i))
		if err != nil {
			return err
		}
		return errors.Join(b.data.verify(s, i, f), f.Close())
	})
}

// resetCaches gives each run the same starting state. It syncs earlier writes and drops large
// source files from the page cache. Otherwise the previous run would determine how much of them is
// still cached.
func (b *loadBench) resetCaches(server *s3server.Server, s Set) error {
	syscall.Sync()
	if b.cfg.Cold {
		return os.WriteFile("/proc/sys/vm/drop_caches", []byte("3"), 0)
	}
	for i := 0; i < s.Files && s.Bytes >= discardedBytes; i++ {
		if f, err := os.Open(filepath.Join(server.Dir, bucket, s.name(i))); err == nil {
			// Errors are ignored. If a file is missing, the measurement itself fails.
			_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
			_ = f.Close()
		}
	}
	return nil
}

// discard removes the large files below dir. Small files stay until the end, because ext4 skips
// recently deleted inodes when allocating, which would slow down the next run.
func discard(dir string) {
	// Errors are ignored, because Load removes the whole directory at the end.
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil
		}
		if info, err := d.Info(); err == nil && info.Size() >= discardedBytes {
			_ = os.Remove(path)
		}
		return nil
	})
}

// capacity returns a tier size with which one worker could hold all files.
func (b *loadBench) capacity() int64 {
	capacity := int64(1 << 30)
	for _, s := range b.cfg.Sets {
		capacity += int64(s.Files) * (s.Bytes + 64<<10)
	}
	return capacity
}

// load submits a load job for one set and polls until it finishes, which limits the timing's
// precision to pollInterval. It verifies that the job counted every file and byte.
func (b *loadBench) load(ctx context.Context, cl *client.Client, s Set) error {
	j, err := admin.For(cl).SubmitJob(ctx, &proto.JobSpec{Kind: job.Load, Paths: []string{"/" + bucket + "/" + s.Name}})
	for err == nil && j.Finished == 0 {
		time.Sleep(pollInterval)
		if err = ctx.Err(); err == nil {
			j, err = admin.For(cl).Job(ctx, j.Id)
		}
	}
	if err != nil {
		return err
	}
	if j.State != proto.JobState_JOB_DONE || j.Counts.Done != int64(s.Files) ||
		j.Counts.Bytes != int64(s.Files)*s.Bytes {
		return fmt.Errorf("the load of %s ended as %v with %d files of %d, %d bytes: %s %s",
			s.Name, j.State, j.Counts.Done, s.Files, j.Counts.Bytes,
			j.Reason, strings.Join(j.Problems, "; "))
	}
	return nil
}

// byRclone copies each set to the local disk and verifies it. rclone is configured only through the
// environment, so that a user's configuration file has no effect. The time includes starting the
// process.
func (b *loadBench) byRclone(ctx context.Context, run int) error {
	server, stop, err := b.serve()
	if err != nil {
		return err
	}
	defer stop()
	to := filepath.Join(b.dir, fmt.Sprintf("rclone%d", run))
	defer discard(to)
	for _, s := range b.cfg.Sets {
		if err := b.resetCaches(server, s); err != nil {
			return err
		}
		row := s.row("rclone", run)
		cmd := exec.CommandContext(ctx, b.cfg.Rclone, "copy", "--config", "/dev/null", "--transfers",
			strconv.Itoa(transfers), "--checkers", strconv.Itoa(transfers),
			"bench:"+bucket+"/"+s.Name, filepath.Join(to, s.Name))
		cmd.Env = append(os.Environ(), "RCLONE_CONFIG_BENCH_TYPE=s3", "RCLONE_CONFIG_BENCH_PROVIDER=Other",
			"RCLONE_CONFIG_BENCH_ENDPOINT=http://"+server.Address,
			"RCLONE_CONFIG_BENCH_ACCESS_KEY_ID="+s3server.AccessKey,
			"RCLONE_CONFIG_BENCH_SECRET_ACCESS_KEY="+s3server.SecretKey)
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		stored, start := testcluster.ProcessCPU(server.PID), time.Now()
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("rclone copy: %w: %s", err, out)
		}
		row.Wall, row.ClientCPU = time.Since(start), cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime()
		b.cfg.Rec.Add(row)
		b.noteServer(row, testcluster.ProcessCPU(server.PID)-stored)
	}
	return b.each(func(s Set, i int) error {
		f, err := os.Open(filepath.Join(to, s.name(i)))
		if err != nil {
			return err
		}
		return errors.Join(b.data.verify(s, i, f), f.Close())
	})
}

// row returns the row for one run, without its timings.
func (s Set) row(side string, run int) record.Row {
	return record.Row{
		Name: fmt.Sprintf("%d files of %s, %s", s.Files, size(s.Bytes), side), Run: run, Ops: int64(s.Files),
		Bytes: int64(s.Files) * s.Bytes,
	}
}

// noteServer notes the S3 server's CPU time, and how long it takes to sync the dirty data that the
// run left behind. Neither is part of the row.
func (b *loadBench) noteServer(row record.Row, cpu time.Duration) {
	start := time.Now()
	syscall.Sync()
	b.cfg.Rec.Note("S3 server during %s, run %d: %.1f CPU-s; the run took %.1f s, and a sync after it %.1f s",
		row.Name, row.Run, cpu.Seconds(), row.Wall.Seconds(), time.Since(start).Seconds())
}

func size(n int64) string {
	if n >= 1<<20 {
		return fmt.Sprintf("%d MiB", n>>20)
	}
	return fmt.Sprintf("%d KiB", n>>10)
}
