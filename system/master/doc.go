// Package master is the master process. It serves the gRPC services Metadata and Callbacks to
// clients, Blocks to workers, Jobs to executors and operators, and Admin to operators. Package node
// runs it.
//
// Every master applies the journal to a namespace.StateMachine. When the journal makes a master the
// leader, the master starts an epoch (package leadership) and creates these components for it:
//
//	restore       holds old orders and verifies metadata after a restore
//	ops           executes metadata operations; its table lists them all
//	replication   repairs and decommissioning
//	persister     writes ASYNC_THROUGH files to under stores
//	jobmaster     the job scheduler and job validation
//	coherence     callback streams and cache leases
//	commit        has workers commit prepared writes
//	sessions      client liveness and lock waiters
//	accesstime    logs when files were read
//	understore    access to under stores
//	blockmanager  block locations and worker commands
//
// Each component uses only those below it, and all of them are discarded when the epoch ends. This
// package wires them together (leader.go) and adapts them to gRPC. A follower redirects clients to
// the leader, except for the reads that a client allows it to serve.
//
// # Failures
//
//   - If a client gives up, its mutation may still take effect. A retry with the same sequence
//     number gets the recorded result.
//   - If an under store hangs, operations on its mount wait until their deadlines, and reads are
//     served from the namespace where possible. Other mounts are not affected.
//   - If the journal rejects an entry, for example because the disk is full, the epoch ends and the
//     master starts another in the same term. Clients see the reason in their errors.
//   - If a worker is lost, its blocks leave the block map and its persist commands are reassigned.
//   - A new leader starts with an empty block map, and declares no block lost until the workers
//     have had time to register.
package master
