package executor

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/snapshot"
)

// restores reports whether s is in a dataset snapshot, and have is at the path of its original.
func restores(s, have *dfs.FileStatus) bool {
	if s.Snapshot == nil {
		return false
	}

	for root := range snapshot.PossibleRoots(s.Path) {
		if dir := root.Parent().Parent(); dir.Contains(have.Path) && dir.Relative(have.Path) == root.Relative(s.Path) {
			return true
		}
	}
	return false
}

// isUnchangedOriginal reports whether have still has the content that the file s of a dataset
// snapshot has recorded for it.
func isUnchangedOriginal(s, have *dfs.FileStatus) bool {
	return restores(s, have) && s.Type == dfs.TypeFile && have.Type == dfs.TypeFile && have.Persist == dfs.Persisted &&
		have.Length == s.Length && s.Fingerprint != "" && have.Fingerprint == s.Fingerprint
}
