package master

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Upgrade implements proto.AdminServer. Members without a vote count too: they apply what the others do.
// The caller says what each build knows, since the leader has no address for clients of a member that has never led. A member that knows more
// than the leader is refused as well: the operator wants its version, and would be told that all is done. Asking again does no harm.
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
				"master %s did not answer: name all masters with -m, and start this one or remove it from the quorum", member.ID))
		case latest != answer.To:
			return nil, rpc.ToStatus(dfs.Errorf(dfs.UnsupportedFeature, op, "",
				"the build of master %s knows cluster versions up to %d, that of the leader %s up to %d: restart all masters with the new build first",
				member.ID, latest, m.cfg.ID, answer.To))
		}
	}
	return answer, rpc.ToStatus(dfs.Wrap(l.e.Upgrade(ctx), op, ""))
}
