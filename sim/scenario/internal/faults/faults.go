// Package faults injects and ends a scenario's faults, and records their effects for the oracles.
package faults

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/trace"
	"github.com/forebay/forebay/sim/world"
)

// ByKind maps each fault kind to a function that injects the fault and returns a function that
// ends it.
//
// n counts the repetitions of one entry of Scenario.Faults from 0, and is used to rotate through
// the nodes. The functions run in timer callbacks and must not block. Faults of one kind may
// overlap, so each must undo only its own effects.
var ByKind = map[string]func(in *Injector, f spec.Fault, n int) (end func()){
	"restart-worker":      restartWorker,
	spec.KindCutZone:      cutZone,
	"lossy-network":       loseMessages,
	"deny-leader-inbound": denyLeaderInbound,
	spec.KindBrownout:     injectStoreFault,
	spec.KindOutage:       injectStoreFault,
	spec.KindLostReplies:  injectStoreFault,
	spec.KindStallStore:   injectStoreFault,
	"isolate-client":      isolateClient,
	"cut-client":          cutClient,
	spec.KindKillLeader:   killLeader,
	spec.KindCutLeader:    cutLeader,
	spec.KindCrashDaemon:  crashDaemon,

	"kill-all":            killAll,
	"drain-worker":        drainWorker,
	"kill-masters":        killMasters,
	"slow-leader":         func(in *Injector, _ spec.Fault, n int) func() { return slowCPU(in.leaderNode(n), 8) },
	"slow-worker":         func(in *Injector, f spec.Fault, n int) func() { return slowCPU(in.workerNode(f, n), 1024) },
	"stall-disk":          diskFault(world.DiskFaults{Stalled: true}),
	"stall-leader-disk":   stallLeaderDisk,
	"wipe-worker":         wipeWorker,
	"pause-leader":        func(in *Injector, _ spec.Fault, n int) func() { return pause(in.leaderNode(n)) },
	"pause-worker":        func(in *Injector, f spec.Fault, n int) func() { return pause(in.workerNode(f, n)) },
	"cut-worker":          cutWorker,
	"drift":               drift,
	"clock-jump":          jumpClock,
	"slow-connection":     slowNIC,
	"slow-disk":           diskFault(world.DiskFaults{Slow: 100}),
	"full-disk":           diskFault(world.DiskFaults{Full: true}),
	"failing-disk":        diskFault(world.DiskFaults{ReadErrors: 0.02, WriteErrors: 0.02, SyncErrors: 0.02}),
	"wipe-master":         wipeMaster,
	"wipe-majority":       operatorError(wipeMajority),
	"lose-majority":       operatorError(loseMajority),
	"wipe-masters":        operatorError(wipeMasters),
	"swap-workers":        operatorError(swapWorkers),
	"swap-tiers":          operatorError(swapTiers),
	"clone-worker":        operatorError(cloneWorker),
	"lossy-fsync":         diskFault(world.DiskFaults{SyncErrors: 0.1, SyncDrops: true}),
	spec.KindRetireWorker: retireWorker,

	spec.KindCrashAfterChange: crashAfterChange,
	spec.KindAimedCorruption:  aimCorruption,
	spec.KindDelayReplies:     delayReplies,
	spec.KindResignLeader:     resignLeader,
	"silent-corruption":       diskFault(world.DiskFaults{RotReads: 0.3, RotWrites: 0.3, RotMinBytes: 256 << 10}),
}

// Injector injects and ends the faults of one run.
type Injector struct {
	*state.State
	Users    *user.Population
	injected func(spec.Fault)

	active []*activeFault
	healed bool // the workload has ended, which prevents new faults
	lossy  int  // number of active lossy-network faults
	// operatorErrorActive is set during a fault that simulates an operator's mistake.
	operatorErrorActive bool
	// earlierFaultsUntil is the value of Faults.Until before the most recent fault began.
	earlierFaultsUntil time.Duration
}

// NewInjector returns an Injector that calls injected after the start of each fault.
func NewInjector(r *state.State, users *user.Population, injected func(spec.Fault)) *Injector {
	return &Injector{State: r, Users: users, injected: injected}
}

// activeFault is a fault that has been injected.
type activeFault struct {
	end      func()
	finished bool
}

// finish ends the fault. It is idempotent, because both the fault's timer and heal call it.
func (f *activeFault) finish() {
	if !f.finished {
		f.finished = true
		f.end()
	}
}

// Schedule sets a timer for each fault. A fault whose timer fires after Heal has been
// called is skipped.
func (in *Injector) Schedule() {
	for _, f := range in.Spec.Faults {
		in.scheduleFault(f, f.At, 0)
	}
}

// scheduleFault schedules the n-th occurrence of f, which in turn schedules its own end and the
// next occurrence. Faults run in timer callbacks, because a simulated goroutine must not call
// Crash, and would itself die if its node crashed.
func (in *Injector) scheduleFault(f spec.Fault, after time.Duration, n int) {
	in.World.Sched.After(after, func() {
		if in.healed {
			return
		}

		// Trace the fault first, so that its immediate effects appear inside its span.
		ended := in.traceFault(f)
		in.earlierFaultsUntil = in.Faults.Until
		in.Faults.Until = max(in.Faults.Until, in.World.Sched.Elapsed()+f.For)
		end := in.inject(f, n)
		in.injected(f)
		now := &activeFault{end: func() { end(); ended() }}

		// Drop finished faults to bound memory in long runs.
		in.active = append(slices.DeleteFunc(in.active, func(f *activeFault) bool { return f.finished }), now)
		in.Faults.Injected++
		if f.Kind == spec.KindCrashDaemon {
			in.Faults.DaemonCrashes++
		}

		in.World.Sched.After(f.For, now.finish)
		if f.Every > 0 {
			in.scheduleFault(f, f.Every, n+1)
		}
	})
}

// inject injects the n-th occurrence of f into f.Count consecutive nodes.
func (in *Injector) inject(f spec.Fault, n int) (end func()) {
	ends := make([]func(), max(f.Count, 1))
	for i := range ends {
		ends[i] = ByKind[f.Kind](in, f, n*len(ends)+i)
	}
	return func() {
		for _, end := range ends {
			end()
		}
	}
}

// Heal ends all active faults in the order in which they began, prevents new ones, and disables all
// buggify points.
func (in *Injector) Heal() {
	in.healed = true
	in.World.EnableBuggify(nil)
	for _, f := range in.active {
		f.finish()
	}
}

// restartWorker stops the next worker in rotation and restarts it when the fault ends, unless an
// overlapping fault already has.
func restartWorker(in *Injector, f spec.Fault, n int) func() {
	i := n % len(in.Cluster.Workers)
	if f.Stop == spec.StopAlternate {
		i = n / 2 % len(in.Cluster.Workers)
	}
	in.stopWorker(i, f.Kills(n))
	return func() { in.restart(i) }
}

// cutZone partitions the workers and clients of a zone from all other nodes, including any masters
// in that zone. The under store is not accessed through the simulated network and remains
// reachable.
func cutZone(in *Injector, f spec.Fault, _ int) func() {
	var inside, outside []string
	for _, n := range in.World.Nodes() {
		if n.Zone() == f.Zone && !slices.Contains(in.Cluster.Masters, n) {
			inside = append(inside, n.Name())
		} else {
			outside = append(outside, n.Name())
		}
	}
	in.World.Net.Partition(inside, outside)
	return func() { in.World.Net.Join(inside, outside) }
}

// cutClient drops all messages from the masters to the next client in rotation. Requests still take
// effect but their responses are lost, which exercises retries.
func cutClient(in *Injector, _ spec.Fault, n int) func() {
	clients := in.clientNodes(len(in.Users.All) - 1 - n%len(in.Users.All))
	each := func(mode func(from, to string)) {
		for _, m := range in.Cluster.Masters {
			for _, client := range clients {
				mode(m.Name(), client)
			}
		}
	}
	each(in.World.Net.Cut)
	return func() { each(in.World.Net.Heal) }
}

// clientNodes returns the names of the n-th client in rotation and, if there are FUSE mounts, of
// the n-th daemon.
func (in *Injector) clientNodes(n int) []string {
	names := []string{in.Users.All[n%len(in.Users.All)].Node.Name()}
	if in.FUSE != nil {
		names = append(names, in.FUSE.Mounts[n%len(in.FUSE.Mounts)].Daemon.Name())
	}
	return names
}

// crashDaemon crashes the daemon of the next FUSE mount in rotation, which restarts at once. Until
// the fault ends, all daemons also crash during some of their requests.
func crashDaemon(in *Injector, _ spec.Fault, n int) func() {
	if in.FUSE == nil {
		return func() {}
	}

	mounts := in.FUSE.Mounts
	mounts[n%len(mounts)].Crash()
	for _, m := range mounts {
		m.Unstable++
	}
	return func() {
		for _, m := range mounts {
			m.Unstable--
		}
	}
}

// isolateClient partitions a client from the masters in both directions, so that its session and
// its leases can expire. It picks the client that has held a lock longest, if there is one.
func isolateClient(in *Injector, _ spec.Fault, n int) func() {
	if holder, ok := in.Exclusion.Oldest(); ok {
		n = holder
	}
	client := in.clientNodes(n)
	var masters []string
	for _, m := range in.Cluster.Masters {
		masters = append(masters, m.Name())
	}
	in.World.Net.Partition(client, masters)
	return func() { in.World.Net.Join(client, masters) }
}

// killLeader stops the leader, or an arbitrary master if there is no leader.
func killLeader(in *Injector, f spec.Fault, n int) func() {
	i := slices.Index(in.Cluster.Masters, in.leaderNode(n))
	in.stopMaster(i, f.Kills(n))
	return func() { in.restartMaster(i) }
}

// resignLeader has the leader hand over to another master, as on SIGTERM. The end of the fault
// restarts its process.
func resignLeader(in *Injector, _ spec.Fault, _ int) func() {
	i := in.Cluster.Leader()
	if i < 0 {
		return func() {}
	}

	m := in.Cluster.Master(i)
	in.Cluster.Masters[i].Go("resign", func() { m.Resign(context.Background()) })
	return func() {
		if in.Cluster.Master(i) == m { // Otherwise another fault has stopped it.
			in.Cluster.KillMaster(i)
			in.restartMaster(i)
		}
	}
}

// cutLeader partitions the leader from the other masters but not from clients, so the leader must
// detect the loss of its quorum and step down. If there is no leader, cutLeader does nothing but
// still counts as a fault.
func cutLeader(in *Injector, _ spec.Fault, _ int) func() {
	i := in.Cluster.Leader()
	if i < 0 {
		return func() {}
	}

	var others []string
	for j, n := range in.Cluster.Masters {
		if j != i {
			others = append(others, n.Name())
		}
	}

	leader := []string{in.Cluster.Masters[i].Name()}
	in.World.Net.Partition(leader, others)
	return func() { in.World.Net.Join(leader, others) } // leaves other faults' partitions in place
}

// denyLeaderInbound drops all messages from the followers to the leader. The followers still
// receive heartbeats, so they start no election. The leader cannot commit anything and must step
// down on its own.
func denyLeaderInbound(in *Injector, _ spec.Fault, n int) func() {
	leader := in.leaderNode(n)
	each := func(mode func(from, to string)) {
		for _, m := range in.Cluster.Masters {
			if m != leader {
				mode(m.Name(), leader.Name())
			}
		}
	}
	each(in.World.Net.Cut)
	return func() { each(in.World.Net.Heal) }
}

// loseMessages makes the network lose 5% of all messages until the last overlapping fault of this
// kind ends.
func loseMessages(in *Injector, _ spec.Fault, _ int) func() {
	in.lossy++
	in.World.Net.Loss = 0.05
	return func() {
		in.lossy--
		if in.lossy == 0 {
			in.World.Net.Loss = 0
		}
	}
}

// traceFault starts a trace span for a fault and returns a function that ends it.
func (in *Injector) traceFault(f spec.Fault) (ended func()) {
	what := f.Kind
	if f.Zone != "" {
		what += " " + f.Zone
	}
	span := in.Trace.Begin(trace.Event{At: in.World.Sched.Elapsed(), Kind: trace.Fault, Node: trace.RunNode,
		What: what})
	return func() { span.End(in.World.Sched.Elapsed(), "") }
}

// injectStoreFault injects a fault into the under store. If two such faults overlap, the second
// replaces the first, and the under store recovers as soon as either ends.
func injectStoreFault(in *Injector, f spec.Fault, _ int) func() {
	in.Faults.StoreFaultUntil = max(in.Faults.StoreFaultUntil, in.World.Sched.Elapsed()+f.For)
	in.setStoreFaults(f.StoreFaults())
	return func() { in.setStoreFaults(store.Faults{}) }
}

func (in *Injector) setStoreFaults(f store.Faults) {
	in.Faults.StoreFaults = f
	for _, s := range in.Stores {
		_ = s.SetFaults(f) // validated by Check
	}
}
