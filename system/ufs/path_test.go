package ufs_test

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// FuzzStorePath: a path that is taken stays within the store's root, whatever it is made of: its names put together again are the
// same path, none of them leads up, and none is Forebay's own unless the path is a staged one.
func FuzzStorePath(f *testing.F) {
	for _, s := range []string{"", "a", "a/b", "/a", "a/", "a//b", "..", "a/../b", "./a", "a\x00b", ".forebay-tmp-1", "d/.forebay-tmp-staged-x", ".forebay-tmp-staged-x", ".forebay-tmp-staged-a/b", "\xff", "a/.../b"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, path string) {
		if err := ufs.CheckPath("test", path); err != nil {
			if !dfs.IsKind(err, dfs.InvalidArgument) && !dfs.IsKind(err, dfs.NotFound) && !dfs.IsKind(err, dfs.NameTooLong) {
				t.Errorf("%q: %v", path, err)
			}
			return
		}
		if path == "" {
			return
		}
		again := ""
		for name := range strings.SplitSeq(path, "/") {
			if name == "" || name == "." || name == ".." || strings.ContainsAny(name, "\x00/") {
				t.Fatalf("%q is taken, with the name %q", path, name)
			}
			if ufs.WhyUnmappable(name) != "" && !ufs.IsStaged(path) {
				t.Fatalf("%q is taken, and a listing would not show %q", path, name)
			}
			again = ufs.Join(again, name)
		}
		if again != path {
			t.Fatalf("%q is %q when it is put together again", path, again)
		}
	})
}

// TestPathParts: Split undoes Join, a directory holds what is joined to it and nothing that only begins like it.
func TestPathParts(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	name := func() string { return []string{"a", "ab", "b", "a b", "..."}[r.IntN(5)] }
	for range 500 {
		dir := ""
		for range r.IntN(4) {
			dir = ufs.Join(dir, name())
		}
		last := name()
		path := ufs.Join(dir, last)
		if d, n := ufs.Split(path); d != dir || n != last {
			t.Fatalf("%q and %q make %q, which is split into %q and %q", dir, last, path, d, n)
		}
		if !ufs.Inside(dir, path) || !ufs.Inside(path, path) || ufs.Inside(path, dir) || dir != "" && ufs.Inside(dir+"x", path) || ufs.Inside(path, path+"x") {
			t.Fatalf("what is inside of what goes wrong for %q in %q", path, dir)
		}
	}
	if d, n := ufs.Split(""); d != "" || n != "" {
		t.Errorf("the root is split into %q and %q", d, n)
	}
}

// TestNamesThatAreShown: temporary names are hidden wherever they lie, also from those who could make them look like a file.
func TestNamesThatAreShown(t *testing.T) {
	for name, shown := range map[string]bool{"a": true, ".hidden": true, ".forebay": true, ".forebay-tmp-": false, ".forebay-tmp-staged-1": false, "x.forebay-tmp-": true,
		"": false, ".": false, "..": false, "a/b": false, "\xff": false, "a\nb": true, strings.Repeat("x", 256): false} {
		if (ufs.WhyUnmappable(name) == "") != shown {
			t.Errorf("%.20q: shown %v, want %v", name, !shown, shown)
		}
	}
	if !ufs.IsStaged(ufs.Staged("1-2")) || ufs.IsStaged(ufs.Staged("a/b")) || ufs.IsStaged("../"+ufs.Staged("1")) || ufs.CheckPath("t", ufs.Staged("1-2")) != nil {
		t.Error("a staged object has one name, in the root")
	}
}

// TestRenameRules: what no store may do, and POSIX's rules for a target that is there.
func TestRenameRules(t *testing.T) {
	for _, tt := range []struct {
		from, to string
		kind     dfs.Kind // 0: it is allowed
	}{
		{"a", "b", 0}, {"a", "a", 0}, {"a", "ab", 0}, {"a/b", "a", 0}, {"a/b", "a/c", 0}, {ufs.Staged("1"), "a", 0},
		{"", "a", dfs.InvalidArgument}, {"a", "", dfs.InvalidArgument}, {"a", "a/b", dfs.InvalidArgument}, {"a", "a/b/c", dfs.InvalidArgument},
		{"a", "../b", dfs.InvalidArgument}, {"a", ufs.TempPrefix + "1", dfs.NotFound}, {ufs.TempPrefix + "1", "a", dfs.NotFound},
	} {
		err := ufs.CheckRename(tt.from, tt.to)
		if (err == nil) != (tt.kind == 0) || err != nil && !dfs.IsKind(err, tt.kind) {
			t.Errorf("%q to %q: %v, want %v", tt.from, tt.to, err, tt.kind)
		}
	}
	for _, tt := range []struct {
		fromDir, toDir, full bool
		kind                 dfs.Kind
	}{
		{false, false, false, 0}, {true, true, false, 0}, {true, true, true, dfs.NotEmpty},
		{false, true, false, dfs.IsDirectory}, {false, true, true, dfs.IsDirectory}, {true, false, false, dfs.NotDirectory},
	} {
		err := ufs.CheckReplace(tt.fromDir, tt.toDir, tt.full, "to")
		if (err == nil) != (tt.kind == 0) || err != nil && !dfs.IsKind(err, tt.kind) {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}
