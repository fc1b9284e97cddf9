package master

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Upgrade implements proto.AdminServer. It is idempotent. Every member, including non-voters, must
// support exactly the leader's latest version. The caller collects the members' versions, because
// the leader does not know the client address of a member that has never led.
func (m *Master) Upgrade(ctx context.Context, req *proto.UpgradeRequest) (*proto.UpgradeResponse, error) {
	const op = "upgrade the cluster"
	l := m.leader.Load()
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader(op))
	}
	members, err := m.journal.Members(ctx)
	if err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, op, ""))
	}
	answer := &proto.UpgradeResponse{From: uint32(m.machine.Version()), To: uint32(namespace.LatestVersion)}
	for _, member := range members {
		switch latest, heard := req.LatestVersions[member.ID]; {
		case !heard:
			return nil, rpc.ToStatus(dfs.Errorf(dfs.Unavailable, op, "",
				"master %s did not respond: list all masters with -m, and start this one or remove it from the cluster", member.ID))
		case latest != answer.To:
			return nil, rpc.ToStatus(dfs.Errorf(dfs.UnsupportedFeature, op, "",
				"master %s supports cluster versions up to %d, but the leader %s up to %d: restart all masters with the new build first",
				member.ID, latest, m.cfg.ID, answer.To))
		}
	}
	return answer, rpc.ToStatus(dfs.Wrap(l.e.Upgrade(ctx), op, ""))
}
