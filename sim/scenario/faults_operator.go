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
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
)

// This file has the operator errors: faults that start a process on the wrong directories.

var (
	probeOtherCluster = host.NewProbe("empty masters bootstrap another cluster")
	probeCloneRefused = host.NewProbe("a copy of a running worker is refused")
)

// operatorError wraps a fault that simulates an operator's mistake, so that only one such fault is
// active at a time, and none before the cluster has served a client. begin returns nil if the
// mistake is not possible in this cluster.
func operatorError(begin func(r *run, f Fault, n int) (end func())) func(*run, Fault, int) func() {
	return func(r *run, f Fault, n int) func() {
		if r.operatorErrorActive || r.draining || !r.cluster.Identity().Known() || r.cluster.HasLearner() {
			return func() {}
		}
		end := begin(r, f, n)
		if end == nil {
			return func() {}
		}
		r.operatorErrorActive = true
		return func() {
			end()
			r.operatorErrorActive = false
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
	if len(r.cluster.Masters) < 3 || r.operatorErrorActive || r.cluster.HasLearner() {
		return func() {}
	}
	i := slices.Index(r.cluster.Masters, r.leaderNode(n))
	r.cluster.CrashMaster(i)
	r.cluster.SwapMasterDirs(i, cluster.MasterDirs{})
	return r.startMasters
}

// emptyMasters restarts all masters. count of them, starting at index first, get empty directories.
// restore puts the original directories back.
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

// wipeMajority starts a majority of the masters on empty directories. These masters must not
// bootstrap a new cluster. They also must not elect a master that kept its data, because that
// master may lack acknowledged changes.
func wipeMajority(r *run, _ Fault, n int) func() {
	if len(r.cluster.Masters) < 3 {
		return nil
	}
	restore := r.emptyMasters(n, len(r.cluster.Masters)/2+1)
	return func() {
		if i := r.cluster.Leader(); i >= 0 {
			r.violations.Report("identity", "%s serves although a majority has empty directories",
				r.cluster.Masters[i].Name())
		}
		restore()
	}
}

// loseMajority destroys all masters but one, from which the operator recovers the cluster. Workers
// and clients must rejoin the recovered cluster without losing data.
func loseMajority(r *run, _ Fault, _ int) func() {
	r.cluster.Recover()
	return r.startMasters
}

// wipeMasters starts all masters on empty directories, so that they bootstrap a second cluster,
// which reuses the old inode IDs for different files. A new client reads the shared files through
// the second cluster, to verify that workers do not serve it blocks cached for the first.
func wipeMasters(r *run, _ Fault, _ int) func() {
	for i := range r.cluster.Workers {
		if w := r.cluster.Worker(i); w == nil || !w.Cluster().Known() {
			return nil // A worker that has not joined the original cluster yet could join the new one.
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

// readOtherCluster reads shared files with a client that is not bound to the original cluster,
// until its node is stopped. Reads may fail, but must not return wrong bytes.
func (u *user) readOtherCluster() {
	c, err := u.r.cluster.ClientOn(u.node, func(cfg *hostclient.Config) { cfg.Pin = nil })
	if err != nil {
		panic(err) // the configuration is known to be valid
	}
	for u.r.s.Files > 0 && u.node.Sleep(context.Background(), 20*time.Millisecond) == nil {
		want := u.r.sharedContent(u.rng.IntN(u.r.s.Files))
		ctx, cancel := u.node.WithTimeout(context.Background(), 100*time.Millisecond)
		got, err := c.ReadFile(ctx, string(want.Name))
		cancel()
		if err == nil {
			oracle.Contents{Log: u.r.violations}.CheckRead(u.id, want.Name, want, got, 0, want.Size)
		}
		if fuseclient.For(c).ClusterPin().Cluster().Known() {
			probeOtherCluster.Reached(u.node)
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

// recordMovedDisks records that f takes the given workers' disks away from them for its duration.
func (r *run) recordMovedDisks(f Fault, workers ...int) {
	r.movedUntil = r.w.Sched.Elapsed() + f.For
	for _, i := range workers {
		if !slices.Contains(r.moved, r.disk(i)) {
			r.moved = append(r.moved, r.disk(i))
		}
	}
}

// swapWorkers permanently exchanges the disks of two workers. A worker's ID is stored on its disk,
// so each ID reappears at the other worker's address.
func swapWorkers(r *run, f Fault, n int) func() {
	i, j, ok := r.twoWorkers(f, n)
	if !ok {
		return nil
	}
	r.recordMovedDisks(f, i, j)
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
	r.recordMovedDisks(f, i, j)
	stop := func() { r.cluster.Workers[i].Crash(); r.cluster.Workers[j].Crash() }
	start := func() { r.restart(i); r.restart(j) }
	stop()
	if len(r.cluster.OnDisk(i)) == 0 || len(r.cluster.OnDisk(j)) == 0 {
		// One of the two tier directories is empty. A worker is allowed to start on an empty tier
		// directory, so there is nothing to test.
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
				r.violations.Report("identity", "%s runs on another worker's tier directory",
					r.cluster.Workers[k].Name())
			}
		}
		stop()
		swap(false)
	}
}

// cloneWorker starts one worker on a copy of another worker's disk, as happens when a virtual
// machine is cloned. Both then have the same ID. Unless another fault interferes, the leader must
// reject the clone and keep the original. The copy is destroyed when the fault ends.
func cloneWorker(r *run, f Fault, n int) func() {
	i, j, ok := r.twoWorkers(f, n)
	if !ok {
		return nil
	}
	r.recordMovedDisks(f, i, j)
	original, faults, began := r.cluster.Worker(i), r.report.Faults+1, r.w.Sched.Elapsed()
	alone := original.Cluster().Known() && !activeAt(r.earlierFaultsUntil, began-5*time.Second)
	node, id := r.cluster.Workers[j], r.disk(j)
	node.Crash()
	own := node.SwapDisk(r.cluster.Workers[i].CopyDisk())
	r.disks[j].id = r.newDisk()
	r.restart(j)
	return func() {
		clone := r.cluster.Worker(j)
		refused := clone != nil && clone.Rejection() != nil && original.Rejection() == nil
		if refused {
			probeCloneRefused.Reached(node)
		} else if alone && r.report.Faults == faults && r.w.Sched.Elapsed()-began > time.Second {
			r.violations.Report("identity", "a copy of %s was not refused, or has displaced it",
				r.cluster.Workers[i].Name())
		}
		r.destroyDisk(j)
		node.SwapDisk(own)
		r.disks[j].id = id
		r.restart(j)
	}
}

const kindRetireWorker = "retire-worker"

// retireLimit is how long the simulated operator waits for a decommissioning worker to become safe
// to remove, before cancelling the decommissioning.
const retireLimit = 15 * time.Second

var probeRetired = host.NewProbe("a decommissioned worker is wiped")

// retireWorker decommissions a worker and wipes its disk as soon as the leader reports it safe to
// remove. The worker comes back empty after Fault.For. Any data loss that the wipe causes is a
// violation.
func retireWorker(r *run, f Fault, n int) func() {
	i := slices.Index(r.cluster.Workers, r.workerNode(f, n))
	if r.draining || r.operatorErrorActive || r.s.Workers <= max(r.s.Replicas, 1) || r.cluster.Worker(i) == nil {
		return func() {}
	}
	id, disk := string(r.cluster.Worker(i).ID()), r.disk(i)
	operator := r.w.NewNode(fmt.Sprintf("operator%d", len(r.w.Nodes())), world.NodeConfig{})
	r.draining = true
	r.working++
	done := func() { r.draining = false; r.working-- }
	operator.Go("retire", func() {
		c, err := r.cluster.Client(operator)
		if err != nil {
			panic(err) // the configuration is known to be valid
		}
		if !awaitReady(operator, c, id) || r.disk(i) != disk {
			ctx, cancel := operator.WithTimeout(context.Background(), retireLimit)
			defer cancel()
			_ = recommission(ctx, c) // If this fails, the final check recommissions the worker.
			done()
			return
		}
		probeRetired.Reached(operator)
		r.w.Sched.After(0, func() { // a goroutine must not crash a node
			r.faultsUntil = max(r.faultsUntil, r.w.Sched.Elapsed()+f.For)
			if r.disks[i].failed != nil {
				// A disk with I/O errors may hold blocks that could not be copied away, so their
				// loss is acceptable.
				r.destroyDisk(i)
			} else {
				r.durable.Retire(r.disk(i))
				r.replaceDisk(i)
			}
			r.w.Sched.After(f.For, func() { r.restart(i); done() })
		})
	})
	return func() {}
}

// awaitReady decommissions a worker and reports whether it became safe to remove within
// retireLimit.
func awaitReady(n *world.Node, c *client.Client, id string) bool {
	ctx, cancel := n.WithTimeout(context.Background(), retireLimit)
	defer cancel()
	decommissioning, err := admin.For(c).Decommission(ctx, id)
	for err == nil {
		if slices.ContainsFunc(decommissioning, func(w *proto.DecommissioningWorker) bool {
			return w.Id == id && w.Ready
		}) {
			return true
		}
		if err = n.Sleep(ctx, 20*time.Millisecond); err == nil {
			decommissioning, err = admin.For(c).Decommission(ctx)
		}
	}
	return false
}
