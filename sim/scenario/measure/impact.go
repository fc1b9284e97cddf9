package measure

import (
	"time"

	"github.com/forebay/forebay/sim/scenario/spec"
)

// FaultImpact describes the effect of one fault on clients. It covers the time until the next
// fault, or until impactWindow after the fault ends.
type FaultImpact struct {
	Kind   string        `json:"kind"`
	At     time.Duration `json:"atNs"`
	For    time.Duration `json:"forNs"`
	Failed int           `json:"failed"` // number of failed operations
	// LastFailure is the time from At to the last failure, and Worst is the longest operation
	// latency.
	LastFailure time.Duration `json:"lastFailureNs"`
	Worst       time.Duration `json:"worstNs"`
	// The next three fields are set only for faults that target the leader, and are zero if the
	// event was not observed. Serving is the time from At until a master served requests again.
	// Complete is the time from At until all live workers had registered their blocks with that
	// master. Blocks is the size of the block map at that point.
	Serving  time.Duration `json:"servingNs,omitempty"`
	Complete time.Duration `json:"blockMapNs,omitempty"`
	Blocks   int64         `json:"blocks,omitempty"`

	leader    bool // the fault targets the leader
	recovered bool // Complete has been measured
	deposed   int  // index of the old leader while it still reports that it is serving, or -1
}

const (
	maxImpacts   = 1000 // further faults are not reported
	impactWindow = time.Minute
	// recoveryStep is the finest resolution of Serving and Complete.
	recoveryStep = time.Millisecond
)

// beginImpact starts measuring the impact of a fault. All later failures are attributed to it, even
// if an earlier fault caused them.
func (m *Meter) beginImpact(f spec.Fault) {
	t := &FaultImpact{
		Kind: f.Kind, At: m.World.Sched.Elapsed(), For: f.For, leader: f.Kind == spec.KindKillLeader ||
			f.Kind == spec.KindCutLeader,
		deposed: m.Cluster.Leader(),
	}
	if len(m.Report.Impacts) < maxImpacts {
		m.Report.Impacts = append(m.Report.Impacts, t)
	}
}

// currentImpact returns the impact that is being measured, or nil.
func (m *Meter) currentImpact() *FaultImpact {
	if n := len(m.Report.Impacts); n > 0 {
		if t := m.Report.Impacts[n-1]; m.World.Sched.Elapsed() <= t.At+t.For+impactWindow || t.recovering() {
			return t
		}
	}
	return nil
}

func (t *FaultImpact) recovering() bool { return t.leader && !t.recovered }

// recordImpact attributes a finished operation, which started at before, to the current fault.
func (m *Meter) recordImpact(before time.Duration, err error) {
	t := m.currentImpact()
	if t == nil {
		return
	}
	now := m.World.Sched.Elapsed()
	t.Worst = max(t.Worst, now-before)
	if err != nil {
		t.Failed++
		t.LastFailure = now - t.At
	}
}

// measureRecovery records, after a leader fault, when a master serves again and when all running
// workers have registered with it. A partitioned worker counts as running.
func (m *Meter) measureRecovery() {
	t := m.currentImpact()
	if t == nil || !t.recovering() {
		return
	}

	i := m.Cluster.Leader()
	if i == t.deposed && m.World.Sched.Elapsed() < t.At+t.For { // A partitioned leader cannot commit.
		return
	}

	t.deposed = -1
	if i < 0 {
		return
	}

	now := m.World.Sched.Elapsed()
	if t.Serving == 0 {
		t.Serving = now - t.At
	}

	living := 0
	for _, n := range m.Cluster.Workers {
		if n.Alive() {
			living++
		}
	}

	leader := m.Cluster.Master(i)
	if leader.RegisteredWorkers() >= living {
		t.Complete = now - t.At
		t.Blocks = int64(leader.Gauges()["block_replicas"]())
		t.recovered = true
	}
}

// watchRecovery calls measureRecovery periodically until the cluster has recovered from the current
// fault. The interval grows with the time since the fault, because counting workers is expensive.
func (m *Meter) watchRecovery() {
	if t := m.currentImpact(); t != nil && t.recovering() {
		m.World.Sched.After(max(recoveryStep, (m.World.Sched.Elapsed()-t.At)/50), func() {
			if m.currentImpact() == t {
				m.measureRecovery()
				m.watchRecovery()
			}
		})
	}
}
