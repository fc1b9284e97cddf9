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
	"github.com/forebay/forebay/linearizability/powerloss"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
)

// Timeouts for an admin RPC and for recovery. The run fails if no leader is elected within
// readyTimeout.
const (
	adminTimeout = 3 * time.Second
	readyTimeout = 30 * time.Second
)

// Nemesis injects faults into one cluster. It is not safe for concurrent use.
type Nemesis struct {
	Cluster  *testcluster.Cluster
	Prefix   string   // precedes the names of nodes in the history, to tell clusters apart
	Targets  []string // see history.Fault.Targets
	Network  *Network
	Schedule *Schedule
	Record   *history.Writer
	Now      func() int64 // nanoseconds since the start of the run
}

// otherCaller names every process that is not a node of the cluster, such as a Go client.
const otherCaller = "client"

// Identify returns a function for NewNetwork that names the node that opened a connection. get
// returns the cluster, or nil if it has not started yet.
func Identify(get func() *testcluster.Cluster) func(from net.Conn) string {
	return func(from net.Conn) string {
		c := get()
		if c == nil {
			return ""
		}

		socket, err := peerSocket(from)
		if err != nil {
			return "" // The caller has died.
		}

		for _, n := range c.Nodes("") {
			if owns(n.PID(), socket) {
				return n.Name
			}
		}

		for _, n := range c.Nodes("mount") {
			if pid, err := n.DaemonPID(); err == nil && owns(pid, socket) {
				return n.Name
			}
		}
		return otherCaller
	}
}

// Run injects faults until ctx is done, heals the last one, and waits for a leader. It returns an
// error if the cluster does not recover from a fault.
func (n *Nemesis) Run(ctx context.Context) error {
	for {
		step := n.Schedule.Next()
		if !sleep(ctx, step.After) {
			return n.waitRecovered("the last fault")
		}
		if err := n.runStep(ctx, step); err != nil {
			return err
		}
	}
}

// sleep waits for d and reports whether it did so before ctx was done.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// roles has the role of the target of each fault that does not strike a master.
var roles = map[string]string{
	KillWorker: "worker", PauseWorker: "worker", IsolateWorker: "worker", KillSender: "worker",
	KillGateway: "gateway", KillDaemon: "mount", IsolateMount: "mount",
}

// runStep injects a fault, heals it, records it and waits for recovery. It records the fault even
// on error, so that the history shows what broke the cluster.
func (n *Nemesis) runStep(ctx context.Context, s Step) error {
	masters := n.Cluster.Nodes("master")
	target := masters[s.Node]
	if s.Leader {
		if leader := n.Cluster.Leader(ctx); leader != nil {
			target = leader
		}
	}

	if role, ok := roles[s.Fault]; ok {
		nodes := n.Cluster.Nodes(role)
		if len(nodes) == 0 {
			return fmt.Errorf("inject %s: the cluster has no %s", s.Fault, role)
		}
		target = nodes[s.Seed%uint64(len(nodes))]
	}

	f := &history.Fault{Fault: s.Fault, Node: target.Name, Targets: n.Targets, Begin: n.Now()}
	err := n.inject(ctx, s, target, f)
	f.Node = n.Prefix + f.Node
	f.End = n.Now()
	n.Record.Fault(f)
	if err != nil {
		return err
	}
	return n.waitRecovered(f.String())
}

// waitRecovered waits for a leader. It uses its own timeout, so that the end of the run cannot hide
// a dead cluster.
func (n *Nemesis) waitRecovered(after string) error {
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()
	if err := n.Cluster.Ready(ctx); err != nil {
		return fmt.Errorf("no leader within %v after %s: %w", readyTimeout, after, err)
	}
	return nil
}

// inject injects a fault and returns once it is healed. It fails if a master cannot be restarted or
// does not catch up.
func (n *Nemesis) inject(ctx context.Context, s Step, target *testcluster.Node, f *history.Fault) error {
	defer func() {
		f.Affected += n.Network.Held() + n.Network.Lost()
		n.Network.Heal()
	}()

	switch s.Fault {
	case Kill, KillWorker, KillGateway:
		return restart(ctx, s.Duration, target)
	case Outage:
		f.Node = "all"
		return restart(ctx, s.Duration/4, n.Cluster.Nodes("master")...)
	case Power:
		f.Node = "all"
		return cutPower(ctx, s.Duration/4, n.Cluster.Nodes("master"))
	case Snapshot:
		f.Node += " and " + n.requestSnapshot(ctx, s, target)
		return restart(ctx, s.Duration/4, target)
	case Wipe:
		return n.wipe(ctx, s, target)
	case Replace:
		return n.replace(ctx, s, target)
	case Stall:
		// Hold back the followers' responses, and then pause the target. A leader steps down after
		// ElectionTimeout without responses, so the pause must begin before then.
		n.cut(target, false, true)
		sleep(ctx, s.Delay/2)
		target.Pause()
		sleep(ctx, s.Duration)
		target.Resume()
		sleep(ctx, s.Delay/50)
	case Pause, PauseWorker:
		target.Pause()
		sleep(ctx, s.Duration)
		target.Resume()
	case Transfer:
		if err := n.transfer(ctx, target); err != nil {
			f.Error = err.Error()
		}
	case Slow:
		f.Node = fmt.Sprintf("all by %v", s.Delay)
		n.slow(s.Delay)
		sleep(ctx, s.Duration)
	case Loss:
		f.Node = fmt.Sprintf("all by %.1f%%", 100*s.LossRate)
		n.Network.Lose("", s.LossRate, s.Seed)
		sleep(ctx, s.Duration)
	case DiskSlow, Clock:
		return injectHostFault(ctx, s, target, f)
	case DiskFull:
		return n.fillDisk(ctx, s, target, f)
	case Isolate:
		f.Node = n.isolate(s, target)
		sleep(ctx, s.Duration)
	case Deaf, Mute:
		n.cut(target, s.Fault == Mute, s.Fault == Deaf)
		sleep(ctx, s.Duration)
	case IsolateWorker, IsolateMount:
		n.cutFromCluster(target)
		sleep(ctx, s.Duration)
	case KillDaemon:
		return killDaemon(ctx, target)
	case IsolateStore, HoldWrites, HoldReplies, LoseWrites:
		n.injectStoreFault(ctx, s, f)
	case KillSender:
		return n.killSender(ctx, s, target)
	}
	return nil
}

// restart kills the nodes almost simultaneously and restarts them after a delay.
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

// cutPower kills the nodes, rolls back their unsynced writes and restarts them. All are killed
// before the first rollback, so that no process writes to a file that is being restored.
func cutPower(ctx context.Context, after time.Duration, nodes []*testcluster.Node) error {
	for _, node := range nodes {
		node.Kill()
	}
	for _, node := range nodes {
		if err := powerloss.Rollback(filepath.Join(node.Dir(), powerloss.UndoDir)); err != nil {
			return err
		}
	}
	return restart(ctx, after, nodes...)
}

// slow delays all traffic between masters.
func (n *Nemesis) slow(by time.Duration) {
	for _, a := range n.Cluster.Nodes("master") {
		for _, b := range n.Cluster.Nodes("master") {
			n.Network.Delay(a.Name, b.Name, by)
		}
	}
}

// cut partitions target, together with any masters in with, from the remaining masters. outbound
// and inbound select the directions to cut. It returns the names of the partitioned masters.
func (n *Nemesis) cut(target *testcluster.Node, outbound, inbound bool, with ...*testcluster.Node) (names string) {
	masters := n.Cluster.Nodes("master")
	minority := append([]*testcluster.Node{target}, with...)
	var all []string
	for _, a := range masters {
		if !slices.Contains(minority, a) {
			continue
		}

		all = append(all, a.Name)
		for _, b := range masters {
			if slices.Contains(minority, b) {
				continue
			}
			if outbound {
				n.Network.Cut(a.Name, b.Name)
			}
			if inbound {
				n.Network.Cut(b.Name, a.Name)
			}
		}
	}
	return strings.Join(all, "+")
}

// isolate partitions a minority from the other masters. With five or more masters it isolates two
// of them. That is a stronger test, because the two can vote for each other but must not form a
// quorum.
func (n *Nemesis) isolate(s Step, target *testcluster.Node) string {
	if masters := n.Cluster.Nodes("master"); len(masters) > 4 {
		return n.cut(target, true, true, masters[s.Node])
	}
	return n.cut(target, true, true)
}

// cutFromCluster partitions target from all other nodes and from the clients, in both directions.
func (n *Nemesis) cutFromCluster(target *testcluster.Node) {
	others := []string{otherCaller}
	for _, node := range n.Cluster.Nodes("") {
		if node != target {
			others = append(others, node.Name)
		}
	}

	for _, other := range others {
		n.Network.Cut(target.Name, other)
		n.Network.Cut(other, target.Name)
	}
}

// killDaemon kills the FUSE daemon of a mount, and waits for the next one even if the run ends.
func killDaemon(ctx context.Context, mount *testcluster.Node) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), readyTimeout)
	defer cancel()
	return mount.KillDaemon(ctx)
}

// transfer requests that a master transfer its leadership to any other master.
func (n *Nemesis) transfer(ctx context.Context, leader *testcluster.Node) error {
	return n.admin(ctx, leader, func(ctx context.Context, to proto.AdminClient) error {
		_, err := to.ChangeMembership(ctx,
			&proto.ChangeMembershipRequest{Change: &proto.ChangeMembershipRequest_Transfer{Transfer: "any"}})
		return err
	})
}

// requestSnapshot asks a master to take a snapshot, waits at most s.Delay, and returns a
// description of whether it finished. The caller then kills the master. Both cases matter: a
// half-written snapshot, and a log that was just truncated.
func (n *Nemesis) requestSnapshot(ctx context.Context, s Step, target *testcluster.Node) string {
	ctx, cancel := context.WithTimeout(ctx, s.Delay)
	defer cancel()
	err := n.admin(ctx, target, func(ctx context.Context, to proto.AdminClient) error {
		_, err := to.Checkpoint(ctx, &proto.CheckpointRequest{})
		return err
	})
	if err != nil {
		return "kill during snapshot"
	}
	return "kill after snapshot"
}

// admin makes an admin RPC on a new connection, because an earlier one may belong to a killed
// process.
func (n *Nemesis) admin(
	ctx context.Context, node *testcluster.Node, call func(context.Context, proto.AdminClient) error,
) error {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	conn, err := n.Cluster.Host().Dial(node.Address)
	if err != nil {
		return err
	}
	defer conn.Close()
	return call(ctx, proto.NewAdminClient(conn))
}
