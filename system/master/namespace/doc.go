// Package namespace is the master's logged state machine: the tree of inodes, sessions, mounts and everything else that
// must survive a failover.
//
// It has two halves. The Machine is every replica's: it applies committed entries blindly and in order, and serves reads
// of the applied state. The Evaluator is the leader's: it checks a request against the applied state plus the overlay of
// what is proposed and not yet applied, and logs plain effects. Package master is the caller of both.
//
// Invariants:
//
//   - INV-1 Apply never fails on what an Evaluator checked: an entry is a list of sets and deletes with no conditions.
//   - INV-2 Within one epoch (one leadership of one master) entries apply without a gap; an entry whose predecessor was
//     lost is refused as a whole, so nothing evaluated against a lost proposal takes effect.
//   - INV-3 A mutation is answered only after its entry is applied; an error that may stem from a pending proposal is
//     answered only after that proposal is applied.
//   - INV-4 A mutation's compact answer lies in the same entry as its effects (contract C2).
//   - INV-5 Applied state is read under Machine's read lock, so that a path lookup of several steps sees one state.
//   - INV-6 One evaluator of a process proposes at a time, and the next one's Barrier stands behind its last proposal.
//   - INV-7 No id is given out beyond the reservation that is logged in the same entry or an earlier one.
//   - INV-8 What is renamed or removed without its under store is not in it (unstored.go).
//
// Lock order: Evaluator.mu, then Machine.mu, then Machine.waitMu. Nothing waits under any of them.
//
// # The state
//
// The inode store holds the tree: an inode lies at (parent id, name), so a directory is one range of keys and a rename
// of it touches one inode, whatever lies below. Beside the inodes lie records, in tables of inodestore:
//
//   - location: where an inode is found by its id. Directories have one always; files only while something refers to
//     them by id (a pin, a TTL, content that is not in the under store yet), since most files of a large store are never
//     asked for by id.
//   - open write: who is writing which version of a file, and where the file is. It stands in for the location of a file
//     that has no content yet, so that a create writes two records and not three. A rename moves both.
//   - TTL, persist and garbage: the leader's lists of what is due, what waits to be persisted, and which removed
//     directories still have entries. They are found again after a failover since they are part of the state.
//   - lock: which sessions have locks of a file, and which of them decides about it alone (locks.go).
//   - access: when files were last read, as coarsely as policies ask for it (access.go).
//   - alias and swap: the further names of files, and files that are about to lie at another of theirs (alias.go).
//   - dirs: how many directories are in each, which POSIX counts as links (subdirs.go).
//   - dir times: when the entries of each directory last changed (dirtimes.go).
//   - session and mount, with what the process keeps of them in memory: the session table and the mount table are
//     derived from the records, by every replica, when an entry changes them and when it starts.
//
// Every function that changes an inode keeps its records in step in the same entry: reindex for a change, relocate for
// a rename, drop for a removal. Tests hold the records against the inodes (checkRecords).
//
// # Files with several names
//
// A hard link is an entry that holds its file's id. Nearly nothing here or in package master knows of it: whoever serves a request first finds the path at
// which the file lies, and goes on with that one (FileAt). The request carries the file's id, and an evaluation that finds another file at the path answers
// ErrElsewhere, upon which the path is found anew. What concerns the name and not the file, as a removal does, is done to the alias.
//
// The name at which a file lies is the only one that the under store knows. So it cannot go while there are others: the request is answered with
// ErrFirstName, the file changes places with one of its aliases, and the request is evaluated again. The three steps are three entries of the journal, and
// each leaves a state that is right for all who look.
//
// # The life of a mutation
//
// Evaluator.do waits for what stands in the way (a full batch, a claim), looks whether the session had this mutation
// evaluated before, and runs the operation on a txn: it checks against the overlay and gathers effects. An error drops
// the txn whole. Otherwise commit notes the effects in the overlay, so that the next request sees them, and adds them
// and the answer to the open batch. That is due at once, unless its caller has more requests at hand (Request.More).
// The commit loop closes a batch that is due, proposes it as one entry and starts the next.
// The machine applies the entry in one step of the store; then the overlay lets the effects go, the leader's soft
// state is told, and the callers who wait on their tickets are answered.
//
// A follower, and a leader that starts anew, have the same entries and no overlay. They decode what the leader has in
// memory, and end with the same state: nothing in Apply looks at a clock, a random number, or anything else that is
// not in the entry.
//
// # Changing what is logged
//
// Masters of two builds follow one journal during a rolling upgrade, and either may lead. A change that an older build would misread (a kind of
// effect, a table that has to be kept in step with the inodes, a new meaning of a field) takes three steps:
//
//  1. Add a Version, and make it LatestVersion.
//  2. Have every evaluation that writes the new thing call DemandVersion first, or write the old form while Machine.Version is lower.
//  3. Add its row to the table of cluster versions in docs/operate.md.
//
// Readers go on to understand the old form: an upgrade rewrites nothing.
//
// # Failures
//
// A proposal that the journal refuses ends the evaluator, since all later ones are refused by their gap (INV-2).
// Callers get Unavailable or NotLeader and ask the next leader with the same sequence; it knows from the state whether
// the mutation took effect. A store that cannot be read fails the operation that asked, before it has effects. A store
// that cannot be written stops the replica: the log says that the entry took effect.
package namespace
