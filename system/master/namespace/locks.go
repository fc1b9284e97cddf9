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

// Bounds of locks. A file's are one record, which is written anew with each change.
const (
	maxLocksOfFile    = 1024
	maxFilesOfSession = 16384 // in which one session has locks, or decides alone
	maxLockedFiles    = 1 << 20
)

var (
	stateLocksExpire = host.NewProbe("a session ends that has locks")
	stateLockRefused = host.NewProbe("a lock is refused")
)

// share is what one session has of a file's locks. Its client decides who of its programs gets a lock as long as that fits into the share.
//
// INV-1: a session that decides alone is the only one with a share of the file.
// INV-2: no two sessions have locks that exclude each other, nor both exclusive ones of ranges (dfs.Lock.ExcludesAbroad).
type share struct {
	session dfs.SessionID
	alone   bool // it may give out any lock, and nobody else knows which
	locks   []dfs.Lock
}

// lockTable are the shares of all locked files as they will be: those of the records, with what is proposed. Evaluator.mu guards it. It follows
// the effects that are committed (note), so that an operation which fails leaves nothing behind; and a proposal that is lost ends the
// evaluator, and this with it.
type lockTable struct {
	files    map[dfs.InodeID][]share
	sessions map[dfs.SessionID]map[dfs.InodeID]bool
}

// loadLocks reads the records. Shares of sessions that are gone are passed over: a leader of an older release ends sessions without a look at them.
func (m *Machine) loadLocks() (*lockTable, error) {
	t := &lockTable{files: map[dfs.InodeID][]share{}, sessions: map[dfs.SessionID]map[dfs.InodeID]bool{}}
	m.mu.RLock()
	defer m.mu.RUnlock()
	var fault error
	err := m.store.Records(inodestore.TableLock, nil, nil, func(key, value []byte) bool {
		var shares []share
		if shares, fault = decodeShares(value); fault != nil {
			return false
		}
		t.set(dfs.InodeID(keyID(key)), slices.DeleteFunc(shares, func(s share) bool { return m.sessions.byID[s.session] == nil }))
		return true
	})
	if err == nil {
		err = fault
	}
	return t, err
}

// note follows an effect on the records of locks.
func (t *lockTable) note(e *effect) {
	shares, err := decodeShares(e.value)
	if err != nil {
		panic(err) // only what encodeShares made is proposed
	}
	t.set(dfs.InodeID(keyID(e.key)), shares)
}

// set replaces the shares of a file; none forget it.
func (t *lockTable) set(id dfs.InodeID, shares []share) {
	for _, s := range t.files[id] {
		if delete(t.sessions[s.session], id); len(t.sessions[s.session]) == 0 {
			delete(t.sessions, s.session)
		}
	}
	if len(shares) == 0 {
		delete(t.files, id)
		return
	}
	t.files[id] = shares
	for _, s := range shares {
		if t.sessions[s.session] == nil {
			t.sessions[s.session] = map[dfs.InodeID]bool{}
		}
		t.sessions[s.session][id] = true
	}
}

// encodeShares is the value of TableLock. Shares are in the order in which their sessions came.
func encodeShares(shares []share) []byte {
	var dst []byte
	for _, s := range shares {
		dst = binary.AppendUvarint(dst, uint64(s.session))
		dst = append(dst, flags(s.alone, false))
		dst = binary.AppendUvarint(dst, uint64(len(s.locks)))
		for _, l := range s.locks {
			dst = append(dst, flags(l.Flock, l.Exclusive))
			dst = binary.BigEndian.AppendUint64(dst, l.Owner) // random
			dst = binary.AppendUvarint(dst, uint64(l.PID))
			dst = binary.AppendUvarint(dst, l.Start)
			dst = binary.AppendUvarint(dst, l.End)
		}
	}
	return dst
}

// flags packs two into bits 0 and 1 of a byte.
func flags(one, two bool) (b byte) {
	if one {
		b |= 1
	}
	if two {
		b |= 2
	}
	return b
}

// decodeShares reads what encodeShares wrote; Corrupted for other bytes.
func decodeShares(b []byte) (shares []share, err error) {
	d := decoder{b: b}
	for len(d.b) > 0 {
		s := share{session: dfs.SessionID(d.uvarint()), alone: d.byte()&1 != 0}
		for n := d.uvarint(); n > 0 && d.err == nil; n-- {
			f := d.byte()
			s.locks = append(s.locks, dfs.Lock{Flock: f&1 != 0, Exclusive: f&2 != 0, Owner: d.uint64(), PID: uint32(d.uvarint()), Start: d.uvarint(), End: d.uvarint()})
		}
		shares = append(shares, s)
	}
	if d.err != nil {
		return nil, dfs.Errorf(dfs.Corrupted, "decode locks", "", "impossible value %x", b)
	}
	return shares, nil
}

// LockOutcome is what became of a request for locks.
type LockOutcome struct {
	Ticket *Ticket
	// With an error, who decides about the file alone and has to be told that somebody else wants it; 0: nobody.
	Alone dfs.SessionID
}

// Lock gives a session the locks that it needs of a file, in place of those that it had. Conflict: another session has one that excludes them.
// Incomplete: another session decides about the file alone, and has to say first what it needs (Alone). NoSpace: a bound is met. NotFound and Stale:
// the file is not at its path; PermissionDenied: r may neither read nor write it. The answer's count is 1 when the session decides alone from now on.
//
// The whole share at once, and not lock by lock: what a client gives back is replaced in one step by what it holds at that moment, and one that does
// not know what became of its last request says it again.
func (e *Evaluator) Lock(ctx context.Context, r Request, op *proto.LockFile) (out LockOutcome, err error) {
	const what = "lock"
	id := dfs.InodeID(op.Inode)
	if r.Session == 0 {
		return out, dfs.Errorf(dfs.InvalidArgument, what, op.Path, "locks belong to a session: open one")
	}
	if id == 0 {
		out.Ticket, err = e.do(ctx, r, nil, func(t *txn) error { t.unlockAll(r.Session); return nil })
		return out, err
	}
	wanted := share{session: r.Session, alone: op.Delegate}
	for _, l := range op.Locks {
		wanted.locks = append(wanted.locks, rpc.LockFromProto(l))
	}
	out.Ticket, err = e.do(ctx, r, nil, func(t *txn) error {
		shares := e.locks.files[id]
		own := slices.IndexFunc(shares, func(s share) bool { return s.session == r.Session })
		others := slices.DeleteFunc(slices.Clone(shares), func(s share) bool { return s.session == r.Session })
		t.answer.inode = id
		if len(wanted.locks) == 0 && !wanted.alone {
			if own >= 0 {
				t.putShares(id, others)
			}
			return nil
		}
		if own < 0 {
			if err := e.mayLock(&r, op, what); err != nil {
				return err
			}
		}
		if len(others) > 0 && others[0].alone { // INV-1
			out.Alone = others[0].session
			return dfs.Errorf(dfs.Incomplete, what, op.Path, "session %d decides about its locks alone, and is asked which it needs: retry in a moment", out.Alone)
		}
		if err := excluded(wanted, others, op.Path); err != nil { // INV-2
			stateLockRefused.Reached(e.h)
			return err
		}
		wanted.alone = wanted.alone && len(others) == 0
		if wanted.alone {
			wanted.locks = nil // nobody needs to know
			t.answer.count = 1
		}
		if len(wanted.locks) > 0 || wanted.alone {
			others = append(others, wanted)
		}
		t.putShares(id, others)
		return nil
	})
	return out, err
}

// excluded is the refusal of a share that others' locks exclude, or for which there is no room; nil without a reason.
func excluded(wanted share, others []share, path string) error {
	n := len(wanted.locks)
	for _, s := range others {
		n += len(s.locks)
		for _, held := range s.locks {
			for _, l := range wanted.locks {
				if l.ExcludesRemote(held) {
					return dfs.Errorf(dfs.Conflict, "lock", path, "session %d holds a lock of bytes %d to %d (process %d)", s.session, held.Start, held.End, held.PID)
				}
			}
		}
	}
	if n > maxLocksOfFile {
		return dfs.Errorf(dfs.NoSpace, "lock", path, "the file would have %d locks, the limit is %d", n, maxLocksOfFile)
	}
	return nil
}

// mayLock is asked when a session has nothing of the file yet. Who may open a file may lock it; later its rights do not matter, as with descriptors.
func (e *Evaluator) mayLock(r *Request, op *proto.LockFile, what string) error {
	if len(e.locks.sessions[r.Session]) >= maxFilesOfSession || len(e.locks.files) >= maxLockedFiles {
		return dfs.Errorf(dfs.NoSpace, what, op.Path, "too many locks: %d files are locked, %d of them by this session", len(e.locks.files), len(e.locks.sessions[r.Session]))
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
	file, err := e.orAlone(f.inode)
	if err != nil {
		return dfs.Wrap(err, what, op.Path)
	}
	if file.ID != dfs.InodeID(op.Inode) {
		return dfs.Errorf(dfs.Stale, what, op.Path, "another file has the path now")
	}
	if allowed(r, file, permWrite) {
		return nil
	}
	return demand(r, file, permRead, what, p)
}

// putShares logs who has locks of a file.
func (t *txn) putShares(id dfs.InodeID, shares []share) {
	if key := idKey(uint64(id)); len(shares) == 0 {
		t.deleteRecord(inodestore.TableLock, key)
	} else {
		t.putRecord(inodestore.TableLock, key, encodeShares(shares))
	}
}

// unlockAll takes a session's shares away, of all files.
func (t *txn) unlockAll(session dfs.SessionID) {
	for _, id := range slices.Sorted(maps.Keys(t.e.locks.sessions[session])) { // equal states make equal entries
		t.putShares(id, slices.DeleteFunc(slices.Clone(t.e.locks.files[id]), func(s share) bool { return s.session == session }))
	}
}

// Unlock ends all locks of a session whose client is silent. The session itself goes on. silent is asked once more when nothing can come between the answer and the
// end: there may be a wait before that, in which the client has said a word and got a lock.
func (e *Evaluator) Unlock(ctx context.Context, session dfs.SessionID, silent func() bool) error {
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		if silent() {
			stateLocksExpire.Reached(e.h)
			t.unlockAll(session)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// Lockers are the sessions that have locks, or decide about them, by their ids.
func (e *Evaluator) Lockers() []dfs.SessionID {
	e.mu.Lock()
	ids := slices.Collect(maps.Keys(e.locks.sessions))
	e.mu.Unlock()
	slices.Sort(ids)
	return ids
}

// Unlocked are those of the files of which nobody has locks any more.
func (e *Evaluator) Unlocked(files []dfs.InodeID) []dfs.InodeID {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.DeleteFunc(files, func(id dfs.InodeID) bool { return len(e.locks.files[id]) > 0 })
}

// Locks lists who holds locks of the file at p, and which. It is called inside View. Who may see the file's status may see them.
func (m *Machine) Locks(r inodestore.Reader, req *Request, p dfs.Path) ([]dfs.HeldLock, error) {
	n, _, err := m.Status(r, req, p)
	if err != nil {
		return nil, err
	}
	value, err := r.Record(inodestore.TableLock, idKey(uint64(n.ID)))
	if err != nil {
		return nil, err
	}
	shares, err := decodeShares(value)
	var held []dfs.HeldLock
	for _, s := range shares {
		session := m.sessions.byID[s.session]
		if session == nil {
			continue
		}
		if s.alone {
			held = append(held, dfs.HeldLock{Session: s.session, Client: session.client, Delegated: true})
		}
		for _, l := range s.locks {
			held = append(held, dfs.HeldLock{Lock: l, Session: s.session, Client: session.client})
		}
	}
	return held, err
}
