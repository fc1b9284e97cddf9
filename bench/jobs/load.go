// Package jobs measures the job service. Load compares a load of files from a real S3 server into the caches of a cluster with
// `rclone copy` of the same files from the same server to the local disk. Schedule gives the scheduler alone more tasks and jobs than a
// cluster should have.
//
// Both sides of Load begin with nothing: a cluster that has never seen the files, and an empty folder. What they have in the end is
// compared byte by byte with what was put into the bucket, the cluster's with the S3 server gone, so that nothing can come from there.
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
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/s3"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

// LoadConfig says what to load, and with what.
// Runs and Workers are at least 1.
type LoadConfig struct {
	Binary    string // forebay
	VersityGW string // the S3 server
	Rclone    string // empty: the cluster is measured alone, and the notes say so
	Runs      int
	Workers   int
	Sets      []Set
	Cold      bool // each run begins with the machine's caches dropped, which takes root
	Rec       *record.Recorder
}

// Set is some files of one size. Each is loaded by a job of its own.
// One size for all, since what small files cost is operations and what large ones cost is bytes: a mixture would show
// neither.
type Set struct {
	Name  string // of its folder
	Files int
	Bytes int64 // of each
}

const (
	bucket       = "data"
	filesOfDir   = 1000
	threads      = 16 // that fill the bucket and compare files
	transfers    = 32 // of rclone at a time: the fastest of 4, 8, 16, 32 and 64 here
	lookPause    = 50 * time.Millisecond
	readyTimeout = 30 * time.Second

	// From this size on the files of a run are removed as soon as it is over; see discard.
	discardedBytes = 1 << 20
)

// Load runs the comparison. An error ends it; the rows recorded by then are not to be used.
func Load(ctx context.Context, cfg LoadConfig) error {
	dir, err := os.MkdirTemp("", "forebay-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b := &loading{cfg: cfg, dir: dir, data: newContent()}
	if err := b.fill(ctx); err != nil {
		return fmt.Errorf("fill the bucket: %w", err)
	}
	sides := []func(context.Context, int) error{b.byForebay, b.byRclone}
	if cfg.Rclone == "" {
		cfg.Rec.Note("rclone was not found: there is nothing to compare with. `make rclone` installs it")
		sides = sides[:1]
	}
	for run := range cfg.Runs {
		for _, side := range sides {
			if err := side(ctx, run+1); err != nil {
				return err
			}
		}
		slices.Reverse(sides) // neither is always the one that finds the machine warm
	}
	cfg.Rec.Note("servers' CPU is that of all masters and workers, the client's that of rclone, or of this process, which only waits for the job; the S3 server's is in neither")
	return nil
}

// loading is one comparison.
// It has the bucket and the results of all runs below dir, which goes in the end. The S3 server is started anew for
// each run, so that neither side finds it warmed up by the other.
type loading struct {
	cfg  LoadConfig
	dir  string
	data *content
}

// serve starts the S3 server on the bucket that is there.
func (b *loading) serve() (*s3server.Server, func(), error) {
	return s3server.Run(b.cfg.VersityGW, b.dir, s3server.KeepAlive)
}

// name is the path of a set's file i, below the bucket.
func (s Set) name(i int) string { return fmt.Sprintf("%s/%04d/%07d", s.Name, i/filesOfDir, i) }

// fill puts all files into the bucket through the server, so that they have what it gives objects.
func (b *loading) fill(ctx context.Context) error {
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

// each does one thing with every file, several at a time. The first error ends it.
func (b *loading) each(one func(s Set, i int) error) error {
	for _, s := range b.cfg.Sets {
		if err := each(s.Files, func(i int) error { return one(s, i) }); err != nil {
			return err
		}
	}
	return nil
}

// byForebay loads each set into a new cluster, and compares what its workers have when the server is gone.
// Starting the cluster and the comparison are not in the figures. The mount never compares with the store by itself
// (SyncInterval), so that the listing is the job's alone.
func (b *loading) byForebay(ctx context.Context, run int) error {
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
	c, err := testcluster.Start(testcluster.Config{Binary: b.cfg.Binary, Dir: dir, Masters: 1, Workers: b.cfg.Workers, Capacity: strconv.FormatInt(b.room(), 10)})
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
	if err := cl.Mount(ctx, client.Mount{Path: "/" + bucket, URI: "s3://" + bucket, Options: server.Options(), SyncInterval: -1}); err != nil {
		return err
	}
	for _, s := range b.cfg.Sets {
		if err := b.level(server, s); err != nil {
			return err
		}
		row := s.row("forebay", run)
		stored, used, own, began := testcluster.ProcessCPU(server.PID), c.CPU(""), testcluster.OwnCPU(), time.Now()
		if err := b.load(ctx, cl, s); err != nil {
			return err
		}
		row.Wall, row.ServerCPU, row.ClientCPU = time.Since(began), c.CPU("")-used, testcluster.OwnCPU()-own
		b.cfg.Rec.Add(row)
		b.noteServer(row, testcluster.ProcessCPU(server.PID)-stored)
	}
	stop()
	return b.each(func(s Set, i int) error {
		f, err := cl.Open(ctx, dfs.Path("/"+bucket+"/"+s.name(i)))
		if err != nil {
			return err
		}
		return errors.Join(b.data.same(s, i, f), f.Close())
	})
}

// level gives each run the same beginning. Nobody pays for writing out what came before. Large files are on the server's disk alone: they do not fit
// into memory beside their copies, and how much of them is left there would depend on who ran last.
func (b *loading) level(server *s3server.Server, s Set) error {
	syscall.Sync()
	if b.cfg.Cold {
		return os.WriteFile("/proc/sys/vm/drop_caches", []byte("3"), 0)
	}
	for i := 0; i < s.Files && s.Bytes >= discardedBytes; i++ {
		if f, err := os.Open(filepath.Join(server.Dir, bucket, s.name(i))); err == nil { // else the run fails, and says why
			_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
			_ = f.Close()
		}
	}
	return nil
}

// discard frees the disk of large files. The small ones stay until the end: ext4 passes by inodes that were deleted in the last minutes, so
// that whoever comes next would pay for the files of the one before.
func discard(dir string) {
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error { // what stays goes in the end
		if err != nil || d.IsDir() {
			return nil
		}
		if info, err := d.Info(); err == nil && info.Size() >= discardedBytes {
			_ = os.Remove(path)
		}
		return nil
	})
}

// room is what one worker's tier needs, should it get all files: each takes whole pages.
func (b *loading) room() int64 {
	room := int64(1 << 30)
	for _, s := range b.cfg.Sets {
		room += int64(s.Files) * (s.Bytes + 64<<10)
	}
	return room
}

// load has one set loaded, and waits for it.
// It asks every 50 ms, which is the error of the time that is measured. A job that says that it is done must also have
// counted every file and byte: one that passed some over would be the fastest.
func (b *loading) load(ctx context.Context, cl *client.Client, s Set) error {
	j, err := cl.SubmitJob(ctx, &proto.JobSpec{Kind: job.Load, Paths: []string{"/" + bucket + "/" + s.Name}})
	for err == nil && j.Finished == 0 {
		time.Sleep(lookPause)
		if err = ctx.Err(); err == nil {
			j, err = cl.Job(ctx, j.Id)
		}
	}
	if err != nil {
		return err
	}
	if j.State != proto.JobState_JOB_DONE || j.Counts.Done != int64(s.Files) || j.Counts.Bytes != int64(s.Files)*s.Bytes {
		return fmt.Errorf("the load of %s ended as %v with %d files of %d, %d bytes: %s %s", s.Name, j.State, j.Counts.Done, s.Files, j.Counts.Bytes,
			j.Reason, strings.Join(j.Problems, "; "))
	}
	return nil
}

// byRclone copies each set to the local disk, and compares it.
// Its configuration comes by the environment alone: one of the user's would change what is measured. The time has the
// start of its process in it, which is small beside a copy. Should this process die, the kernel ends rclone, too.
func (b *loading) byRclone(ctx context.Context, run int) error {
	server, stop, err := b.serve()
	if err != nil {
		return err
	}
	defer stop()
	to := filepath.Join(b.dir, fmt.Sprintf("rclone%d", run))
	defer discard(to)
	for _, s := range b.cfg.Sets {
		if err := b.level(server, s); err != nil {
			return err
		}
		row := s.row("rclone", run)
		cmd := exec.CommandContext(ctx, b.cfg.Rclone, "copy", "--config", "/dev/null", "--transfers", strconv.Itoa(transfers), "--checkers", strconv.Itoa(transfers),
			"bench:"+bucket+"/"+s.Name, filepath.Join(to, s.Name))
		cmd.Env = append(os.Environ(), "RCLONE_CONFIG_BENCH_TYPE=s3", "RCLONE_CONFIG_BENCH_PROVIDER=Other", "RCLONE_CONFIG_BENCH_ENDPOINT=http://"+server.Address,
			"RCLONE_CONFIG_BENCH_ACCESS_KEY_ID="+s3server.AccessKey, "RCLONE_CONFIG_BENCH_SECRET_ACCESS_KEY="+s3server.SecretKey)
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		stored, began := testcluster.ProcessCPU(server.PID), time.Now()
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("rclone copy: %w: %s", err, out)
		}
		row.Wall, row.ClientCPU = time.Since(began), cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime()
		b.cfg.Rec.Add(row)
		b.noteServer(row, testcluster.ProcessCPU(server.PID)-stored)
	}
	return b.each(func(s Set, i int) error {
		f, err := os.Open(filepath.Join(to, s.name(i)))
		if err != nil {
			return err
		}
		return errors.Join(b.data.same(s, i, f), f.Close())
	})
}

// row is one run's, without what it took.
func (s Set) row(side string, run int) record.Row {
	return record.Row{Name: fmt.Sprintf("%d files of %s, %s", s.Files, size(s.Bytes), side), Run: run, Ops: int64(s.Files), Bytes: int64(s.Files) * s.Bytes}
}

// noteServer keeps what the S3 server used: it shares the machine's cores with whom it serves. And how long the disk takes for what the run has left in
// the machine's memory, which neither side waits for.
func (b *loading) noteServer(row record.Row, cpu time.Duration) {
	began := time.Now()
	syscall.Sync()
	b.cfg.Rec.Note("S3 server during %s, run %d: %.1f CPU-s; the run took %.1f s, and a sync after it %.1f s", row.Name, row.Run, cpu.Seconds(), row.Wall.Seconds(), time.Since(began).Seconds())
}

func size(n int64) string {
	if n >= 1<<20 {
		return fmt.Sprintf("%d MiB", n>>20)
	}
	return fmt.Sprintf("%d KiB", n>>10)
}
