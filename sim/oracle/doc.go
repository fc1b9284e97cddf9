// Package oracle checks the behavior of a simulated cluster. Each oracle checks one invariant: it
// records requests and acknowledgements, compares later responses with them, and reports
// contradictions to a Log. Oracles never call or modify the cluster; package scenario sends the
// requests and passes in the responses.
//
// ARCHITECTURE.md defines the contracts that the oracles cover:
//
//	Oracle            Contract            Invariant
//	Tree              linearizability     acknowledged files exist and removed ones do not
//	Tree.RealPath     linearizability     an operation acts where its links lead at that moment
//	Registers         linearizability     a read sees every earlier acknowledged write
//	ExclusiveCreates  linearizability     at most one concurrent create succeeds
//	MutualExclusion   linearizability     clients never hold conflicting locks
//	Permissions       isolation           a forbidden request never succeeds
//	posix.Tree        isolation           no user gets more than POSIX permissions allow
//	ExactlyOnce       exactly-once        no mutation is applied twice
//	Sessions          exactly-once        a connected client keeps its session
//	Usage             linearizability     directory totals are exact, and quotas hold
//	Shares            bounded resources   a cache share stays within its maximum
//	Import            durability          after a load, the namespace equals the under store
//	Versions          immutable versions  each write creates exactly one version
//	Labels            immutable versions  content attributes change together with the bytes
//	DatasetSnapshots  immutable versions  a dataset snapshot keeps the files that it recorded
//	Contents          cache integrity     every byte read belongs to the right write
//	Broadcast         cache integrity     concurrent readers get one version, from one fetch
//	ExtraCopies       bounded resources   an extra copy is evictable, and is not a replica
//	WholeValues       immutable versions  a descriptor reads one version that was current at open
//	AppendLog         exactly-once        appended records appear once, whole and in order
//	LockedCounter     linearizability     no increment under flock is lost
//	Durability        durability          a block is lost only if faults hit all its replicas
//	Replicas          durability          an acknowledged write has all its replicas
//	Pins              durability          pinned pages are not evicted
//	Foreign           durability          other programs' under-store entries stay intact
//	Freshness         close-to-open       a call sees what another program has stored before it
//	OutputOrder       durability          a job's marker or directory never precedes its files
//	StoreConsistency  durability          the namespace and the under store agree
//	Convergence       durability          jobs finish and lost replicas are restored
//	BlockMap          bounded resources   the block map matches the workers' contents
//	Capacity          bounded resources   no tier exceeds its capacity
//	Leaks             bounded resources   the state left by a workload is bounded
//
// # Indeterminate operations
//
// A mutation that returned an error may have been applied, or may be applied later. The oracle then
// accepts either the state before or the state after it, but no mixture. The workload avoids the
// affected paths, and the final check resolves each such operation.
//
// # Adding an oracle
//
// An oracle should rely only on requests and responses, because one that inspects the cluster's
// internals may share its bugs. It must accept every outcome that an indeterminate operation
// allows. Its test should break the invariant in each possible way. Its name goes into
// Violation.Oracle, which package shrink uses to distinguish failures.
package oracle
