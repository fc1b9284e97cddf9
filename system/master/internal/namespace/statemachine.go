package namespace

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/master/internal/mounttable"
)

// StateMachine is the replicated state. It implements journal.StateMachine. Its readers see only
// applied entries.
type StateMachine struct {
	moves recentMoves // not part of the replicated state

	h     host.Host
	store inodestore.Store

	// mu guards the applied state. Apply and Restore hold it for writing, and View for reading.
	mu              sync.RWMutex
	sessions        *sessionTable
	mounts          atomic.Pointer[mounttable.Table]
	snapshots       atomic.Pointer[SnapshotTable]
	security        atomic.Pointer[SecurityRecords]
	securityChanged bool // the current call of Apply has changed those records
	epoch           uint64
	sequence        uint64
	decoded         []effect // a reusable buffer for Apply

	epochs   uint64            // the number of leader epochs that have begun so far
	ended    []HistoryPosition // the last positions of the epochs that ended during the current call of Apply
	identity atomic.Pointer[ClusterIdentity]

	waitMu  sync.Mutex
	waiting []applyWaiter

	local sync.Map // entryKey -> []effect; this process's proposals, which Apply need not decode

	version atomic.Uint32                    // see Version
	leases  atomic.Pointer[cachelease.Table] // the current epoch's table, or nil
	changes []cachelease.Change              // a reusable buffer for invalidate
	stamps  changeStamps
}

// entryKey identifies an entry uniquely among all leaders.
type entryKey struct{ epoch, sequence uint64 }

// NewStateMachine opens the state in store, which the caller must close. It returns Corrupted for
// malformed records.
func NewStateMachine(h host.Host, store inodestore.Store) (*StateMachine, error) {
	m := &StateMachine{h: h, store: store}
	return m, m.reload()
}

// reload rebuilds the in-memory state from the store. It checks the cluster version first, because
// the records of a newer version could look corrupted. A version that is too new is still saved in
// m.version, so that a follower refuses to serve reads. The caller holds m.mu for writing.
func (m *StateMachine) reload() error {
	version, err := m.store.Record(inodestore.TableMeta, metaClusterVersion)
	if err != nil {
		return err
	}

	m.version.Store(uint32(versionOf(version)))
	if err := CheckVersion(m.Version()); err != nil {
		return err
	}
	if err := m.reloadIdentity(); err != nil {
		return err
	}

	sessions := newSessionTable()
	if err := sessions.load(m.store); err != nil {
		return err
	}

	position, err := m.store.Record(inodestore.TableMeta, metaPosition)
	if err != nil {
		return err
	}

	if len(position) == 16 {
		m.epoch, m.sequence = binary.BigEndian.Uint64(position), binary.BigEndian.Uint64(position[8:])
	} else {
		m.epoch, m.sequence = 0, 0
	}

	m.sessions = sessions
	return errors.Join(m.reloadSecurity(), m.reloadMounts(), m.reloadDatasetSnapshots())
}

// reloadMounts rebuilds the mount table and publishes it atomically.
func (m *StateMachine) reloadMounts() error {
	var mounts []*mounttable.Mount
	var fault error
	err := m.store.Records(inodestore.TableMount, nil, nil, func(_, value []byte) bool {
		mount, err := mounttable.Decode(value)
		if err != nil {
			fault = err
			return false
		}
		mounts = append(mounts, mount)
		return true
	})
	if err == nil {
		err = fault
	}
	if err == nil {
		m.mounts.Store(mounttable.New(mounts))
	}
	return err
}

// Mounts returns the applied mount table, which is immutable.
func (m *StateMachine) Mounts() *mounttable.Table { return m.mounts.Load() }

// Store returns the inode store, for statistics.
func (m *StateMachine) Store() inodestore.Store { return m.store }

// Sessions returns the number of open sessions.
func (m *StateMachine) Sessions() int {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return len(m.sessions.byID)
}

// Address returns the client address that member last announced, or "" if it has never been the
// leader.
func (m *StateMachine) Address(member string) string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	b, err := m.store.Record(inodestore.TableMeta, []byte(metaAddress+member))
	if err != nil {
		return ""
	}
	return string(b)
}

// View calls f with the applied state, which does not change during the call. f must not block.
func (m *StateMachine) View(f func(inodestore.Reader) error) error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return f(m.store)
}

// AppliedIndex implements journal.StateMachine.
func (m *StateMachine) AppliedIndex() uint64 { return m.store.AppliedIndex() }

// FlushedIndex implements journal.StateMachine.
func (m *StateMachine) FlushedIndex() uint64 { return m.store.FlushedIndex() }

// Checkpoint implements journal.StateMachine.
func (m *StateMachine) Checkpoint(dir string) (uint64, error) { return m.store.Checkpoint(dir) }

// Restore implements journal.StateMachine. It replaces the state with a checkpoint, and wakes the
// callers of WaitApplied that it satisfies. After an error the journal must not apply entries until
// a Restore succeeds.
func (m *StateMachine) Restore(dir string) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.local.Clear()
	if err := m.store.Replace(dir); err != nil {
		return err
	}
	if err := m.reload(); err != nil {
		return err
	}

	m.stamps.all = m.store.AppliedIndex()
	m.wakeApplied(m.store.AppliedIndex())
	return nil
}

// Apply implements journal.StateMachine. It applies all entries to the inode store in one atomic
// step, and skips those at or below the applied index.
//
// It returns an error for each entry that is undecodable or follows a gap in its leadership epoch.
// Such an entry has no effect, but still advances the applied index. Apply panics if the inode
// store cannot be written.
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
			mountsChanged = m.applyEffects(b, effects, last) || mountsChanged
		}
		m.putEndedEpochs(b)
		position := binary.BigEndian.AppendUint64(nil, m.epoch)
		b.PutRecord(inodestore.TableMeta, metaPosition, binary.BigEndian.AppendUint64(position, m.sequence))
	})
	if err == nil && mountsChanged {
		err = m.reloadMounts()
	}
	if err == nil && m.securityChanged {
		err = m.reloadSecurity()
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
	m.decoded = m.decoded[:0]
	if cap(m.decoded) > maxInFlight*maxBatchEffects.Default {
		m.decoded = nil
	}
}

// admit checks that entry is the next in its leadership epoch, and returns its effects. An entry of
// another epoch is accepted only if it has sequence number 1, and it ends the previous epoch. The
// effects of this process's own proposals come from memory instead of being decoded. The caller
// holds m.mu for writing.
func (m *StateMachine) admit(entry journal.Entry) ([]effect, error) {
	h, err := decodeHeader(entry.Data)
	if err != nil {
		return nil, err
	}

	inOrder := (h.epoch == m.epoch && h.sequence == m.sequence+1) || (h.epoch != m.epoch && h.sequence == 1)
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
func (m *StateMachine) applyEffects(b inodestore.Batch, effects []effect, index uint64) (mountsChanged bool) {
	for i := range effects {
		e := &effects[i]
		m.stamps.observe(e, index)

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
		case effectDeleteRecord:
			b.DeleteRecord(e.table, e.key)
		case effectIngest:
			b.Ingest(e.value)
		case effectResults:
			m.sessions.applyResults(b, e.results)
		}

		mountsChanged = mountsChanged || e.table == inodestore.TableMount
		m.securityChanged = m.securityChanged || (e.table == inodestore.TableGateway && isSecurityRecord(e.key))
		if e.table == inodestore.TableSession {
			m.observeSession(b, e)
		}
		if e.table == inodestore.TableSnapshot {
			m.snapshots.Store(m.DatasetSnapshots().after(e))
		}
	}
	return mountsChanged
}

// observeSession updates the session table when a session is opened or closed. For a closed
// session, it also deletes the stored results.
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

// applyWaiter is a blocked call of WaitApplied.
type applyWaiter struct {
	index uint64
	ready host.Event
}

// WaitApplied blocks until index is applied or ctx ends.
func (m *StateMachine) WaitApplied(ctx context.Context, index uint64) error {
	if m.store.AppliedIndex() >= index {
		return nil
	}

	w := applyWaiter{index: index, ready: m.h.NewEvent()}
	m.waitMu.Lock()
	if m.store.AppliedIndex() >= index {
		m.waitMu.Unlock()
		return nil
	}

	m.waiting = append(m.waiting, w)
	m.waitMu.Unlock()

	err := w.ready.Wait(ctx)
	if err != nil {
		m.forgetWaiter(w.ready)
	}
	return err
}

// forgetWaiter removes a waiter whose context has ended.
func (m *StateMachine) forgetWaiter(e host.Event) {
	m.waitMu.Lock()
	defer m.waitMu.Unlock()
	for i := range m.waiting {
		if m.waiting[i].ready == e {
			m.waiting = append(m.waiting[:i], m.waiting[i+1:]...)
			return
		}
	}
}

// wakeApplied wakes the callers of WaitApplied that wait for index or a lower one. The list of
// waiters is short, because concurrent reads share one call.
func (m *StateMachine) wakeApplied(index uint64) {
	m.waitMu.Lock()
	defer m.waitMu.Unlock()

	kept := m.waiting[:0]
	for _, w := range m.waiting {
		if w.index <= index {
			w.ready.Set()
		} else {
			kept = append(kept, w)
		}
	}
	m.waiting = kept
}
