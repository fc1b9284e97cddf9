package master

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestRenamedOverwriteSparesForeignObject overwrites a persisted file in the cache only, and
// renames the file with NoReplace. Another program then creates an object at the new path. The test
// checks that removing the file does not delete that object.
func TestRenamedOverwriteSparesForeignObject(t *testing.T) {
	testenv.Virtual(t, testRenamedOverwriteSparesForeignObject)
}

func testRenamedOverwriteSparesForeignObject(t *testing.T) {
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

// TestConditionalRemovalSeesForeignChange checks that a removal that is conditional on the file's
// version, as used by move and expiry jobs, fails if another program has replaced the under-store
// object.
func TestConditionalRemovalSeesForeignChange(t *testing.T) {
	testenv.Virtual(t, testConditionalRemovalSeesForeignChange)
}

func testConditionalRemovalSeesForeignChange(t *testing.T) {
	r := newRig(t)
	r.session = r.must(opSession(3)).Session
	r.must(opMount("/m", "mem://a", false))
	r.mustPut("/m/f", "THROUGH")
	seen := r.must(opStat("/m/f")).Status
	r.mustStore("f", "theirs")
	remove := opRemove("/m/f", false)
	remove.GetRemove().Inode = seen.Id
	remove.GetRemove().Version = seen.Version
	if _, err := r.do(remove); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("remove: %v, want Stale", err)
	}
	if got, _ := r.stored("f"); got != "theirs" {
		t.Errorf("the other program's object holds %q", got)
	}
}

// TestPersistLosesRaceForPath lets another program create an object at a file's under-store path
// just before the leader commits the file. It checks that neither that attempt
// nor a later one replaces the object.
func TestPersistLosesRaceForPath(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMount("/m", "mem://a", false))
		lease := r.registerWorker("w1", nil)
		r.heartbeat(&proto.HeartbeatRequest{
			Worker: "w1", Lease: lease, Added: cachedFile(r.writeAsync("/m/f", "w1", 4).Id, 1, true, 0),
		})
		r.beforeCommit(func() { r.mustStore("f", "theirs") })

		for range 3 {
			r.persist("w1", lease)
			r.sleep(2 * time.Second)
		}

		if got, _ := r.stored("f"); got != "theirs" {
			t.Errorf("the other program's object holds %q", got)
		}
	})
}

// TestTreeRemovalSparesForeignObject checks that a recursive removal does not delete another
// program's under-store object that has the same name as a file that is not persisted yet.
func TestTreeRemovalSparesForeignObject(t *testing.T) {
	testenv.Virtual(t, testTreeRemovalSparesForeignObject)
}

func testTreeRemovalSparesForeignObject(t *testing.T) {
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

// TestSyncSkipsAbandonedVersion checks that content discovered by a metadata sync never reuses the
// version number of an abandoned overwrite, because a worker may still hold blocks with that
// number.
func TestSyncSkipsAbandonedVersion(t *testing.T) {
	testenv.Virtual(t, testSyncSkipsAbandonedVersion)
}

func testSyncSkipsAbandonedVersion(t *testing.T) {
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
