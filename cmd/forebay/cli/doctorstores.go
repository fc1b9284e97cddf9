package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// storeCheckTimeout bounds the leader's check of its under stores and its search for lost files.
const storeCheckTimeout = 3 * workerProbeTimeout

// diagnoseStores has the leader check the under stores. It then has every live worker try the stores
// that work for the leader, because a share or a route can be missing on a single host.
func (a *app) diagnoseStores(ctx context.Context, answers []masterAnswer) []string {
	i := slices.IndexFunc(answers, func(m masterAnswer) bool { return m.report.GetServing() })
	if i < 0 {
		return nil // diagnose reports that no master serves
	}
	leader := answers[i]
	checked, err := a.checkStores(ctx, leader.address)
	if err != nil {
		return []string{"the under stores were not checked: " + err.Error()}
	}
	mounts := slices.DeleteFunc(slices.Clone(leader.report.Mounts), func(m *pb.Mount) bool {
		return !slices.Contains(checked.HealthyMounts, m.Id)
	})
	found := make([][]string, len(leader.report.Workers))
	g := host.NewGroup(a.h, workerProbes)
	for i, w := range leader.report.Workers {
		if w.Live {
			_ = g.Go(ctx, "probe-stores", func() error { found[i] = a.probeStoresFrom(ctx, w, mounts); return nil })
		}
	}
	_ = g.Wait(context.WithoutCancel(ctx)) // each probe has a deadline, and none returns an error
	return append(checked.Problems, slices.Concat(found...)...)
}

func (a *app) checkStores(ctx context.Context, leader string) (*pb.CheckStoresResponse, error) {
	conn, err := a.h.Dial(leader)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := a.h.WithTimeout(ctx, storeCheckTimeout)
	defer cancel()
	checked, err := pb.NewAdminClient(conn).CheckStores(ctx, &pb.CheckStoresRequest{})
	return checked, dfs.Wrap(rpc.FromStatus(err), "ask the leader", leader)
}

// probeStoresFrom has a worker look at the root of each mount's store.
func (a *app) probeStoresFrom(ctx context.Context, w *pb.WorkerInfo, mounts []*pb.Mount) (problems []string) {
	for _, m := range mounts {
		err := a.callNode(ctx, w.Address, func(ctx context.Context, conn host.Conn) error {
			_, err := pb.NewDataClient(conn).Look(ctx, &pb.LookRequest{MountId: m.Id})
			return rpc.FromStatus(err)
		})
		if dfs.IsKind(err, dfs.Unavailable) {
			break // the worker itself is unreachable, which diagnoseNodes reports
		} else if err != nil {
			problems = append(problems, fmt.Sprintf("the under store of %s (%s) fails on worker %s at %s: %v", m.Path, m.Uri, w.Id, w.Address, err))
		}
	}
	return problems
}
