package scenario

import (
	"slices"
	"time"
)

// faultKinds are what can go wrong: each begins its fault the n-th time, and returns what ends it.
//
// n counts from 0 for each entry of a scenario's list, and is how faults go from one machine to the next. An entry runs
// between two tasks, and must not wait.
var faultKinds = map[string]func(r *run, f Fault, n int) (end func()){
	"restart-worker": restartWorker,
	kindCutZone:      cutZone,
	"lossy-network":  loseMessages,
	"deaf-leader":    deafenLeader,
	kindBrownout:     troubleStore,
	kindOutage:       troubleStore,
	kindLostReplies:  troubleStore,
	"isolate-client": isolateClient,
	"cut-client":     cutClient,
	kindKillLeader:   killLeader,
	kindCutLeader:    cutLeader,
}

const (
	kindCutZone    = "cut-zone"
	kindKillLeader = "kill-leader"
	kindCutLeader  = "cut-leader"
)

// fault is one that is under way.
type fault struct {
	end  func()
	over bool
}

// finish ends a fault, once.
//
// Its own timer and heal may both come.
func (f *fault) finish() {
	if !f.over {
		f.over = true
		f.end()
	}
}

// schedule sets the timers of all faults.
// Faults that are due behind the end of the load never come, since heal is called before them.
func (r *run) schedule() {
	for _, f := range r.s.Faults {
		r.next(f, f.At, 0)
	}
}

// next begins a fault, sets its end, and sets the next of its kind before that end may come. Timers, not tasks,
// begin faults: Crash must be called between tasks, and a fault must not die with a node.
func (r *run) next(f Fault, after time.Duration, n int) {
	r.w.Sched.After(after, func() {
		if r.healed {
			return
		}
		// The recorder hears of the fault first: what a crash does at once belongs to it.
		ended := r.told(f)
		r.earlierFaultsUntil = r.faultsUntil
		r.faultsUntil = max(r.faultsUntil, r.w.Sched.Elapsed()+f.For)
		end := faultKinds[f.Kind](r, f, n)
		r.beginTrial(f)
		now := &fault{end: func() { end(); ended() }}
		// Those that are over go here, so that a run of a day holds no more than are under way.
		r.faults = append(slices.DeleteFunc(r.faults, func(f *fault) bool { return f.over }), now)
		r.report.Faults++
		r.w.Sched.After(f.For, now.finish)
		if f.Every > 0 {
			r.next(f, f.Every, n+1)
		}
	})
}

// heal ends all faults, in the order in which they began, and lets none begin any more. Rare paths are not taken any more, either.
func (r *run) heal() {
	r.healed = true
	r.w.TakePaths(nil)
	for _, f := range r.faults {
		f.finish()
	}
}

// restartWorker crashes one worker after the other.
// An end finds the worker alive when an overlapping fault's end has restarted it already.
func restartWorker(r *run, _ Fault, n int) func() {
	i := n % len(r.cluster.Workers)
	r.cluster.Workers[i].Crash()
	return func() { r.restart(i) }
}

// cutZone cuts the workers of a zone off from everything else.
// Masters are never inside: the fault is about workers and clients that are away together. The under store is not
// reached by the network, and so never away.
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

// cutClient cuts one client after the other off from the masters, one way: it asks and hears nothing.
//
// One way, since a request that took effect and an answer that was lost are
// what retries must survive.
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

// isolateClient cuts a client off from the masters in both directions, so that its session and its
// leases can expire. It picks the client that has held a lock longest, if there is one.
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

// killLeader crashes the master that leads, or any when none does.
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

// cutLeader cuts the leader off from the other masters, but not from clients: it must stop answering by itself.
// Without a leader it does nothing, and counts as a fault all the same.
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
	return func() { r.w.Net.Join(leader, others) } // and not what other faults cut meanwhile
}

// deafenLeader cuts the way from the other masters to the leader alone. They hear its heartbeats and elect nobody, while it commits
// nothing: it has to give up by itself.
func deafenLeader(r *run, _ Fault, n int) func() {
	leader := r.leaderNode(n)
	each := func(way func(from, to string)) {
		for _, m := range r.cluster.Masters {
			if m != leader {
				way(m.Name(), leader.Name())
			}
		}
	}
	each(r.w.Net.Cut)
	return func() { each(r.w.Net.Heal) }
}

// loseMessages has the whole network lose one message in twenty, until the last of such faults has ended.
func loseMessages(r *run, _ Fault, _ int) func() {
	r.lossy++
	r.w.Net.Loss = 0.05
	return func() {
		if r.lossy--; r.lossy == 0 {
			r.w.Net.Loss = 0
		}
	}
}

// lasted reports whether a fault that ends at until (0: there was none) was still active at t.
func lasted(until, t time.Duration) bool { return until > 0 && until >= t }
