package master

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestHardLinkSparesForeignObject removes the primary link of a file after another program has
// created an object at its other link. The file's object must not replace that one.
func TestHardLinkSparesForeignObject(t *testing.T) {
	r := newRig(t)
	r.session = r.must(opSession(3)).Session
	r.must(opMount("/m", "mem://a", false))
	r.mustPut("/m/first", "THROUGH")
	r.must(opLink("/m/first", "/m/second"))
	r.mustStore("second", "theirs")
	if _, err := r.do(opRemove("/m/first", false)); !dfs.IsKind(err, dfs.AlreadyExists) {
		t.Errorf("remove the primary link: %v", err)
	}
	r.must(opRemove("/m/second", false)) // as the error advises
	r.must(opRemove("/m/first", false))
	if got, _ := r.stored("second"); got != "theirs" {
		t.Errorf("the other program's object holds %q", got)
	}
}

// TestRenamedOverwriteSparesForeignObject renames an unpersisted overwrite of a persisted file
// without replacement. An object that another program then creates at the new path is not this
// file's.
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

// TestConditionalRemovalSeesForeignChange removes a version, as move and expiry jobs do, after
// another program has replaced the object.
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

// TestPersistLosesRaceForPath lets another program create the object between the leader's check and
// its rename. Later attempts must not replace that object either.
func TestPersistLosesRaceForPath(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		r.heartbeat(&proto.HeartbeatRequest{
			Worker: "w1", Lease: lease, Added: cachedFile(r.writeAsync("/m/f", "w1", 4).Id, 1, true, 0),
		})
		r.renaming.Store(new(func() { r.mustStore("f", "theirs") }))
		for range 3 {
			r.persist("w1", lease)
			r.sleep(2 * time.Second)
		}
		if got, _ := r.stored("f"); got != "theirs" {
			t.Errorf("the other program's object holds %q", got)
		}
	})
}

// TestTreeRemovalSparesForeignObject removes a directory in which another program has created an
// object with the name of an unpublished file.
func TestTreeRemovalSparesForeignObject(t *testing.T) {
	r := newMountedRig(t)
	r.must(opMkdir("/m/d"))
	r.must(opList("/m/d"))
	r.writeAsync("/m/d/f", "", 4)
	r.mustStore("d/f", "theirs")
	if _, err := r.do(opRemove("/m/d", true)); !dfs.IsKind(err, dfs.NotEmpty) {
		t.Errorf("remove: %v, want NotEmpty", err)
	}
	if got, _ := r.stored("d/f"); got != "theirs" {
		t.Errorf("the other program's object holds %q", got)
	}
}

// TestSyncSkipsAbandonedVersion checks that content from the store never gets the number of an
// abandoned overwrite, whose blocks a worker may still hold.
func TestSyncSkipsAbandonedVersion(t *testing.T) {
	r := newMountedRig(t)
	r.mustPut("/m/f", "THROUGH")
	create := opCreate("/m/f", dfs.WriteMustCache)
	create.GetCreateFile().Overwrite = true
	open := r.must(create).Status
	r.must(&proto.Operation{
		Kind: &proto.Operation_AbandonFile{AbandonFile: &proto.AbandonFile{Inode: open.Id, Version: open.Version}},
	})
	r.mustStore("f", "theirs")
	if s := r.must(opStatNow("/m/f")).Status; s.Id == open.Id && s.Version <= open.Version {
		t.Errorf("the store's content has version %d; version %d was abandoned", s.Version, open.Version)
	}
}
