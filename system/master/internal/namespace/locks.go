package namespace

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Limits on file locks. A file's locks are one record, which every change rewrites.
const (
	maxLocksOfFile    = 1024
	maxFilesOfSession = 16384 // files on which one session has locks or a delegation
	maxLockedFiles    = 1 << 20
)

var (
	probeLocksExpire    = host.NewProbe("a session's locks expire")
	probeLocksReclaimed = host.NewProbe("a client reclaims expired locks")
	probeLockRefused    = host.NewProbe("a lock is refused")
)

// lockSet is one session's locks on a file. The client tracks which of its processes holds each
// lock.
//
// A session can instead have a delegation, which lets the client grant locks on the file locally;
// no other session then has a lockSet for that file. The locks of different sessions never
// conflict, as defined by dfs.Lock.
//
// The sets of a silent or closed session have expired. Such a set blocks nothing, and is deleted
// when another session is granted a conflicting lock. So for as long as it exists, no other client
// has held such a lock, and its client can safely reclaim it.
type lockSet struct {
	session   dfs.SessionID
	key       uint64 // the client's secret; see proto.LockFile
	expired   bool
	mount     dfs.MountID // the under-store mount in which the file was locked, or 0
	delegated bool        // the client grants locks locally, and locks is empty
	locks     []dfs.Lock
}

// belongsTo reports whether s is the set of a client that has the given session and key.
func (s lockSet) belongsTo(session dfs.SessionID, key uint64) bool {
	return s.session == session || (key != 0 && s.key == key)
}

// isActive reports whether s has not expired.
func (s lockSet) isActive() bool { return !s.expired }

// lockTable holds the applied and proposed lock sets of all files. It is updated from the effects
// of successful evaluations. Evaluator.mu guards it.
type lockTable struct {
	files    map[dfs.InodeID][]lockSet
	sessions map[dfs.SessionID]map[dfs.InodeID]bool
	active   map[dfs.SessionID]int // the number of a session's sets that have not expired
}

// loadLocks reads the lock table from the applied state, skipping the active sets of sessions that
// no longer exist.
func (m *StateMachine) loadLocks() (*lockTable, error) {
	t := &lockTable{
		files: map[dfs.InodeID][]lockSet{}, sessions: map[dfs.SessionID]map[dfs.InodeID]bool{},
		active: map[dfs.SessionID]int{},
	}
	m.mu.RLock()
	defer m.mu.RUnlock()

	var fault error
	err := m.store.Records(inodestore.TableLock, nil, nil, func(key, value []byte) bool {
		var sets []lockSet
		sets, fault = decodeLockSets(value)
		if fault != nil {
			return false
		}
		t.set(dfs.InodeID(keyID(key)), slices.DeleteFunc(sets, func(s lockSet) bool {
			return s.isActive() && m.sessions.byID[s.session] == nil
		}))
		return true
	})
	if err == nil {
		err = fault
	}
	return t, err
}

// note applies an effect on TableLock.
func (t *lockTable) note(e *effect) {
	sets, err := decodeLockSets(e.value)
	if err != nil {
		panic(err) // Only well-formed records are proposed.
	}
	t.set(dfs.InodeID(keyID(e.key)), sets)
}

// set replaces the lock sets of a file.
func (t *lockTable) set(id dfs.InodeID, sets []lockSet) {
	for _, s := range t.files[id] {
		if s.isActive() {
			t.active[s.session]--
		}
		if t.active[s.session] == 0 {
			delete(t.active, s.session)
		}

		delete(t.sessions[s.session], id)
		if len(t.sessions[s.session]) == 0 {
			delete(t.sessions, s.session)
		}
	}

	if len(sets) == 0 {
		delete(t.files, id)
		return
	}

	t.files[id] = sets
	for _, s := range sets {
		if t.sessions[s.session] == nil {
			t.sessions[s.session] = map[dfs.InodeID]bool{}
		}
		t.sessions[s.session][id] = true
		if s.isActive() {
			t.active[s.session]++
		}
	}
}

// checkUnlocked returns Conflict if a file of the under-store mount at p has locks or a delegation.
func (t *lockTable) checkUnlocked(op string, p dfs.Path, mount dfs.MountID) error {
	locked := 0
	for _, sets := range t.files {
		if slices.ContainsFunc(sets, func(s lockSet) bool { return s.isActive() && s.mount == mount }) {
			locked++
		}
	}

	if locked > 0 {
		return dfs.Errorf(dfs.Conflict, op, string(p),
			"%d of its files are locked, or were within the last minute: stop the programs that lock them", locked)
	}
	return nil
}

// encodeLockSets encodes a value of TableLock.
func encodeLockSets(sets []lockSet) []byte {
	var dst []byte
	for _, s := range sets {
		dst = binary.AppendUvarint(dst, uint64(s.session))
		dst = binary.AppendUvarint(dst, uint64(s.mount))
		dst = binary.BigEndian.AppendUint64(dst, s.key)
		dst = append(dst, flags(s.delegated, s.expired))
		dst = binary.AppendUvarint(dst, uint64(len(s.locks)))
		for _, l := range s.locks {
			dst = append(dst, flags(l.Flock, l.Exclusive))
			// Owners are random 64-bit numbers, so a varint would be longer.
			dst = binary.BigEndian.AppendUint64(dst, l.Owner)
			dst = binary.AppendUvarint(dst, uint64(l.PID))
			dst = binary.AppendUvarint(dst, l.Start)
			dst = binary.AppendUvarint(dst, l.End)
		}
	}
	return dst
}

// flags packs two booleans into the low bits of a byte.
func flags(one, two bool) (b byte) {
	if one {
		b |= 1
	}
	if two {
		b |= 2
	}
	return b
}

// decodeLockSets is the inverse of encodeLockSets. It returns Corrupted for malformed input.
func decodeLockSets(b []byte) (sets []lockSet, err error) {
	d := decoder{b: b}
	for len(d.b) > 0 {
		s := lockSet{session: dfs.SessionID(d.uvarint()), mount: dfs.MountID(d.uvarint()), key: d.uint64()}
		state := d.byte()
		s.delegated, s.expired = state&1 != 0, state&2 != 0

		for n := d.uvarint(); n > 0 && d.err == nil; n-- {
			f := d.byte()
			s.locks = append(s.locks,
				dfs.Lock{
					Flock: f&1 != 0, Exclusive: f&2 != 0, Owner: d.uint64(), PID: uint32(d.uvarint()),
					Start: d.uvarint(), End: d.uvarint(),
				})
		}
		sets = append(sets, s)
	}

	if d.err != nil {
		return nil, dfs.Errorf(dfs.Corrupted, "decode locks", "", "impossible value %x", b)
	}
	return sets, nil
}

// LockOutcome is the result of LockFile.
type LockOutcome struct {
	Proposal *Proposal
	// Delegate is set when the request fails because another session holds a lock delegation on the
	// file. The caller must ask that session to return it.
	Delegate dfs.SessionID
}

// The values of a result's count for LockFile, other than 0.
const (
	countDelegated = 1
	countLocksGone = 2
)

// LockDelegated reports whether a proposal of LockFile has given its session a delegation.
func (t *Proposal) LockDelegated() bool { return t.result.count == countDelegated }

// LocksGone reports whether a proposal of LockFile has changed nothing, because the locks that the
// request relied on no longer exist.
func (t *Proposal) LocksGone() bool { return t.result.count == countLocksGone }

// LockFile atomically replaces a session's locks on a file, which makes the request idempotent.
// With op.Reclaim it reclaims expired locks instead, and LockedFiles then says which ones.
//
// It returns Conflict if another session has a conflicting lock, Incomplete if another session has
// a delegation, and NoSpace at a limit. For a session's first lock on the file it can also return
// NotFound, Stale or PermissionDenied.
func (e *Evaluator) LockFile(ctx context.Context, r Request, op *proto.LockFile) (out LockOutcome, err error) {
	const what = "lock"
	id := dfs.InodeID(op.Inode)
	if r.Session == 0 {
		return out, dfs.Errorf(dfs.InvalidArgument, what, op.Path, "locks need a session: open one")
	}
	if len(op.Reclaim) > maxFilesOfSession {
		return out, dfs.Errorf(dfs.InvalidArgument, what, "", "%d files to reclaim exceed the limit of %d",
			len(op.Reclaim), maxFilesOfSession)
	}
	if len(op.Reclaim) > 0 {
		out.Proposal, err = e.do(ctx, r, nil, func(t *txn) error { t.reclaimLocks(r.Session, op); return nil })
		return out, err
	}

	wanted := lockSet{session: r.Session, key: op.Key, delegated: op.Delegate}
	isOwn := func(s lockSet) bool { return s.belongsTo(r.Session, op.Key) }
	for _, l := range op.Locks {
		wanted.locks = append(wanted.locks, rpc.LockFromProto(l))
	}

	out.Proposal, err = e.do(ctx, r, nil, func(t *txn) error {
		sets := e.locks.files[id]
		own := slices.IndexFunc(sets, isOwn)
		others := slices.DeleteFunc(slices.Clone(sets), isOwn)
		t.result.inode = id

		if op.Held && own < 0 {
			t.result.count = countLocksGone
			return nil
		}

		if len(wanted.locks) == 0 && !wanted.delegated {
			if own >= 0 {
				t.putLockSets(id, others)
			}
			return nil
		}

		if own >= 0 {
			wanted.mount = sets[own].mount
		} else {
			if err := e.mayLock(&r, op, what); err != nil {
				return err
			}
			if mount, _ := e.m.Mounts().Resolve(dfs.MustPath(op.Path)); mount != nil {
				wanted.mount = mount.ID
			}
		}

		others = withoutOverridden(others, wanted, op.Path)
		if len(others) > 0 && others[0].delegated && others[0].isActive() {
			out.Delegate = others[0].session
			return dfs.Errorf(dfs.Incomplete, what, op.Path,
				"session %d holds a lock delegation and has been asked to return it: retry shortly", out.Delegate)
		}

		if err := checkConflicts(wanted, others, op.Path); err != nil {
			probeLockRefused.Reached(e.h)
			return err
		}

		wanted.delegated = wanted.delegated && len(others) == 0
		if wanted.delegated {
			wanted.locks = nil // With a delegation, the client tracks its locks itself.
			t.result.count = countDelegated
		}
		if len(wanted.locks) > 0 || wanted.delegated {
			others = append(others, wanted)
		}

		t.putLockSets(id, others)
		return nil
	})
	return out, err
}

// withoutOverridden removes the expired sets that cannot remain once wanted is granted. The locks
// of a delegation are unknown, so any lock overrides it.
func withoutOverridden(sets []lockSet, wanted lockSet, path string) []lockSet {
	n := len(wanted.locks)
	for _, s := range sets {
		n += len(s.locks)
	}

	return slices.DeleteFunc(sets, func(s lockSet) bool {
		if s.isActive() || len(wanted.locks) == 0 {
			return false
		}
		return s.delegated || n > maxLocksOfFile || checkConflicts(wanted, []lockSet{s}, path) != nil
	})
}

// checkConflicts returns an error if wanted conflicts with others or would exceed the file's limit.
func checkConflicts(wanted lockSet, others []lockSet, path string) error {
	n := len(wanted.locks)
	for _, s := range others {
		n += len(s.locks)
		for _, held := range s.locks {
			for _, l := range wanted.locks {
				if l.ExcludesRemote(held) {
					return dfs.Errorf(dfs.Conflict, "lock", path,
						"session %d holds a lock of bytes %d to %d (process %d)",
						s.session, held.Start, held.End, held.PID)
				}
			}
		}
	}

	if n > maxLocksOfFile {
		return dfs.Errorf(dfs.NoSpace, "lock", path, "the file would have %d locks, the limit is %d", n, maxLocksOfFile)
	}
	return nil
}

// mayLock checks a session's first lock on a file, which needs read or write permission. As with an
// open descriptor, later permission changes do not matter.
func (e *Evaluator) mayLock(r *Request, op *proto.LockFile, what string) error {
	if len(e.locks.sessions[r.Session]) >= maxFilesOfSession || len(e.locks.files) >= maxLockedFiles {
		return dfs.Errorf(dfs.NoSpace, what, op.Path,
			"too many locks: %d files are locked, %d of them by this session",
			len(e.locks.files), len(e.locks.sessions[r.Session]))
	}

	p, err := dfs.ParsePath(op.Path)
	if err != nil {
		return err
	}

	f, err := lookup(e.view, r, p)
	if err == nil {
		err = f.mustExist(what, p)
	}
	if err != nil {
		return dfs.Wrap(err, what, op.Path)
	}

	file := f.inode
	if file.ID != dfs.InodeID(op.Inode) {
		return dfs.Errorf(dfs.Stale, what, op.Path, "another file has the path now")
	}
	if allowed(r, file, permWrite) {
		return nil
	}
	return checkAccess(r, file, permRead, what, p)
}

// putLockSets logs the lock sets of a file.
func (t *txn) putLockSets(id dfs.InodeID, sets []lockSet) {
	if key := idKey(uint64(id)); len(sets) == 0 {
		t.deleteRecord(inodestore.TableLock, key)
	} else {
		t.putRecord(inodestore.TableLock, key, encodeLockSets(sets))
	}
}

// expireLocks marks a session's locks as expired, as far as they fit into this step (see endStep).
func (t *txn) expireLocks(session dfs.SessionID) {
	// Sorted, to keep entries deterministic.
	for _, id := range slices.Sorted(maps.Keys(t.e.locks.sessions[session])) {
		i := t.e.locks.activeSet(id, session)
		if i < 0 {
			continue
		}
		if t.endStep() {
			return
		}

		sets := slices.Clone(t.e.locks.files[id])
		sets[i].expired = true
		t.putLockSets(id, sets)
	}
}

// reclaimLocks makes the client's remaining locks on the files of op.Reclaim active in session, as
// far as they fit into this step.
func (t *txn) reclaimLocks(session dfs.SessionID, op *proto.LockFile) {
	for _, inode := range op.Reclaim {
		id := dfs.InodeID(inode)
		i := slices.IndexFunc(t.e.locks.files[id], func(s lockSet) bool { return s.belongsTo(session, op.Key) })
		if i < 0 || t.e.locks.activeSet(id, session) >= 0 {
			continue
		}
		if t.endStep() {
			return
		}

		probeLocksReclaimed.Reached(t.e.h)
		sets := slices.Clone(t.e.locks.files[id])
		sets[i].session, sets[i].expired = session, false
		t.putLockSets(id, sets)
	}
}

// activeSet returns the index of a session's active lock set among those of a file, or -1.
func (t *lockTable) activeSet(id dfs.InodeID, session dfs.SessionID) int {
	return slices.IndexFunc(t.files[id], func(s lockSet) bool { return s.session == session && s.isActive() })
}

// LockedFiles returns those of the inodes on which a session has active locks or a delegation.
func (e *Evaluator) LockedFiles(session dfs.SessionID, inodes []uint64) (locked []uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, id := range inodes {
		if e.locks.activeSet(dfs.InodeID(id), session) >= 0 {
			locked = append(locked, id)
		}
	}
	return locked
}

// ExpireLocks makes all locks of a session expire if the function silent returns true, and waits
// until that is applied. It calls the function during the evaluation, because the client may have
// sent a request since the caller checked.
func (e *Evaluator) ExpireLocks(ctx context.Context, session dfs.SessionID, silent func() bool) error {
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		if silent() {
			probeLocksExpire.Reached(e.h)
			t.expireLocks(session)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// DiscardExpiredLocks deletes the expired locks of a session, and waits until that is applied.
func (e *Evaluator) DiscardExpiredLocks(ctx context.Context, session dfs.SessionID) error {
	isExpired := func(s lockSet) bool { return s.session == session && s.expired }
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		for _, id := range slices.Sorted(maps.Keys(e.locks.sessions[session])) {
			if sets := e.locks.files[id]; slices.ContainsFunc(sets, isExpired) && !t.endStep() {
				t.putLockSets(id, slices.DeleteFunc(slices.Clone(sets), isExpired))
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// Lockers returns the sessions that have active locks or delegations, and those that have only
// expired ones. Both are in ascending order.
func (e *Evaluator) Lockers() (active, expired []dfs.SessionID) {
	e.mu.Lock()
	for session := range e.locks.sessions {
		if e.locks.active[session] > 0 {
			active = append(active, session)
		} else {
			expired = append(expired, session)
		}
	}
	e.mu.Unlock()

	slices.Sort(active)
	slices.Sort(expired)
	return active, expired
}

// Unlocked filters files, in place, to those without active locks.
func (e *Evaluator) Unlocked(files []dfs.InodeID) []dfs.InodeID {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.DeleteFunc(files, func(id dfs.InodeID) bool {
		return slices.ContainsFunc(e.locks.files[id], lockSet.isActive)
	})
}

// Locks returns the locks on the file at p. It needs the same permissions as Status. Call it inside
// View.
func (m *StateMachine) Locks(r inodestore.Reader, req *Request, p dfs.Path) ([]dfs.HeldLock, error) {
	n, err := m.Status(r, req, p)
	if err != nil {
		return nil, err
	}

	value, err := r.Record(inodestore.TableLock, idKey(uint64(n.ID)))
	if err != nil {
		return nil, err
	}

	sets, err := decodeLockSets(value)
	var held []dfs.HeldLock
	for _, s := range sets {
		session := m.sessions.byID[s.session]
		if session == nil || s.expired {
			continue
		}
		if s.delegated {
			held = append(held, dfs.HeldLock{Session: s.session, Client: session.client, Delegated: true})
		}
		for _, l := range s.locks {
			held = append(held, dfs.HeldLock{Lock: l, Session: s.session, Client: session.client})
		}
	}
	return held, err
}

// LocksAreScarce reports whether half as many files have locks as may, counting expired locks.
func (e *Evaluator) LocksAreScarce() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.locks.files) >= maxLockedFiles/2
}
