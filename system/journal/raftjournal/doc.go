// Package raftjournal is the journal of production: hashicorp/raft on a raft-wal log, with snapshots that are hard-linked
// checkpoints of the state machine. It owns one directory (lock file, log, snapshots) and one TCP address; it never looks
// into entries or into the state machine's files. The master opens it.
//
// # Where an entry is
//
// INV-1: every committed entry is in this member's log, or its effects are in the state that the state machine has
// flushed, or in the newest snapshot on this disk. The log is trimmed only behind a snapshot that is complete and synced,
// and taking one flushes the state machine. Open checks the chain: it restores the snapshot when the state is older, it
// replays the log above the applied index, and it refuses to start when an entry is missing.
//
// A start never copies the state: NoSnapshotRestoreOnStart is set, and the state machine comes with what it had flushed.
//
// A log that begins in an empty directory belongs to a newcomer, who may have had another one and lost it: it gives no vote until it has
// caught up (newcomer.go). A log that is gone from a directory that had one is an error at the start.
//
// # Identity
//
// A directory belongs to one member of one cluster (identity.go). Every connection begins with a
// handshake that compares the two ends' clusters (handshake.go). An empty member bootstraps a cluster
// only after all of its configured peers have said that they are empty too. A member stops when it finds
// that it is a copy of a live member, or that its peers belong to another cluster or to a later
// generation (monitor.go). Recover makes a survivor the only member of a new generation (recovery.go).
//
// # Snapshots on their way
//
// A snapshot travels as a stream with checksums, unpacked as it comes, in the memory of a copy buffer (stream.go). One whose connection
// breaks goes on with the files that are missing (resume.go).
//
// # Order
//
// INV-2: a proposal enters Raft in the call of Propose and never later; at most three are in Raft at a time. Raft gives
// indexes in the order of entry, and when it refuses one in a term (a failed write, a lost leadership) it refuses all
// later ones of that term. Leadership transfers wait until nothing is in flight and hold new proposals back, so that
// the target's log stays complete.
//
// # A disk that fails
//
// A full disk fails the proposal with dfs.NoSpace and the leadership with it. The log is closed and opened before the next
// write, as a restart would, at most a few times a second (logstore.go); its last segment is settled first, since raft-wal's
// recovery leaves one that was being sealed unusable (tail.go). So all heals when there is space again. Terms and votes are
// written in place into a file that has its space from the start, since hashicorp/raft panics when it cannot save them
// (metafile.go, stable.go).
//
// An entry that cannot be read back (every one carries a CRC32C from its proposal to its application) stops this member with
// dfs.Corrupted; the others go on.
package raftjournal
