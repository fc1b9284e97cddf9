package world

import (
	"context"
	"math"
	"math/rand/v2"
	"time"
)

// Machine is the cores and the disk of one machine, which several nodes may share: processes of one experiment that run side by
// side. What else a node has (network card, clock, files) is its own, so that a crash of one is none of its neighbours'.
type Machine struct {
	// Slack is how long a core is of use to nobody after some work, as a share of that work. However much there is to do, real
	// cores stand still while threads hand over to each other, and serve the kernel.
	Slack float64
	// QueueSpread is how much waits for a core vary about those of first come, first served, as the standard deviation of their
	// logarithm: real schedulers let some overtake and leave others lying. The cores do as much work as without.
	QueueSpread float64

	cores    []int64 // busy until
	diskFree int64   // when its disk has done all that was asked
	commit   int64   // when the file system's transaction that is being written will be durable,
	next     int64   // and the one after it, if anybody waits for that
}

// NewMachine makes a machine with so many cores, at least one.
func NewMachine(cores int) *Machine { return &Machine{cores: make([]int64, max(cores, 1))} }

// core takes d of the core that is free first, and tells how long it is until then and through it.
//
// core is first come, first served, without preemption: what was granted stays charged when the request is
// cancelled, as work that has begun is not undone. A crash does not free the cores of what was queued.
func (m *Machine) core(at, d time.Duration) time.Duration {
	now := int64(at)
	first := 0
	for i := range m.cores {
		if m.cores[i] < m.cores[first] {
			first = i
		}
	}
	done := max(now, m.cores[first]) + int64(d)
	m.cores[first] = done + int64(m.Slack*float64(d))
	return time.Duration(done - now)
}

// disk has the disk work for d, behind what it was asked before, and tells how long it is until that is done.
func (m *Machine) disk(at, d time.Duration) time.Duration {
	m.diskFree = max(m.diskFree, int64(at)) + int64(d)
	return time.Duration(m.diskFree) - at
}

// sync has a file system of the disk make durable what it was told until now, which takes d, and tells how long it is until that is
// done. It writes one transaction after the other: who comes while one is being written shares the next with all others who do.
func (m *Machine) sync(at, d time.Duration) time.Duration {
	now := int64(at)
	if now >= m.commit {
		m.commit, m.next = max(m.next, m.commit), 0
	}
	if now >= m.commit {
		m.commit = now + int64(d)
		return d
	}
	if m.next == 0 {
		m.next = m.commit + int64(d)
	}
	return time.Duration(m.next - now)
}

// Spread draws a time around a median: lognormal, as times of disks are nearly. Without a spread nothing is drawn.
func Spread(rng *rand.Rand, median time.Duration, spread float64) time.Duration {
	if spread <= 0 {
		return median
	}
	return time.Duration(float64(median) * math.Exp(spread*rng.NormFloat64()))
}

// Used is the CPU time that the node was charged with so far, over all its lives.
func (n *Node) Used() time.Duration { return n.used }

// Flush has the machine's disk work for d, behind what others asked of it, and waits: for writes that are not the node's
// files', as those of an under store on the same disk.
func (n *Node) Flush(ctx context.Context, d time.Duration) error {
	return n.Sleep(ctx, n.on.disk(n.w.Sched.Elapsed(), d))
}

// Commit waits until the file system of the machine's disk has made durable what it was told, which takes it d when nobody else asks
// for the same.
func (n *Node) Commit(ctx context.Context, d time.Duration) error {
	return n.Sleep(ctx, n.on.sync(n.w.Sched.Elapsed(), d))
}
