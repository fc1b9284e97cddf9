package admin

import (
	"cmp"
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
	// workerProbeTimeout bounds each request to a worker.
	workerProbeTimeout = 10 * time.Second
	// storeCheckTimeout bounds the leader's check of its under stores and its search for lost
	// files.
	storeCheckTimeout = 30 * time.Second
	// maxConcurrentProbes is the number of workers that are probed at a time.
	maxConcurrentProbes = 64
)

// Diagnosis is the result of Masters.Doctor.
type Diagnosis struct {
	// Masters is the number of masters that were queried.
	Masters int `json:"masters"`
	// Problems has one message per problem, each with its remedy. It is empty if all is well.
	Problems []string `json:"problems"`
	// Advice names settings that work, but are slower or more expensive than necessary.
	Advice []string `json:"advice,omitempty"`
}

// Doctor checks every master, worker and under store. A node that does not respond is reported as a
// problem, not as an error. Doctor fails only if ctx ends.
func (m *Masters) Doctor(ctx context.Context) (*Diagnosis, error) {
	reports := m.probeMasters(ctx)
	problems := masterProblems(reports)
	var advice []string
	if best, err := bestReport(reports); err == nil {
		problems = append(problems, clusterMismatches(best, reports)...)
		mounts, stores := m.checkStores(ctx, reports)
		advice = stores.GetAdvice()
		problems = slices.Concat(problems, stores.GetProblems(), m.probeWorkers(ctx, best, mounts))
	}

	if err := ctx.Err(); err != nil {
		return nil, dfs.Wrap(err, "check the cluster", "")
	}
	return &Diagnosis{Masters: len(reports), Problems: append([]string{}, problems...), Advice: advice}, nil
}

// probeMasters collects a report from each master, which also checks that it can reach its peers.
// If the reports name a leader that is not in m.addresses, the leader's report is appended.
func (m *Masters) probeMasters(ctx context.Context) []masterReport {
	request := &pb.ReportRequest{Probe: true}
	reports := m.reports(ctx, request)
	if slices.ContainsFunc(reports, isServing) {
		return reports
	}

	for _, r := range reports {
		if leader := r.report.GetLeader(); leader != "" && !slices.Contains(m.addresses, leader) {
			return append(reports, m.reportFrom(ctx, leader, request))
		}
	}
	return reports
}

func isServing(r masterReport) bool { return r.report.GetServing() }

// masterProblems lists the problems that each master reports, the masters that did not respond, and
// the lack of a leader. Duplicates are kept, because it matters which masters see a problem.
func masterProblems(reports []masterReport) (problems []string) {
	for _, r := range reports {
		if r.err != nil {
			problems = append(problems, r.err.Error())
			continue
		}
		for _, p := range r.report.Problems {
			problems = append(problems, r.report.Node+": "+p)
		}
	}

	if !slices.ContainsFunc(reports, isServing) {
		problems = append(problems, missingLeader(reports))
	}
	return problems
}

// missingLeader says what follows from reports of which none is the leader's. A master that gave no
// report may be healthy, since the fault can lie with the caller's addresses or credentials.
func missingLeader(reports []masterReport) string {
	answered, leader := false, ""
	for _, r := range reports {
		answered = answered || r.err == nil
		leader = cmp.Or(leader, r.report.GetLeader())
	}

	leaderFailed := slices.ContainsFunc(reports, func(r masterReport) bool {
		return r.address == leader && r.err != nil
	})
	switch {
	case !answered:
		return "nothing was checked, because no master gave a report: check the masters' addresses (-m), " +
			"your certificates (--certs) or token, and that the masters are running; for a local path, see " +
			"'forebay status'"
	case leader != "" && leaderFailed:
		return "the workers, under stores and jobs were not checked, because the leader at " + leader +
			" gave no report: check that it is running and that this machine can reach it"
	}

	return "no master is serving, so the workers, under stores and jobs were not checked: wait for an election, " +
		"or check that a majority of the masters are running and can reach each other"
}

// clusterMismatches lists the masters whose cluster ID differs from that in the reference report.
func clusterMismatches(reference *pb.ReportResponse, reports []masterReport) (problems []string) {
	cluster := rpc.ClusterFromProto(reference.Cluster)
	for _, r := range reports {
		if other := rpc.ClusterFromProto(r.report.GetCluster()); other.Known() && cluster.Known() && other != cluster {
			problems = append(problems, fmt.Sprintf(
				"master %s at %s has the state of cluster %v, but master %s has that of %v: "+
					"correct the list of masters, or stop the wrong one and empty its directories",
				r.report.Node, r.address, other, reference.Node, cluster))
		}
	}
	return problems
}

// checkStores has the leader, if there is one, check the under stores. It returns the mounts whose
// stores passed, and the findings, which are nil without a leader.
func (m *Masters) checkStores(
	ctx context.Context, reports []masterReport,
) (healthy []*pb.Mount, _ *pb.CheckStoresResponse) {
	i := slices.IndexFunc(reports, isServing)
	if i < 0 {
		return nil, nil
	}

	leader := reports[i]
	checked, err := call(ctx, m, leader.address, storeCheckTimeout,
		func(ctx context.Context, conn host.Conn) (*pb.CheckStoresResponse, error) {
			return pb.NewAdminClient(conn).CheckStores(ctx, &pb.CheckStoresRequest{})
		})
	if err != nil {
		err = dfs.Wrap(err, "query the leader", leader.address)
		return nil, &pb.CheckStoresResponse{Problems: []string{"the under stores were not checked: " + err.Error()}}
	}

	for _, mount := range leader.report.Mounts {
		if slices.Contains(checked.HealthyMounts, mount.Id) {
			healthy = append(healthy, mount)
		}
	}
	return healthy, checked
}

// probeWorkers probes every live worker in the report. It skips lost workers, because the leader's
// report already lists them as problems.
func (m *Masters) probeWorkers(ctx context.Context, report *pb.ReportResponse, mounts []*pb.Mount) []string {
	cluster := rpc.ClusterFromProto(report.Cluster)
	found := make([][]string, len(report.Workers))
	g := host.NewGroup(m.h, maxConcurrentProbes)
	for i, w := range report.Workers {
		if !w.Live {
			continue
		}
		probe := func() error { found[i] = m.probeWorker(ctx, w, cluster, mounts); return nil }
		if err := g.Go(ctx, "probe-worker", probe); err != nil {
			found[i] = []string{fmt.Sprintf("worker %s at %s was not probed: %v", w.Id, w.Address, err)}
		}
	}

	_ = g.Wait(context.WithoutCancel(ctx)) // Each probe has a deadline, and none returns an error.
	return slices.Concat(found...)
}

// probeWorker dials a worker at its advertised address, as a client would, and has it probe its
// tiers and the given under stores. A store that works for the leader can still fail on one worker,
// for example if an NFS share is not mounted there.
func (m *Masters) probeWorker(
	ctx context.Context, w *pb.WorkerInfo, cluster dfs.Cluster, mounts []*pb.Mount,
) (problems []string) {
	conn, err := m.h.Dial(w.Address) // Bypass m.pool, which would keep a connection to every worker open.
	name := fmt.Sprintf("worker %s at %s", w.Id, w.Address)
	if err != nil {
		return []string{fmt.Sprintf("%s was not probed: %v", name, err)}
	}
	defer conn.Close()
	worker := pb.NewDataClient(conn)

	bounded, cancel := m.h.WithTimeout(ctx, workerProbeTimeout)
	response, err := worker.Probe(bounded, &pb.ProbeRequest{})
	cancel()

	switch theirs := rpc.ClusterFromProto(response.GetCluster()); {
	case isRefusal(rpc.FromStatus(err)):
		return []string{fmt.Sprintf("%s was not checked, because it refuses your credentials: %s",
			name, dfs.DetailOf(rpc.FromStatus(err)))}
	case err != nil:
		return []string{fmt.Sprintf("%s does not answer a probe: check that it is running, that its disks "+
			"respond, and that clients can reach its worker.advertise address (%s)",
			name, dfs.DetailOf(rpc.FromStatus(err)))}
	case response.Worker != w.Id || theirs != cluster:
		return []string{fmt.Sprintf("%s: %s of cluster %v answers at this address: correct worker.advertise",
			name, response.Worker, theirs.ID)}
	}

	for _, p := range response.Problems {
		problems = append(problems, name+": "+p)
	}

	for _, mount := range mounts {
		bounded, cancel := m.h.WithTimeout(ctx, workerProbeTimeout)
		_, err := worker.ListUnderStore(bounded, &pb.ListUnderStoreRequest{MountId: mount.Id})
		cancel()
		if err != nil {
			problems = append(problems, fmt.Sprintf("the under store of %s (%s) fails on %s: %v",
				mount.Path, mount.Uri, name, rpc.FromStatus(err)))
		}
	}
	return problems
}

// isRefusal reports whether err concerns the caller's credentials.
func isRefusal(err error) bool {
	return dfs.IsKind(err, dfs.Unauthenticated) || dfs.IsKind(err, dfs.PermissionDenied)
}
