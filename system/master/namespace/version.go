package namespace

import (
	"bytes"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Version is a cluster version, which selects what the journal may contain. Replicas apply effects
// without interpreting them, so a feature that an older build would misread needs a new version and
// a call of RequireVersion. A new cluster starts at its first leader's LatestVersion, and only
// Upgrade raises it.
type Version uint32

// The cluster versions. The values are persistent, so only append to the list.
const (
	Version1      Version = 1        // also the version of an empty state
	LatestVersion         = Version1 // of this build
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

// observeVersion updates the cached version if e changes it. It panics on an unsupported version
// before the entry reaches the store, so that a newer build can continue from there. Skipping the
// entry instead would let this replica diverge.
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
