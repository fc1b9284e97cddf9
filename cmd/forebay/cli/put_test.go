//go:build e2e

package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/fscmd"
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
		got, err := fscmd.PutTarget("/d", true, tt.source)
		if tt.want == "" {
			if !dfs.IsKind(err, tt.kind) {
				t.Errorf("%q lands at %q, %v; want %v", tt.source, got, err, tt.kind)
			}
		} else if err != nil || got != dfs.Path("/d").Join(tt.want) {
			t.Errorf("%q lands at %q, %v; want /d/%s", tt.source, got, err, tt.want)
		}

		if got, err := fscmd.PutTarget("/d", false, tt.source); got != "/d" || err != nil {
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
		got, err := fscmd.Rebase(tt.target, tt.source, tt.path)
		if got != tt.want || (err == nil) != (tt.want != "") {
			t.Errorf("%q of %q under %s: %q, %v; want %q", tt.path, tt.source, tt.target, got, err, tt.want)
		}
	}
}

// TestCopyOptions checks that unset flags produce no options and that invalid values are rejected.
func TestCopyOptions(t *testing.T) {
	for _, tt := range []struct {
		flags   fscmd.CopyFlags
		options int // -1 for an error
	}{
		{fscmd.CopyFlags{}, 1}, {fscmd.CopyFlags{Force: true}, 2},
		{fscmd.CopyFlags{WriteType: "must_cache", BlockSize: "4MiB", Force: true}, 4},
		{fscmd.CopyFlags{BlockSize: "0"}, 1},
		{fscmd.CopyFlags{WriteType: "SOMEHOW"}, -1}, {fscmd.CopyFlags{BlockSize: "-1"}, -1},
		{fscmd.CopyFlags{BlockSize: "many"}, -1},
	} {
		opts, err := tt.flags.Options()
		if (err != nil) != (tt.options < 0) || (err == nil && len(opts) != tt.options) {
			t.Errorf("%+v: %d options, %v; want %d", tt.flags, len(opts), err, tt.options)
		}
	}
}
