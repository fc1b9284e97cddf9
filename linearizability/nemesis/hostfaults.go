package nemesis

import (
	"context"
	"fmt"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/powerloss"
	"github.com/forebay/forebay/system/node/testcluster"
)

// ElectionTimeout is the value of master.journal.election.timeout for which the faults are timed.
// It is below the default, so that a run has more elections.
const ElectionTimeout = 250 * time.Millisecond

// diskDelayFactor scales Step.Delay, which is at most 100 ms, to the delay of a slow disk's syncs.
// The result is up to half a second, which is longer than an election takes.
const diskDelayFactor = 5

// injectHostFault gives a master a slow disk, a full disk or a skewed clock for the duration of the
// step. It affects only masters that run on a powerloss.Host; for others, f.Affected stays 0. The
// skew applies to host.Now, so hashicorp/raft's election timers do not see it.
func injectHostFault(ctx context.Context, s Step, target *testcluster.Node, f *history.Fault) error {
	machine, err := powerloss.OpenFaults(target.Dir())
	if err != nil {
		return err
	}

	switch s.Fault {
	case DiskSlow:
		f.Node += fmt.Sprintf(" by %v", diskDelayFactor*s.Delay)
		machine.SyncDelayNs.Store(int64(diskDelayFactor * s.Delay))
	case DiskFull:
		machine.Full.Store(true)
	case Clock:
		f.Node += fmt.Sprintf(" by %v", s.Jump)
		machine.SkewNs.Store(int64(s.Jump))
	}

	sleep(ctx, s.Duration)
	f.Affected = machine.Heal()
	return machine.Close()
}

// fillDisk fills a master's disk and verifies that the master catches up without a restart once
// space is free. It first waits for the master to be up, because a master that is still starting
// may legitimately exit on a full disk.
func (n *Nemesis) fillDisk(ctx context.Context, s Step, target *testcluster.Node, f *history.Fault) error {
	if err := n.waitCaughtUp(target); err != nil {
		return err
	}
	if err := injectHostFault(ctx, s, target, f); err != nil {
		return err
	}
	return n.waitCaughtUp(target)
}
