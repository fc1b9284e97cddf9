package namespace

import (
	"encoding/binary"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Apply implements journal.StateMachine. It applies all entries to the inode store in one atomic
// step, and skips those at or below the applied index.
//
// It returns an error for each entry that is undecodable or follows a gap in its epoch. Such an
// entry has no effect, but still advances the applied index. Apply panics if the inode store cannot
// be written.
func (m *StateMachine) Apply(entries []journal.Entry) []error {
	if len(entries) == 0 {
		return nil
	}
	results := make([]error, len(entries))
	var accepted [][]effect
	applied := m.store.AppliedIndex()
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.releaseDecoded()
	for i, entry := range entries {
		if entry.Index <= applied {
			continue
		}
		effects, err := m.admit(entry)
		if err != nil {
			results[i] = err
			continue
		}
		accepted = append(accepted, effects)
	}
	last := entries[len(entries)-1].Index
	if last <= applied {
		return results
	}
	mountsChanged := false
	err := m.store.Apply(last, func(b inodestore.Batch) {
		for _, effects := range accepted {
			mountsChanged = m.applyEffects(b, effects) || mountsChanged
		}
		m.putEndedEpochs(b)
		position := binary.BigEndian.AppendUint64(nil, m.epoch)
		b.PutRecord(inodestore.TableMeta, metaPosition, binary.BigEndian.AppendUint64(position, m.sequence))
	})
	if err == nil && mountsChanged {
		err = m.reloadMounts()
	}
	if err != nil {
		// The entry is committed, so a replica that cannot apply it must stop serving.
		panic(dfs.Wrap(err, "apply journal entry to the inode store", "").Error() +
			": this master stops; repair its disk, or delete its data so that it rejoins the cluster")
	}
	if t := m.leases.Load(); t != nil && t.Busy() {
		for _, effects := range accepted {
			m.invalidate(t, effects, mountsChanged)
		}
	}
	m.wakeApplied(last)
	return results
}

// releaseDecoded clears the decoding buffer, and frees it if catching up made it large. The caller
// holds m.mu for writing.
func (m *StateMachine) releaseDecoded() {
	clear(m.decoded)
	if m.decoded = m.decoded[:0]; cap(m.decoded) > maxInFlight*maxBatchEffects {
		m.decoded = nil
	}
}

// admit checks that entry follows its predecessor without a gap, and returns its effects. The
// effects of this process's own proposals come from memory instead of being decoded. A new epoch
// starts at sequence 1 and ends the previous epoch for good. The caller holds m.mu for writing.
func (m *StateMachine) admit(entry journal.Entry) ([]effect, error) {
	h, err := decodeHeader(entry.Data)
	if err != nil {
		return nil, err
	}
	inOrder := h.epoch == m.epoch && h.sequence == m.sequence+1 || h.epoch != m.epoch && h.sequence == 1
	local, ours := m.local.LoadAndDelete(entryKey{h.epoch, h.sequence})
	if !inOrder {
		return nil, dfs.Errorf(dfs.NotLeader, "apply journal entry", "",
			"entry %d of epoch %x follows one that was lost: retry at the leader", h.sequence, h.epoch)
	}
	var effects []effect
	if ours {
		effects = local.([]effect)
	} else {
		_, all, err := decodeEntry(m.decoded, entry.Data)
		if err != nil {
			return nil, err
		}
		effects, m.decoded = all[len(m.decoded):], all
	}
	if h.epoch != m.epoch {
		m.beginEpoch()
	}
	m.epoch, m.sequence = h.epoch, h.sequence
	return effects, nil
}

// applyEffects adds effects to b and updates the session table. It reports whether the mount table
// must be reloaded afterwards. The caller holds m.mu for writing.
func (m *StateMachine) applyEffects(b inodestore.Batch, effects []effect) (mountsChanged bool) {
	for i := range effects {
		e := &effects[i]
		switch e.kind {
		case effectPutInode:
			if e.inode == nil {
				b.PutInodeRecord(e.parent, e.name, e.value)
			} else {
				b.PutInode(e.inode)
			}
		case effectDeleteInode:
			b.DeleteInode(e.parent, e.name)
		case effectPutRecord:
			m.observeVersion(e)
			m.observeIdentity(e)
			b.PutRecord(e.table, e.key, e.value)
			if e.table == inodestore.TableHardLink {
				m.linked.Store(true)
			}
		case effectDeleteRecord:
			b.DeleteRecord(e.table, e.key)
		case effectResults:
			m.sessions.applyResults(b, e.results)
		}
		mountsChanged = mountsChanged || e.table == inodestore.TableMount
		if e.table == inodestore.TableSession {
			m.observeSession(b, e)
		}
	}
	return mountsChanged
}

// observeSession updates the session table for a change to a session's head record. Deleting the
// head also deletes the session's results.
func (m *StateMachine) observeSession(b inodestore.Batch, e *effect) {
	id := dfs.SessionID(keyID(e.key))
	if s := m.sessions.byID[id]; s != nil && e.value == nil {
		for _, r := range s.records {
			b.DeleteRecord(inodestore.TableSession, resultsKey(id, r.key))
		}
	}
	if err := m.sessions.observe(e.key, e.value); err != nil {
		panic(err) // Only well-formed records are proposed.
	}
}
