package ufs_test

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// FuzzStorePath checks that a path accepted by CheckPath is canonical, cannot escape the root, and
// has no temporary name.
func FuzzStorePath(f *testing.F) {
	for _, s := range []string{
		"", "a", "a/b", "/a", "a/", "a//b", "..", "a/../b", "./a", "a\x00b", ".forebay-tmp-1",
		"d/.forebay-tmp-x", ".forebay-tmp-x", ".forebay-tmp-a/b", "\xff", "a/.../b",
	} {
		f.Add(s)
	}

	f.Fuzz(func(t *testing.T, path string) {
		if err := ufs.CheckPath("test", path); err != nil {
			if !dfs.IsKind(err, dfs.InvalidArgument) && !dfs.IsKind(err, dfs.NotFound) &&
				!dfs.IsKind(err, dfs.NameTooLong) {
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
				t.Fatalf("%q is accepted with the component %q", path, name)
			}
			if ufs.WhyUnmappable(name) != "" {
				t.Fatalf("%q is accepted, but %q is unmappable", path, name)
			}
			again = ufs.Join(again, name)
		}

		if again != path {
			t.Fatalf("%q is %q after splitting and joining", path, again)
		}
	})
}

// TestPathParts checks that Split inverts Join, and that Inside compares whole components.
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
		if !ufs.Inside(dir, path) || !ufs.Inside(path, path) || ufs.Inside(path, dir) ||
			(dir != "" && ufs.Inside(dir+"x", path)) || ufs.Inside(path, path+"x") {
			t.Fatalf("Inside is wrong for %q and %q", path, dir)
		}
	}

	if d, n := ufs.Split(""); d != "" || n != "" {
		t.Errorf("the root is split into %q and %q", d, n)
	}
}

// TestMappableNames checks which names can be path components.
func TestMappableNames(t *testing.T) {
	for name, shown := range map[string]bool{
		"a": true, ".hidden": true, ".forebay": true, ".forebay-tmp-": false, ".forebay-tmp-upload-1": false,
		"x.forebay-tmp-": true,
		"":               false, ".": false, "..": false, "a/b": false, "\xff": false, "a\nb": true,
		strings.Repeat("x", 256): false,
	} {
		if (ufs.WhyUnmappable(name) == "") != shown {
			t.Errorf("%.20q: mappable %v, want %v", name, !shown, shown)
		}
	}
}

// TestRenameRules checks CheckRename and CheckReplace.
func TestRenameRules(t *testing.T) {
	for _, tt := range []struct {
		from, to string
		kind     dfs.Kind // 0 if allowed
	}{
		{"a", "b", 0}, {"a", "a", 0}, {"a", "ab", 0}, {"a/b", "a", 0}, {"a/b", "a/c", 0},
		{"", "a", dfs.InvalidArgument}, {"a", "", dfs.InvalidArgument}, {"a", "a/b", dfs.InvalidArgument},
		{"a", "a/b/c", dfs.InvalidArgument},
		{"a", "../b", dfs.InvalidArgument}, {"a", ufs.TempPrefix + "1", dfs.NotFound},
		{ufs.TempPrefix + "1", "a", dfs.NotFound},
	} {
		err := ufs.CheckRename(tt.from, tt.to)
		if (err == nil) != (tt.kind == 0) || (err != nil && !dfs.IsKind(err, tt.kind)) {
			t.Errorf("%q to %q: %v, want %v", tt.from, tt.to, err, tt.kind)
		}
	}

	for _, tt := range []struct {
		fromDir, toDir, full bool
		kind                 dfs.Kind
	}{
		{false, false, false, 0}, {true, true, false, 0}, {true, true, true, dfs.NotEmpty},
		{false, true, false, dfs.IsDirectory}, {false, true, true, dfs.IsDirectory},
		{true, false, false, dfs.NotDirectory},
	} {
		err := ufs.CheckReplace(tt.fromDir, tt.toDir, tt.full, "to")
		if (err == nil) != (tt.kind == 0) || (err != nil && !dfs.IsKind(err, tt.kind)) {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}
