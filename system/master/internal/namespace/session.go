package namespace

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/security"
)

// Limits on the session table.
const (
	maxSessions          = 200_000
	maxSessionsPerUser   = maxSessions / 2
	maxResultsPerSession = 8192
)

// session is the replicated state of one client, which makes its mutations take effect exactly
// once. results holds the result of each mutation with a sequence number of at least ackedBelow,
// for replying to retries.
type session struct {
	id         dfs.SessionID
	nonce      uint64
	owner      string // the Holder of the principal that opened the session
	client     string
	ackedBelow uint64
	results    map[uint64]result
	records    []resultRecord // the inode store records that hold the results, oldest first
}

// resultRecord identifies a stored record of results by its lowest and highest sequence numbers.
type resultRecord struct{ key, last uint64 }

// sessionTable holds all sessions. StateMachine.mu guards it.
type sessionTable struct {
	byID    map[dfs.SessionID]*session
	byNonce map[uint64]dfs.SessionID
	byOwner map[string]int // the number of sessions
}

func newSessionTable() *sessionTable {
	return &sessionTable{
		byID: map[dfs.SessionID]*session{}, byNonce: map[uint64]dfs.SessionID{}, byOwner: map[string]int{},
	}
}

// sessionHead encodes a session's main record: the nonce, the owner's length and name, and the
// client's description.
func sessionHead(nonce uint64, owner, client string) []byte {
	head := binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint64(nil, nonce), uint16(len(owner)))
	return append(append(head, owner...), client...)
}

// observe updates the table from a record of TableSession; a nil value is a deletion. An 8-byte key
// identifies a session's main record, and a 16-byte key the session's results from one journal
// entry.
func (t *sessionTable) observe(key, value []byte) error {
	id := dfs.SessionID(keyID(key))
	if len(key) == 8 {
		if value == nil {
			if s := t.byID[id]; s != nil {
				delete(t.byNonce, s.nonce)
				delete(t.byID, id)
				owner := security.PrincipalOfHolder(s.owner)
				t.byOwner[owner]--
				if t.byOwner[owner] == 0 {
					delete(t.byOwner, owner)
				}
			}
			return nil
		}

		s := &session{id: id, nonce: keyID(value), results: map[uint64]result{}}
		if len(value) >= 10 {
			end := min(10+int(binary.BigEndian.Uint16(value[8:])), len(value))
			s.owner, s.client = string(value[10:end]), string(value[end:])
		}

		t.byID[id], t.byNonce[s.nonce] = s, id
		t.byOwner[security.PrincipalOfHolder(s.owner)]++
		return nil
	}

	if value == nil || len(key) != 16 {
		return nil
	}

	a, err := decodeResults(id, value)
	if err != nil {
		return err
	}

	t.remember(a)
	return nil
}

// remember adds the results from one journal entry to their session. It returns the session, or nil
// if the session has ended.
func (t *sessionTable) remember(a *sessionResults) *session {
	s := t.byID[a.session]
	if s == nil || len(a.results) == 0 {
		return s
	}

	rec := resultRecord{key: a.results[0].sequence}
	for _, x := range a.results {
		s.results[x.sequence] = x
		rec.key = min(rec.key, x.sequence)
		rec.last = max(rec.last, x.sequence)
	}

	s.records = append(s.records, rec)
	s.ackedBelow = max(s.ackedBelow, a.ackedBelow)
	return s
}

// A stored record holds all results of a session from one journal entry, and is deleted when the
// client has acknowledged the last of them. In memory, each result is dropped as soon as it is
// acknowledged. sessionTable.load also drops the acknowledged results, so a restart does not change
// a replica's behavior.

// applyResults stores one entry's results for a session, and deletes those that the client has
// acknowledged. The caller holds StateMachine.mu for writing.
func (t *sessionTable) applyResults(b inodestore.Batch, a *sessionResults) {
	s := t.remember(a)
	if s == nil {
		return
	}

	if len(a.results) > 0 {
		last := s.records[len(s.records)-1]
		b.PutRecord(inodestore.TableSession, resultsKey(s.id, last.key), appendResults(nil, a))
	}

	s.ackedBelow = max(s.ackedBelow, a.ackedBelow)
	kept := s.records[:0]
	for _, r := range s.records {
		if r.last >= s.ackedBelow {
			kept = append(kept, r)
			continue
		}
		b.DeleteRecord(inodestore.TableSession, resultsKey(s.id, r.key))
	}

	s.records = kept
	s.trim()
}

// trim drops acknowledged results from memory.
func (s *session) trim() {
	for sequence := range s.results {
		if sequence < s.ackedBelow {
			delete(s.results, sequence)
		}
	}
}

// resultsKey returns the key of a record of results. The key sorts after that of the session's main
// record.
func resultsKey(id dfs.SessionID, first uint64) []byte {
	return binary.BigEndian.AppendUint64(idKey(uint64(id)), first)
}

// load rebuilds the table from the store.
func (t *sessionTable) load(r inodestore.Reader) error {
	var fault error
	err := r.Records(inodestore.TableSession, nil, nil, func(key, value []byte) bool {
		fault = t.observe(key, value)
		return fault == nil
	})

	for _, s := range t.byID { // Records can contain acknowledged results.
		s.trim()
	}

	if fault != nil {
		return fault
	}
	return err
}

var (
	probeSessionEnds = host.NewProbe("a session ends")
	probeAbandoned   = host.NewProbe("a session ends with a write open")
	probeUnwritten   = host.NewProbe("a new file is removed with its session")
)

// OpenSession opens a session, or returns the existing one with the same nonce. client is a
// description for display, and is truncated to the length of a name. It returns ResourceExhausted
// if too many sessions are open, in total or for that owner.
func (e *Evaluator) OpenSession(
	ctx context.Context, owner *security.Principal, nonce uint64, client string,
) (*Proposal, dfs.SessionID, error) {
	var id dfs.SessionID
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		if len(client) > dfs.MaxNameBytes {
			client = client[:dfs.MaxNameBytes]
		}

		id = e.sessionOf(nonce)
		if id != 0 {
			return nil
		}

		e.m.mu.RLock()
		all := len(e.m.sessions.byID)
		own := e.m.sessions.byOwner[owner.String()]
		e.m.mu.RUnlock()

		if all >= maxSessions || (own >= maxSessionsPerUser && !owner.MayImpersonate()) {
			return dfs.Errorf(dfs.ResourceExhausted, "open session", "",
				"%d sessions are open, %d of them of %v: close some clients, or retry later", all, own, owner)
		}

		id = dfs.SessionID(t.newID())
		t.putRecord(inodestore.TableSession, idKey(uint64(id)), sessionHead(nonce, owner.Holder(), client))
		e.nonces[nonce] = id
		e.open.nonces = append(e.open.nonces, nonce)
		return nil
	})
	return t, id, err
}

// sessionOf returns the applied or proposed session with a nonce, or 0. The caller holds e.mu.
func (e *Evaluator) sessionOf(nonce uint64) dfs.SessionID {
	if id := e.nonces[nonce]; id != 0 {
		return id
	}
	e.m.mu.RLock()
	defer e.m.mu.RUnlock()
	return e.m.sessions.byNonce[nonce]
}

// SessionIDs returns the applied sessions in ascending order.
func (m *StateMachine) SessionIDs() []dfs.SessionID {
	m.mu.RLock()
	defer m.mu.RUnlock()
	ids := make([]dfs.SessionID, 0, len(m.sessions.byID))
	for id := range m.sessions.byID {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// HasSession reports whether a session exists in the applied state.
func (m *StateMachine) HasSession(id dfs.SessionID) bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.sessions.byID[id] != nil
}

// SessionOwner returns the principal that opened a session, if that exists in the applied state.
func (m *StateMachine) SessionOwner(id dfs.SessionID) (owner string, exists bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if s := m.sessions.byID[id]; s != nil {
		return s.owner, true
	}
	return "", false
}

// OpenWriteOf returns the inode of a version that is being written, its path, and the principal
// that is writing it. It returns Stale if there is no such write. It must be called within View.
func (m *StateMachine) OpenWriteOf(
	r inodestore.Reader, f dfs.FileVersion,
) (n *inodestore.Inode, p dfs.Path, writer string, err error) {
	open, found, err := writeOf(r.Record, f)
	s := m.sessions.byID[open.session]
	if found && s != nil {
		n, err = open.inode(r, f.Inode)
	}

	if n != nil && open.atomic != nil {
		p = dfs.Path(open.atomic.Path)
	} else if n != nil {
		p, err = pathOf(r, r.Record, n)
	}

	if (n == nil && err == nil) || dfs.IsKind(err, dfs.NotFound) {
		err = dfs.Errorf(dfs.Stale, "write", "", "the file was removed or replaced while it was being written")
	}
	if err != nil {
		return nil, "", "", err
	}
	return n, p, s.owner, nil
}

// CloseSession deletes a session with its results and intents, makes its locks expire, abandons its
// open writes, and waits until that is applied. A session that holds much is closed in several
// steps, and its mutations are rejected as soon as the last one is proposed. Closing an unknown
// session succeeds.
//
// CloseSession scans the open writes of all sessions.
func (e *Evaluator) CloseSession(ctx context.Context, id dfs.SessionID) error {
	return e.ExpireSession(ctx, id, func() bool { return true })
}

// ExpireSession is like CloseSession, but calls silent before each step, and stops if it returns
// false. No other mutation runs between that call and the step, so a client that has returned keeps
// what it has acquired since.
func (e *Evaluator) ExpireSession(ctx context.Context, id dfs.SessionID, silent func() bool) error {
	probeSessionEnds.Reached(e.h)
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		if !silent() {
			return nil
		}
		if err := t.abandonWrites(id); err != nil {
			return err
		}
		if err := t.dropIntents(id); err != nil {
			return err
		}

		t.expireLocks(id)
		if t.endStep() {
			return nil
		}

		t.deleteRecord(inodestore.TableSession, idKey(uint64(id)))
		if watched, err := e.view.Record(inodestore.TableMeta, cachingKey(id)); err != nil {
			return err
		} else if watched != nil {
			t.deleteRecord(inodestore.TableMeta, cachingKey(id))
		}
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// abandonWrites abandons a session's open writes, as far as they fit into this step.
func (t *txn) abandonWrites(session dfs.SessionID) error {
	for _, f := range t.e.view.openWrites(session) {
		if err := t.abandonOf(session, f); err != nil || t.endStep() {
			return err
		}
	}

	var fault error
	err := t.e.m.store.Records(inodestore.TableOpenWrite, nil, nil, func(key, value []byte) bool {
		_, proposed := t.e.view.records[recordKey{inodestore.TableOpenWrite, string(key)}]
		if w, err := decodeOpenWrite(value); err == nil && w.session == session && !proposed {
			fault = t.abandonOf(session, dfs.FileVersion{Inode: dfs.InodeID(keyID(key)), Version: w.version})
		}
		return fault == nil && !t.endStep()
	})
	return cmp.Or(err, fault)
}

// dropIntents deletes a session's intents, as far as they fit into this step.
func (t *txn) dropIntents(session dfs.SessionID) error {
	sequences, err := t.e.intents(session)
	if err != nil {
		return err
	}

	for _, sequence := range sequences {
		key := intentKey(session, sequence)
		value, err := t.e.view.Record(inodestore.TableIntent, key)
		if err != nil || t.endStep() {
			return err
		}
		if value != nil {
			t.deleteRecord(inodestore.TableIntent, key)
		}
	}
	return nil
}

// abandonOf abandons the open write of a version if it still belongs to session.
func (t *txn) abandonOf(session dfs.SessionID, f dfs.FileVersion) error {
	open, found, err := writeOf(t.e.view.Record, f)
	if err != nil || !found || open.session != session {
		return err
	}
	n, err := open.inode(t.e.view, f.Inode)
	if err != nil || n == nil {
		return err
	}

	probeAbandoned.Reached(t.e.h)
	if open.provisional && isUnwritten(n) { // An empty file would look like a result.
		probeUnwritten.Reached(t.e.h)
		t.deleteRecord(inodestore.TableOpenWrite, open.key(n.ID))
		t.dropUnfinished(n)
	} else {
		t.abandon(n, open)
	}
	return nil
}

var (
	probeReplayed        = host.NewProbe("a retried mutation gets its recorded result")
	probeReplayedPending = host.NewProbe("a mutation is retried before its entry is applied")
)

// replay returns the proposal of a mutation that was evaluated before. It returns nil and no error
// if the mutation is new and its session may run it. Recorded results are returned even if the
// session is at its limit. The caller holds e.mu.
func (e *Evaluator) replay(r Request) (*Proposal, error) {
	if r.Sequence == 0 && r.Session == 0 {
		return nil, nil
	}
	if p, ok := e.pending[pendingKey{r.Session, r.Sequence}]; ok {
		probeReplayedPending.Reached(e.h)
		return &Proposal{batch: p.batch, result: p.result, Replayed: true, e: e}, nil
	}

	e.m.mu.RLock()
	defer e.m.mu.RUnlock()

	s := e.m.sessions.byID[r.Session]
	if s == nil || e.view.sessionClosing(r.Session) {
		return nil, dfs.Errorf(dfs.SessionExpired, "check session", "",
			"session %d has expired or was never opened: open a new one", r.Session)
	}

	if r.Sequence == 0 {
		return nil, nil
	}
	if a, ok := s.results[r.Sequence]; ok {
		probeReplayed.Reached(e.h)
		return &Proposal{result: a, Replayed: true, e: e}, nil
	}
	if r.Sequence < s.ackedBelow {
		return nil, dfs.Errorf(dfs.InvalidArgument, "check session", "",
			"sequence %d was acknowledged already (everything below %d)", r.Sequence, s.ackedBelow)
	}
	return nil, s.checkCapacity(r.AckedBelow)
}

// HasResult reports whether an earlier attempt of the mutation r has a recorded result.
func (e *Evaluator) HasResult(r Request) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	proposal, _ := e.replay(r)
	return proposal != nil
}

// sessionClosing reports whether the end of a session is proposed but not yet applied.
func (o *overlay) sessionClosing(id dfs.SessionID) bool {
	p, pending := o.records[recordKey{inodestore.TableSession, string(idKey(uint64(id)))}]
	return pending && p.value == nil
}

// checkCapacity returns ResourceExhausted if the session has too many unacknowledged results. It
// does not count the results that the current request acknowledges with ackedBelow; otherwise a
// full session could never make progress.
func (s *session) checkCapacity(ackedBelow uint64) error {
	if len(s.results) < maxResultsPerSession {
		return nil
	}

	waiting := 0
	for sequence := range s.results {
		if sequence >= ackedBelow {
			waiting++
		}
	}

	if waiting < maxResultsPerSession {
		return nil
	}

	return dfs.Errorf(dfs.ResourceExhausted, "check session", "",
		"the session has %d unacknowledged results: send acked_below", waiting)
}

// Replay returns the proposal of a mutation that was evaluated before, or nil if it is new. The
// proposal may still be pending. Callers use it before they contact an under store.
func (e *Evaluator) Replay(r Request) (*Proposal, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.failed != nil {
		return nil, e.failed
	}
	return e.replay(r)
}
