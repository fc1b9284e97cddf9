// Package data measures file reads and writes through a real cluster: cold and warm reads of large
// and small files, and writes of each type, with the CPU time of every process.
//
// Every byte that is read is verified. Each round has its own source files, so cold reads always
// miss Forebay's cache, although the under store's files are usually in the kernel's page cache.
// Compare rows within one run rather than absolute rates.
package data

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/testcluster"
)

// Config configures a run.
type Config struct {
	Binary string
	Runs   int
	Rec    *record.Recorder
}

const threads = 8

// sizes holds the file sizes and counts of a benchmark. Real runs use the value full, whose sizes
// appear in the names of the measurements. Tests use smaller sizes.
type sizes struct {
	large, small int // file sizes in bytes
	files        int // small files read per round; a quarter as many are written
	written      int // size of the large file that is written
}

var full = sizes{large: 256 << 20, small: 100 << 10, files: 2000, written: 64 << 20}

// Run writes the source files, starts a cluster, and runs one warm-up round and cfg.Runs measured
// rounds. It needs about (Runs+1) GB of disk space, which it frees before returning. After an error
// the recorded rows must be discarded.
func Run(ctx context.Context, cfg Config) error {
	if cfg.Runs < 1 {
		return fmt.Errorf("data: %d runs: want at least 1", cfg.Runs)
	}
	dir, err := os.MkdirTemp("", "forebay-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b := &bench{cfg: cfg, ctx: ctx, sizes: full, under: filepath.Join(dir, "under")}
	if err := b.writeSourceFiles(); err != nil {
		return err
	}
	c, err := testcluster.Start(testcluster.Config{
		Binary: cfg.Binary, Dir: dir, Masters: 1, Workers: 2, Capacity: "3GiB", RootURI: b.under,
	})
	if err != nil {
		return err
	}
	defer c.Close()
	b.c = c
	ready, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := c.Ready(ready); err != nil {
		return err
	}
	if b.client, err = c.Client(nil); err != nil {
		return err
	}
	defer b.client.Close()
	for run := range cfg.Runs + 1 {
		if err := b.round(run); err != nil {
			return err
		}
	}
	return nil
}

// bench holds the cluster and the files' contents, which are read-only after writeSourceFiles.
type bench struct {
	sizes
	cfg    Config
	ctx    context.Context
	under  string
	c      *testcluster.Cluster
	client *client.Client
	bytes  struct{ large, small []byte }
}

// writeSourceFiles writes one set of files per round directly to the under store. The contents are
// pseudo-random with a fixed seed.
func (b *bench) writeSourceFiles() error {
	rng := rand.NewChaCha8([32]byte{1})
	b.bytes.large, b.bytes.small = make([]byte, b.large), make([]byte, b.small)
	_, _ = rng.Read(b.bytes.large) // cannot fail
	_, _ = rng.Read(b.bytes.small)
	for run := range b.cfg.Runs + 1 {
		dir := filepath.Join(b.under, fmt.Sprintf("round%d", run))
		if err := os.MkdirAll(filepath.Join(dir, "small"), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, "large"), b.bytes.large, 0o644); err != nil {
			return err
		}
		for i := range b.files {
			if err := os.WriteFile(filepath.Join(dir, "small", fmt.Sprintf("%05d", i)), b.bytes.small,
				0o644); err != nil {
				return err
			}
		}
	}
	return nil
}

// measure runs work and records it, unless run is 0, the warm-up. It includes the CPU time of all
// processes, which is more stable than throughput on a shared machine.
func (b *bench) measure(name string, run int, work func() (ops, size int64, err error)) error {
	servers := func() time.Duration { return b.c.CPU("") }
	server, own, start := servers(), testcluster.OwnCPU(), time.Now()
	ops, size, err := work()
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if run > 0 {
		b.cfg.Rec.Add(record.Row{
			Name: name, Run: run, Ops: ops, Bytes: size, Wall: time.Since(start), ServerCPU: servers() - server,
			ClientCPU: testcluster.OwnCPU() - own,
		})
	}
	return nil
}

// round reads this round's source files cold and warm, and then measures writes.
func (b *bench) round(run int) error {
	root := dfs.Path(fmt.Sprintf("/round%d", run))
	if _, err := b.client.LoadMetadata(b.ctx, string(root), true); err != nil {
		return err
	}
	large := func() (int64, int64, error) { return b.readLarge(root + "/large") }
	small := func() (int64, int64, error) { return b.readSmall(root + "/small") }
	for _, m := range []struct {
		name string
		work func() (int64, int64, error)
	}{
		{"read 256 MiB cold", large}, {"read 256 MiB warm", large},
		{"read 100 KiB files cold, 8 threads", small}, {"read 100 KiB files warm, 8 threads", small},
	} {
		if err := b.measure(m.name, run, m.work); err != nil {
			return err
		}
	}
	return b.writes(run)
}

// readLarge reads and verifies the large file.
func (b *bench) readLarge(p dfs.Path) (int64, int64, error) {
	f, err := b.client.Open(b.ctx, string(p))
	if err != nil {
		return 0, 0, err
	}
	defer f.Close()
	v := &verifier{want: b.bytes.large}
	n, err := io.Copy(v, f)
	if err == nil && n != int64(b.large) {
		err = fmt.Errorf("%s: %d bytes of %d", p, n, b.large)
	}
	return 1, n, err
}

// verifier is a writer that compares its input with want, without buffering it. The caller must
// also check the total length.
type verifier struct{ want []byte }

// Write implements io.Writer.
func (v *verifier) Write(p []byte) (int, error) {
	if len(p) > len(v.want) || !bytes.Equal(p, v.want[:len(p)]) {
		return 0, fmt.Errorf("the bytes differ from the original, %d before the end", len(v.want))
	}
	v.want = v.want[len(p):]
	return len(p), nil
}

// parallel calls fn for 0 to n-1 on several goroutines and returns one of their errors. Each
// goroutine stops at its first error.
func (b *bench) parallel(n int, fn func(i int) error) error {
	var next atomic.Int64
	var wg sync.WaitGroup
	errs := make([]error, threads)
	for t := range threads {
		wg.Go(func() {
			for errs[t] == nil {
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				errs[t] = fn(i)
			}
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// readSmall opens, reads and closes each small file, as a data loader does.
func (b *bench) readSmall(dir dfs.Path) (int64, int64, error) {
	err := b.parallel(b.files, func(i int) error {
		got, err := b.client.ReadFile(b.ctx, string(dir.Join(fmt.Sprintf("%05d", i))))
		if err == nil && !bytes.Equal(got, b.bytes.small) {
			err = fmt.Errorf("file %d differs from the original", i)
		}
		return err
	})
	return int64(b.files), int64(b.files) * int64(b.small), err
}

// writes measures each write type and then removes the files, so that every round has the same free
// space. It does not read the data back; package crash tests durability.
func (b *bench) writes(run int) error {
	for _, t := range []dfs.WriteType{
		dfs.WriteMustCache, dfs.WriteCacheThrough, dfs.WriteThrough, dfs.WriteAsyncThrough,
	} {
		dir := dfs.Path(fmt.Sprintf("/%s-%d", t, run))
		if err := b.client.Mkdir(b.ctx, string(dir)); err != nil {
			return err
		}
		err := b.measure("write 64 MiB "+t.String(), run, func() (int64, int64, error) {
			return 1, int64(b.written), b.client.WriteFile(b.ctx, string(dir+"/large"), b.bytes.large[:b.written],
				client.WithWriteType(t))
		})
		if err != nil {
			return err
		}
		err = b.measure("write 100 KiB files "+t.String()+", 8 threads", run, func() (int64, int64, error) {
			n := b.files / 4
			return int64(n), int64(n) * int64(b.small), b.parallel(n, func(i int) error {
				return b.client.WriteFile(b.ctx, string(dir.Join(fmt.Sprintf("%05d", i))), b.bytes.small,
					client.WithWriteType(t))
			})
		})
		if err != nil {
			return err
		}
		if err := b.client.Remove(b.ctx, string(dir), client.RemoveOptions{Recursive: true}); err != nil {
			return err
		}
	}
	return nil
}
