package master

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestRemoveTreePermissions checks that a recursive removal needs write and search permission on
// each non-empty directory, and that a denied removal deletes nothing.
func TestRemoveTreePermissions(t *testing.T) {
	for name, c := range map[string]struct {
		modes map[string]uint32
		want  dfs.Kind
	}{
		"all writable":                     {map[string]uint32{}, 0},
		"empty directory inaccessible":     {map[string]uint32{"/m/d/empty": 0o700}, 0},
		"files inaccessible":               {map[string]uint32{"/m/d/f": 0o600, "/m/d/sub/g": 0o400}, 0},
		"non-empty directory inaccessible": {map[string]uint32{"/m/d/sub": 0o700}, dfs.PermissionDenied},
		"non-empty directory read-only":    {map[string]uint32{"/m/d/sub": 0o755}, dfs.PermissionDenied},
		"non-empty directory unsearchable": {map[string]uint32{"/m/d/sub": 0o776}, dfs.PermissionDenied},
		"top directory read-only":          {map[string]uint32{"/m/d": 0o755}, dfs.PermissionDenied},
		"parent read-only":                 {map[string]uint32{"/m": 0o755}, dfs.PermissionDenied},
		"sticky parent":                    {map[string]uint32{"/m": 0o1777}, dfs.PermissionDenied},
		"write without read":               {map[string]uint32{"/m/d/sub": 0o773}, dfs.PermissionDenied},
		"nested directory read-only":       {map[string]uint32{"/m/d/sub/deep": 0o711}, dfs.PermissionDenied},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			r := newMountedRig(t)
			dirs := []string{"/m/d", "/m/d/empty", "/m/d/sub", "/m/d/sub/deep"}
			for _, p := range dirs {
				r.must(opMkdir(p))
			}

			for _, p := range []string{"/m/d/f", "/m/d/sub/g", "/m/d/sub/deep/h"} {
				r.mustPut(p, "THROUGH")
			}

			for _, p := range append([]string{"/m"}, dirs...) {
				r.must(opMode(p, 0o777, false))
			}

			for p, mode := range c.modes {
				r.must(opMode(p, mode, false))
			}

			before := r.tree("/m")
			r.user = "bob"
			_, err := r.do(opRemove("/m/d", true))
			if (err != nil && !dfs.IsKind(err, c.want)) || (err == nil && c.want != 0) {
				t.Errorf("%v, want kind %v", err, c.want)
			}

			r.user = "root"
			if after := r.tree("/m"); (after == before) != (c.want != 0) {
				t.Errorf("afterwards:\n%s", after)
			}

			for _, p := range []string{"d", "d/f", "d/empty", "d/sub/deep/h"} {
				if got := r.inStore(p); (got == "nothing") != (c.want == 0) {
					t.Errorf("the store has a %s at %s", got, p)
				}
			}
		})
	}
}

// TestRefusedRemovals checks that invalid removals delete nothing, and that a cache-only removal
// leaves the under store unchanged.
func TestRefusedRemovals(t *testing.T) { testenv.Virtual(t, testRefusedRemovals) }

func testRefusedRemovals(t *testing.T) {
	r := newMountedRig(t)
	r.must(opMkdir("/m/d"))
	r.mustPut("/m/d/f", "THROUGH")
	r.must(opMkdir("/m/empty"))
	before := r.tree("/")

	for name, c := range map[string]struct {
		path      string
		recursive bool
		want      dfs.Kind
	}{
		"non-empty directory": {"/m/d", false, dfs.NotEmpty},
		"nothing":             {"/m/none", false, dfs.NotFound},
		"missing, recursive":  {"/m/none", true, dfs.NotFound},
		"below a file":        {"/m/d/f/x", true, dfs.NotDirectory},
	} {
		if _, err := r.do(opRemove(c.path, c.recursive)); !dfs.IsKind(err, c.want) {
			t.Errorf("%s: %v, want kind %v", name, err, c.want)
		}
	}

	for _, p := range []string{"/", "/m"} { // The root and mount points can never be removed.
		if _, err := r.do(opRemove(p, true)); err == nil {
			t.Errorf("%s was removed", p)
		}
	}

	if after := r.tree("/"); after != before || r.inStore("d/f") != "file" {
		t.Errorf("a failed removal changed the namespace:\n%s\nwas\n%s", after, before)
	}

	cached := opRemove("/m/d", true)
	cached.GetRemove().CacheOnly = true
	r.must(cached)
	if r.inStore("d/f") != "file" {
		t.Error("a cache-only removal changed the store")
	}

	r.must(opStatNow("/m/d/f"))
	r.must(opRemove("/m/empty", false))
	if got := r.inStore("empty"); got != "nothing" {
		t.Errorf("the store has a %s", got)
	}
}

// TestCacheOnlyRemovalKeepsUnpersistedData checks that a cache-only removal discards the only copy
// of a file only if it is forced.
func TestCacheOnlyRemovalKeepsUnpersistedData(t *testing.T) {
	testenv.Virtual(t, testCacheOnlyRemovalKeepsUnpersistedData)
}

func testCacheOnlyRemovalKeepsUnpersistedData(t *testing.T) {
	r := newMountedRig(t)
	r.must(opMkdir("/m/d"))
	r.mustPut("/m/d/f", "MUST_CACHE")

	var op *proto.Operation
	for _, p := range []string{"/m/d/f", "/m/d"} {
		op = opRemove(p, p == "/m/d")
		op.GetRemove().CacheOnly = true
		if _, err := r.do(op); !dfs.IsKind(err, dfs.Conflict) {
			t.Errorf("removing %s: %v, want Conflict", p, err)
		}
		r.must(opStat("/m/d/f"))
	}

	op.GetRemove().Force = true
	r.must(op)
}

// TestCacheOnlyNamesAreKept checks that a name which the store lacks is not dropped silently, even
// if it has no data. Only a pipe or a socket is.
func TestCacheOnlyNamesAreKept(t *testing.T) {
	for name, c := range map[string]struct{ symlink, special, advice string }{
		"empty file": {advice: "fs persist"},
		"link":       {symlink: "target", advice: "remove it"},
		"pipe":       {special: "fifo"},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			r := newMountedRig(t)
			forget := opRemove("/m/f", false)
			forget.GetRemove().CacheOnly = true

			for _, drop := range []*proto.Operation{forget, opUnmount("/m")} {
				create := opCreate("/m/f", dfs.WriteMustCache)
				create.GetCreateFile().Empty = true
				create.GetCreateFile().Symlink = c.symlink
				create.GetCreateFile().Special = c.special
				r.must(create)

				if c.advice == "" {
					r.must(drop)
					continue
				}

				if _, err := r.do(drop); !dfs.IsKind(err, dfs.Conflict) || !strings.Contains(err.Error(), c.advice) {
					t.Errorf("%v: %v, want Conflict with %q", drop, err, c.advice)
				}
				r.must(opRemove("/m/f", false))
			}
		})
	}
}
