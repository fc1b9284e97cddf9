package admin

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Report is one master's summary of the cluster.
type Report struct {
	// Node is the ID of the master that produced the report.
	Node string `json:"node"`
	// Leader is the leader's address for clients, or empty if this master knows of no leader.
	Leader string `json:"leader"`
	// Serving is set if this master is the leader and accepts requests.
	Serving bool      `json:"serving"`
	Cluster string    `json:"cluster"`
	Started time.Time `json:"started"`

	// Version names the build. ClusterVersion selects the features that the journal may use, and
	// LatestClusterVersion is the highest one that this build supports.
	Version              string `json:"version"`
	ClusterVersion       uint32 `json:"clusterVersion"`
	LatestClusterVersion uint32 `json:"latestClusterVersion"`

	Inodes         int64 `json:"inodes"`
	Blocks         int64 `json:"blocks"`
	Sessions       int64 `json:"sessions"`
	Mounts         int   `json:"mounts"`
	FilesToPersist int64 `json:"filesToPersist"`

	InodeStoreBytes  int64 `json:"inodeStoreBytes"`
	InodeCacheBytes  int64 `json:"inodeCacheBytes"`
	InodeCacheHits   int64 `json:"inodeCacheHits"`
	InodeCacheMisses int64 `json:"inodeCacheMisses"`

	// A journal entry is first committed, then applied, then flushed to the inode store. A restart
	// replays the entries after FlushedIndex.
	JournalBytes  int64  `json:"journalBytes"`
	FirstLogIndex uint64 `json:"firstLogIndex"`
	CommitIndex   uint64 `json:"commitIndex"`
	AppliedIndex  uint64 `json:"appliedIndex"`
	FlushedIndex  uint64 `json:"flushedIndex"`

	Workers  []WorkerReport `json:"workers"`
	Problems []string       `json:"problems"`
}

// WorkerReport is the master's view of one worker.
type WorkerReport struct {
	ID            string      `json:"id"`
	Address       string      `json:"address"`
	Machine       string      `json:"machine,omitempty"`
	Zone          string      `json:"zone,omitempty"`
	State         WorkerState `json:"state"`
	Blocks        int64       `json:"blocks"`
	UsedBytes     int64       `json:"usedBytes"`
	CapacityBytes int64       `json:"capacityBytes"`
	// LastHeartbeat is by the master's clock, and zero if there has been none.
	LastHeartbeat time.Time `json:"lastHeartbeat,omitzero"`
}

// WorkerState is the stage of a worker's life cycle.
type WorkerState string

// The states of a worker.
const (
	// WorkerRegistering serves requests, but has not yet finished its block report.
	WorkerRegistering WorkerState = "registering"
	WorkerLive        WorkerState = "live"
	// WorkerLost has sent no heartbeat within master.worker.lost.timeout.
	WorkerLost            WorkerState = "lost"
	WorkerDecommissioning WorkerState = "decommissioning"
	// WorkerDecommissioned means that no data exists only on this worker, so the worker is safe to
	// stop.
	WorkerDecommissioned WorkerState = "decommissioned"
	// WorkerStopped means that the worker stopped sending heartbeats after its decommissioning
	// began. The decommissioning may not have finished.
	WorkerStopped WorkerState = "stopped"
)

// StateOf returns the state of a worker, given the registry's view of it.
func StateOf(live, registered, decommissioning bool) WorkerState {
	switch {
	case !live && decommissioning:
		return WorkerStopped
	case !live:
		return WorkerLost
	case !registered:
		return WorkerRegistering
	case decommissioning:
		return WorkerDecommissioning
	}
	return WorkerLive
}

// Report returns the leader's report, or that of any master that responds if there is no leader. It
// fails only if no master responds.
func (m *Masters) Report(ctx context.Context) (*Report, error) {
	r, err := bestReport(m.reports(ctx, &pb.ReportRequest{}))
	if err != nil {
		return nil, err
	}

	out := &Report{
		Node: r.Node, Leader: r.Leader, Serving: r.Serving,
		Cluster: rpc.ClusterFromProto(r.Cluster).String(), Started: time.Unix(0, r.Started).UTC(),
		Version: r.Version, ClusterVersion: max(r.ClusterVersion, 1), LatestClusterVersion: r.LatestVersion,
		Inodes: r.Inodes, Blocks: r.Blocks, Sessions: r.Sessions, Mounts: len(r.Mounts), FilesToPersist: r.ToPersist,
		InodeStoreBytes: r.StoreBytes, InodeCacheBytes: r.CacheBytes,
		InodeCacheHits: r.CacheHits, InodeCacheMisses: r.CacheMisses,
		JournalBytes: r.JournalBytes, FirstLogIndex: r.FirstLogIndex,
		CommitIndex: r.CommitIndex, AppliedIndex: r.AppliedIndex, FlushedIndex: r.FlushedIndex,
		Workers: []WorkerReport{}, Problems: append([]string{}, r.Problems...),
	}

	for _, w := range r.Workers {
		worker := WorkerReport{
			ID: w.Id, Address: w.Address, State: StateOf(w.Live, w.Registered, w.Decommissioning), Blocks: w.Blocks,
			Machine: w.Machine, Zone: w.Zone,
		}
		if w.LastHeartbeat != 0 {
			worker.LastHeartbeat = time.Unix(0, w.LastHeartbeat).UTC()
		}

		for _, t := range w.Tiers {
			worker.UsedBytes += t.UsedBytes
			worker.CapacityBytes += t.CapacityBytes
		}
		out.Workers = append(out.Workers, worker)
	}
	return out, nil
}

// masterReport is one master's response to a Report RPC. Either report or err is set.
type masterReport struct {
	address string
	report  *pb.ReportResponse
	err     error
}

// reports queries all masters concurrently, so that their timeouts do not add up. The results are
// in the order of the addresses.
func (m *Masters) reports(ctx context.Context, request *pb.ReportRequest) []masterReport {
	out := make([]masterReport, len(m.addresses))
	g := host.NewGroup(m.h, 0)
	for i, address := range m.addresses {
		query := func() error { out[i] = m.reportFrom(ctx, address, request); return nil }
		if err := g.Go(ctx, "report", query); err != nil {
			out[i] = masterReport{address: address, err: err}
		}
	}
	_ = g.Wait(context.WithoutCancel(ctx)) // Each query has a deadline, and none returns an error.
	return out
}

func (m *Masters) reportFrom(ctx context.Context, address string, request *pb.ReportRequest) masterReport {
	report, err := call(ctx, m, address, m.timeout,
		func(ctx context.Context, conn host.Conn) (*pb.ReportResponse, error) {
			return pb.NewAdminClient(conn).Report(ctx, request)
		})
	return masterReport{address, report, dfs.Wrap(err, "query master", address)}
}

// bestReport returns the first report from a serving master, or else any report. If there is none,
// it returns one of the errors.
func bestReport(reports []masterReport) (*pb.ReportResponse, error) {
	var fallback *pb.ReportResponse
	failure := error(errNoMasters)
	for _, r := range reports {
		switch {
		case r.err != nil:
			failure = r.err
		case r.report.Serving:
			return r.report, nil
		default:
			fallback = r.report
		}
	}

	if fallback == nil {
		return nil, failure
	}
	return fallback, nil
}
