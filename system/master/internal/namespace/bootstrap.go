package namespace

import (
	"bytes"
	"context"
	"encoding/binary"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Bootstrap logs the first entry of an epoch and waits until it is applied. From then on, entries
// of earlier epochs are rejected. The entry announces the leader's client address. It creates the
// root directory if there is none, and otherwise moves on to unused IDs and versions.
func (e *Evaluator) Bootstrap(ctx context.Context, owner, group, member, address string) error {
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		root, err := e.view.Child(0, "")
		if err != nil {
			return err
		}

		if root == nil {
			root = &inodestore.Inode{ID: dfs.RootID, Type: dfs.TypeDirectory, Mode: 0o755, Owner: owner, Group: group,
				ModTime: e.now(), Persist: dfs.Persisted}
			t.putInode(root)
			t.startEmpty(root.ID)
			t.putVersion(LatestVersion)
			t.putRecord(inodestore.TableMeta, metaNextID, idKey(e.reserved))
		} else {
			t.skipUsedNumbers()
		}

		t.putRecord(inodestore.TableMeta, []byte(metaAddress+member), []byte(address))
		since, err := e.view.Record(inodestore.TableAccess, idKey(allFiles))
		if err == nil && since == nil { // No accesses have been recorded yet, so treat all files as read now.
			t.putRecord(inodestore.TableAccess, idKey(allFiles), accessValue(e.now()))
		}
		return err
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// SetAddress records the client address of a member of the journal, and waits until that is
// applied.
func (e *Evaluator) SetAddress(ctx context.Context, member, address string) error {
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		t.putRecord(inodestore.TableMeta, []byte(metaAddress+member), []byte(address))
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// numbersSince is the time that corresponds to the number 0 in skipUsedNumbers. IDs stay below
// 2^53, the limit of many JSON parsers, for 285 years from then.
var numbersSince = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

// maxNumberJump limits the random step of skipUsedNumbers.
const maxNumberJump = 1 << 36

// skipUsedNumbers raises future IDs and file versions above those of every earlier leader.
//
// Workers, clients and kernels cache data by inode ID and version, so no pair may ever name two
// contents. The state cannot say which numbers were used, because it may come from a backup or an
// older copy of the masters' disks. So each leader continues at the time in microseconds, which
// numbers do not outrun for long. If the clock is behind the state, a random step makes a
// repetition improbable instead.
func (t *txn) skipUsedNumbers() {
	e := t.e
	first := uint64(max(e.now().Sub(numbersSince).Microseconds(), 0))
	if first <= e.nextID {
		first = e.nextID + e.h.Rand().Uint64N(maxNumberJump)
	}

	e.nextID = first
	e.reserved = first + uint64(idReservation.On(e.h))
	e.baseVersion = first
	t.putRecord(inodestore.TableMeta, metaNextID, idKey(e.reserved))
}

// nextVersion returns the version that follows last. The caller holds e.mu.
func (e *Evaluator) nextVersion(last uint64) uint64 { return max(last, e.baseVersion) + 1 }

// Keys of TableMeta.
var (
	metaIdentity = []byte("identity") // ClusterIdentity
	metaEpochs   = []byte("epochs")   // the number of epochs that have begun
	metaEnded    = "ended/"           // followed by an epoch's number; the value is its ID and last sequence number
)

// endedEpochsKept is the number of past epochs whose last journal position is kept.
const endedEpochsKept = 4096

// ClusterIdentity identifies the cluster that a state belongs to.
type ClusterIdentity struct {
	dfs.Cluster
	// Since the last restore or recovery, inode IDs start at FirstInode and new file versions are
	// above BaseVersion.
	FirstInode  dfs.InodeID
	BaseVersion uint64
}

func (c ClusterIdentity) encode() []byte {
	b := binary.BigEndian.AppendUint64(idKey(uint64(c.ID)), c.Generation)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(c.FirstInode)), c.BaseVersion)
}

// decodeIdentity decodes the record metaIdentity. A missing record yields the zero value.
func decodeIdentity(b []byte) (ClusterIdentity, error) {
	if b == nil {
		return ClusterIdentity{}, nil
	}
	if len(b) != 32 {
		return ClusterIdentity{}, dfs.Errorf(dfs.Corrupted, "decode cluster identity", "", "impossible value %x", b)
	}
	return ClusterIdentity{
		Cluster:    dfs.Cluster{ID: dfs.ClusterID(keyID(b)), Generation: keyID(b[8:])},
		FirstInode: dfs.InodeID(keyID(b[16:])), BaseVersion: keyID(b[24:]),
	}, nil
}

// Identity returns the applied identity, which is the zero value until the first leader has set it.
func (m *StateMachine) Identity() ClusterIdentity { return *m.identity.Load() }

// Cluster implements journal.ClusterState.
func (m *StateMachine) Cluster() dfs.Cluster { return m.Identity().Cluster }

// reloadIdentity reads the identity and the number of leadership epochs from the store.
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

// Identify records the cluster's identity, and returns once the record is applied. A new generation
// of an existing cluster treats all files as read now, because its access times are out of date.
func (e *Evaluator) Identify(ctx context.Context, c dfs.Cluster) error {
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		identity := ClusterIdentity{Cluster: c, FirstInode: dfs.InodeID(e.nextID)}
		if e.m.Cluster().Known() {
			identity.BaseVersion = e.baseVersion
			t.putRecord(inodestore.TableAccess, idKey(allFiles), accessValue(e.now()))
		}

		t.putRecord(inodestore.TableMeta, metaIdentity, identity.encode())
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// HistoryPosition identifies an applied journal entry. Workers remember the latest position that
// they received. That lets them detect masters whose directories were replaced by an older copy:
// such masters have the same cluster identity, but would discard newer unpersisted files, repeat
// old orders, and not know which newer directories are private.
type HistoryPosition struct {
	Number          uint64 // the epoch's ordinal number, counted from 1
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

// beginEpoch saves the last position of the previous epoch in memory, and increments the number of
// epochs. The caller holds m.mu for writing.
func (m *StateMachine) beginEpoch() {
	m.ended = append(m.ended, HistoryPosition{m.epochs, m.epoch, m.sequence})
	m.epochs++
}

// putEndedEpochs writes the last positions of the epochs that have just ended to b, and deletes the
// oldest such records. The caller holds m.mu for writing.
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

// Version is a cluster version, which determines what the journal may contain. Replicas apply
// effects without interpreting them, so an older build would not notice data that it does not
// understand. A feature that logs such data needs a new version and a call of RequireVersion. A new
// cluster starts at its first leader's LatestVersion, and only Upgrade raises it.
type Version uint32

// The cluster versions. The values are persistent, so only append to the list.
const (
	Version1      Version = 1        // also the version of an empty state
	LatestVersion         = Version1 // the highest version that this build supports
)

// versionOf decodes the record metaClusterVersion.
func versionOf(record []byte) Version { return max(Version(keyID(record)), Version1) }

// CheckVersion returns UnsupportedFeature if this build does not support v.
func CheckVersion(v Version) error {
	if v <= LatestVersion {
		return nil
	}
	return dfs.Errorf(dfs.UnsupportedFeature, "follow the cluster", "",
		"it has cluster version %d, but this build supports only up to %d: restart this master with a newer build, "+
			"keeping its directories", v, LatestVersion)
}

// Version returns the applied cluster version.
func (m *StateMachine) Version() Version { return Version(m.version.Load()) }

// observeVersion updates the cached cluster version if the effect e changes it. It panics on an
// unsupported version before the entry reaches the store, so that the master can be restarted with
// a newer build and apply the entry then. Skipping the entry instead would let this replica
// diverge.
func (m *StateMachine) observeVersion(e *effect) {
	if e.table != inodestore.TableMeta || !bytes.Equal(e.key, metaClusterVersion) {
		return
	}
	v := versionOf(e.value)
	if err := CheckVersion(v); err != nil {
		panic(err)
	}
	m.version.Store(uint32(v))
}

// RequireVersion returns UnsupportedFeature if the cluster version is below v. It needs no lock,
// because the version never decreases.
func (m *StateMachine) RequireVersion(v Version, op string, p dfs.Path) error {
	if m.Version() >= v {
		return nil
	}
	return dfs.Errorf(dfs.UnsupportedFeature, op, string(p),
		"this needs cluster version %d, and the cluster has %d: run 'forebay admin upgrade' once all masters run "+
			"the new build", v, m.Version())
}

// Upgrade permanently raises the cluster version to LatestVersion, and waits until that is applied.
// The caller must have checked that all members support it.
func (e *Evaluator) Upgrade(ctx context.Context) error {
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		t.putVersion(LatestVersion)
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

func (t *txn) putVersion(v Version) {
	t.putRecord(inodestore.TableMeta, metaClusterVersion, idKey(uint64(v)))
}
