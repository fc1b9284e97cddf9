package raftjournal

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
)

const (
	// peerCheckInterval is how often a member runs checkPeers.
	peerCheckInterval = 2 * time.Second
	// openCheckLimit bounds how long an unresponsive peer delays Open.
	openCheckLimit = 300 * time.Millisecond
	// refusalLifetime is how long a refused connection is reported as a problem.
	refusalLifetime = 10 * time.Second
)

var _ journal.Inspector = (*Journal)(nil)

// fault returns the disk problem that makes this member unfit to lead, or nil.
func (j *Journal) fault() error {
	return cmp.Or(j.stall(), j.log.failed(), j.disk.Load().fault, j.snapshots.fault(j.sm.AppliedIndex()))
}

// stepDownLoop transfers leadership to a healthy member while this member has a disk fault. If no
// member is healthy, this member keeps leading, because it can still serve reads. The loop also
// resets the election timeout to its configured value once a leader is known (see
// adaptElectionTimeout).
func (j *Journal) stepDownLoop() {
	for j.host.Sleep(j.ctx, 2*j.config.Timing.Heartbeat) == nil {
		if j.Leader() != "" {
			j.adaptElectionTimeout(0)
		}

		fault := j.fault()
		if fault == nil || j.raft.State() != raft.Leader || j.watchdog.Stalled() { // stallLoop handles a stall.
			j.noSuccessor.Store(false)
			continue
		}

		// Transfer blocks proposals, so call it only if there is a target.
		found := slices.ContainsFunc(j.probeAll(j.ctx, j.others(j.voters()), probeTimeLimit), j.canLead)
		j.noSuccessor.Store(!found)
		if found {
			err := j.Transfer(j.ctx, "")
			j.config.Logger.Warn("journal: stepping down because of this master's disk", "fault", fault, "error", err)
		}
	}
}

// peerCheckLoop stops this member when checkPeers fails.
func (j *Journal) peerCheckLoop() {
	for j.host.Sleep(j.ctx, peerCheckInterval) == nil {
		if err := j.checkPeers(probeTimeLimit); err != nil {
			j.fail(err)
			return
		}
	}
}

// checkPeers returns an error if this member is a copy of a live member, or if its peers belong to
// another cluster or a later generation. The handshake isolates such a member, but it could still
// form a quorum alone or with others like it.
func (j *Journal) checkPeers(limit time.Duration) error {
	refuse := func(format string, args ...any) error {
		return dfs.Errorf(dfs.Conflict, "check the identity of master", j.config.ID, format, args...)
	}
	ours := j.admission.describe(false)
	if !ours.History {
		return nil
	}

	members, _ := j.Members(background)
	targets := slices.Clone(members)
	for _, p := range j.config.Peers {
		if !slices.ContainsFunc(targets, func(m journal.Member) bool { return sameMember(m, p) }) {
			targets = append(targets, p)
		}
	}

	foreign := map[dfs.ClusterID]int{} // configured peers, by their cluster
	for _, p := range j.probeAll(j.ctx, targets, limit) {
		peer := journal.Member{ID: p.ID, Address: p.Address}
		switch {
		case p.err != nil || p.Process == ours.Process || !p.History:
		case p.Cluster.ID == ours.Cluster.ID && p.Cluster.Generation > ours.Cluster.Generation:
			return refuse("%s", mismatch(p.Member, p.Cluster, ours.Member, ours.Cluster))
		case p.Cluster == ours.Cluster && p.Member == ours.Member && p.ID == ours.Member && hasMember(members, peer):
			return refuse(
				"another process runs as master %s of cluster %v at %s, so this one's directories are a copy: "+
					"empty them, and add this master to the quorum under an ID of its own", p.ID,
				ours.Cluster.ID, p.Address)
		case p.Cluster.ID != ours.Cluster.ID && p.ID != ours.Member && hasMember(j.config.Peers, peer):
			foreign[p.Cluster.ID]++
			expectsUs := slices.ContainsFunc(j.config.Peers, func(m journal.Member) bool {
				return m.ID == ours.Member && hasMember(p.Members, m)
			})
			if foreign[p.Cluster.ID] > len(j.config.Peers)/2 || (expectsUs && !hasMember(members, peer)) {
				return refuse(
					"its directories belong to cluster %v, but its peers to cluster %v: correct master.peers or "+
						"the directories, or empty master.journal.dir and master.metadata.dir to get the state "+
						"from the peers",
					ours.Cluster.ID, p.Cluster.ID)
			}
		}
	}
	return nil
}

func sameMember(a, b journal.Member) bool { return a.ID == b.ID && a.Address == b.Address }

func hasMember(members []journal.Member, m journal.Member) bool {
	return slices.ContainsFunc(members, func(other journal.Member) bool { return sameMember(m, other) })
}

// voters returns the members that have a vote.
func (j *Journal) voters() []journal.Member {
	members, _ := j.Members(background)
	return slices.DeleteFunc(members, func(m journal.Member) bool { return !m.Voter })
}

// isLive reports whether a probed member counts toward a majority.
func (j *Journal) isLive(p probeResult) bool {
	return p.err == nil && p.Member == p.ID && p.Cluster == j.admission.identity().Cluster && p.Voting
}

// canLead reports whether a probed member is fit to become the leader.
func (j *Journal) canLead(p probeResult) bool { return j.isLive(p) && p.Fault == "" }

// Problems implements journal.Inspector.
func (j *Journal) Problems(ctx context.Context) []string {
	var out []string
	a := j.admission

	a.mu.Lock()
	if a.refusal != nil && j.host.Now().Sub(a.refusedAt) < refusalLifetime {
		out = append(out, a.refusal.Error())
	}
	a.mu.Unlock()

	members, _ := j.Members(ctx)
	ours := a.describe(false)
	if j.ctx.Err() != nil || !ours.History {
		return out
	}

	if len(j.others(members)) == len(members) {
		return append(out,
			"this master is not a member of the quorum: stop it, or add it with 'forebay admin journal quorum add'")
	}
	if leader := j.Leader(); leader != "" && leader != j.config.ID {
		// The leader reports on the other members, so a follower checks only the leader's address.
		members = slices.DeleteFunc(members, func(m journal.Member) bool { return m.ID != leader })
	}

	for _, m := range members {
		if !m.Voter {
			out = append(out,
				fmt.Sprintf("member %s at %s has no vote: add it again once it runs, or remove it", m.ID, m.Address))
		}
	}

	for _, p := range j.probeAll(ctx, j.others(members), probeTimeLimit) {
		var problem string
		switch {
		case p.ID == j.Leader() && (p.err != nil || p.Member != p.ID):
			problem = fmt.Sprintf(
				"leads, but cannot be reached at this address: correct it with 'forebay admin journal "+
					"quorum add %s ADDRESS'", p.ID)
		case p.err != nil:
			problem = fmt.Sprintf(
				"does not answer: start it, or remove it with 'forebay admin journal quorum remove %s' (%v)",
				p.ID, p.err)
		case p.Member != p.ID:
			problem = fmt.Sprintf("is not there, master %s answers instead: correct master.id or the addresses",
				p.Member)
		case p.History && p.Cluster != ours.Cluster:
			problem = "is refused: " + mismatch(p.Member, p.Cluster, ours.Member, ours.Cluster)
		case p.Fault != "":
			problem = "has a disk fault: " + p.Fault
		case !p.Voting:
			problem = "was started empty, and does not vote until it has caught up with a leader; if a " +
				"majority has lost " +
				"its disks, run 'forebay admin recover' on a surviving master"
		default:
			continue
		}
		out = append(out, fmt.Sprintf("member %s at %s %s", p.ID, p.Address, problem))
	}
	return out
}
