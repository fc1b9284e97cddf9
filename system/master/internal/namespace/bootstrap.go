package namespace

import (
	"bytes"
	"context"
	"encoding/binary"
	"math"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Bootstrap logs the first entry of an epoch and waits until it is applied. From then on, entries
// of earlier epochs are rejected. The entry announces the leader's client address, and creates the
// root directory if there is none.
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

// After a restore from a backup, the next inode ID and file version are derived from the clock, so
// that restoring one backup twice does not repeat them. This assumes that IDs and versions normally
// grow no faster than the following rates.
const (
	idsPerSecond      = 1 << 22 // keeps IDs below 2^53, the limit of many JSON parsers, until 2038
	versionsPerMinute = 64
	// versionsPerRestore is the minimum amount by which a restore raises the lowest version number
	// for new content. It matters if the backup was taken shortly after an earlier restore, when
	// the clock alone would not give a higher number than the versions in the backup.
	versionsPerRestore = 1 << 16
)

// versionsSince is the time that corresponds to version 0 when a restore derives file versions from
// the clock.
var versionsSince = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)

// Renumber is called after a restore from a backup. It raises future inode IDs and file versions
// above all that the cluster may have assigned after the backup was taken, and waits until that is
// applied. Workers still cache data under those numbers, so reusing one would serve the wrong
// content.
func (e *Evaluator) Renumber(ctx context.Context) error {
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		now := e.now()
		if id := uint64(now.Unix()) * idsPerSecond; id > e.nextID {
			e.nextID, e.reserved = id, id+idReservation
			t.putRecord(inodestore.TableMeta, metaNextID, idKey(e.reserved))
		}

		v := uint64(max(now.Sub(versionsSince), 0)/time.Minute) * versionsPerMinute
		v = max(v, uint64(e.versions)+versionsPerRestore)
		if v < math.MaxUint32 {
			e.versions = uint32(v)
			t.putRecord(inodestore.TableMeta, metaVersions, idKey(v))
		}

		t.putRecord(inodestore.TableAccess, idKey(allFiles), accessValue(now))
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// nextVersion returns the version that follows last. The caller holds e.mu.
func (e *Evaluator) nextVersion(last uint32) uint32 { return max(last, e.versions) + 1 }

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

// HistoryPosition identifies an applied journal entry. Workers remember the latest position that
// they received. That lets them detect masters whose directories were replaced by an older copy:
// such masters have the same cluster identity, but would allocate inode IDs and versions a second
// time.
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
