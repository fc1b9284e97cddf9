package scenario

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// faultKinds maps each fault kind to a function that injects the fault and returns a function that
// ends it.
//
// n counts the repetitions of one entry of Scenario.Faults from 0, and is used to rotate through
// the nodes. The functions run in timer callbacks and must not block.
var faultKinds = map[string]func(r *run, f Fault, n int) (end func()){
	"restart-worker":      restartWorker,
	kindCutZone:           cutZone,
	"lossy-network":       loseMessages,
	"deny-leader-inbound": denyLeaderInbound,
	kindBrownout:          injectStoreFault,
	kindOutage:            injectStoreFault,
	kindLostReplies:       injectStoreFault,
	"isolate-client":      isolateClient,
	"cut-client":          cutClient,
	kindKillLeader:        killLeader,
	kindCutLeader:         cutLeader,
}

const (
	kindCutZone    = "cut-zone"
	kindKillLeader = "kill-leader"
	kindCutLeader  = "cut-leader"
)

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

// scheduleFaults sets a timer for each fault. A fault whose timer fires after run.heal has been
// called is skipped.
func (r *run) scheduleFaults() {
	for _, f := range r.s.Faults {
		r.scheduleFault(f, f.At, 0)
	}
}

// scheduleFault schedules the n-th occurrence of f, which in turn schedules its own end and the
// next occurrence. Faults run in timer callbacks, because a simulated goroutine must not call
// Crash, and would itself die if its node crashed.
func (r *run) scheduleFault(f Fault, after time.Duration, n int) {
	r.w.Sched.After(after, func() {
		if r.healed {
			return
		}
		// Trace the fault first, so that its immediate effects appear inside its span.
		ended := r.traceFault(f)
		r.earlierFaultsUntil = r.faultsUntil
		r.faultsUntil = max(r.faultsUntil, r.w.Sched.Elapsed()+f.For)
		end := r.inject(f, n)
		r.beginImpact(f)
		r.watchRecovery()
		now := &activeFault{end: func() { end(); ended() }}
		// Drop finished faults to bound memory in long runs.
		r.faults = append(slices.DeleteFunc(r.faults, func(f *activeFault) bool { return f.finished }), now)
		r.report.Faults++
		r.w.Sched.After(f.For, now.finish)
		if f.Every > 0 {
			r.scheduleFault(f, f.Every, n+1)
		}
	})
}

// countedFaults lists the kinds that support Fault.Count.
var countedFaults = []string{"restart-worker", "wipe-worker", "pause-worker", "slow-disk", "slow-connection"}

// inject injects the n-th occurrence of f into f.Count consecutive nodes.
func (r *run) inject(f Fault, n int) (end func()) {
	ends := make([]func(), max(f.Count, 1))
	for i := range ends {
		ends[i] = faultKinds[f.Kind](r, f, n*len(ends)+i)
	}
	return func() {
		for _, end := range ends {
			end()
		}
	}
}

// heal ends all active faults in the order in which they began, prevents new ones, and disables all
// buggify points.
func (r *run) heal() {
	r.healed = true
	r.w.EnableBuggify(nil)
	for _, f := range r.faults {
		f.finish()
	}
}

// restartWorker crashes the next worker in rotation and restarts it when the fault ends, unless an
// overlapping fault already has.
func restartWorker(r *run, _ Fault, n int) func() {
	i := n % len(r.cluster.Workers)
	r.cluster.Workers[i].Crash()
	return func() { r.restart(i) }
}

// cutZone partitions the workers and clients of a zone from all other nodes, including any masters
// in that zone. The under store is not accessed through the simulated network and remains
// reachable.
func cutZone(r *run, f Fault, _ int) func() {
	var inside, outside []string
	for _, n := range r.w.Nodes() {
		if n.Zone() == f.Zone && !slices.Contains(r.cluster.Masters, n) {
			inside = append(inside, n.Name())
		} else {
			outside = append(outside, n.Name())
		}
	}
	r.w.Net.Partition(inside, outside)
	return func() { r.w.Net.Join(inside, outside) }
}

// cutClient drops all messages from the masters to the next client in rotation. Requests still take
// effect but their responses are lost, which exercises retries.
func cutClient(r *run, _ Fault, n int) func() {
	client := r.users[len(r.users)-1-n%len(r.users)].node.Name()
	for _, m := range r.cluster.Masters {
		r.w.Net.Cut(m.Name(), client)
	}
	return func() {
		for _, m := range r.cluster.Masters {
			r.w.Net.Heal(m.Name(), client)
		}
	}
}

// isolateClient partitions a client from the masters in both directions, so that its session and
// its leases can expire. It picks the client that has held a lock longest, if there is one.
func isolateClient(r *run, _ Fault, n int) func() {
	if holder, ok := r.exclusion.Oldest(); ok {
		n = holder
	}
	client := []string{r.users[n%len(r.users)].node.Name()}
	var masters []string
	for _, m := range r.cluster.Masters {
		masters = append(masters, m.Name())
	}
	r.w.Net.Partition(client, masters)
	return func() { r.w.Net.Join(client, masters) }
}

// killLeader crashes the leader, or an arbitrary master if there is no leader.
func killLeader(r *run, _ Fault, n int) func() {
	i := r.cluster.Leader()
	if i < 0 {
		i = n % len(r.cluster.Masters)
	}
	r.cluster.CrashMaster(i)
	return func() {
		if !r.cluster.Masters[i].Alive() {
			r.cluster.Masters[i].Restart()
			r.cluster.StartMaster(i)
		}
	}
}

// cutLeader partitions the leader from the other masters but not from clients, so the leader must
// detect the loss of its quorum and step down. If there is no leader, cutLeader does nothing but
// still counts as a fault.
func cutLeader(r *run, _ Fault, _ int) func() {
	i := r.cluster.Leader()
	if i < 0 {
		return func() {}
	}
	var others []string
	for j, n := range r.cluster.Masters {
		if j != i {
			others = append(others, n.Name())
		}
	}
	leader := []string{r.cluster.Masters[i].Name()}
	r.w.Net.Partition(leader, others)
	return func() { r.w.Net.Join(leader, others) } // leaves other faults' partitions in place
}

// denyLeaderInbound drops all messages from the followers to the leader. The followers still
// receive heartbeats, so they start no election. The leader cannot commit anything and must step
// down on its own.
func denyLeaderInbound(r *run, _ Fault, n int) func() {
	leader := r.leaderNode(n)
	each := func(mode func(from, to string)) {
		for _, m := range r.cluster.Masters {
			if m != leader {
				mode(m.Name(), leader.Name())
			}
		}
	}
	each(r.w.Net.Cut)
	return func() { each(r.w.Net.Heal) }
}

// loseMessages makes the network lose 5% of all messages until the last overlapping fault of this
// kind ends.
func loseMessages(r *run, _ Fault, _ int) func() {
	r.lossy++
	r.w.Net.Loss = 0.05
	return func() {
		if r.lossy--; r.lossy == 0 {
			r.w.Net.Loss = 0
		}
	}
}

// activeAt reports whether a fault that ends at until was still active at t. An until of 0 means
// that there was no fault.
func activeAt(until, t time.Duration) bool { return until > 0 && until >= t }

// ParseFaults parses a --faults flag: "all", "none", or a comma-separated list of fault kinds. It
// returns nil for "all". The result is sorted and deduplicated, because the order determines which
// scenario a seed generates.
func ParseFaults(text string) ([]string, error) {
	switch text {
	case "all":
		return nil, nil
	case "none":
		return []string{}, nil
	}
	kinds := strings.Split(text, ",")
	for _, kind := range kinds {
		if !slices.Contains(faultNames(), kind) {
			return nil, fmt.Errorf("faults: unknown kind %q: want all, none, or some of %s",
				kind, strings.Join(faultNames(), ", "))
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(kinds))), nil
}
