package namespace

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// TestVersionComesWithASnapshot: a replica that never sees the upgrade's entry has the snapshot's
// version, and refuses one that is too new.
func TestVersionComesWithASnapshot(t *testing.T) {
	h := disk(vfs.NewMem())
	open := func(dir string) *StateMachine {
		s, err := inodestore.OpenHeap(h, dir)
		if err != nil {
			t.Fatal(err)
		}
		m, err := NewStateMachine(h, s)
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	from, to := open("/from"), open("/to")
	for v := Version1; v <= LatestVersion+1; v++ {
		dir := fmt.Sprint("/snapshot", v)
		put := from.store.Apply(uint64(v), func(b inodestore.Batch) {
			b.PutRecord(inodestore.TableMeta, metaClusterVersion, idKey(uint64(v)))
		})
		if _, err := from.Checkpoint(dir); put != nil || err != nil {
			t.Fatal(put, err)
		}
		switch err := to.Restore(dir); {
		case v > LatestVersion:
			if !dfs.IsKind(err, dfs.UnsupportedFeature) {
				t.Errorf("version %d was restored with %v", v, err)
			}
		case err != nil || to.RequireVersion(v, "do", "/") != nil || to.RequireVersion(v+1, "do", "/") == nil:
			t.Errorf("version %d was restored as %d, %v", v, to.Version(), err)
		}
	}
}
