package namespace

import (
	"bytes"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Version is a cluster version: what the journal and the state may hold. Replicas apply effects blindly, so one of an older build would
// take what it does not know for something else. Whatever adds such a meaning gets a version, and its commands ask for it (DemandVersion).
// A new cluster has its founder's latest; an older one stays where it is, whatever builds its masters run, until Upgrade.
type Version uint32

// The versions. Persistent: append only.
const (
	Version1      Version = 1        // also of a state that names none
	LatestVersion         = Version1 // of this build
)

// versionOf reads the record metaClusterVersion.
func versionOf(record []byte) Version { return max(Version(keyID(record)), Version1) }

// CheckVersion is UnsupportedFeature for a version that this build does not know.
func CheckVersion(v Version) error {
	if v <= LatestVersion {
		return nil
	}
	return dfs.Errorf(dfs.UnsupportedFeature, "follow the cluster", "",
		"it has cluster version %d, and this build knows up to %d: start this master with a newer build, and its folders as they are", v, LatestVersion)
}

// Version is the applied one.
func (m *Machine) Version() Version { return Version(m.version.Load()) }

// observeVersion follows a record that is being applied. A version that is too new stops the replica before the store has its entry, so that a
// newer build goes on from there.
// To refuse the entry and go on, as with one that follows a gap, would leave this replica with another state than the rest, and it could be elected.
func (m *Machine) observeVersion(e *effect) {
	if e.table != inodestore.TableMeta || !bytes.Equal(e.key, metaClusterVersion) {
		return
	}
	v := versionOf(e.value)
	if err := CheckVersion(v); err != nil {
		panic(err)
	}
	m.version.Store(uint32(v))
}

// DemandVersion refuses a command that the cluster's version does not have.
// It goes by the applied version and needs no lock: versions only rise, so what it allows stays allowed until the command is logged.
func (m *Machine) DemandVersion(v Version, op string, p dfs.Path) error {
	if m.Version() >= v {
		return nil
	}
	return dfs.Errorf(dfs.UnsupportedFeature, op, string(p),
		"this needs cluster version %d, and the cluster has %d: run 'forebay admin upgrade' once all masters run the new build", v, m.Version())
}

// Upgrade raises the cluster to LatestVersion, for good, and returns when that is applied. That all members know it is the caller's to find out.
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
