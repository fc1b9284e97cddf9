package nemesis

import (
	"context"
	"fmt"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/power"
	"github.com/forebay/forebay/system/node/testcluster"
)

// diskSlower makes a step's delay that of a sync: up to half a second, which is longer than an election takes.
const diskSlower = 5

// afflict gives a master's machine a slow disk, a full one or a wrong clock, for the time of the step.
// It reaches only masters that run on package power's host; with others it meets no call, which the history shows. The clock is the
// seam's: hashicorp/raft keeps its own time, so elections do not feel a jump.
func afflict(ctx context.Context, s Step, target *testcluster.Node, f *history.Fault) error {
	machine, err := power.OpenFaults(target.Dir())
	if err != nil {
		return err
	}
	switch s.Fault {
	case DiskSlow:
		f.Node += fmt.Sprintf(" by %v", diskSlower*s.Delay)
		machine.SyncDelayNs.Store(int64(diskSlower * s.Delay))
	case DiskFull:
		machine.Full.Store(true)
	case Clock:
		f.Node += fmt.Sprintf(" by %v", s.Jump)
		machine.SkewNs.Store(int64(s.Jump))
	}
	sleep(ctx, s.For)
	f.Met = machine.Heal()
	return machine.Close()
}

// fillDisk holds a master to what docs/operate.md says: once there is room again it goes on, without a restart. It must be up before,
// since one that is still starting after the last fault is right to give up on a full disk.
func (n *Nemesis) fillDisk(ctx context.Context, s Step, target *testcluster.Node, f *history.Fault) error {
	if err := n.caughtUp(target); err != nil {
		return err
	}
	if err := afflict(ctx, s, target, f); err != nil {
		return err
	}
	return n.caughtUp(target)
}
