package ufstest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// testTreeListing checks that a ufs.TreeListing yields all files in the order of their keys, and
// can resume after any key. The names are chosen so that this order differs from that of List.
func testTreeListing(t TB, f *fixture) {
	rng := rand.New(rand.NewPCG(1, 2))
	dirs, files := []string{"a", "a-", "a.d", "a.d.e", "b", "é"}, []string{"a!", "a.c", "a.d!", "a0", "z"}
	var keys []string
	for range 60 {
		key := ""
		for range rng.IntN(4) {
			key += dirs[rng.IntN(len(dirs))] + "/"
		}
		key += files[rng.IntN(len(files))]
		if !slices.Contains(keys, key) {
			keys = append(keys, key)
			f.put("top/"+key, key)
		}
	}

	f.put("top.sibling/f", "")
	f.put("top0", "")
	f.ok("mkdir", f.s.Mkdir(f.ctx, "top/empty", ufs.Attributes{Mode: 0o755}))
	keys = append(keys, "empty/")
	slices.Sort(keys)

	for _, after := range append([]string{"", "a", "a/", "a.d/", "b/missing/f", "zz"}, keys...) {
		got := slices.DeleteFunc(ListTree(f, f.s, "top", after), func(key string) bool {
			return strings.HasSuffix(key, "/") && key != "empty/" // Other directories may be implied.
		})
		want := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return key <= after })
		if !slices.Equal(got, want) {
			t.Fatalf("after %q:\n%q, want\n%q", after, got, want)
		}
	}
}

// testSnapshotRepository checks that a repository keeps its directory from being removed, moves
// with it, and is not entered by a tree listing.
func testSnapshotRepository(t TB, f *fixture) {
	const repository = ufs.SnapshotRepository
	f.put("d/"+repository+"/chunks/a", "a")
	f.put("d/"+repository+"/chunks/b", "b")
	f.want(dfs.NotEmpty, "remove", f.s.Remove(f.ctx, "d"))
	f.ok("rename", f.s.Rename(f.ctx, "d", "e", ufs.RenameOptions{}))
	f.wantList("e/"+repository+"/chunks", "", "a", "b")

	f.put("e/z", "")
	for after, want := range map[string][]string{"": {repository + "/", "z"}, repository + "/": {"z"}} {
		if got := ListTree(t, f.s, "e", after); !slices.Equal(got, want) {
			t.Errorf("the tree after %q has %q, want %q", after, got, want)
		}
	}
}

// ListTree returns the distinct keys of a ufs.TreeListing. It fails the test if they are out of
// order.
func ListTree(t TB, s ufs.Store, dir, after string) (keys []string) {
	t.Helper()
	err := ufs.TreeListing{Host: host.NewReal(), Store: s, Dir: dir, Visit: func(page []ufs.Entry) error {
		for _, e := range page {
			if n := len(keys); n > 0 && e.Name < keys[n-1] {
				return fmt.Errorf("%q follows %q", e.Name, keys[n-1])
			} else if e.Name != after && (n == 0 || e.Name != keys[n-1]) {
				keys = append(keys, e.Name)
			}
		}
		return nil
	}, Skip: func(key string, err error) {
		if !strings.HasPrefix(after, key) {
			t.Errorf("skipped %q: %v", key, err)
		}
	}}.Run(t.Context(), after)
	if err != nil {
		t.Fatalf("list the tree %q after %q: %v", dir, after, err)
	}
	return keys
}
