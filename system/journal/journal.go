// Package journal defines the master's replicated log. A Journal orders entries and a StateMachine
// applies them; entries are opaque to the journal.
//
// Package raftjournal is the production implementation, and package memjournal serves tests and
// single-process clusters. Both pass the conformance suite in package journaltest.
package journal

import (
	"cmp"
	"context"
	"io"

	"github.com/forebay/forebay/system/dfs"
)

// MaxEntryBytes is the maximum size of a proposal in every Journal.
const MaxEntryBytes = 4 << 20

// CheckEntry returns InvalidArgument if data exceeds MaxEntryBytes.
func CheckEntry(data []byte) error {
	if len(data) <= MaxEntryBytes {
		return nil
	}
	return dfs.Errorf(dfs.InvalidArgument, "propose", "",
		"the entry has %d bytes, but the limit is %d: propose smaller batches", len(data), MaxEntryBytes)
}

// Entry is a committed log record. Data must not be modified after it is proposed, because
// journals, caches and state machines share it.
type Entry struct {
	Index uint64
	Data  []byte
}

// StateMachine applies the entries that a journal commits. Calls to Apply and Restore are
// serialized.
type StateMachine interface {
	// Apply applies entries in ascending index order and returns one result per entry: nil, or the
	// error that rejected it. A rejected entry changes nothing. Apply must be deterministic, and
	// must skip entries at or below AppliedIndex, returning nil for them.
	Apply(entries []Entry) []error
	// AppliedIndex returns the index of the last entry whose effects are readable. After a restart
	// it may fall back to FlushedIndex.
	AppliedIndex() uint64
	// FlushedIndex returns the index of the last entry whose effects are on disk. The log must not
	// be trimmed beyond it.
	FlushedIndex() uint64
	// Checkpoint flushes the state, writes a consistent, synced copy to the new directory dir, and
	// returns the copy's applied index. It may run concurrently with Apply, but not with Restore.
	// Checkpoint files may be hard links, so they must never be modified in place.
	Checkpoint(dir string) (uint64, error)
	// Restore replaces the state with the checkpoint in dir. It may move or delete the files in
	// dir.
	Restore(dir string) error
}

// ClusterState is a StateMachine that records which cluster it belongs to. A journal with an
// identity of its own refuses to run on the state of another cluster.
type ClusterState interface {
	// Cluster returns the zero value while the state has no identity.
	Cluster() dfs.Cluster
}

// Pending is a proposal in flight.
type Pending interface {
	// Wait blocks until the entry is applied on this member and returns its index. The error is the
	// state machine's rejection, or dfs.NotLeader if this member is not the leader. If leadership
	// was lost after the proposal, the outcome is unknown; client sessions make it safe to retry.
	// Canceling ctx does not cancel the proposal.
	Wait(ctx context.Context) (uint64, error)
}

// Member describes one member of the replication group.
type Member struct {
	ID      string
	Address string // address of the journal's transport
	Voter   bool
	Leader  bool
}

// Status describes a journal for operators and metrics. Its fields are not read atomically.
type Status struct {
	Term          uint64
	CommitIndex   uint64
	AppliedIndex  uint64
	FirstLogIndex uint64 // 0 if the log is empty
	LastLogIndex  uint64
	SnapshotIndex uint64
	LeaderID      string
	LogBytes      int64
	// Restored reports that the cluster's generation began with a backup, and not with a recovery.
	// It is reliable only until a leader has served in that generation.
	Restored bool
	Fault    error // Fault is the reason why this member's disk rejects or stalls writes, or nil.
	// NoSuccessor reports that this member keeps leading despite Fault, because no other is fit.
	NoSuccessor bool

	// Waiting is the reason why this empty member has neither bootstrapped nor joined a cluster.
	Waiting error
	Failure error // Failure is the error that stopped this member permanently.

	// Cluster is the identity that the members agree on. It is the zero value if the journal keeps
	// none; the first leader then chooses one.
	Cluster dfs.Cluster
}

// Unfit returns why this member cannot lead, or nil.
func (s Status) Unfit() error { return cmp.Or(s.Failure, s.Fault, s.Waiting) }

// Journal is one member's interface to the replicated log.
type Journal interface {
	// Propose appends data to the log if this member is the leader. The journal retains data. It
	// refuses data that fails CheckEntry, and remains usable.
	//
	// Sequential proposals keep their order: if one takes effect, all of this member's earlier
	// proposals in the same term were committed before it.
	//
	// Propose blocks while three proposals are in flight. If ctx ends during that wait, nothing is
	// proposed and Wait returns the context's error.
	Propose(ctx context.Context, data []byte) Pending
	// Barrier blocks until this member, as the leader, has applied every entry committed before the
	// call.
	Barrier(ctx context.Context) error
	// VerifyLeader confirms with a majority that this member is still the leader.
	VerifyLeader(ctx context.Context) error
	// CommitIndex returns the highest committed index known to this member. It excludes the
	// journal's internal entries, so the state machine's AppliedIndex eventually reaches it.
	CommitIndex() uint64
	// Leadership blocks until this member gains leadership (term > 0) or loses it (term 0). Changes
	// that occur between calls are coalesced into the latest state. It returns ctx.Err() when ctx
	// ends, and dfs.Unavailable when the journal is closed or has failed. Only one goroutine may
	// call it.
	Leadership(ctx context.Context) (term uint64, err error)
	// Leader returns the current leader's member ID, or "" if it is unknown.
	Leader() string
	// Members returns the membership as known to this member.
	Members(ctx context.Context) ([]Member, error)
	// Add adds a voter, or updates its address. A new member must be running, and Add may wait for
	// it to catch up; retry after Unavailable. Like Remove and Transfer, it returns NotLeader on a
	// follower. A change that would leave no live majority may fail with Conflict.
	Add(ctx context.Context, m Member) error
	// Remove removes a member. It returns InvalidArgument for an unknown one.
	Remove(ctx context.Context, id string) error
	// Transfer transfers leadership to the given member, or to any up-to-date one if id is "".
	Transfer(ctx context.Context, id string) error
	// Snapshot takes a snapshot, trims the log up to the flushed state, and returns the index of
	// the newest snapshot.
	Snapshot(ctx context.Context) (uint64, error)
	// Status does not wait for the disk.
	Status() Status
	io.Closer
}

// Backup is a copy of the state at one index, as a stream of Size bytes in the journal's own
// format. The caller must close it.
type Backup struct {
	io.ReadCloser
	Index uint64
	Size  int64
}

// BackupTaker is a Journal that supports backups.
type BackupTaker interface {
	// Backup returns a copy of the state that includes every entry applied on this member before
	// the call. It does not require a quorum.
	Backup(ctx context.Context) (*Backup, error)
}

// Inspector is a Journal that can examine the other members of its quorum.
type Inspector interface {
	// Problems contacts the members and describes what is wrong with them, each problem with its
	// remedy.
	Problems(ctx context.Context) []string
}
