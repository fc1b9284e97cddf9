package scenario

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/memfs"
	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/host"
)

// This file has the operator errors: faults that start a process on the wrong directories.

var (
	stateOtherCluster = host.NewProbe("empty masters bootstrap another cluster")
	stateCloneRefused = host.NewProbe("a copy of a running worker is refused")
)

// operatorError wraps a fault so that only one operator error is active at a time, and none before
// the cluster has served a client. begin returns nil if the error is not possible in this cluster.
func mistake(begin func(r *run, f Fault, n int) (end func())) func(*run, Fault, int) func() {
	return func(r *run, f Fault, n int) func() {
		if r.rearranging || r.draining || !r.cluster.Identity().Known() || r.cluster.HasLearner() {
			return func() {}
		}
		end := begin(r, f, n)
		if end == nil {
			return func() {}
		}
		r.rearranging = true
		return func() {
			end()
			r.rearranging = false
		}
	}
}

// startMasters starts the masters that are down.
func (r *run) startMasters() {
	for i, n := range r.cluster.Masters {
		if !n.Alive() {
			n.Restart()
			r.cluster.StartMaster(i)
		}
	}
}

// wipeMaster permanently empties the leader's directories, if the other masters still form a
// quorum.
func wipeMaster(r *run, _ Fault, n int) func() {
	if len(r.cluster.Masters) < 3 || r.rearranging || r.cluster.HasLearner() {
		return func() {}
	}
	i := slices.Index(r.cluster.Masters, r.leaderNode(n))
	r.cluster.CrashMaster(i)
	r.cluster.SwapMasterDirs(i, cluster.MasterDirs{})
	return r.startMasters
}

// emptyMasters restarts all masters, count of them on empty directories. restore puts the original
// directories back.
func (r *run) emptyMasters(first, count int) (restore func()) {
	dirs := make([]cluster.MasterDirs, count)
	swap := func() {
		for i := range r.cluster.Masters {
			r.cluster.CrashMaster(i)
		}
		for k := range dirs {
			dirs[k] = r.cluster.SwapMasterDirs((first+k)%len(r.cluster.Masters), dirs[k])
		}
		r.startMasters()
	}
	swap()
	return swap
}

// wipeMajority starts a majority of the masters on empty directories. They must neither bootstrap a
// new cluster nor elect a survivor, which may lack acknowledged changes.
func wipeMajority(r *run, _ Fault, n int) func() {
	if len(r.cluster.Masters) < 3 {
		return nil
	}
	restore := r.emptyMasters(n, len(r.cluster.Masters)/2+1)
	return func() {
		if i := r.cluster.Leader(); i >= 0 {
			r.book.Violation("identity", "%s serves although a majority has empty directories", r.cluster.Masters[i].Name())
		}
		restore()
	}
}

// loseMajority destroys all masters but one, from which the operator recovers the cluster. Workers
// and clients must follow it into the new generation without losing data.
func loseMajority(r *run, _ Fault, _ int) func() {
	r.cluster.Recover()
	return r.startMasters
}

// wipeMasters starts all masters on empty directories, so that they bootstrap another cluster,
// which reuses the old inode IDs for other files. A new client reads the shared files from it.
func wipeMasters(r *run, _ Fault, _ int) func() {
	for i := range r.cluster.Workers {
		if w := r.cluster.Worker(i); w == nil || !w.Cluster().Known() {
			return nil // it might join the other cluster
		}
	}
	restore := r.emptyMasters(0, len(r.cluster.Masters))
	reader := newUser(r, -2, r.w.NewNode(fmt.Sprintf("reader%d", len(r.w.Nodes())), world.NodeConfig{}))
	reader.node.Go("reader", reader.readOtherCluster)
	return func() {
		reader.node.Crash()
		restore()
	}
}

// readOtherCluster reads shared files with a client that is not bound to the original cluster, until
// its node is stopped. Reads may fail, but must not return wrong bytes.
func (u *user) readOtherCluster() {
	c, err := u.r.cluster.ClientOn(u.node, func(cfg *client.Config) { cfg.Pin = nil })
	if err != nil {
		panic(err) // the configuration is known to be valid
	}
	for u.r.s.Files > 0 && u.node.Sleep(context.Background(), 20*time.Millisecond) == nil {
		want := u.r.sharedContent(u.rng.IntN(u.r.s.Files))
		ctx, cancel := u.node.WithTimeout(context.Background(), 100*time.Millisecond)
		got, err := c.ReadFile(ctx, want.Name)
		cancel()
		if err == nil {
			oracle.Contents{Book: u.r.book}.Read(u.id, want.Name, want, got, 0, want.Size)
		}
		if c.ClusterPin().Cluster().Known() {
			stateOtherCluster.Reached(u.node)
		}
	}
}

// twoWorkers picks two different workers that are running and have no disk faults.
func (r *run) twoWorkers(f Fault, n int) (i, j int, ok bool) {
	i, j = slices.Index(r.cluster.Workers, r.workerNode(f, n)), slices.Index(r.cluster.Workers, r.workerNode(f, n+1))
	healthy := func(i int) bool {
		return r.cluster.Worker(i) != nil && r.cluster.Workers[i].DiskFaults() == world.DiskFaults{}
	}
	return i, j, i != j && healthy(i) && healthy(j)
}

// recordMovedDisks records that a fault detaches the disks of some workers until it ends.
func (r *run) noteMoved(f Fault, workers ...int) {
	r.movedUntil = r.w.Sched.Elapsed() + f.For
	for _, i := range workers {
		if !slices.Contains(r.moved, r.disk(i)) {
			r.moved = append(r.moved, r.disk(i))
		}
	}
}

// swapWorkers permanently exchanges the disks of two workers, so that each ID gets the other's
// address.
func swapWorkers(r *run, f Fault, n int) func() {
	i, j, ok := r.twoWorkers(f, n)
	if !ok {
		return nil
	}
	r.noteMoved(f, i, j)
	a, b := r.cluster.Workers[i], r.cluster.Workers[j]
	a.Crash()
	b.Crash()
	a.SwapDisk(b.SwapDisk(a.SwapDisk(memfs.New())))
	r.disks[i], r.disks[j] = r.disks[j], r.disks[i]
	return func() { r.restart(i); r.restart(j) }
}

// swapTiers starts two workers on each other's tier directories, which both must refuse.
func swapTiers(r *run, f Fault, n int) func() {
	i, j, ok := r.twoWorkers(f, n)
	if !ok {
		return nil
	}
	r.noteMoved(f, i, j)
	stop := func() { r.cluster.Workers[i].Crash(); r.cluster.Workers[j].Crash() }
	start := func() { r.restart(i); r.restart(j) }
	stop()
	if len(r.cluster.OnDisk(i)) == 0 || len(r.cluster.OnDisk(j)) == 0 { // workers may adopt an empty tier
		return start
	}
	swap := func(misconfigured bool) {
		r.cluster.SwapTiers(i, j)
		r.disks[i].id, r.disks[j].id = r.disks[j].id, r.disks[i].id
		r.cluster.Misconfigured = misconfigured
		start()
	}
	swap(true)
	return func() {
		for _, k := range []int{i, j} {
			if r.cluster.Worker(k) != nil {
				r.book.Violation("identity", "%s runs on another worker's tier directory", r.cluster.Workers[k].Name())
			}
		}
		stop()
		swap(false)
	}
}

// cloneWorker starts one worker on a copy of another's disk, as a cloned virtual machine would. The
// copy is destroyed when the fault ends. Unless another fault interferes, the original keeps its ID.
func cloneWorker(r *run, f Fault, n int) func() {
	i, j, ok := r.twoWorkers(f, n)
	if !ok {
		return nil
	}
	r.noteMoved(f, i, j)
	original, faults, began := r.cluster.Worker(i), r.report.Faults+1, r.w.Sched.Elapsed()
	alone := original.Cluster().Known() && !lasted(r.earlierFaultsUntil, began-5*time.Second)
	node, id := r.cluster.Workers[j], r.disk(j)
	node.Crash()
	own := node.SwapDisk(r.cluster.Workers[i].CopyDisk())
	r.disks[j].id = r.newDisk()
	r.restart(j)
	return func() {
		clone := r.cluster.Worker(j)
		refused := clone != nil && clone.Refused() != nil && original.Refused() == nil
		if refused {
			stateCloneRefused.Reached(node)
		} else if alone && r.report.Faults == faults && r.w.Sched.Elapsed()-began > time.Second {
			r.book.Violation("identity", "a copy of %s was not refused, or has displaced it", r.cluster.Workers[i].Name())
		}
		r.destroyDisk(j)
		node.SwapDisk(own)
		r.disks[j].id = id
		r.restart(j)
	}
}
