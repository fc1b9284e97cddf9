package raftjournal

import (
	"errors"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/journal"
)

// Recovery is the result of Recover.
type Recovery struct {
	Cluster dfs.Cluster // with its new generation
	Index   uint64      // the last entry that was kept
	Removed []string    // the IDs of the other members
}

// Recover turns a stopped member of a cluster that has lost its majority into a single-member
// cluster, at the address that config.Peers gives for it. Every entry in its log is kept and will
// be committed; entries that only the lost members had are lost. The cluster gets a new generation,
// so the other members can rejoin only with empty directories. Recover can be repeated if it was
// interrupted.
//
// It returns Conflict if a majority is still available, or if another reachable member has a more
// recent log.
func Recover(config Config) (result Recovery, err error) {
	const op = "recover"
	if err := config.setDefaults(); err != nil {
		return result, err
	}

	j := &Journal{
		config: config, host: config.Host, fs: fileSystem{disk.Of(config.Host)}, logger: raftLogger(config.Logger),
	}
	empty := dfs.Errorf(dfs.NotFound, op, config.Dir, "this master has no history: run the command on a surviving "+
		"master, or restore a backup")
	self := slices.IndexFunc(config.Peers, func(m journal.Member) bool { return m.ID == config.ID })
	switch {
	case self < 0:
		return result, dfs.Errorf(dfs.InvalidArgument, op, config.Dir, "the address of this member is missing")
	case !j.fs.exists(j.fs.PathJoin(config.Dir, logDirName, metaFileName)):
		return result, empty
	}
	defer func() { err = errors.Join(err, j.closeDisk()) }()

	if err := j.openDisk(); err != nil {
		return result, err
	}

	id, _, err := j.log.readIdentity()
	if err != nil {
		return result, err
	}

	end, err := j.readLogEnd()
	if err != nil {
		return result, err
	}
	if !id.Cluster.Known() || end.index <= id.Begin {
		return result, empty
	}
	if err := j.checkMajorityLost(id.Cluster, end); err != nil {
		return result, err
	}

	// Write the new generation before the new membership. If a crash left only the new membership,
	// the old members would still accept connections from this member.
	id.Cluster = nextGeneration(id.Cluster, j.host.Now())
	id.Recovered = true
	if err := j.log.writeIdentity(id); err != nil {
		return result, err
	}
	if err := j.log.meta.SetStable(learnerKey, make([]byte, 8)); err != nil {
		return result, diskError(err, op, config.Dir)
	}

	// A snapshot's state can be ahead of the log. New entries must come after it, or they would be
	// skipped.
	var entries []*raft.Log
	next := end.index + 1
	for snap := j.snapshots.newest(); snap != nil && next <= snap.manifest.StateIndex; next++ {
		entries = append(entries, &raft.Log{Index: next, Term: end.term, Type: raft.LogNoop})
	}

	alone := Config{Peers: config.Peers[self : self+1]}
	entries = append(entries, &raft.Log{Index: next, Term: end.term, Type: raft.LogConfiguration,
		Data: raft.EncodeConfiguration(alone.initialConfiguration())})
	if err := j.log.StoreLogs(entries); err != nil {
		return result, err
	}

	result = Recovery{Cluster: id.Cluster, Index: end.index}
	for _, m := range j.others(end.members) {
		result.Removed = append(result.Removed, m.ID)
	}
	return result, nil
}

// logEnd is the last entry of a member's history, and the membership at that point.
type logEnd struct {
	index, term uint64
	members     []journal.Member
}

// readLogEnd reads the newest snapshot's manifest and every entry after it.
func (j *Journal) readLogEnd() (end logEnd, err error) {
	var configuration raft.Configuration
	if snap := j.snapshots.newest(); snap != nil {
		meta := snap.manifest.Raft
		end.index = meta.Index
		end.term = meta.Term
		configuration = meta.Configuration
	}

	last, err := j.log.LastIndex()
	if err != nil {
		return end, err
	}

	for end.index < last {
		var l raft.Log
		if err := j.log.GetLog(end.index+1, &l); err != nil {
			return end, dfs.Errorf(dfs.Corrupted, "recover", j.config.Dir, "entry %d cannot be read: %v; recover from "+
				"another master, or restore a backup", end.index+1, err)
		}
		end.index, end.term = l.Index, l.Term
		if l.Type == raft.LogConfiguration {
			configuration = raft.DecodeConfiguration(l.Data)
		}
	}

	for _, s := range configuration.Servers {
		end.members = append(end.members, journal.Member{ID: string(s.ID), Address: string(s.Address),
			Voter: s.Suffrage == raft.Voter})
	}
	return end, nil
}

// checkMajorityLost refuses a recovery that is unnecessary, or that would lose entries that a
// reachable member has.
func (j *Journal) checkMajorityLost(cluster dfs.Cluster, end logEnd) error {
	refuse := func(format string, args ...any) error {
		return dfs.Errorf(dfs.Conflict, "recover", j.config.ID, format, args...)
	}
	voters := slices.DeleteFunc(slices.Clone(end.members), func(m journal.Member) bool { return !m.Voter })
	others := j.others(voters)
	live := len(voters) - len(others) // this member, once it is started
	var ahead *probeResult
	for _, p := range j.probeAll(background, others, probeTimeLimit) {
		switch {
		case p.err != nil || !p.History || p.Cluster.ID != cluster.ID || p.Cluster.Generation < cluster.Generation:
			continue
		case p.Cluster.Generation > cluster.Generation:
			return refuse("%s", mismatch(p.Member, p.Cluster, j.config.ID, cluster))
		case p.LastTerm > end.term || (p.LastTerm == end.term && p.LastIndex > end.index):
			ahead = &p
		}

		if p.Voting {
			live++
		}
	}

	switch {
	case len(others) > 0 && live > len(voters)/2:
		return refuse("with this master, %d of %d are available, which is a majority: start it instead",
			live, len(voters))
	case ahead != nil:
		return refuse("master %s has a more recent log (entry %d, here %d): stop it and run the command there",
			ahead.ID, ahead.LastIndex, end.index)
	}
	return nil
}
