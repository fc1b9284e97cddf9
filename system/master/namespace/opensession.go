package namespace

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
)

var (
	probeSessionEnds = host.NewProbe("a session ends")
	probeAbandoned   = host.NewProbe("a session ends with a write open")
)

// OpenSession opens a session, or returns the existing one with the same nonce. client is a
// description for display, and is truncated to the length of a name. It returns ResourceExhausted
// if maxSessions are open.
func (e *Evaluator) OpenSession(ctx context.Context, nonce uint64, client string) (*Proposal, dfs.SessionID, error) {
	var id dfs.SessionID
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		if len(client) > dfs.MaxNameBytes {
			client = client[:dfs.MaxNameBytes]
		}
		if id = e.sessionOf(nonce); id != 0 {
			return nil
		}
		if e.m.Sessions() >= maxSessions {
			return dfs.Errorf(dfs.ResourceExhausted, "open session", "",
				"%d sessions are open: close some clients, or retry later", maxSessions)
		}
		id = dfs.SessionID(t.newID())
		t.putRecord(inodestore.TableSession, idKey(uint64(id)), sessionHead(nonce, client))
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

// CloseSession deletes a session with its results, intents and locks, abandons its open writes, and
// waits until that is applied. The session's mutations are rejected from the evaluation on. Closing
// an unknown session succeeds. It scans the open writes of all sessions.
func (e *Evaluator) CloseSession(ctx context.Context, id dfs.SessionID) error {
	probeSessionEnds.Reached(e.h)
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		writes := e.view.openWrites(id)
		err := e.m.store.Records(inodestore.TableOpenWrite, nil, nil, func(key, value []byte) bool {
			if w, err := decodeOpenWrite(value); err == nil && w.session == id {
				writes = append(writes, dfs.InodeID(keyID(key)))
			}
			return true
		})
		if err != nil {
			return err
		}
		intents, err := e.intents(id)
		if err != nil {
			return err
		}
		for _, sequence := range intents {
			t.deleteRecord(inodestore.TableIntent, intentKey(id, sequence))
		}
		t.unlockAll(id)
		t.deleteRecord(inodestore.TableSession, idKey(uint64(id)))
		if watched, err := e.view.record(inodestore.TableMeta, cachingKey(id)); err != nil {
			return err
		} else if watched != nil {
			t.deleteRecord(inodestore.TableMeta, cachingKey(id))
		}
		for _, inode := range writes {
			if err := t.abandonOf(id, inode); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// abandonOf abandons the open write of an inode if it still belongs to session.
func (t *txn) abandonOf(session dfs.SessionID, id dfs.InodeID) error {
	open, found, err := openWriteOf(t.e.view.record, id)
	if err != nil || !found || open.session != session {
		return err
	}
	n, err := open.find(t.e.view, id)
	if err == nil && n != nil {
		probeAbandoned.Reached(t.e.h)
		t.abandon(n)
	}
	return err
}
