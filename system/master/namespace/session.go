package namespace

import (
	"encoding/binary"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Limits on the session table.
const (
	maxSessions          = 200_000
	maxResultsPerSession = 8192
)

// session is the replicated state of one client, which makes its mutations take effect exactly
// once. results holds the results from ackedBelow on.
type session struct {
	id         dfs.SessionID
	nonce      uint64
	client     string
	ackedBelow uint64
	results    map[uint64]result
	records    []resultRecord // the stored records, oldest first
}

// resultRecord identifies a stored record of results by its lowest and highest sequence numbers.
type resultRecord struct{ key, last uint64 }

// sessionTable holds all sessions. StateMachine.mu guards it.
type sessionTable struct {
	byID    map[dfs.SessionID]*session
	byNonce map[uint64]dfs.SessionID
}

func newSessionTable() *sessionTable {
	return &sessionTable{byID: map[dfs.SessionID]*session{}, byNonce: map[uint64]dfs.SessionID{}}
}

// sessionHead encodes a session's head record: the nonce, followed by the client's description.
func sessionHead(nonce uint64, client string) []byte {
	return append(binary.BigEndian.AppendUint64(nil, nonce), client...)
}

// observe applies a record of TableSession; a nil value is a deletion. An 8-byte key is a session's
// head, and a 16-byte key holds the results of one entry.
func (t *sessionTable) observe(key, value []byte) error {
	id := dfs.SessionID(keyID(key))
	if len(key) == 8 {
		if value == nil {
			if s := t.byID[id]; s != nil {
				delete(t.byNonce, s.nonce)
				delete(t.byID, id)
			}
			return nil
		}
		nonce := keyID(value)
		t.byID[id] = &session{
			id: id, nonce: nonce, client: string(value[min(8, len(value)):]), results: map[uint64]result{},
		}
		t.byNonce[nonce] = id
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

// remember adds one record of results to its session, and returns the session, or nil if it has
// ended.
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

// A stored record holds all results of a session from one entry, and is deleted when the last of
// them is acknowledged. In memory each result is dropped as soon as it is acknowledged. load trims
// to the same state, so a restart does not change a replica's behavior.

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

// resultsKey returns the key of a record of results. It sorts after the session's head.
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
