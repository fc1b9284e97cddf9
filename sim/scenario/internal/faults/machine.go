package faults

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/world"
)

// This file has the faults of individual machines: processes, clocks, disks and NICs.

// workerNode returns the target worker for the n-th occurrence of f. The rotation starts at an
// offset derived from f.At, so that different faults hit different workers.
func (in *Injector) workerNode(f spec.Fault, n int) *world.Node {
	return in.Cluster.Workers[(int(f.At/time.Millisecond)+n)%len(in.Cluster.Workers)]
}

// leaderNode returns the leader's node, or an arbitrary master's if there is no leader.
func (in *Injector) leaderNode(n int) *world.Node {
	if i := in.Cluster.Leader(); i >= 0 {
		return in.Cluster.Masters[i]
	}
	return in.Cluster.Masters[n%len(in.Cluster.Masters)]
}

// stopMaster kills the process of a master, or cuts its power.
func (in *Injector) stopMaster(i int, kill bool) {
	if kill {
		in.Cluster.KillMaster(i)
	} else {
		in.Cluster.CrashMaster(i)
	}
}

// stopWorker kills the process of a worker, or cuts its power.
func (in *Injector) stopWorker(i int, kill bool) {
	if kill {
		in.Cluster.Workers[i].Kill()
	} else {
		in.Cluster.Workers[i].Crash()
	}
}

// restartMaster restarts a stopped master, unless an overlapping fault already has.
func (in *Injector) restartMaster(i int) {
	if !in.Cluster.Masters[i].Alive() {
		in.Cluster.Masters[i].Restart()
		in.Cluster.StartMaster(i)
	}
}

// killAll stops all masters and workers at once.
func killAll(in *Injector, f spec.Fault, n int) func() {
	startMasters := killMasters(in, f, n)
	for i := range in.Cluster.Workers {
		in.stopWorker(i, f.Kills(n))
	}

	return func() {
		startMasters()
		for i := range in.Cluster.Workers {
			in.restart(i)
		}
	}
}

// killMasters stops all masters at once.
func killMasters(in *Injector, f spec.Fault, n int) func() {
	for i := range in.Cluster.Masters {
		in.stopMaster(i, f.Kills(n))
	}
	return in.startMasters
}

// drainWorker makes a worker drain, as on SIGTERM. The end of the fault stands for
// worker.drain.timeout: the worker then stops, and starts again.
func drainWorker(in *Injector, f spec.Fault, n int) func() {
	node := in.workerNode(f, n)
	i := slices.Index(in.Cluster.Workers, node)
	w := in.Cluster.Worker(i)
	if w == nil {
		return func() {}
	}

	node.Go("drain", func() { _ = w.Drain(context.Background()) }) // The context never ends.
	return func() {
		if in.Cluster.Worker(i) == w { // Otherwise another fault has stopped it.
			node.Crash()
			in.restart(i)
		}
	}
}

// slowCPU multiplies the CPU time of a node. factor must be a power of two, so that the end of the
// fault restores the speed exactly.
func slowCPU(n *world.Node, factor float64) func() {
	n.ScaleCPU(factor)
	return func() { n.ScaleCPU(1 / factor) }
}

// stallLeaderDisk blocks the reads, writes and syncs of the leader, whose process keeps running.
func stallLeaderDisk(in *Injector, _ spec.Fault, n int) func() {
	node := in.leaderNode(n)
	_ = node.SetDiskFaults(world.DiskFaults{Stalled: true}) // The values are in range.
	return func() { _ = node.SetDiskFaults(world.DiskFaults{}) }
}

// restart restarts a crashed worker, unless an overlapping fault already has.
func (in *Injector) restart(worker int) {
	if n := in.Cluster.Workers[worker]; !n.Alive() {
		in.Disks.ForgetErrors(worker)
		n.Restart()
		in.Cluster.StartWorker(worker)
	}
}

// wipeWorker crashes a worker and destroys its disk. The data counts as lost immediately, not when
// the worker returns.
func wipeWorker(in *Injector, f spec.Fault, n int) func() {
	i := slices.Index(in.Cluster.Workers, in.workerNode(f, n))
	if in.operatorErrorActive {
		// Skip the wipe. During a simulated operator error, the worker may be running on
		// directories from two different disks.
		return func() {}
	}
	in.Disks.Destroy(i)
	return func() { in.restart(i) }
}

// pause suspends a process like SIGSTOP. Its connections stay open but silent, and its leases may
// have expired when it resumes.
func pause(n *world.Node) func() {
	n.Pause()
	return n.Resume
}

// cutWorker partitions a worker from the masters and the other workers. Clients can still reach it.
func cutWorker(in *Injector, f spec.Fault, n int) func() {
	node := in.workerNode(f, n)
	var others []string
	for _, other := range slices.Concat(in.Cluster.Masters, in.Cluster.Workers) {
		if other != node {
			others = append(others, other.Name())
		}
	}
	in.World.Net.Partition([]string{node.Name()}, others)
	return func() { in.World.Net.Join([]string{node.Name()}, others) }
}

// drift makes each node's clock run up to 10% fast or slow. When the fault ends, the clocks return
// to the normal rate but keep the offsets that they have accumulated.
func drift(in *Injector, f spec.Fault, n int) func() {
	in.Faults.DriftUntil = max(in.Faults.DriftUntil, in.World.Sched.Elapsed()+f.For)
	in.Faults.MaxClockOffset += f.For / 5

	for i, node := range in.World.Nodes() {
		rate := 0.02 * float64((i*7+n+int(f.At/time.Millisecond))%11-5)
		_ = node.SetDrift(rate) // the rate is in range
	}

	return func() {
		for _, node := range in.World.Nodes() {
			_ = node.SetDrift(0)
		}
	}
}

// jumpClock moves the clock of the leader or a worker ten seconds ahead, and back when the fault
// ends. This is harsher than reality, where Go measures durations with a monotonic clock.
func jumpClock(in *Injector, f spec.Fault, n int) func() {
	const jump = 10 * time.Second
	node := in.leaderNode(n)
	if n%2 == 1 {
		node = in.workerNode(f, n/2)
	} else {
		in.Faults.JumpUntil = max(in.Faults.JumpUntil, in.World.Sched.Elapsed()+f.For)
	}
	node.SetSkew(node.Skew() + jump)
	return func() { node.SetSkew(node.Skew() - jump) }
}

// slowNIC limits a worker's NIC to 1 MB/s, so that other events happen in the middle of streams.
func slowNIC(in *Injector, f spec.Fault, n int) func() {
	node := in.workerNode(f, n)
	rate := node.NICRate()
	if rate == slowNICRate { // already slowed by an overlapping fault
		return func() {}
	}
	node.SetNICRate(slowNICRate)
	return func() { node.SetNICRate(rate) }
}

const slowNICRate = 1e6

// diskFault returns a fault that applies the given DiskFaults to a worker's disk. If two such
// faults overlap on one disk, the first to end clears both. A fault that causes I/O errors restarts
// the worker when it ends, because a worker does not use a failed disk again until it restarts.
func diskFault(faults world.DiskFaults) func(in *Injector, f spec.Fault, n int) func() {
	return func(in *Injector, f spec.Fault, n int) func() {
		node := in.workerNode(f, n)
		_ = node.SetDiskFaults(faults) // the values are in range
		if faults.Full || faults.Stalled || faults.Slow > 0 {
			return func() { _ = node.SetDiskFaults(world.DiskFaults{}) }
		}

		return func() {
			_ = node.SetDiskFaults(world.DiskFaults{})
			if faults.SyncErrors > 0 && node.Alive() {
				node.Crash()
			}
			in.restart(slices.Index(in.Cluster.Workers, node))
		}
	}
}
