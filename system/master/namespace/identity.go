package namespace

import (
	"context"
	"encoding/binary"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Keys of TableMeta.
var (
	metaIdentity = []byte("identity") // ClusterIdentity
	metaEpochs   = []byte("epochs")   // the number of epochs that have begun
	metaEnded    = "ended/"           // ‖ number -> the epoch and its last sequence
)

// endedEpochsKept bounds the records of epochs that have ended.
const endedEpochsKept = 4096

// ClusterIdentity identifies the cluster that a state belongs to.
type ClusterIdentity struct {
	dfs.Cluster
	// This generation allocates inode IDs from FirstInode on, and versions above BaseVersion.
	FirstInode  dfs.InodeID
	BaseVersion uint32
}

func (c ClusterIdentity) encode() []byte {
	b := binary.BigEndian.AppendUint64(idKey(uint64(c.ID)), c.Generation)
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, uint64(c.FirstInode)), c.BaseVersion)
}

// decodeIdentity decodes the record metaIdentity. A missing record yields the zero value.
func decodeIdentity(b []byte) (ClusterIdentity, error) {
	if b == nil {
		return ClusterIdentity{}, nil
	}
	if len(b) != 28 {
		return ClusterIdentity{}, dfs.Errorf(dfs.Corrupted, "decode cluster identity", "", "impossible value %x", b)
	}
	return ClusterIdentity{
		Cluster:    dfs.Cluster{ID: dfs.ClusterID(keyID(b)), Generation: keyID(b[8:])},
		FirstInode: dfs.InodeID(keyID(b[16:])), BaseVersion: binary.BigEndian.Uint32(b[24:]),
	}, nil
}

// Identity returns the applied identity, which is the zero value until the first leader has set it.
func (m *StateMachine) Identity() ClusterIdentity { return *m.identity.Load() }

// Cluster implements journal.ClusterState.
func (m *StateMachine) Cluster() dfs.Cluster { return m.Identity().Cluster }

// reloadIdentity reads the identity and the number of epochs from the store.
func (m *StateMachine) reloadIdentity() error {
	record, err := m.store.Record(inodestore.TableMeta, metaIdentity)
	if err != nil {
		return err
	}
	identity, err := decodeIdentity(record)
	if err != nil {
		return err
	}
	m.identity.Store(&identity)
	record, err = m.store.Record(inodestore.TableMeta, metaEpochs)
	m.epochs = keyID(record)
	return err
}

// observeIdentity updates the cached identity if e changes it.
func (m *StateMachine) observeIdentity(e *effect) {
	if e.table != inodestore.TableMeta || string(e.key) != string(metaIdentity) {
		return
	}
	identity, err := decodeIdentity(e.value)
	if err != nil {
		panic(err) // Only well-formed identities are proposed.
	}
	m.identity.Store(&identity)
}

// Identify records the cluster's identity, and returns once the record is applied. When it starts a
// new generation of an existing cluster, the caller must call Renumber first.
func (e *Evaluator) Identify(ctx context.Context, c dfs.Cluster) error {
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		identity := ClusterIdentity{Cluster: c, FirstInode: dfs.InodeID(e.nextID), BaseVersion: e.versions}
		t.putRecord(inodestore.TableMeta, metaIdentity, identity.encode())
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// HistoryPosition identifies an applied entry. Workers remember the latest one that they received,
// which reveals masters whose directories were replaced by an older copy: such masters have the
// same cluster identity, but allocate inode IDs and versions a second time.
type HistoryPosition struct {
	Number          uint64 // of the epoch, counted from 1
	Epoch, Sequence uint64
}

// HistoryPosition returns the position of the last applied entry.
func (m *StateMachine) HistoryPosition() HistoryPosition {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return HistoryPosition{m.epochs, m.epoch, m.sequence}
}

// Contains reports whether the applied history includes p. It also returns true for a position that
// is too old to be checked.
func (m *StateMachine) Contains(p HistoryPosition) (bool, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if p.Number >= m.epochs {
		return p.Number == m.epochs && p.Epoch == m.epoch && p.Sequence <= m.sequence, nil
	}
	record, err := m.store.Record(inodestore.TableMeta, endedKey(p.Number))
	if err != nil || len(record) != 16 {
		return err == nil, err
	}
	return p.Epoch == keyID(record) && p.Sequence <= keyID(record[8:]), nil
}

func endedKey(number uint64) []byte { return binary.BigEndian.AppendUint64([]byte(metaEnded), number) }

// beginEpoch notes that the current epoch has ended. m.mu is held for writing.
func (m *StateMachine) beginEpoch() {
	m.ended = append(m.ended, HistoryPosition{m.epochs, m.epoch, m.sequence})
	m.epochs++
}

// putEndedEpochs stores what beginEpoch has noted. m.mu is held for writing.
func (m *StateMachine) putEndedEpochs(b inodestore.Batch) {
	for _, p := range m.ended {
		b.PutRecord(inodestore.TableMeta, metaEpochs, idKey(p.Number+1))
		if p.Number > 0 {
			b.PutRecord(inodestore.TableMeta, endedKey(p.Number),
				binary.BigEndian.AppendUint64(idKey(p.Epoch), p.Sequence))
		}
		if p.Number > endedEpochsKept {
			b.DeleteRecord(inodestore.TableMeta, endedKey(p.Number-endedEpochsKept))
		}
	}
	m.ended = nil
}
