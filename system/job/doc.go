// Package job is the core of the job service: what jobs there are, which task comes next, and what becomes of it. It is
// pure: it knows no clock, disk or network, and answers each call with the records that have to be logged. The leading
// master calls it, one call at a time; executors (package executor) use its tables of kinds and its order of paths.
//
// # Job, listing, task
//
// A job is a kind of work and the paths that it is for. Its files are found by a walk in the order of Compare, which can
// begin anywhere. A listing is a task that walks for a moment and cuts what it meets into ranges; each range is a task of
// at most TaskFiles files or TaskBytes bytes. So a job of a billion files has a few hundred open tasks at any time: the
// next listing comes when most of them are done. A range names paths, not files: whoever works on it walks it again, and
// does what is missing. Doing it twice does no harm.
//
//	listing --found--> ready --Lease--> leased --done--> gone
//	                     ^                 |
//	                     +-- pause, lost --+   at most MaxAttempts times, then its files count as failed
//
// # What survives
//
//   - INV-1: a task's record exists from the listing that found it until a report that it is done was logged. A new leader
//     goes on with exactly those.
//   - INV-2: the counts of a job change in the same entry as its tasks do, so no failover counts a task twice.
//   - INV-3: who holds a lease is not logged. A new leader waits ClaimTime for executors to claim their tasks; those that
//     nobody claims are given out again.
//   - INV-4: a job ends once its listing is over, no task is open, and its last step (JOB_FINISH), if it has one, is done.
//
// # Fairness
//
// Users take turns, and so do the jobs of each user. A turn is one task, and tasks are of similar size: a job of a
// million tasks does not hold up one of ten, and neither does a user with a thousand jobs hold up one with one. Whose turn
// it is costs the same with ten jobs and with MaxJobs.
//
// # Jobs that meet
//
// Jobs take no locks on their trees, and clients may change those meanwhile. Only a move takes files from under another job's walk in a way
// that both would call done, so a move that shares a tree with an unfinished copy or move is refused, and so is a copy that shares one
// with an unfinished move (overlap.go). A job that is submitted to follow the other is let in.
//
// # Adding a kind
//
//  1. Name it in kind.go, with what it takes and what is refused before anything is done.
//  2. Give it an action in package executor. That gets one file, may be cut off anywhere and be run again, and has the rights of the job's owner.
//  3. Have the master ask for a cluster version at its submission: an executor of an older build would fail its tasks for good.
//  4. Add it to TestJobsSurvive of sim/cluster, which kills leaders and executors under it.
package job
