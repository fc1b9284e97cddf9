// Package namespace is the master's replicated state machine. It holds the inode tree, sessions,
// under-store mounts and everything else that must survive a failover.
//
// Every master has a StateMachine, which applies committed entries in order and serves reads. The
// leader also has an Evaluator. It checks each request against the applied state plus an overlay of
// pending proposals, and logs the resulting effects: unconditional puts and deletes. CockroachDB
// calls this design proposer-evaluated KV. Apply uses no clock or randomness, so all replicas reach
// the same state.
//
// # Invariants
//
//   - Apply cannot fail on an evaluated entry, because effects have no conditions.
//   - The entries of an epoch, which is the lifetime of one Evaluator, apply without gaps. An entry
//     whose predecessor was lost is rejected, so nothing that was evaluated against a lost proposal
//     takes effect.
//   - A mutation's reply is sent only after its entry is applied. An error that may depend on a
//     pending proposal is sent only after that proposal is applied.
//   - A mutation's result is logged in the same entry as its effects, so a retry takes effect
//     exactly once.
//   - A process has one proposing Evaluator at a time.
//   - An ID is assigned only from a range that is reserved in the same entry or an earlier one.
//
// The lock order is Evaluator.mu, StateMachine.mu, StateMachine.waitMu. Nothing blocks while
// holding any of them.
//
// # State
//
// An inode's key is its parent's ID and its name. A directory is therefore one key range, and
// renaming it changes one inode. Other state is kept in tables of records:
//
//   - Locations map an ID to a parent and name. All directories have one. A file has one only while
//     something refers to it by ID, such as a pin or unpersisted content.
//   - Open writes say which session is writing which version of a file. Until a file's first
//     write completes, its open write also records its parent and name.
//   - The persist queue and the purge queue list the leader's background work.
//   - Further tables hold file locks, access times, sessions, under-store mounts, and each
//     directory's times and number of subdirectories.
//   - Each directory's usage record has the totals of its tree and its quota (usage.go).
//   - Each dataset snapshot has one record, and no inodes (snapshots.go).
//   - Intents record the under-store operations that have been started but not finished.
//
// A transaction that changes an inode updates its records too, through reindex, relocate or drop.
//
// # Mutations
//
// Evaluator.do waits for conflicting path locks, checks whether the request is a retry, and runs
// the operation on a txn. If that succeeds, the effects are added to the overlay and to the open
// batch. The commit loop proposes each batch as one journal entry. Once the entry is applied, its
// effects leave the overlay and its callers are woken.
//
// # Failures
//
// A mutation that is too large for a journal entry fails by itself, before it joins a batch.
//
// If the journal rejects a proposal, the epoch ends. Callers get Unavailable or NotLeader and retry
// with the same sequence number. A failed read of the inode store fails the operation without
// effects. A failed write stops the replica.
//
// # Changing the format
//
// During a rolling upgrade, masters of two builds share one journal. To log something that an older
// build would misread, add a Version and make it LatestVersion, call RequireVersion before writing
// the new form, and add the version to the table in docs/compatibility.md. Keep reading the old
// form, because an upgrade rewrites nothing.
package namespace
