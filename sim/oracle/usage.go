package oracle

import (
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// Totals counts the descendants of a directory.
type Totals struct{ Files, Directories, Bytes int64 }

// Usage checks the totals that the master maintains for directories, and the quotas on them.
type Usage struct{ Log *Log }

// Check compares the master's totals of dir with those that a listing of its tree found.
func (o Usage) Check(dir dfs.Path, reported, listed Totals) {
	if reported != listed {
		o.Log.Report("usage", "the totals of %s are %+v, but its listing adds up to %+v", dir, reported, listed)
	}
}

// CheckQuota checks the outcome of a request that would take the usage of dir to after.
func (o Usage) CheckQuota(dir dfs.Path, limit, after dfs.Quota, err error) {
	over := after.Inodes > limit.Inodes || after.Bytes > limit.Bytes
	if (over && err == nil) || (!over && dfs.IsKind(err, dfs.QuotaExceeded)) {
		o.Log.Report("usage", "%s has the quota %+v, and a request that needs %+v returned %v", dir, limit, after, err)
	}
}

// Import checks that a successful metadata load has made the namespace equal to the under store.
type Import struct{ Log *Log }

// Check compares the lengths of the files in the tree at dir, by path.
func (o Import) Check(dir dfs.Path, known, stored map[dfs.Path]int64) {
	all := maps.Clone(stored)
	maps.Copy(all, known)
	for _, p := range slices.Sorted(maps.Keys(all)) {
		got, isKnown := known[p]
		if want, isStored := stored[p]; isKnown != isStored || got != want {
			o.Log.Report("import", "after loading %s, %s has %d bytes in the namespace (present: %v) and %d in the "+
				"under store (present: %v)", dir, p, got, isKnown, want, isStored)
			return
		}
	}
}
