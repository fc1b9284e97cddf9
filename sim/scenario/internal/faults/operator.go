package faults

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/memfs"
	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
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
func operatorError(begin func(in *Injector, f spec.Fault, n int) (end func())) func(*Injector, spec.Fault, int) func() {
	return func(in *Injector, f spec.Fault, n int) func() {
		if in.operatorErrorActive || in.Draining || !in.Cluster.Identity().Known() || in.Cluster.HasLearner() {
			return func() {}
		}

		end := begin(in, f, n)
		if end == nil {
			return func() {}
		}

		in.operatorErrorActive = true
		return func() {
			end()
			in.operatorErrorActive = false
		}
	}
}

// startMasters starts the masters that are down.
func (in *Injector) startMasters() {
	for i, n := range in.Cluster.Masters {
		if !n.Alive() {
			n.Restart()
			in.Cluster.StartMaster(i)
		}
	}
}

// wipeMaster permanently empties the leader's directories, if the other masters still form a
// quorum.
func wipeMaster(in *Injector, _ spec.Fault, n int) func() {
	if len(in.Cluster.Masters) < 3 || in.operatorErrorActive || in.Cluster.HasLearner() {
		return func() {}
	}
	i := slices.Index(in.Cluster.Masters, in.leaderNode(n))
	in.Cluster.CrashMaster(i)
	in.Cluster.SwapMasterDirs(i, cluster.MasterDirs{})
	return in.startMasters
}

// emptyMasters restarts all masters. count of them, starting at index first, get empty directories.
// restore puts the original directories back.
func (in *Injector) emptyMasters(first, count int) (restore func()) {
	dirs := make([]cluster.MasterDirs, count)
	swap := func() {
		for i := range in.Cluster.Masters {
			in.Cluster.CrashMaster(i)
		}
		for k := range dirs {
			dirs[k] = in.Cluster.SwapMasterDirs((first+k)%len(in.Cluster.Masters), dirs[k])
		}
		in.startMasters()
	}

	swap()
	return swap
}

// wipeMajority starts a majority of the masters on empty directories. These masters must not
// bootstrap a new cluster. They also must not elect a master that kept its data, because that
// master may lack acknowledged changes.
func wipeMajority(in *Injector, _ spec.Fault, n int) func() {
	if len(in.Cluster.Masters) < 3 {
		return nil
	}

	restore := in.emptyMasters(n, len(in.Cluster.Masters)/2+1)
	return func() {
		if i := in.Cluster.Leader(); i >= 0 {
			in.Violations.Report("identity", "%s serves although a majority has empty directories",
				in.Cluster.Masters[i].Name())
		}
		restore()
	}
}

// loseMajority destroys all masters but one, from which the operator recovers the cluster. Workers
// and clients must rejoin the recovered cluster without losing data.
func loseMajority(in *Injector, _ spec.Fault, _ int) func() {
	in.Cluster.Recover()
	return in.startMasters
}

// wipeMasters starts all masters on empty directories, so that they bootstrap a second cluster,
// which reuses the old inode IDs for different files. A new client reads the shared files through
// the second cluster, to verify that workers do not serve it blocks cached for the first.
func wipeMasters(in *Injector, f spec.Fault, _ int) func() {
	for i := range in.Cluster.Workers {
		if w := in.Cluster.Worker(i); w == nil || !w.Cluster().Known() {
			return nil // A worker that has not joined the original cluster yet could join the new one.
		}
	}

	in.Faults.WipedUntil = in.World.Sched.Elapsed() + f.For
	restore := in.emptyMasters(0, len(in.Cluster.Masters))
	reader := user.New(in.State, -2,
		in.World.NewNode(fmt.Sprintf("reader%d", len(in.World.Nodes())), world.NodeConfig{}))
	reader.Node.Go("reader", func() { readOtherCluster(reader) })
	return func() {
		reader.Node.Crash()
		restore()
	}
}

// readOtherCluster reads shared files with a client that is not bound to the original cluster,
// until its node is stopped. Reads may fail, but must not return wrong bytes.
func readOtherCluster(u *user.User) {
	c, err := u.Run.Cluster.ClientOn(u.Node, func(cfg *hostclient.Config) { cfg.Pin = nil })
	if err != nil {
		panic(err) // the configuration is known to be valid
	}

	for u.Run.Spec.Files > 0 && u.Node.Sleep(context.Background(), 20*time.Millisecond) == nil {
		want := u.Run.SharedContent(u.Rand.IntN(u.Run.Spec.Files))
		ctx, cancel := u.Node.WithTimeout(context.Background(), 100*time.Millisecond)
		got, err := c.ReadFile(ctx, string(want.Name))
		cancel()
		if err == nil {
			oracle.Contents{Log: u.Run.Violations}.CheckRead(u.ID, want.Name, want, got, 0, want.Size)
		}
		if fuseclient.For(c).ClusterPin().Cluster().Known() {
			probeOtherCluster.Reached(u.Node)
		}
	}
}

// twoWorkers picks two different workers that are running and have no disk faults.
func (in *Injector) twoWorkers(f spec.Fault, n int) (i, j int, ok bool) {
	i = slices.Index(in.Cluster.Workers, in.workerNode(f, n))
	j = slices.Index(in.Cluster.Workers, in.workerNode(f, n+1))
	healthy := func(i int) bool {
		return in.Cluster.Worker(i) != nil && in.Cluster.Workers[i].DiskFaults() == world.DiskFaults{}
	}
	return i, j, i != j && healthy(i) && healthy(j)
}

// recordMovedDisks records that f takes the given workers' disks away from them for its duration.
func (in *Injector) recordMovedDisks(f spec.Fault, workers ...int) {
	in.Faults.MovedUntil = in.World.Sched.Elapsed() + f.For
	for _, i := range workers {
		if !slices.Contains(in.Faults.Moved, in.Disks.Of(i)) {
			in.Faults.Moved = append(in.Faults.Moved, in.Disks.Of(i))
		}
	}
}

// swapWorkers permanently exchanges the disks of two workers. A worker's ID is stored on its disk,
// so each ID reappears at the other worker's address.
func swapWorkers(in *Injector, f spec.Fault, n int) func() {
	i, j, ok := in.twoWorkers(f, n)
	if !ok {
		return nil
	}

	in.recordMovedDisks(f, i, j)
	a, b := in.Cluster.Workers[i], in.Cluster.Workers[j]
	a.Crash()
	b.Crash()
	a.SwapDisk(b.SwapDisk(a.SwapDisk(memfs.New())))
	in.Disks.ByWorker[i], in.Disks.ByWorker[j] = in.Disks.ByWorker[j], in.Disks.ByWorker[i]
	return func() { in.restart(i); in.restart(j) }
}

// swapTiers starts two workers on each other's tier directories, which both must refuse.
func swapTiers(in *Injector, f spec.Fault, n int) func() {
	i, j, ok := in.twoWorkers(f, n)
	if !ok {
		return nil
	}

	in.recordMovedDisks(f, i, j)
	stop := func() { in.Cluster.Workers[i].Crash(); in.Cluster.Workers[j].Crash() }
	start := func() { in.restart(i); in.restart(j) }
	stop()

	if len(in.Cluster.OnDisk(i)) == 0 || len(in.Cluster.OnDisk(j)) == 0 {
		// One of the two tier directories is empty. A worker is allowed to start on an empty tier
		// directory, so there is nothing to test.
		return start
	}

	swap := func(misconfigured bool) {
		in.Cluster.SwapTiers(i, j)
		in.Disks.ByWorker[i].ID, in.Disks.ByWorker[j].ID = in.Disks.ByWorker[j].ID, in.Disks.ByWorker[i].ID
		in.Cluster.Misconfigured = misconfigured
		start()
	}

	swap(true)
	return func() {
		for _, k := range []int{i, j} {
			if in.Cluster.Worker(k) != nil {
				in.Violations.Report("identity", "%s runs on another worker's tier directory",
					in.Cluster.Workers[k].Name())
			}
		}
		stop()
		swap(false)
	}
}

// cloneWorker starts one worker on a copy of another worker's disk, as happens when a virtual
// machine is cloned. Both then have the same ID. Unless another fault interferes, the leader must
// reject the clone and keep the original. The copy is destroyed when the fault ends.
func cloneWorker(in *Injector, f spec.Fault, n int) func() {
	i, j, ok := in.twoWorkers(f, n)
	if !ok {
		return nil
	}

	in.recordMovedDisks(f, i, j)
	original, count, began := in.Cluster.Worker(i), in.Faults.Injected+1, in.World.Sched.Elapsed()
	alone := original.Cluster().Known() && !state.ActiveAt(in.earlierFaultsUntil, began-5*time.Second)
	node, id := in.Cluster.Workers[j], in.Disks.Of(j)
	node.Crash()
	own := node.SwapDisk(in.Cluster.Workers[i].CopyDisk())
	in.Disks.ByWorker[j].ID = in.Disks.NewID()
	in.restart(j)

	return func() {
		clone := in.Cluster.Worker(j)
		refused := clone != nil && clone.Rejection() != nil && original.Rejection() == nil
		if refused {
			probeCloneRefused.Reached(node)
		} else if alone && in.Faults.Injected == count && in.World.Sched.Elapsed()-began > time.Second {
			in.Violations.Report("identity", "a copy of %s was not refused, or has displaced it",
				in.Cluster.Workers[i].Name())
		}

		in.Disks.Destroy(j)
		node.SwapDisk(own)
		in.Disks.ByWorker[j].ID = id
		in.restart(j)
	}
}

// retireLimit is how long the simulated operator waits for a decommissioning worker to become safe
// to remove, before cancelling the decommissioning.
const retireLimit = 15 * time.Second

var probeRetired = host.NewProbe("a decommissioned worker is wiped")

// retireWorker decommissions a worker and wipes its disk as soon as the leader reports it safe to
// remove. The worker comes back empty after Fault.For. Any data loss that the wipe causes is a
// violation.
func retireWorker(in *Injector, f spec.Fault, n int) func() {
	i := slices.Index(in.Cluster.Workers, in.workerNode(f, n))
	if in.Draining || in.operatorErrorActive || in.Spec.Workers <= max(in.Spec.Replicas, 1) ||
		in.Cluster.Worker(i) == nil {
		return func() {}
	}

	id := string(in.Cluster.Worker(i).ID())
	disk := in.Disks.Of(i)
	operator := in.World.NewNode(fmt.Sprintf("operator%d", len(in.World.Nodes())), world.NodeConfig{})
	in.Draining = true
	in.Working++

	done := func() { in.Draining = false; in.Working-- }
	operator.Go("retire", func() {
		c, err := in.Cluster.Client(operator)
		if err != nil {
			panic(err) // the configuration is known to be valid
		}

		if !awaitReady(operator, c, id) || in.Disks.Of(i) != disk {
			ctx, cancel := operator.WithTimeout(context.Background(), retireLimit)
			defer cancel()
			_ = user.Recommission(ctx, c) // If this fails, the final check recommissions the worker.
			done()
			return
		}

		probeRetired.Reached(operator)
		in.World.Sched.After(0, func() { // a goroutine must not crash a node
			in.Faults.Until = max(in.Faults.Until, in.World.Sched.Elapsed()+f.For)
			if in.Disks.ByWorker[i].Failed != nil {
				// A disk with I/O errors may hold blocks that could not be copied away, so their
				// loss is acceptable.
				in.Disks.Destroy(i)
			} else {
				in.Durable.Retire(in.Disks.Of(i))
				in.Disks.Replace(i)
			}
			in.World.Sched.After(f.For, func() { in.restart(i); done() })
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
