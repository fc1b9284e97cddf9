package raftjournal

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
)

// identityKey is the stable store key of the identity.
var identityKey = []byte("identity")

// identity records the member and the cluster that a journal directory belongs to.
type identity struct {
	Member string
	// Directory is random. It distinguishes this directory from one that the member has lost.
	Directory uint64
	// Begin is the last index written without a leader: 1 for the initial configuration entry, the
	// index of a restored backup, or 0. A member with later entries "has history".
	Begin  uint64
	Backup origin // the backup that this directory was restored from

	// The remaining fields are set by bootstrapping or by joining. They are final once there is
	// history.
	Cluster      dfs.Cluster
	Origin       origin // the backup that the cluster was restored from
	Creator      bool   // this member created Cluster
	Bootstrapped bool   // this member took part in the bootstrap, and may campaign without history
	Recovered    bool   // Recover created this generation
	// BootstrapDirs has, on the creator, the Directory of each peer that it found empty.
	BootstrapDirs []uint64
}

// origin identifies a backup. The zero value means none.
type origin struct {
	Cluster dfs.Cluster
	Index   uint64
}

// admission stores this member's identity, and decides which connections may carry Raft messages.
//
// Invariant: the identity changes only while the member has no log entries from a leader and no
// admitted connection is open. Every message that Raft sees therefore comes from the cluster that
// the identity names.
type admission struct {
	*Journal
	process uint64      // random; it distinguishes two processes with the same member ID
	history atomic.Bool // caches a true result of hasHistory

	sawCluster bool // owned by bootstrapLoop

	mu        sync.Mutex
	id        identity
	open      int               // admitted connections, in both directions
	inbound   map[net.Conn]bool // the admitted connections that a peer opened
	waiting   error             // why the cluster has not been bootstrapped
	refusal   error             // why the last refused connection was refused
	refusedAt time.Time
}

func (s *logStore) readIdentity() (id identity, found bool, err error) {
	data, err := s.meta.GetStable(identityKey)
	if err != nil || data == nil {
		return id, false, err
	}
	if err := json.Unmarshal(data, &id); err != nil {
		return id, false, corruptedError("read identity", s.dir, "%v", err)
	}
	return id, true, nil
}

func (s *logStore) writeIdentity(id identity) error {
	data, err := json.Marshal(id)
	if err != nil {
		return err
	}
	return diskError(s.meta.SetStable(identityKey, data), "write identity", s.dir)
}

// stateCluster returns the cluster that the state machine belongs to, if it records one.
func (j *Journal) stateCluster() dfs.Cluster {
	if state, ok := j.sm.(journal.ClusterState); ok {
		return state.Cluster()
	}
	return dfs.Cluster{}
}

// checkIdentity refuses a directory of another member, and a state of another cluster.
func (j *Journal) checkIdentity() error {
	const op = "open journal"
	id, found, err := j.log.readIdentity()
	state := j.stateCluster()
	switch {
	case err != nil || !found:
		return err
	case id.Member != j.config.ID:
		return dfs.Errorf(dfs.InvalidArgument, op, j.config.Dir,
			"the directory belongs to master %s of cluster %v, but "+
				"this is master %s: correct master.id or the directories, or empty them to get the state "+
				"from the other "+
				"masters", id.Member, id.Cluster.ID, j.config.ID)
	case state.Known() && id.Cluster.Known() && (state.ID != id.Cluster.ID || state.Generation > id.Cluster.Generation):
		return dfs.Errorf(dfs.InvalidArgument, op, j.config.Dir,
			"the journal belongs to cluster %v, but the inode store "+
				"to cluster %v: correct master.journal.dir and master.metadata.dir, or empty both to get the "+
				"state from "+
				"the other masters", id.Cluster, state)
	}
	return nil
}

// loadIdentity sets j.admission. On the first start it creates the identity, from the recovered
// state.
func (j *Journal) loadIdentity() error {
	id, found, err := j.log.readIdentity()
	if err == nil && !found {
		id = identity{Member: j.config.ID, Begin: uint64(min(1, len(j.config.Peers)))}
		id.Directory = j.host.Rand().Uint64()
		if snap := j.snapshots.newest(); snap != nil && j.fs.exists(j.fs.PathJoin(j.config.Dir, restoredName)) {
			id.Begin = snap.manifest.Raft.Index
			id.Backup = origin{j.stateCluster(), id.Begin}
		}
		err = j.log.writeIdentity(id)
	}

	j.admission = &admission{Journal: j, process: j.host.Rand().Uint64(), id: id, inbound: map[net.Conn]bool{}}
	return err
}

func (a *admission) identity() identity {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.id
}

// hasHistory reports whether the member has entries that a leader wrote. It also returns true while
// the log cannot be read. That is the safe result, because the identity of a member with history
// never changes.
func (a *admission) hasHistory(id identity) bool {
	if a.history.Load() {
		return true
	}
	last, err := a.log.LastIndex()
	if max(last, a.log.snapshotIndex()) > id.Begin {
		a.history.Store(true)
		return true
	}
	return err != nil
}

// setIdentity stores id. a.mu is held.
func (a *admission) setIdentity(id identity) error {
	if err := a.log.writeIdentity(id); err != nil {
		return err
	}
	a.id, a.waiting = id, nil
	return nil
}

// nextGeneration returns c with a higher generation number. The number comes from the clock,
// because c may come from a backup, and c.Generation+1 may have been used since the backup was
// taken.
func nextGeneration(c dfs.Cluster, now time.Time) dfs.Cluster {
	return dfs.Cluster{ID: c.ID, Generation: max(c.Generation+1, uint64(max(now.UnixMilli(), 0)))}
}

// createCluster creates the cluster's identity, unless this member has joined a cluster meanwhile.
func (a *admission) createCluster(peers []probeResult) error {
	a.mu.Lock()
	defer a.mu.Unlock()

	id := a.id
	if id.Bootstrapped || a.open > 0 || a.hasHistory(id) {
		return nil
	}

	for _, p := range peers {
		if p.err == nil {
			id.BootstrapDirs = append(id.BootstrapDirs, p.Directory)
		}
	}

	id.Origin = id.Backup
	id.Creator = true
	id.Bootstrapped = true
	id.Cluster = nextGeneration(id.Backup.Cluster, a.host.Now())
	if !id.Cluster.Known() {
		id.Cluster = dfs.Cluster{ID: dfs.ClusterID(a.host.Rand().Uint64() | 1), Generation: 1}
	}

	if err := a.setIdentity(id); err != nil {
		return err
	}

	a.config.Logger.Info("journal: bootstrapped the cluster", "cluster", id.Cluster.String())
	return nil
}

// bootstrapAlone bootstraps a single-member cluster. It first waits for a leader, because this may
// be the first member of a cluster that has since grown, restarting after the loss of its disk.
func (a *admission) bootstrapAlone() error {
	if id := a.identity(); len(a.config.Peers) != 1 || id.Cluster.Known() {
		return nil
	}

	if !strings.HasSuffix(a.config.BindAddr, ":0") {
		// A leader retries an unreachable member at least twice in this time.
		if err := a.host.Sleep(a.ctx, a.config.Timing.Heartbeat); err != nil {
			return err
		}
	}

	if a.identity().Cluster.Known() {
		return nil
	}
	return a.createCluster(nil)
}

// bootstrapInterval is how often an empty member probes its peers.
const bootstrapInterval = 50 * time.Millisecond

// bootstrapLoop runs until the cluster has been bootstrapped, by this member or another one.
func (a *admission) bootstrapLoop() {
	for attempt := 1; len(a.config.Peers) > 1; attempt++ {
		if id := a.identity(); id.Bootstrapped || a.hasHistory(id) {
			return
		}

		peers := a.probeAll(a.ctx, a.others(a.config.Peers), probeTimeLimit)
		err := a.checkBootstrap(peers)
		if err == nil {
			err = a.createCluster(peers)
		}

		a.mu.Lock()
		a.waiting = err
		a.mu.Unlock()

		if err != nil && attempt%600 == 40 { // after two seconds, then twice a minute
			a.config.Logger.Warn("journal: this master is empty and waits to bootstrap or join a cluster",
				"reason", dfs.DetailOf(err))
		}
		if a.host.Sleep(a.ctx, bootstrapInterval) != nil {
			return
		}
	}
}

// checkBootstrap returns nil if this member should bootstrap the cluster: every configured peer has
// reported that it has no history, and this member has the smallest ID. With Config.ForceBootstrap
// a majority of responses is enough, and members with that setting take priority.
func (a *admission) checkBootstrap(peers []probeResult) error {
	wait := func(format string, args ...any) error {
		return dfs.Errorf(dfs.Unavailable, "bootstrap", a.config.ID, format, args...)
	}
	ours := a.describe(false)
	reached := 1
	var reason error

	// A leftover ForceBootstrap setting must not replace a cluster that is known to exist.
	a.sawCluster = a.sawCluster || ours.Cluster.Known() ||
		slices.ContainsFunc(peers, func(p probeResult) bool { return p.Cluster.Known() })
	for _, p := range peers {
		switch {
		case p.err != nil:
			if a.sawCluster {
				reason = wait(
					"peer %s at %s does not answer, and the cluster has been bootstrapped before: start it; if a "+
						"majority has lost its disks, run 'forebay admin recover' on a surviving master (%v)",
					p.ID, p.Address, p.err)
			} else if !ours.Force {
				reason = wait(
					"peer %s at %s does not answer, and it may have the cluster's history: start it; to create a "+
						"new cluster without it, start one master with master.bootstrap.force=true (%v)",
					p.ID, p.Address, p.err)
			}
			continue
		case p.Member != p.ID:
			return wait("master %s answers at %s, where master.peers expects %s: correct the settings",
				p.Member, p.Address, p.ID)
		case p.History:
			return wait(
				"peer %s has the history of cluster %v, and no leader has sent it here: start the other masters, "+
					"or add this one to the quorum; if a majority has lost its disks, run 'forebay admin "+
					"recover' on %s",
				p.ID, p.Cluster.ID, p.ID)
		case p.Backup != ours.Backup:
			return wait(
				"peer %s and this master were not restored from the same backup: restore the same file on all", p.ID)
		case p.Peers != 0 && p.Peers != ours.Peers:
			return wait("peer %s has a different master.peers: give all masters the same list", p.ID)
		case reason == nil && (p.Creator || (p.Peers != 0 && p.Force && !ours.Force) ||
			(p.Peers != 0 && p.Force == ours.Force && p.ID < a.config.ID)):
			reason = wait("peer %s is about to bootstrap the cluster: see its log if this lasts", p.ID)
		}
		reached++
	}

	if reason == nil && reached <= len(a.config.Peers)/2 {
		reason = wait("only %d of %d peers answer: start a majority", reached, len(a.config.Peers))
	}
	return reason
}

// admit decides whether a connection from peer may carry Raft's messages, and counts it as open if
// so. A member without history joins the cluster of the first peer that contacts it.
func (a *admission) admit(conn net.Conn, peer hello) error {
	a.mu.Lock()
	defer a.mu.Unlock()

	err := a.checkEncoding(peer)
	if err == nil {
		err = a.adopt(peer)
	}
	if err != nil {
		a.refusal, a.refusedAt = err, a.host.Now()
		if peer.Cluster.ID == a.id.Cluster.ID && peer.Cluster.Generation > a.id.Cluster.Generation &&
			!a.hasHistory(a.id) {
			// The peer is from a newer generation, but open connections from the old generation
			// prevent this member from joining it. Close them, so that the peer's next attempt
			// succeeds.
			for old := range a.inbound {
				_ = old.Close()
			}
		}
		return err
	}

	a.open++
	a.inbound[conn] = true
	return nil
}

// adopt returns an error if peer must be refused, and otherwise joins its cluster if necessary.
// a.mu must be held.
func (a *admission) adopt(peer hello) error {
	refuse := func(format string, args ...any) error {
		return dfs.Errorf(dfs.Conflict, "accept a connection from", peer.Member, format, args...)
	}
	id := a.id
	history := a.hasHistory(id)
	alone := id.Creator && len(a.config.Peers) == 1
	tookPart := slices.Contains(peer.BootstrapDirs, id.Directory) || (id.Bootstrapped && id.Cluster == peer.Cluster)
	switch {
	case peer.Target != "" && peer.Target != id.Member:
		return refuse("it expects master %s at this address, but this is master %s: correct master.id or the addresses",
			peer.Target, id.Member)
	case !peer.Cluster.Known():
		return refuse("it belongs to no cluster")
	case !history && !peer.History && !tookPart:
		// Two empty members would be a majority of three, and could elect a leader that lacks the
		// cluster's history. So they may connect only if both took part in the bootstrap, with
		// their present directories. Even the creator may have missed all entries since then.
		return refuse("both masters are empty, and wait for a leader that has the cluster's history: " +
			"start the other masters; if all are empty, remove the directories of all and start them again")
	case id.Cluster == peer.Cluster:
		return nil
	case history || alone || a.open > 0:
		return refuse("%s", mismatch(peer.Member, peer.Cluster, id.Member, id.Cluster))
	case id.Backup != (origin{}) && id.Backup != peer.Origin:
		return refuse(
			"master %s was restored from a backup of cluster %v that cluster %v was not restored from: stop the "+
				"old masters and restore them too", id.Member, id.Backup.Cluster.ID, peer.Cluster)
	}

	if len(a.config.Peers) == 1 {
		// markLearner did not make this member a learner, because the configuration lists no other
		// members. The member is joining an existing cluster after all, so make it a learner now.
		if err := a.log.meta.SetStable(learnerKey, binary.BigEndian.AppendUint64(nil, 1)); err != nil {
			return err
		}
	}

	id.Cluster = peer.Cluster
	id.Origin = peer.Origin
	id.Creator = false
	id.BootstrapDirs = nil
	id.Bootstrapped = !peer.History
	a.refusal = nil
	return a.setIdentity(id)
}

// mismatch returns an error message for two members of different clusters or generations.
func mismatch(one string, ones dfs.Cluster, other string, others dfs.Cluster) string {
	if ones.ID != others.ID {
		return fmt.Sprintf(
			"master %s belongs to cluster %v, but master %s to cluster %v: stop the one that was started "+
				"on the wrong directories, and correct or empty its master.journal.dir and master.metadata.dir",
			one, ones.ID, other, others.ID)
	}

	older := one
	if others.Generation < ones.Generation {
		older = other
	}

	return fmt.Sprintf(
		"master %s belongs to cluster %v, but master %s to %v: %s is left over from before a restore or "+
			"recovery; stop it, empty its master.journal.dir and master.metadata.dir, start it, and add it "+
			"to the quorum",
		one, ones, other, others, older)
}

// beginDial counts an outgoing connection as open. It fails on an empty member that did not take
// part in the bootstrap, so such a member can neither request votes nor propagate an identity.
func (a *admission) beginDial() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.id.Cluster.Known() || (!a.id.Bootstrapped && !a.hasHistory(a.id)) {
		return errLearner
	}
	a.open++
	return nil
}

// release counts an admitted connection as closed. conn is nil for a dial that failed.
func (a *admission) release(conn net.Conn) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.inbound, conn)
	a.open--
}

// blocked returns why this member has not joined a cluster, or nil if it has.
func (a *admission) blocked() error {
	a.mu.Lock()
	id, waiting := a.id, a.waiting
	a.mu.Unlock()
	if id.Bootstrapped || a.hasHistory(id) {
		return nil
	}
	return waiting
}

// others returns members without this one.
func (j *Journal) others(members []journal.Member) []journal.Member {
	return slices.DeleteFunc(slices.Clone(members), func(m journal.Member) bool { return m.ID == j.config.ID })
}
