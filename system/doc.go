// Package system is the tour of Forebay's production code. It holds no code, only the tests that keep the house in order.
//
// # What Forebay does
//
// Applications see one namespace of files. The truth lies in under stores (a local or NFS directory, S3); workers keep
// what is in use on their own memory and disks; masters know the tree, and agree on it through a journal.
//
//	applications
//	     |
//	   client ------ metadata (gRPC) ------> master x 1/3/5 : namespace <- journal, inode store
//	     |                                      ^
//	     +---------- data (gRPC) ----------> worker x N --- blocks, heartbeats
//	                                            |
//	                                       under stores
//
// # The layers, top down
//
//   - cmd: the entrances. forebay for operators, forebay-lab for researchers.
//   - system/node builds a process from its configuration and a host.
//   - system/master and system/worker are the services; each has sub-packages of one idea: the namespace (a logged state
//     machine), the inode store, the mount table, the block map, the worker registry, metadata sync; the block store,
//     tiers, eviction, the data service.
//   - system/job decides what comes next of work on whole trees; its executors, in workers or job-workers, do it as clients.
//   - system/client is the public Go API: what applications use, and everything else that reads and writes files.
//   - system/journal orders the master's changes; system/ufs reaches under stores.
//   - system/rpc and system/proto are the wire.
//   - system/dfs is the nouns, system/host the seam to time, tasks, network and disk, system/config and system/metrics
//     what operators set and see.
//
// # How a read goes
//
// The client asks the leader for the file's status (length, version, where its under store has it). It ranks the live
// workers for each block by rendezvous hashing and asks the first. The worker answers from its pages, each with a
// checksum, or reads them from the under store once however many ask, keeps them, and answers.
//
// # How a change goes
//
// The leader checks it in memory against the applied state and what is already proposed, and adds its plain effects to
// the open batch. A batch is one entry of the journal. When a quorum has synced it, every master applies it blindly and
// the leader answers. A client that got no answer sends the same mutation with the same sequence number, to whichever
// master leads by then, and gets the first answer.
//
// # How a write goes
//
// The client has the leader begin a new version of the file, streams its blocks to workers, and has the leader complete it; until then
// readers get the version before. The write type says where the bytes are by then: in the under store (THROUGH), there and on a
// worker (CACHE_THROUGH, the default), or on workers alone (MUST_CACHE, ASYNC_THROUGH). What only workers have is never evicted. For
// ASYNC_THROUGH the leader keeps a logged queue, and tells a worker to write the file to its store.
//
// # The contracts
//
// Comments, oracles and mutants cite these by their numbers.
//
//   - C1 Operations on the namespace are linearizable. Weaker reads have to be asked for.
//   - C2 A mutation takes effect once, however often it is sent: sessions remember answers.
//   - C3 Nothing acknowledged is lost: metadata once a quorum has synced it, data as its write type says. What cannot be persisted is listed.
//   - C4 A completed version of a file never changes. A write makes a new one, and open readers keep theirs.
//   - C5 The cache is never wrong silently: every page has a checksum, and a bad one is fetched again.
//   - C6 Whatever can grow has a bound, at which callers wait or are refused.
//
// # Identity
//
// IDs of inodes, versions, mounts and sessions are unique only within one cluster. Every state
// directory, connection between masters and request therefore carries a cluster ID (dfs.Cluster),
// and a mismatch is refused. A request that names no cluster, such as a client's first, is served.
//
// # What checks what
//
//   - Conformance suites (journaltest, inodestoretest, ufstest) hold every driver of an interface to one behaviour.
//   - sim runs masters, workers, jobs and clients under seeded faults. Its masters have a journal of its own, so a sweep says nothing
//     of hashicorp/raft. One seed in five uses the Pebble inode store, on a disk without faults.
//   - linearizability and bench/crash break real processes, with both of those in them.
//   - Mutants (sim/mutants, linearizability/mutants) are planted bugs, which show that these checks can fail.
//
// # Where to start reading
//
// dfs, then host, then proto/metadata.proto, then master/namespace (its doc.go has the invariants), then worker and
// client. docs/decisions says why things are as they are.
package system
