// Package namespace builds and measures very large namespaces on real masters.
//
// The files come from a synthetic under store, whose listing is computed instead of stored. They
// are imported by an ordinary metadata load job, and every result is compared with that store.
package namespace

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/synthetic"
	"github.com/forebay/forebay/workloads"
)

// Root is where the synthetic store is mounted.
const Root = "/data"

// The disk space that a master needs, with a margin: for each file, and for its journal.
const (
	diskBytesPerFile = 38
	journalBytes     = 1 << 30
)

// Config describes a cluster.
type Config struct {
	Binary string // path of forebay
	// HeapBinary, if set, is the path of forebay-lab. The master then keeps all inodes in memory.
	HeapBinary string
	Dir        string // for the state of all processes
	Masters    int
	Progress   io.Writer
}

// Cluster is a running cluster with one worker, and a client of the superuser.
type Cluster struct {
	*testcluster.Cluster
	cfg    Config
	client *client.Client
	admin  *admin.Client
}

// Start starts a cluster with whatever state cfg.Dir holds, and waits until it serves.
func Start(ctx context.Context, cfg Config) (*Cluster, error) {
	processes := testcluster.Config{
		Binary: cfg.Binary, Dir: cfg.Dir, Masters: cfg.Masters, Workers: 1, Capacity: "256MiB",
		Env: []string{"FOREBAY_CLIENT_WRITETYPE=MUST_CACHE"}, // The synthetic store is read-only.
	}
	if cfg.HeapBinary != "" {
		processes.MasterBinary, processes.MasterArgs = cfg.HeapBinary, []string{"--heap"}
	}

	running, err := testcluster.Start(processes)
	if err != nil {
		return nil, err
	}

	c := &Cluster{Cluster: running, cfg: cfg}
	ready, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()

	if err = c.Ready(ready); err == nil {
		c.client, err = c.newClient(nil)
	}
	if err != nil {
		return nil, errors.Join(err, running.Close())
	}

	c.admin = admin.For(c.client)
	return c, nil
}

// newClient returns a client that writes only to the cache. shared may be nil; see
// hostclient.Config.SharedTransport.
func (c *Cluster) newClient(shared *client.Client) (*client.Client, error) {
	return c.Client(func(cfg *hostclient.Config) {
		cfg.Identity = client.CurrentUser()
		cfg.WriteType = dfs.WriteMustCache
		cfg.SharedTransport = shared
		cfg.Timeout = 2 * time.Minute
	})
}

// Close kills the processes, and keeps their state.
func (c *Cluster) Close() error { return errors.Join(c.client.Close(), c.Cluster.Close()) }

// CheckSpace returns an error unless the disk of dir has room for the given number of files, in
// addition to those whose state dir already holds.
func CheckSpace(dir string, files int64) error {
	return harness.CheckSpace(dir, DiskNeeded(files)-harness.DiskUsage(dir), "use another directory, or fewer files")
}

// DiskNeeded returns an upper bound of the disk space, in bytes, that a master needs for a
// namespace.
func DiskNeeded(files int64) int64 {
	return files*diskBytesPerFile + min(journalBytes, journalBytes/10+100*files)
}

// Tree is a synthetic store that is mounted at Root.
type Tree struct {
	*synthetic.Store
	uri string
}

// NewTree returns the tree with the given number of files. If flat is set, they are all in one
// directory.
func NewTree(files int64, flat bool) (*Tree, error) {
	spec := fmt.Sprint(files)
	if flat {
		spec += "/flat"
	}
	store, err := synthetic.Open(spec)
	return &Tree{store, "synthetic://" + spec}, err
}

// Sample returns n files that are drawn uniformly, with replacement. Their names are paths in the
// namespace.
func (t *Tree) Sample(n int, seed uint64) []ufs.Entry {
	rng := rand.New(rand.NewPCG(seed, uint64(t.Files())))
	numbers := make([]int64, n)
	for i := range numbers {
		numbers[i] = rng.Int64N(t.Files())
	}

	// The store caches few directories, so in a large tree it is far faster in ascending order.
	slices.Sort(numbers)
	files := make([]ufs.Entry, n)
	for i, number := range numbers {
		files[i] = t.File(number)
		files[i].Name = Root + "/" + files[i].Name
	}

	rng.Shuffle(n, func(i, j int) { files[i], files[j] = files[j], files[i] })
	return files
}

// Import mounts t and loads its metadata with a job. It continues an earlier import of t, and
// returns the number of files that were still missing. If meanwhile is not nil, it is called with
// the number of imported files a few times per second.
func (c *Cluster) Import(ctx context.Context, t *Tree, meanwhile func(files int64) error) (int64, error) {
	if err := c.mount(ctx, t); err != nil {
		return 0, err
	}

	before, err := c.admin.KnownUsage(ctx, Root)
	if err != nil || before.Unloaded == 0 {
		return 0, err
	}

	id, err := c.importJob(ctx)
	if err != nil {
		return 0, err
	}

	bar := c.progress("import", t.Files())
	defer bar.close()

	err = poll(ctx, func() (bool, error) {
		j, err := c.admin.Job(ctx, id)
		if err != nil {
			return false, err
		}

		u, err := c.admin.KnownUsage(ctx, Root)
		if err == nil && meanwhile != nil {
			err = meanwhile(u.Files)
		}

		bar.set(u.GetFiles())
		if err == nil && j.Finished != 0 && j.State != proto.JobState_JOB_DONE {
			err = fmt.Errorf("the import ended in the state %v: %s %q", j.State, j.Reason, j.Problems)
		}
		return j.Finished != 0, err
	})
	return t.Files() - before.Files, err
}

// mount mounts t, unless it is mounted already.
func (c *Cluster) mount(ctx context.Context, t *Tree) error {
	mounts, err := c.admin.Mounts(ctx)
	for _, m := range mounts {
		if m.Path == Root && m.URI != t.uri {
			return fmt.Errorf("%s holds the namespace of %s, not of %s: use another directory", c.cfg.Dir, m.URI, t.uri)
		} else if m.Path == Root {
			return nil
		}
	}

	if err != nil {
		return err
	}
	return c.admin.Mount(ctx, admin.Mount{Path: Root, URI: t.uri, Shared: true, SyncInterval: -1})
}

// importJob returns the ID of the unfinished import, which it submits if there is none.
func (c *Cluster) importJob(ctx context.Context) (uint64, error) {
	for j, err := range c.admin.Jobs(ctx, false) {
		if err != nil || j.Spec.MetadataOnly {
			return j.GetId(), err
		}
	}
	j, err := c.admin.SubmitJob(ctx, &proto.JobSpec{Kind: job.Load, MetadataOnly: true, Paths: []string{Root}})
	return j.GetId(), err
}

// verifyThreads is the number of concurrent requests that keeps a master busy.
const verifyThreads = 256

// Verify checks that the namespace has as many files as t, and that a random sample of them has the
// attributes and fingerprints that t has. No directory is left to load, so the master cannot answer
// from the store.
func (c *Cluster) Verify(ctx context.Context, t *Tree, samples int) error {
	u, err := c.admin.KnownUsage(ctx, Root)
	if err != nil {
		return err
	} else if u.Files != t.Files() || u.Unloaded != 0 {
		return fmt.Errorf("%s has %d of %d files, and %d directories are not loaded",
			Root, u.Files, t.Files(), u.Unloaded)
	}

	bar := c.progress("verify", int64(samples))
	defer bar.close()

	const page = 100_000
	for done := 0; done < samples && err == nil; done += page {
		files := t.Sample(min(page, samples-done), uint64(done))
		err = parallel(ctx, verifyThreads, len(files), func(ctx context.Context, i int) error {
			s, err := c.client.Stat(ctx, files[i].Name, client.WithoutSync())
			if err != nil {
				return err
			}
			return compare(s, &files[i])
		})
		bar.set(int64(done + len(files)))
	}
	return err
}

// compare returns an error unless s describes want, whose name is a path in the namespace.
func compare(s *dfs.FileStatus, want *ufs.Entry) error {
	if string(s.Path) != want.Name || s.Length != want.Size || s.Fingerprint != want.Fingerprint ||
		!s.ModTime.Equal(want.ModTime) || s.Owner != want.Owner || s.Group != want.Group || s.Mode != want.Mode ||
		s.Persist != dfs.Persisted {
		return fmt.Errorf("the namespace has %+v, but the store has %+v", *s, *want)
	}
	return nil
}

// disk returns the disk space that a master uses, in bytes: all of it, and that of the inode store.
func disk(master *testcluster.Node) (all, inodes int64) {
	return harness.DiskUsage(master.Dir()), harness.DiskUsage(filepath.Join(master.Dir(), "metadata"))
}

// Build imports t and verifies a sample. It returns the rate of the import, the master's disk space
// per file, and its peak memory during the import and the verification.
func (c *Cluster) Build(ctx context.Context, t *Tree, samples int) (harness.Metrics, error) {
	m := harness.Metrics{}
	stop := harness.Watch(harness.ProcessesOf(c.Cluster))
	began := time.Now()
	imported, err := c.Import(ctx, t, nil)
	if err != nil {
		return nil, err
	}

	m["wall_s"] = time.Since(began).Seconds()
	if imported > 0 {
		m["files_per_s"] = float64(imported) / m["wall_s"]
	}
	if err := c.Verify(ctx, t, samples); err != nil {
		return nil, err
	}

	stop(m)
	m["verified"] = float64(samples)
	if c.cfg.HeapBinary == "" {
		all, inodes := disk(c.Nodes("master")[0])
		m["disk_mb"], m["disk_bytes_per_file"] = float64(all)/1e6, float64(all)/float64(t.Files())
		m["inode_store_bytes_per_file"] = float64(inodes) / float64(t.Files())
	}
	return m, nil
}

// parallel calls f for 0 to n-1 on the given number of goroutines, and returns the first error.
func parallel(ctx context.Context, threads, n int, f func(ctx context.Context, i int) error) error {
	return workloads.Parallel(ctx, host.NewReal(), threads, n, f)
}

// poll calls done every 50 ms until it returns true or an error.
func poll(ctx context.Context, done func() (bool, error)) error {
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		if err := host.NewReal().Sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

// progress shows how far a long step is: with a bar on a terminal, and otherwise with a line every
// half minute.
type progress struct {
	out   io.Writer
	step  string
	total int64
	bar   *progressbar.ProgressBar
	shown time.Time
}

func (c *Cluster) progress(step string, total int64) *progress {
	p := &progress{out: c.cfg.Progress, step: step, total: total, shown: time.Now()}
	if f, ok := p.out.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		// The bar has one extra step, because a full bar would print a line break.
		p.bar = progressbar.NewOptions64(total+1, progressbar.OptionSetWriter(f), progressbar.OptionFullWidth(),
			progressbar.OptionSetDescription(step), progressbar.OptionShowIts(),
			progressbar.OptionSetItsString("files"),
			progressbar.OptionThrottle(200*time.Millisecond))
	}
	return p
}

func (p *progress) set(done int64) {
	if p.bar != nil {
		_ = p.bar.Set64(done) // Drawing errors are harmless.
	} else if time.Since(p.shown) > 30*time.Second {
		p.shown = time.Now()
		fmt.Fprintf(p.out, "  %s: %d of %d files\n", p.step, done, p.total)
	}
}

func (p *progress) close() {
	if p.bar != nil {
		_ = p.bar.Clear()
	}
}
