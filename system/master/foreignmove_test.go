package master

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestHardLinkSparesForeignObject removes the first name of a file after another program has created
// an object at its second name. The file's object must not move over it.
func TestHardLinkSparesForeignObject(t *testing.T) {
	r := newRig(t)
	r.session = r.must(opSession(3)).Session
	r.must(opMount("/m", "mem://a", false))
	r.mustPut("/m/first", "THROUGH")
	r.must(opLink("/m/first", "/m/second"))
	r.mustStore("second", "theirs")
	if _, err := r.do(opRemove("/m/first", false)); !dfs.IsKind(err, dfs.AlreadyExists) {
		t.Errorf("remove the first name: %v", err)
	}
	r.must(opRemove("/m/second", false)) // what the error advises
	r.must(opRemove("/m/first", false))
	if got, _ := r.stored("second"); got != "theirs" {
		t.Errorf("the other program's object holds %q", got)
	}
}

// TestRenamedOverwriteSparesForeignObject renames an unpersisted overwrite of a persisted file without
// replacement. An object that another program then creates at the new path is not this file's.
func TestRenamedOverwriteSparesForeignObject(t *testing.T) {
	r := newRig(t)
	r.session = r.must(opSession(3)).Session
	r.must(opMount("/m", "mem://a", false))
	r.mustPut("/m/old", "THROUGH")
	r.mustPut("/m/old", "MUST_CACHE")
	rename := opRename("/m/old", "/m/new")
	rename.GetRename().NoReplace = true
	r.must(rename)
	r.mustStore("new", "theirs")
	r.must(opRemove("/m/new", false))
	if got, _ := r.stored("new"); got != "theirs" {
		t.Errorf("the other program's object holds %q", got)
	}
}

// TestConditionalRemovalSeesForeignChange removes a version, as move and expiry jobs do, after another
// program has replaced the object.
func TestConditionalRemovalSeesForeignChange(t *testing.T) {
	r := newRig(t)
	r.session = r.must(opSession(3)).Session
	r.must(opMount("/m", "mem://a", false))
	r.mustPut("/m/f", "THROUGH")
	seen := r.must(opStat("/m/f")).Status
	r.mustStore("f", "theirs")
	remove := opRemove("/m/f", false)
	remove.GetRemove().Inode, remove.GetRemove().Version = seen.Id, seen.Version
	if _, err := r.do(remove); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("remove: %v, want Stale", err)
	}
	if got, _ := r.stored("f"); got != "theirs" {
		t.Errorf("the other program's object holds %q", got)
	}
}
