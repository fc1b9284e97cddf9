package master

import (
	"slices"
	"testing"

	"github.com/forebay/forebay/system/proto"
)

// TestStalePinsAreReleased checks that a registering worker receives UNPIN commands for the files
// that were unpinned or removed while it was away, and not for a file that is still pinned.
func TestStalePinsAreReleased(t *testing.T) {
	r := newRig(t)
	r.session = r.must(opSession(3)).Session
	r.must(opMount("/m", "mem://a", false))
	var held []*proto.CachedFile
	for _, p := range []string{"/m/pinned", "/m/unpinned", "/m/removed"} {
		r.mustPut(p, "THROUGH")
		r.must(opSet(p, &proto.SetAttribute{Pinned: new(true)}))
		s := r.must(opStat(p)).Status
		held = append(held, &proto.CachedFile{Inode: s.Id, Version: s.Version, Blocks: []uint32{0}, Pinned: true})
	}
	r.must(opSet("/m/unpinned", &proto.SetAttribute{Pinned: new(false)}))
	r.must(opRemove("/m/removed", false))
	var released []uint64
	for _, c := range r.commands("late", r.registerWorker("late", held), proto.WorkerCommand_UNPIN) {
		released = append(released, c.Inode)
	}
	if want := []uint64{held[1].Inode, held[2].Inode}; !slices.Equal(released, want) {
		t.Errorf("inodes %v are unpinned, want %v", released, want)
	}
}
