package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

const (
	// workerProbeTimeout bounds the probe of one worker's tiers.
	workerProbeTimeout = 10 * time.Second
	// workerProbes is how many workers are probed at a time.
	workerProbes = 64
)

// probingReports is like reports, but the masters also probe the members of their quorum. If the
// configured masters name a leader that is not among them, its answer is appended.
func (a *app) probingReports(ctx context.Context) ([]masterAnswer, error) {
	request := &pb.ReportRequest{Probe: true}
	answers, err := a.reportsFor(ctx, request)
	if err != nil || slices.ContainsFunc(answers, func(m masterAnswer) bool { return m.report.GetServing() }) {
		return answers, err
	}
	for _, m := range answers {
		leader := m.report.GetLeader()
		if leader == "" || slices.ContainsFunc(answers, func(m masterAnswer) bool { return m.address == leader }) {
			continue
		}
		answer := masterAnswer{address: leader}
		answer.err = a.callNode(ctx, leader, func(ctx context.Context, conn host.Conn) (err error) {
			answer.report, err = pb.NewAdminClient(conn).Report(ctx, request)
			return dfs.Wrap(rpc.FromStatus(err), "ask the leader", leader)
		})
		return append(answers, answer), nil
	}
	return answers, nil
}

// callNode runs call with a connection to address and a deadline.
func (a *app) callNode(ctx context.Context, address string, call func(context.Context, host.Conn) error) error {
	conn, err := a.h.Dial(address)
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := a.h.WithTimeout(ctx, workerProbeTimeout)
	defer cancel()
	return call(ctx, conn)
}

// diagnoseNodes returns the problems that no single master can see: masters of different clusters, and
// workers that cannot be reached from here or whose tiers fail a probe.
func (a *app) diagnoseNodes(ctx context.Context, answers []masterAnswer) []string {
	leader, err := serving(answers)
	if err != nil || leader == nil {
		return nil
	}
	var problems []string
	cluster := rpc.ClusterFromProto(leader.Cluster)
	for _, m := range answers {
		if other := rpc.ClusterFromProto(m.report.GetCluster()); other.Known() && cluster.Known() && other != cluster {
			problems = append(problems, fmt.Sprintf("master %s at %s has the state of cluster %v, but master %s that of %v: "+
				"correct the list of masters, or stop the wrong one and empty its directories",
				m.report.Node, m.address, other, leader.Node, cluster))
		}
	}
	found := make([][]string, len(leader.Workers))
	g := host.NewGroup(a.h, workerProbes)
	for i, w := range leader.Workers {
		if !w.Live { // The leader reports it.
			continue
		}
		probe := func() error { found[i] = a.probeWorker(ctx, w, cluster); return nil }
		if err := g.Go(ctx, "probe-worker", probe); err != nil {
			found[i] = []string{fmt.Sprintf("worker %s at %s was not probed: %v", w.Id, w.Address, err)}
		}
	}
	_ = g.Wait(context.WithoutCancel(ctx)) // Each probe has a deadline, and none returns an error.
	return append(problems, slices.Concat(found...)...)
}

// probeWorker dials a worker at its advertised address, as a client would, and has it probe its tiers.
func (a *app) probeWorker(ctx context.Context, w *pb.WorkerInfo, cluster dfs.Cluster) (problems []string) {
	var answer *pb.ProbeResponse
	err := a.callNode(ctx, w.Address, func(ctx context.Context, conn host.Conn) (err error) {
		answer, err = pb.NewDataClient(conn).Probe(ctx, &pb.ProbeRequest{})
		return rpc.FromStatus(err)
	})
	name := fmt.Sprintf("worker %s at %s", w.Id, w.Address)
	switch theirs := rpc.ClusterFromProto(answer.GetCluster()); {
	case err != nil:
		return []string{fmt.Sprintf("%s does not answer a probe: check that it runs, that its disks respond, and that "+
			"clients can reach its worker.advertise address (%s)", name, dfs.DetailOf(err))}
	case answer.Worker != w.Id || theirs != cluster:
		return []string{fmt.Sprintf("%s: %s of cluster %v answers at this address: correct worker.advertise",
			name, answer.Worker, theirs.ID)}
	}
	for _, p := range answer.Problems {
		problems = append(problems, name+": "+p)
	}
	return problems
}
