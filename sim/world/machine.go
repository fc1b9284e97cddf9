package world

import (
	"context"
	"math"
	"math/rand/v2"
	"time"
)

// Machine models the cores and the physical disk of a machine, which several nodes may share. Each
// node still has its own NIC, clock and files, and crashes independently.
type Machine struct {
	// Slack is the time for which a core is unusable after some work, as a fraction of that work.
	// It models context switches and kernel overhead.
	Slack float64
	// QueueSpread adds random variation to the wait for a core, which is otherwise first come,
	// first served. It is the standard deviation of the logarithm of the wait, and does not change
	// the total work.
	QueueSpread float64

	cores    []int64 // when each core becomes free
	diskFree int64   // when the disk becomes free
	commit   int64   // when the current file system transaction becomes durable
	next     int64   // next is when the following transaction becomes durable, or 0 if no sync is waiting for one.
}

// NewMachine returns a machine with the given number of cores, at least one.
func NewMachine(cores int) *Machine { return &Machine{cores: make([]int64, max(cores, 1))} }

// core reserves d on the first free core and returns the time until the work is done. Cores are
// FIFO without preemption, and neither cancellation nor a crash releases a reservation.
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

// disk queues d of disk work and returns the time until it is done.
func (m *Machine) disk(at, d time.Duration) time.Duration {
	m.diskFree = max(m.diskFree, int64(at)) + int64(d)
	return time.Duration(m.diskFree) - at
}

// sync returns how long a sync that starts at time at has to wait. On an idle disk, it starts a
// file system transaction that takes d. Syncs that arrive while a transaction is in progress all
// wait for the next one.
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

// LogNormal returns a lognormal random duration with the given median. If spread is zero, it
// returns the median without drawing from rng.
func LogNormal(rng *rand.Rand, median time.Duration, spread float64) time.Duration {
	if spread <= 0 {
		return median
	}
	return time.Duration(float64(median) * math.Exp(spread*rng.NormFloat64()))
}

// Requests returns the number of messages that the node's servers have received, across restarts.
func (n *Node) Requests() int64 { return n.requests }

// CPUTime returns the total CPU time charged to the node, across restarts.
func (n *Node) CPUTime() time.Duration { return n.used }

// Flush queues d of work on the machine's disk and waits for it. It models writes outside the
// node's file system, such as those of a local under store.
func (n *Node) Flush(ctx context.Context, d time.Duration) error {
	return n.Sleep(ctx, n.on.disk(n.w.Sched.Elapsed(), d))
}

// Commit waits for a file system transaction on the machine's disk. The wait is d if the disk is
// idle, and longer if another transaction is in progress.
func (n *Node) Commit(ctx context.Context, d time.Duration) error {
	return n.Sleep(ctx, n.on.sync(n.w.Sched.Elapsed(), d))
}
