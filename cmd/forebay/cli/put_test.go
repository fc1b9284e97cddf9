package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestPutTarget checks the target path for each spelling of a local path, and that invalid names
// are rejected.
func TestPutTarget(t *testing.T) {
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		source string
		want   string // the name inside the directory, or "" for an error
		kind   dfs.Kind
	}{
		{"f", "f", 0}, {"a/b/f", "f", 0}, {"/a/f", "f", 0}, {"f/", "f", 0}, {"./f", "f", 0}, {"a/../f", "f", 0},
		{"a b\n", "a b\n", 0},
		{".", filepath.Base(here), 0}, {"..", filepath.Base(filepath.Dir(here)), 0},
		{"-", "", dfs.IsDirectory}, {"/", "", dfs.InvalidArgument}, {"a/\xff", "", dfs.InvalidArgument},
	} {
		got, err := putTarget("/d", true, tt.source)
		if tt.want == "" {
			if !dfs.IsKind(err, tt.kind) {
				t.Errorf("%q lands at %q, %v; want %v", tt.source, got, err, tt.kind)
			}
		} else if err != nil || got != dfs.Path("/d").Join(tt.want) {
			t.Errorf("%q lands at %q, %v; want /d/%s", tt.source, got, err, tt.want)
		}
		if got, err := putTarget("/d", false, tt.source); got != "/d" || err != nil {
			t.Errorf("%q becomes %q, %v; want the target", tt.source, got, err)
		}
	}
}

// TestRebase checks that files keep their relative path under the target, and that invalid names
// and paths outside the source are rejected.
func TestRebase(t *testing.T) {
	for _, tt := range []struct {
		target       dfs.Path
		source, path string
		want         dfs.Path
	}{
		{"/t", "/s", "/s", "/t"}, {"/t", "/s", "/s/a/b", "/t/a/b"}, {"/", "/s", "/s/a", "/a"},
		{"/t", "rel/s", "rel/s/x", "/t/x"}, {"/t", "/s", "/s/..a", "/t/..a"},
		{"/t", "/s", "/s/\xfe", ""}, {"/t", "/s", "/other", ""}, {"/t", "/s", "rel", ""},
	} {
		got, err := rebase(tt.target, tt.source, tt.path)
		if got != tt.want || (err == nil) != (tt.want != "") {
			t.Errorf("%q of %q under %s: %q, %v; want %q", tt.path, tt.source, tt.target, got, err, tt.want)
		}
	}
}

// TestCopyOptions checks that unset flags produce no options and that invalid values are rejected.
func TestCopyOptions(t *testing.T) {
	for _, tt := range []struct {
		flags   copyFlags
		options int // -1 for an error
	}{
		{copyFlags{}, 0}, {copyFlags{force: true}, 1},
		{copyFlags{writeType: "must_cache", blockSize: "4MiB", force: true}, 3}, {copyFlags{blockSize: "0"}, 0},
		{copyFlags{writeType: "SOMEHOW"}, -1}, {copyFlags{blockSize: "-1"}, -1}, {copyFlags{blockSize: "many"}, -1},
	} {
		opts, err := tt.flags.options()
		if (err != nil) != (tt.options < 0) || err == nil && len(opts) != tt.options {
			t.Errorf("%+v: %d options, %v; want %d", tt.flags, len(opts), err, tt.options)
		}
	}
}
