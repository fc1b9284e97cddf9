package namespace

import (
	"encoding/binary"
	"sync"
	"sync/atomic"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/cachelease"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/mounttable"
)

// StateMachine is the replicated state. It implements journal.StateMachine. Its readers see only
// applied entries.
type StateMachine struct {
	moves recentMoves // not part of the replicated state

	h     host.Host
	store inodestore.Store

	// mu guards the applied state. Apply and Restore hold it for writing, and View for reading.
	mu       sync.RWMutex
	sessions *sessionTable
	mounts   atomic.Pointer[mounttable.Table]
	epoch    uint64
	sequence uint64
	decoded  []effect // a reusable buffer for Apply

	epochs   uint64            // the number of epochs so far
	ended    []HistoryPosition // epochs that the running Apply has ended
	identity atomic.Pointer[ClusterIdentity]

	waitMu  sync.Mutex
	waiting []applyWaiter

	local sync.Map // entryKey -> []effect; this process's proposals, which Apply need not decode

	version atomic.Uint32                    // see Version
	linked  atomic.Bool                      // see HasHardLinks
	leases  atomic.Pointer[cachelease.Table] // the current epoch's table, or nil
	changes []cachelease.Change              // a reusable buffer for invalidate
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
// the records of a newer version could look corrupted. A version that is too new is still stored,
// so that follower reads reject it. The caller holds m.mu for writing.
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
	err = m.store.Records(inodestore.TableHardLink, nil, nil, func(_, _ []byte) bool {
		m.linked.Store(true)
		return false
	})
	if err != nil {
		return err
	}
	return m.reloadMounts()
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
	m.wakeApplied(m.store.AppliedIndex())
	return nil
}
