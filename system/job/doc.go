// Package job is the scheduler of the job service. It decides which task runs next and tracks the
// results. It does no I/O and has no clock: the leader calls it, one call at a time, and journals
// the records that Changes returns. Package executor runs the tasks.
//
// # Jobs, listings and tasks
//
// A job is a kind of work and a set of paths. Its files are found by a walk in the order of
// Compare, which can resume at any path. A listing is a task that walks for a short time and splits
// what it finds into ranges. Each range becomes a task of at most TaskFiles files or TaskBytes
// bytes. The next listing starts when most of those are done, so even a huge job has only a few
// hundred open tasks. An executor walks its range again and does only what is missing, which makes
// tasks idempotent.
//
//	listing --found--> ready --Lease--> leased --done--> removed
//	                     ^                 |
//	                     +---- backoff ----+   up to MaxAttempts times; then the files count as failed
//
// Loading metadata and changing attributes need no tasks: the listing task has the leader do the
// work in steps (see InSteps). The listing task also does all work on a dataset snapshot; see
// package snapshotjob.
//
// # Failover
//
//   - A task has a record from the listing that found it until its completion is journaled. A new
//     leader resumes exactly those tasks.
//   - A job's counts change in the same journal entry as its tasks, so no task is counted twice.
//   - Leases are not journaled. A new leader waits ReclaimTime for executors to reclaim their
//     tasks, and then reassigns the rest.
//   - A job ends when its listing is over, no task is open, and its final step, if any, is done.
//
// # Fairness
//
// Tasks are assigned round-robin among users, and among each user's jobs. Tasks are of similar
// size, so neither a large job nor a user with many jobs starves the others. A job whose under
// store hangs yields its executors to the jobs that wait.
//
// # Overlapping jobs
//
// Jobs do not lock their trees. A move could take files away from another job's walk while both
// report success, so a move may not share a tree with an unfinished copy or move, unless it is
// submitted to run after it.
//
// # Adding a kind
//
//  1. Add it to Kinds, and validate its options in Check.
//  2. Add an idempotent per-file action in package executor.
//  3. Add it to TestJobsSurvive in sim/cluster, which kills leaders and executors during jobs.
package job
