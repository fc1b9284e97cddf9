package inode

import (
	"testing"
	"testing/synctest"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// TestHungRenameDelaysOnlyItsTree checks that a rename in flight holds up the files below it, and
// neither other files nor other renames.
func TestHungRenameDelaysOnlyItsTree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // It fails the test on a deadlock.
		table := NewTable(&host.Real{}, "/", nil)
		dir := enter(table, RootID, "dir", 2, table.Generation(), false)
		inside := enter(table, dir.ID, "f", 3, table.Generation(), false)
		outside := enter(table, RootID, "f", 4, table.Generation(), false)

		from, to := Dentry{RootID, "dir"}, Dentry{RootID, "moved"}
		end := table.BeginRename(from, to)
		settled := make(chan dfs.Path, 1)
		go func() { settled <- table.SettledPath(inside) }()
		synctest.Wait()

		table.BeginRename(Dentry{RootID, "other"})()
		if path := table.SettledPath(outside); path != "/f" {
			t.Errorf("the file outside is at %q", path)
		}

		table.Rename(from, to)
		end()
		if path := <-settled; path != "/moved/f" {
			t.Errorf("the file inside is at %q", path)
		}
	})
}
