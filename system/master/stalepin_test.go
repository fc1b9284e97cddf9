package master

import (
	"fmt"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestStalePinsAreReleased checks that a registering worker receives UNPIN commands for the files
// that were unpinned or removed while it was away, and not for a file that is still pinned.
func TestStalePinsAreReleased(t *testing.T) { testenv.Virtual(t, testStalePinsAreReleased) }

func testStalePinsAreReleased(t *testing.T) {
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
	released := r.corrections(held, proto.WorkerCommand_UNPIN)
	if want := []uint64{held[1].Inode, held[2].Inode}; !slices.Equal(released, want) {
		t.Errorf("inodes %v are unpinned, want %v", released, want)
	}
}

// corrections registers a worker, and returns the inodes of the commands in the response, which
// must all have the given action.
func (r *rig) corrections(held []*proto.CachedFile, want proto.WorkerCommand_Action) (inodes []uint64) {
	r.t.Helper()
	s := &registration{
		ctx: r.t.Context(), requests: []*proto.RegisterRequest{{Worker: worker("late"), Files: held, Last: true}},
	}
	if err := r.m.register(s); err != nil {
		r.t.Fatal(err)
	}

	for _, c := range s.responses[0].Commands {
		if c.Action != want {
			r.t.Errorf("got the command %v, want %v", c, want)
		}
		inodes = append(inodes, c.Inode)
	}
	return inodes
}

// TestMissedPinsAreRestored checks that a registering worker receives the pins that it has missed,
// whether it holds a large or a small share of the pinned files.
func TestMissedPinsAreRestored(t *testing.T) { testenv.Virtual(t, testMissedPinsAreRestored) }

func testMissedPinsAreRestored(t *testing.T) {
	r := newRig(t)
	r.must(opMount("/m", "mem://a", false))

	var files []*proto.FileStatus
	for i := range 3000 {
		if _, err := r.store(fmt.Sprintf("%d/%d", i/500, i), "data"); err != nil {
			t.Fatal(err)
		}
	}

	for i := range 6 {
		dir := fmt.Sprint("/m/", i)
		r.must(opSet(dir, &proto.SetAttribute{Recursive: true, Pinned: new(i != 2)}))
		files = append(files, r.must(opList(dir)).Entries...)
	}

	for _, stride := range []int{1, 11, 100} {
		var held []*proto.CachedFile
		var want []uint64
		for i := 0; i < len(files); i += stride {
			held = append(held, &proto.CachedFile{Inode: files[i].Id, Version: files[i].Version})
			if files[i].Pinned {
				want = append(want, files[i].Id)
			}
		}

		if got := r.corrections(held, proto.WorkerCommand_PIN); len(got) == 0 || !slices.Equal(got, want) {
			t.Errorf("with one in %d files: %d are pinned, want %d", stride, len(got), len(want))
		}
	}
}

// TestManyStalePins checks that corrections are not limited by the size of the command queue.
func TestManyStalePins(t *testing.T) { testenv.Virtual(t, testManyStalePins) }

func testManyStalePins(t *testing.T) {
	var held []*proto.CachedFile
	for i := range uint64(25_000) {
		held = append(held, &proto.CachedFile{Inode: 1<<40 + i, Version: 1, Pinned: true})
	}
	if got := newRig(t).corrections(held, proto.WorkerCommand_UNPIN); len(got) != len(held) {
		t.Errorf("%d of %d files are unpinned", len(got), len(held))
	}
}
