package blockmanager

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/rpc"
)

// TestFilterRebuild checks that the filter of a huge pinned data set is small and cheap to build,
// drops what is no longer pinned, and keeps what is pinned during the rebuild.
func TestFilterRebuild(t *testing.T) {
	const unpinned, late, first, last = 5, 1 << 24, 1 << 30, 1<<30 + 100_000_000
	m := &Manager{}
	m.filter.add(unpinned)
	before := m.Filter()

	seeks := 0
	err := m.filter.rebuild(func(table inodestore.Table, from dfs.InodeID) (dfs.InodeID, error) {
		seeks++
		if table != inodestore.TablePin || from > last {
			m.filter.add(late)
			return 0, nil
		}
		return max(from, first), nil
	})

	f := m.Filter()
	if err != nil || seeks > 50_000 || len(f.Buckets) > maxBuckets || f.Version == before.Version {
		t.Fatalf("version %d has %d buckets after %d seeks: %v", f.Version, len(f.Buckets), seeks, err)
	}

	for id := dfs.InodeID(first); id <= last; id += 1000 {
		if !rpc.FilterMatches(f, id) {
			t.Fatalf("the pinned file %d does not match", id)
		}
	}

	for id, want := range map[dfs.InodeID]bool{unpinned: false, late: true, last + 100_000: false} {
		if got := rpc.FilterMatches(f, id); got != want {
			t.Errorf("file %d matches: %v", id, got)
		}
	}
}
