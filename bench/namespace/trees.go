package namespace

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/workloads"
)

// This file has long operations on huge trees, and the bystander that shows what they cost others.

// Record receives the measurements of one step.
type Record func(step string, m harness.Metrics)

// Idle is the step in which only the bystander runs.
const Idle = "idle"

// bystanderInterval is the time between two of the bystander's reads, and also of its writes.
const bystanderInterval = 5 * time.Millisecond

// bystander is an independent client that keeps creating directories and reading their attributes.
type bystander struct {
	*Cluster
	own     *client.Client
	record  Record
	created atomic.Int64
}

// newBystander starts a bystander, and measures it alone for the given time. The caller must call
// finish.
func (c *Cluster) newBystander(ctx context.Context, idle time.Duration, record Record) (b *bystander, err error) {
	b = &bystander{Cluster: c, record: record}
	b.own, err = c.newClient(nil)
	if err != nil {
		return nil, err
	}

	if err = b.own.Mkdir(ctx, b.path(0), client.WithParents()); err == nil {
		err = b.during(ctx, Idle, func(harness.Metrics) (int64, error) { return 0, host.NewReal().Sleep(ctx, idle) })
	}
	if err != nil {
		return nil, errors.Join(err, b.own.Close())
	}
	return b, nil
}

func (b *bystander) path(i int64) string { return fmt.Sprintf("/bystander/%08d", i) }

// during runs work, which returns the number of files that it handled, and records its rate, the
// masters' resources, and the bystander's latency meanwhile.
func (b *bystander) during(ctx context.Context, step string, work func(harness.Metrics) (int64, error)) error {
	var done atomic.Bool
	var wg sync.WaitGroup
	reads, writes := workloads.NewHistogram(), workloads.NewHistogram()
	var readErr, writeErr error
	repeat := func(record func(latency, interval int64) error, do func() error) (err error) {
		for err == nil && !done.Load() {
			began := time.Now()
			err = do()
			// This also counts the operations that would have been due during a slow one.
			_ = record(int64(time.Since(began)), int64(bystanderInterval)) // The histogram covers an hour.
			time.Sleep(bystanderInterval - time.Since(began))
		}
		return err
	}

	wg.Go(func() {
		readErr = repeat(reads.RecordCorrectedValue, func() error {
			_, err := b.own.Stat(ctx, b.path(b.created.Load()))
			return err
		})
	})

	wg.Go(func() {
		writeErr = repeat(writes.RecordCorrectedValue, func() error {
			err := b.own.Mkdir(ctx, b.path(b.created.Load()+1))
			if err == nil {
				b.created.Add(1)
			}
			return err
		})
	})

	m := harness.Metrics{}
	stop := harness.Watch(harness.ProcessesOf(b.Cluster.Cluster))
	began := time.Now()
	files, err := work(m)
	m["wall_s"] = time.Since(began).Seconds()
	done.Store(true)
	wg.Wait()
	if err = errors.Join(err, readErr, writeErr); err != nil {
		return fmt.Errorf("%s: %w", step, err)
	}

	stop(m)
	if files > 0 {
		m["files"], m["files_per_s"] = float64(files), float64(files)/m["wall_s"]
	}

	for name, h := range map[string]*hdrhistogram.Histogram{"stat": reads, "mkdir": writes} {
		quantiles := harness.Metrics{}
		quantiles.AddLatency(h)
		for quantile, value := range quantiles {
			m[name+"_"+quantile] = value
		}
	}

	b.record(step, m)
	return nil
}

// finish checks that every directory that the bystander has created exists, and closes its client.
func (b *bystander) finish(ctx context.Context) error {
	defer b.own.Close()
	next := int64(0)
	for s, err := range b.client.List(ctx, "/bystander") {
		if err != nil {
			return err
		} else if string(s.Path) != b.path(next) {
			break
		}
		next++
	}

	if next <= b.created.Load() {
		return fmt.Errorf("the creation of %s was acknowledged, but it does not exist", b.path(next))
	}
	return nil
}

// WideDirectory imports one directory with the given number of files. It then lists the directory,
// and compares every entry with the store.
func (c *Cluster) WideDirectory(ctx context.Context, files int64, idle time.Duration, record Record) error {
	t, err := NewTree(files, true)
	if err != nil {
		return err
	}

	b, err := c.newBystander(ctx, idle, record)
	if err != nil {
		return err
	}

	err = b.during(ctx, "import one directory", func(harness.Metrics) (int64, error) { return c.Import(ctx, t, nil) })
	if err == nil {
		err = b.during(ctx, "list one directory", func(harness.Metrics) (int64, error) {
			return files, c.listAll(ctx, t)
		})
	}
	return errors.Join(err, b.finish(ctx))
}

// listAll checks the listing of a flat tree.
func (c *Cluster) listAll(ctx context.Context, t *Tree) error {
	bar := c.progress("list", t.Files())
	listed := int64(0)
	defer bar.close()

	for s, err := range c.client.List(ctx, Root) {
		if err == nil && listed < t.Files() {
			want := t.File(listed)
			want.Name = Root + "/" + want.Name
			err = compare(s, &want)
		}

		if err != nil {
			return err
		}

		listed++
		if listed%100_000 == 0 {
			bar.set(listed)
		}
	}

	if listed != t.Files() {
		return fmt.Errorf("the listing has %d entries, not %d", listed, t.Files())
	}
	return nil
}

// RemoveTree imports a tree and removes it from the namespace. It waits until the master has
// deleted every inode. reply_ms is the longest time that a call of Remove took.
func (c *Cluster) RemoveTree(ctx context.Context, files int64, idle time.Duration, record Record) error {
	t, err := NewTree(files, false)
	if err != nil {
		return err
	}

	b, err := c.newBystander(ctx, idle, record)
	if err != nil {
		return err
	}

	err = b.during(ctx, "import a tree", func(harness.Metrics) (int64, error) { return c.Import(ctx, t, nil) })
	if err == nil {
		err = b.during(ctx, "remove a tree", func(m harness.Metrics) (int64, error) {
			return files, c.removeAll(ctx, t, m)
		})
	}
	return errors.Join(err, b.finish(ctx))
}

// removeAll removes the top-level directories of t, and waits until their descendants are purged.
func (c *Cluster) removeAll(ctx context.Context, t *Tree, m harness.Metrics) error {
	before, err := c.admin.KnownUsage(ctx, Root)
	if err != nil {
		return err
	}

	inodes := before.Files + before.Directories
	for e, err := range t.List(ctx, "", "") {
		began := time.Now()
		if err == nil {
			forget := client.RemoveOptions{Recursive: true, CacheOnly: true, DiscardSettings: true}
			err = c.client.Remove(ctx, Root+"/"+e.Name, forget)
		}
		if err != nil {
			return err
		}
		m["reply_ms"] = max(m["reply_ms"], harness.Milliseconds(time.Since(began)))
		inodes--
	}

	if after, err := c.admin.KnownUsage(ctx, Root); err != nil || after.Files+after.Directories+after.Bytes != 0 {
		return fmt.Errorf("after the removal, the usage is %v: %w", after, err)
	}

	master := c.Nodes("master")[0]
	bar := c.progress("purge", inodes)
	defer bar.close()

	return poll(ctx, func() (bool, error) {
		purged := c.Report(ctx, master).GetPurgedInodes()
		bar.set(purged)
		if !master.Running() {
			return false, fmt.Errorf("the master has exited; its log:\n%s", master.Log(10))
		}
		return purged >= inodes, nil
	})
}

// ExpireFiles creates files whose TTLs all end at the same time, and waits until they are gone.
// Other files in the same directories have no TTL, and must remain.
func (c *Cluster) ExpireFiles(ctx context.Context, files int64, idle time.Duration, record Record) error {
	const perDirectory = 10_000
	dirs, kept := int(files/perDirectory)+1, int(files/50)+1
	name := func(prefix string, i, of int) string {
		return fmt.Sprintf("/ttl/%05d/%s-%09d", int64(i)*int64(dirs)/int64(of), prefix, i)
	}

	// Creating the files that remain shows how long creating the others will take.
	began := time.Now()
	err := parallel(ctx, 4*verifyThreads, kept, func(ctx context.Context, i int) error {
		_, err := c.client.CreateEmpty(ctx, name("kept", i, kept), client.WithParents())
		return err
	})
	end := time.Now().Add(time.Since(began)*60 + idle + time.Second)
	bar := c.progress("create", files)
	if err == nil {
		err = parallel(ctx, 4*verifyThreads, int(files), func(ctx context.Context, i int) error {
			if i%100_000 == 0 {
				bar.set(int64(i))
			}
			_, err := c.client.CreateEmpty(ctx, name("expiring", i, int(files)), client.WithParents(),
				client.WithTTL(max(time.Until(end), 1), dfs.TTLDelete))
			return err
		})
	}

	bar.close()
	if err == nil {
		err = host.NewReal().Sleep(ctx, time.Until(end)-idle-time.Second/2)
	}
	if err != nil {
		return err
	}

	b, err := c.newBystander(ctx, min(idle, time.Until(end)), record)
	if err != nil {
		return err
	}

	return errors.Join(b.during(ctx, "expire TTLs", func(harness.Metrics) (expired int64, err error) {
		bar := c.progress("expire", files)
		defer bar.close()
		err = poll(ctx, func() (bool, error) {
			u, err := c.admin.KnownUsage(ctx, "/ttl")
			left := u.GetFiles() - int64(kept)
			expired = max(expired, left)
			bar.set(files - left)
			return left <= 0, err
		})
		return expired, err
	}), parallel(ctx, verifyThreads, kept, func(ctx context.Context, i int) error {
		_, err := c.client.Stat(ctx, name("kept", i, kept))
		return err
	}), b.finish(ctx))
}

// ImportWithFailover imports a tree into three masters, and kills and restarts the leader on the
// way. It then adds an empty master, makes that the leader, and verifies a sample there.
func (c *Cluster) ImportWithFailover(
	ctx context.Context, files int64, samples int, idle time.Duration, record Record,
) error {
	t, err := NewTree(files, false)
	if err != nil {
		return err
	}

	b, err := c.newBystander(ctx, idle, record)
	if err != nil {
		return err
	}

	err = b.during(ctx, "import", func(m harness.Metrics) (int64, error) {
		return c.Import(ctx, t, func(imported int64) error {
			for _, n := range c.Nodes("master") {
				m["master_memory_mb"] = max(m["master_memory_mb"], float64(n.Memory())/1e6)
			}

			if _, killed := m["files_at_kill"]; killed || imported < files/3 {
				return nil
			}

			leader := c.Leader(ctx)
			if leader == nil {
				return nil
			}

			m["files_at_kill"] = float64(imported)
			leader.Kill()
			return leader.Start()
		})
	})
	if err == nil {
		err = b.during(ctx, "add an empty master", func(m harness.Metrics) (int64, error) {
			return files, c.addMaster(ctx, m)
		})
	}

	if err == nil {
		err = c.verifyOnEach(ctx, t, samples)
	}
	return errors.Join(err, b.finish(ctx))
}

// catchUpTimeout limits the time that a new master may take to install a snapshot and become a
// Raft voter.
const catchUpTimeout = 10 * time.Minute

// addMaster adds an empty master to the Raft group, and returns once it votes.
func (c *Cluster) addMaster(ctx context.Context, m harness.Metrics) error {
	masters := admin.NewMasters(host.NewReal(), c.Masters(), time.Hour)
	defer masters.Close()

	fresh, err := c.Join()
	if err != nil {
		return err
	}

	stop := harness.Watch(harness.Processes{"new": {fresh.PID()}})
	own := harness.Metrics{}

	for began := time.Now(); ; { // Each request waits only briefly for the master to catch up.
		_, err := masters.AddMember(ctx, fresh.Name, fresh.Journal)
		if err == nil {
			break
		} else if !dfs.IsKind(err, dfs.Unavailable) || !fresh.Running() || time.Since(began) > catchUpTimeout {
			return fmt.Errorf("%w; its log:\n%s", err, fresh.Log(10))
		}
	}

	stop(own)
	all, _ := disk(fresh)
	m["master_memory_mb"], m["disk_mb"] = own["rss_mb.new"], float64(all)/1e6
	return nil
}

// verifyOnEach makes each master the leader in turn, and verifies a sample there.
func (c *Cluster) verifyOnEach(ctx context.Context, t *Tree, samples int) error {
	masters := admin.NewMasters(host.NewReal(), c.Masters(), time.Minute)
	defer masters.Close()

	for _, n := range c.Nodes("master") {
		err := poll(ctx, func() (bool, error) { return c.CaughtUp(ctx, n), nil })
		if err == nil && !c.Serves(ctx, n) {
			_, err = masters.TransferLeadership(ctx, n.Name)
		}
		if err == nil {
			err = c.Verify(ctx, t, samples)
		}
		if err == nil && !c.Serves(ctx, n) {
			err = errors.New("it is not the leader")
		}
		if err != nil {
			return fmt.Errorf("verify the namespace of %s: %w", n.Name, err)
		}
	}
	return nil
}
