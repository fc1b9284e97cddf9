package rest

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
)

// reportTimeout limits the wait for each master's report, so that a master that hangs does not
// withhold the reports of the others.
const reportTimeout = 5 * time.Second

func (s *server) registerCluster() {
	register(s, route{"GET", "/whoami", "whoami", "Get the user that the token belongs to", users, 0, nil}, whoAmI)
	registerState(s, "", "get-report", "Get a summary of the cluster and its workers", s.report)
	registerState(s, "/activity", "get-activity", "Get the recent throughput and the hot files", s.masters.Activity)
	registerState(s, "/masters", "get-masters", "List the masters", s.masters.Membership)
	registerState(s, "/masters/status", "get-master-statuses", "Get the state of each master", s.masterStatuses)
	registerState(s, "/workers", "list-workers", "List the workers and their tiers", s.workers)
	registerState(s, "/doctor", "doctor", "Check every node and under store", s.masters.Doctor)
	register(s, route{"GET", "/shares", "list-shares", "List the cache shares", users, 0, nil},
		func(ctx context.Context, c auth.Caller, _ *none) (*body[[]admin.Share], error) {
			return reply(admin.For(c.Client).Shares(ctx))
		})
	registerState(s, "/cache-advice", "get-cache-advice", "Predict the hit ratio with a smaller or larger cache",
		func(ctx context.Context) (*admin.CacheAdvice, error) { return s.cluster.CacheAdvice(ctx, 0) })
	register(s,
		route{"GET", "/cluster/settings", "get-settings", "Get a node's configuration", superuser, 0, nil}, s.settings)
}

// registerState adds an operation without parameters that shows the superuser a part of the
// cluster's state.
func registerState[T any](s *server, path, id, summary string, get func(context.Context) (T, error)) {
	register(s, route{"GET", "/cluster" + path, id, summary, superuser, 0, nil},
		func(ctx context.Context, _ auth.Caller, _ *none) (*body[T], error) { return reply(get(ctx)) })
}

// User is the identity with which a token's requests run.
type User struct {
	Name      string   `json:"name"`
	Groups    []string `json:"groups" nullable:"false"`
	Superuser bool     `json:"superuser"`
}

func whoAmI(_ context.Context, c auth.Caller, _ *none) (*body[User], error) {
	id := c.Identity()
	return reply(User{id.User, append([]string{}, id.Groups...), c.Superuser}, nil)
}

func (s *server) report(ctx context.Context) (*admin.Report, error) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	return s.masters.Report(ctx)
}

func (s *server) masterStatuses(ctx context.Context) ([]admin.MasterStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	return s.masters.Statuses(ctx), nil
}

// Worker is the leader's view of a worker. Its totals leave out failed tiers.
type Worker struct {
	admin.WorkerReport
	Version string    `json:"version"`
	Started time.Time `json:"started,omitzero"`
	Tiers   []Tier    `json:"tiers" nullable:"false"`
}

// Tier is one storage tier of a worker.
type Tier struct {
	Name          string `json:"name"`
	CapacityBytes int64  `json:"capacityBytes"`
	UsedBytes     int64  `json:"usedBytes"`
	Failed        bool   `json:"failed"`
}

func (s *server) workers(ctx context.Context) ([]Worker, error) {
	workers, err := s.cluster.Workers(ctx)
	all := make([]Worker, len(workers))
	for i, w := range workers {
		all[i] = Worker{
			WorkerReport: admin.WorkerReport{
				ID: string(w.ID), Address: w.Address, State: admin.StateOf(w.Live, w.Registered, w.Decommissioning),
				Blocks: w.Blocks, UsedBytes: w.UsedBytes(), CapacityBytes: w.CapacityBytes(),
				LastHeartbeat: w.LastHeartbeat.UTC(),
			},
			Version: w.Version, Started: w.Started.UTC(), Tiers: make([]Tier, len(w.Tiers)),
		}

		for j, t := range w.Tiers {
			all[i].Tiers[j] = Tier(t)
		}
	}
	return all, err
}

type settingsInput struct {
	Node string `query:"node" required:"true" maxLength:"300" doc:"The address of a master or a worker."`
}

// settings returns a node's configuration, with its secrets masked. It accepts only the addresses
// of known nodes, so that a request cannot make the gateway connect to an arbitrary host.
func (s *server) settings(ctx context.Context, _ auth.Caller, in *settingsInput) (*body[[]admin.Setting], error) {
	if slices.Contains(s.masters.Addresses(), in.Node) {
		return reply(s.masters.Settings(ctx, in.Node))
	}

	workers, err := s.cluster.Workers(ctx)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(workers, func(w admin.Worker) bool { return w.Address == in.Node }) {
		return nil, dfs.Errorf(dfs.NotFound, "get the configuration of", in.Node,
			"no master or worker has this address")
	}
	return reply(s.masters.WorkerSettings(ctx, in.Node))
}
