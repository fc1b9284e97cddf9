// Package raftjournal implements the production journal with hashicorp/raft and raft-wal. Snapshots
// are hard-linked checkpoints of the state machine. A Journal owns one directory (lock file, log
// and snapshots) and one TCP address. It treats entries and checkpoint files as opaque.
//
// # Durability
//
// Recovery chain invariant: every entry that a member has committed is in its log, in its newest
// snapshot, or in the state that its state machine has flushed. The log is trimmed only after a
// snapshot is complete and synced, and taking a snapshot flushes the state machine. Open restores
// the snapshot only if the state is older, replays the log above the applied index, and fails if an
// entry is missing.
//
// A member that starts with an empty directory may have lost its disk, so it is a learner: it does
// not vote until it has caught up (learner.go). A directory that has lost only its log is an error.
//
// # Identity
//
// A directory belongs to one member of one cluster (identity.go). Every connection begins with a
// handshake that compares the clusters of both ends (handshake.go). An empty member bootstraps a
// cluster only after all of its configured peers have reported that they are empty too. A member
// stops when it finds that it is a copy of a live member, or that its peers belong to another
// cluster or a later generation (monitor.go). Recover makes a survivor the only member of a new
// generation (recovery.go).
//
// # Snapshot transfer
//
// A snapshot is sent as a checksummed tar stream and unpacked as it arrives, in constant memory
// (snapshot_stream.go). An interrupted transfer resumes with the missing files
// (snapshot_resume.go).
//
// # Ordering
//
// Proposal order invariant: a proposal enters Raft before Propose returns, and at most MaxInFlight
// proposals are in Raft at a time. Raft assigns indexes in order of entry, and once it rejects a
// proposal because of a failed write or lost leadership, it rejects all later ones in that term. A
// leadership transfer drains the pipeline and blocks new proposals, so that the target's log stays
// complete.
//
// # Disk failures
//
// On a full disk, the log continues in its preallocated segment, and then in Config.Reserve. After
// that, the disk fails the proposal with dfs.NoSpace, and the leader steps down. Before the next
// write the log is reopened, at most a few times per second (logstore.go), and its last segment is
// repaired (tail.go). The member therefore recovers by itself when space is freed. Terms and votes
// are overwritten in place in a preallocated file, because hashicorp/raft panics if it cannot save
// them (metafile.go).
//
// A member whose disk hangs stops sending heartbeats, so that the others elect a new leader
// (stall.go).
//
// Every entry carries a CRC32C from proposal to application. An unreadable entry stops the member
// with dfs.Corrupted; the other members continue.
package raftjournal
