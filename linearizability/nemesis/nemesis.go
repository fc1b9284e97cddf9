package nemesis

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/power"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
)

// Times within which things must be done. A cluster that does not lead again by then is reported, and is a failure of the run.
const (
	orderWithin = 3 * time.Second
	readyWithin = 30 * time.Second
)

// Nemesis breaks one cluster. One task uses it.
type Nemesis struct {
	Cluster  *testcluster.Cluster
	Network  *Network
	Schedule *Schedule
	Record   *history.Writer
	Now      func() int64 // the run's clock
}

// Who is for NewNetwork: it finds the master that a connection comes from. get gives the cluster, which is nil until it has started.
func Who(get func() *testcluster.Cluster) func(from *net.TCPAddr) string {
	return func(from *net.TCPAddr) string {
		c := get()
		if c == nil {
			return ""
		}
		processes := map[string]int{}
		for _, n := range c.Nodes("master") {
			if pid := n.PID(); pid != 0 {
				processes[n.Name] = pid
			}
		}
		return owner(from.Port, processes)
	}
}

// Run breaks things until ctx ends, heals everything, and waits until the cluster serves. The error is of a cluster that does not.
func (n *Nemesis) Run(ctx context.Context) error {
	for {
		step := n.Schedule.Next()
		if !sleep(ctx, step.After) {
			return n.recovered("the end")
		}
		if err := n.one(ctx, step); err != nil {
			return err
		}
	}
}

// sleep waits, and tells whether ctx is still going on.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// one does a fault, heals it, and writes it down.
//
// The fault is written down after it was healed, with the time at which it began, and also when it ended the run: the
// last line of a history is then what killed the cluster.
func (n *Nemesis) one(ctx context.Context, s Step) error {
	masters := n.Cluster.Nodes("master")
	target := masters[s.Node]
	if s.Leader {
		if leader := n.Cluster.Leader(ctx); leader != nil {
			target = leader
		}
	}
	f := &history.Fault{Fault: s.Fault, Node: target.Name, Begin: n.Now()}
	err := n.do(ctx, s, target, f)
	f.End = n.Now()
	n.Record.Fault(f)
	if err != nil {
		return err
	}
	return n.recovered(f.String())
}

// recovered waits until a master leads. It has a time of its own: the end of the run must not hide a cluster that is dead.
func (n *Nemesis) recovered(after string) error {
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	if err := n.Cluster.Ready(ctx); err != nil {
		return fmt.Errorf("no master leads within %v after %s: %w", readyWithin, after, err)
	}
	return nil
}

// do returns once the fault is healed. Its error is of a process that cannot be started.
func (n *Nemesis) do(ctx context.Context, s Step, target *testcluster.Node, f *history.Fault) error {
	defer n.Network.Heal()
	switch s.Fault {
	case Kill:
		return restart(ctx, s.For, target)
	case Outage:
		f.Node = "all"
		return restart(ctx, s.For/4, n.Cluster.Nodes("master")...)
	case Power:
		f.Node = "all"
		return cutPower(ctx, s.For/4, n.Cluster.Nodes("master"))
	case Snapshot:
		f.Node += " and " + n.snapshotAndKill(ctx, s, target)
		return restart(ctx, s.For/4, target)
	case Wipe:
		return n.wipe(ctx, s, target)
	case Replace:
		return n.replace(ctx, s, target)
	case Stall: // its leadership must not end before the pause: a leader goes on for 200 ms without answers
		n.cut(target, false, true)
		sleep(ctx, s.Delay/2)
		target.Pause()
		sleep(ctx, s.For)
		target.Resume()
		sleep(ctx, s.Delay/50)
	case Pause:
		target.Pause()
		sleep(ctx, s.For)
		target.Resume()
	case Transfer:
		if err := n.transfer(ctx, target); err != nil {
			f.Error = err.Error()
		}
	case Slow:
		f.Node = fmt.Sprintf("all by %v", s.Delay)
		n.slow(s.Delay)
		sleep(ctx, s.For)
	case Loss:
		f.Node = fmt.Sprintf("all by %.1f%%", 100*s.Share)
		n.Network.Lose(s.Share, s.Seed)
		sleep(ctx, s.For)
		f.Met = n.Network.Lost()
	case DiskSlow, Clock:
		return afflict(ctx, s, target, f)
	case DiskFull:
		return n.fillDisk(ctx, s, target, f)
	case Isolate:
		f.Node = n.isolate(s, target)
		sleep(ctx, s.For)
	case Deaf, Mute:
		n.cut(target, s.Fault == Mute, s.Fault == Deaf)
		sleep(ctx, s.For)
	}
	return nil
}

// restart kills masters, all at nearly the same time, and starts them again after a while.
func restart(ctx context.Context, after time.Duration, nodes ...*testcluster.Node) error {
	for _, node := range nodes {
		node.Kill()
	}
	sleep(ctx, after)
	for _, node := range nodes {
		if err := node.Start(); err != nil {
			return err
		}
	}
	return nil
}

// cutPower is an outage after which the disks have what was synced, and nothing else.
//
// All processes are dead before the first disk loses anything: one that still ran would write to files that are being
// put back.
func cutPower(ctx context.Context, after time.Duration, nodes []*testcluster.Node) error {
	for _, node := range nodes {
		node.Kill()
	}
	for _, node := range nodes {
		if err := power.Lose(filepath.Join(node.Dir(), power.Folder)); err != nil {
			return err
		}
	}
	return restart(ctx, after, nodes...)
}

// slow delays what every master says to every other.
func (n *Nemesis) slow(by time.Duration) {
	for _, a := range n.Cluster.Nodes("master") {
		for _, b := range n.Cluster.Nodes("master") {
			n.Network.Delay(a.Name, b.Name, by)
		}
	}
}

// cut parts some masters from the others: what they say, what they hear, or both.
func (n *Nemesis) cut(target *testcluster.Node, says, hears bool, with ...*testcluster.Node) (names string) {
	masters := n.Cluster.Nodes("master")
	few := append([]*testcluster.Node{target}, with...)
	var all []string
	for _, a := range masters {
		if !slices.Contains(few, a) {
			continue
		}
		all = append(all, a.Name)
		for _, b := range masters {
			if slices.Contains(few, b) {
				continue
			}
			if says {
				n.Network.Cut(a.Name, b.Name)
			}
			if hears {
				n.Network.Cut(b.Name, a.Name)
			}
		}
	}
	return strings.Join(all, "+")
}

// isolate parts a master from the others. Of five masters two are parted together: they hear each other, and must not take
// themselves for a quorum.
//
// With five masters a pair is what finds more: two that hear each other can elect and vote, and it is the majority that
// must refuse them.
func (n *Nemesis) isolate(s Step, target *testcluster.Node) string {
	if masters := n.Cluster.Nodes("master"); len(masters) > 4 {
		return n.cut(target, true, true, masters[s.Node])
	}
	return n.cut(target, true, true)
}

// transfer asks a master to give its leadership to any other.
func (n *Nemesis) transfer(ctx context.Context, leader *testcluster.Node) error {
	return n.admin(ctx, leader, func(ctx context.Context, to proto.AdminClient) error {
		_, err := to.ChangeQuorum(ctx, &proto.ChangeQuorumRequest{Change: &proto.ChangeQuorumRequest_Transfer{Transfer: "any"}})
		return err
	})
}

// snapshotAndKill orders a snapshot and returns a moment later, with what became of it by then: the caller kills the master.
//
// Most snapshots end within the delay that the schedule gives, some do not. Both are wanted: a snapshot that is half
// written, and one whose log has just been cut behind it.
func (n *Nemesis) snapshotAndKill(ctx context.Context, s Step, target *testcluster.Node) string {
	ctx, cancel := context.WithTimeout(ctx, s.Delay)
	defer cancel()
	err := n.admin(ctx, target, func(ctx context.Context, to proto.AdminClient) error {
		_, err := to.Checkpoint(ctx, &proto.CheckpointRequest{})
		return err
	})
	if err != nil {
		return "kill in it"
	}
	return "kill after it"
}

// admin asks one master with a connection of its own, since the one before may have died with its process.
func (n *Nemesis) admin(ctx context.Context, node *testcluster.Node, ask func(context.Context, proto.AdminClient) error) error {
	ctx, cancel := context.WithTimeout(ctx, orderWithin)
	defer cancel()
	conn, err := host.NewReal().Dial(node.Address)
	if err != nil {
		return err
	}
	defer conn.Close()
	return ask(ctx, proto.NewAdminClient(conn))
}
