package master

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

func opUnmount(p string) *proto.Operation {
	return &proto.Operation{Kind: &proto.Operation_Unmount{Unmount: &proto.UnmountUfs{Path: p}}}
}

// TestRefusedUnmounts checks that an unmount changes nothing when it fails because of unpersisted
// files, a nested mount or missing permission.
func TestRefusedUnmounts(t *testing.T) { testenv.Virtual(t, testRefusedUnmounts) }

func testRefusedUnmounts(t *testing.T) {
	r := newMountedRig(t)
	r.must(opMount("/mm", "mem://b", false))
	r.must(opMkdir("/m/d"))
	r.writeAsync("/m/d/waits", "", 4)
	r.mustPut("/mm/f", "MUST_CACHE")

	unmount := func(p string, want dfs.Kind, says string) {
		t.Helper()
		before := r.tree("/")
		_, err := r.do(opUnmount(p))
		if !dfs.IsKind(err, want) || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v, want kind %v", p, err, want)
		}
		if after := r.tree("/"); after != before {
			t.Errorf("a failed unmount changed the namespace:\n%s\nwas\n%s", after, before)
		}
	}

	unmount("/m", dfs.Conflict, "/m/d/waits")
	unmount("/", dfs.NotFound, "not a mount point")
	unmount("/none", dfs.NotFound, "not a mount point")
	unmount("/mm/f", dfs.NotFound, "not a mount point")
	r.user = "bob"
	unmount("/mm", dfs.PermissionDenied, "superuser")
	r.user = "root"
	r.must(opMount("/mm/in", "mem://c", false))
	unmount("/mm", dfs.NotEmpty, "/mm/in")
	r.must(opUnmount("/mm/in"))
	unmount("/mm", dfs.Conflict, "/mm/f")
	op := opUnmount("/mm")
	op.GetUnmount().Force = true
	if _, err := r.do(op); !dfs.IsKind(err, dfs.Conflict) {
		t.Errorf("a forced unmount with a cache-only file returned %v, want Conflict", err)
	}

	op = opUnmount("/mm")
	op.GetUnmount().Discard = true
	r.must(op)
	r.must(opRemove("/m/d", true))
	r.must(opUnmount("/m"))
	if all := r.m.state.Mounts().All(); len(all) != 0 {
		t.Errorf("mounts %v", all)
	}

	r.must(opMount("/m", "mem://a", false)) // The path can be reused immediately.
	if r.m.leader.Load().lockFree("/") != nil {
		t.Error("a path lock was leaked")
	}
}

// TestRefusedMounts checks that a failed mount changes nothing and leaks no store handle.
func TestRefusedMounts(t *testing.T) { testenv.Virtual(t, testRefusedMounts) }

func testRefusedMounts(t *testing.T) {
	var open atomic.Int64
	r := newMountedRig(t, withStore(func(s ufs.Store) ufs.Store { open.Add(1); return &closeCountingStore{s, &open} }))
	r.must(opMkdir("/full"))
	r.must(opMkdir("/full/d"))
	r.mustPut("/f", "MUST_CACHE")
	before := r.tree("/")
	handles := open.Load()

	for p, want := range map[string]dfs.Kind{
		"/m": dfs.AlreadyExists, "/full": dfs.NotEmpty, "/f": dfs.NotDirectory, "/f/x": dfs.NotDirectory,
		"": dfs.InvalidArgument, "m": dfs.InvalidArgument,
	} {
		if _, err := r.do(opMount(p, "mem://b", false)); !dfs.IsKind(err, want) {
			t.Errorf("%q: %v, want kind %v", p, err, want)
		}
	}

	r.down.Store(true)
	if _, err := r.do(opMount("/new", "mem://b", false)); !dfs.IsKind(err, dfs.UnderStore) ||
		!strings.Contains(err.Error(), "mem://b") || strings.Contains(err.Error(), "hush") {
		t.Errorf("unreachable store: %v", err)
	}
	if after := r.tree("/"); after != before || len(r.m.state.Mounts().All()) != 1 {
		t.Errorf("a failed mount changed the namespace:\n%s\nwas\n%s", after, before)
	}
	if open.Load() != handles {
		t.Errorf("%d handles are open, before %d", open.Load(), handles)
	}

	r.down.Store(false)
	r.must(opMount("/new", "mem://b", false))
}

// closeCountingStore is a store that decrements a counter when it is closed.
type closeCountingStore struct {
	ufs.Store
	open *atomic.Int64
}

func (c *closeCountingStore) Close() error {
	c.open.Add(-1)
	return dfs.Errorf(dfs.Unavailable, "close", "", "injected close failure")
}
