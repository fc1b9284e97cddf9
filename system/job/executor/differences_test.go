package executor_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job/executor"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// changeStore removes and creates files directly in an under store.
func changeStore(t *testing.T, dir string, remove []string, files ...string) {
	t.Helper()
	for _, name := range remove {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}

	for _, name := range files {
		p := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(p), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(p, []byte("from behind"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// TestCheckOfOtherTypes runs a check job on paths that are a file in the under store and a
// directory in the namespace, or the reverse. A repair must resolve such a mismatch only if no
// namespace entry would be lost, and a later check must report only the unrepaired paths.
func TestCheckOfOtherTypes(t *testing.T) { testenv.Virtual(t, testCheckOfOtherTypes) }

func testCheckOfOtherTypes(t *testing.T) {
	c := connect(t)
	ctx := t.Context()
	dir := t.TempDir()
	if err := admin.For(c).Mount(ctx, admin.Mount{Path: "/m", URI: "file://" + dir, SyncInterval: -1}); err != nil {
		t.Fatal(err)
	}

	write(t, c, "/m/same", "/m/file", "/m/full/x", "/m/gone/y")
	for _, p := range []dfs.Path{"/m/empty", "/m/lost"} {
		if err := c.Mkdir(ctx, string(p)); err != nil {
			t.Fatal(err)
		}
	}

	left := []string{
		"/m/full: the under store has a file where the namespace has a directory, and the namespace has x in it",
		"/m/gone: the under store does not have it, and the namespace has y in it",
	}
	for _, test := range []struct {
		name             string
		remove, create   []string // changed directly in the store
		repair           bool
		failed, repaired int64
		texts            []string // sorted prefixes of the messages
	}{
		{"nothing has changed", nil, nil, false, 0, 0, nil},
		{"report only", []string{"file", "full", "empty", "lost", "gone"},
			[]string{"file/below", "full", "empty", "new"},
			false, 6, 0, []string{
				"/m/empty: the under store has a file", "/m/file: the under store has a directory",
				"/m/full: the under store has a file", "/m/gone: the under store does not",
				"/m/lost: the under store does not", "/m/new: the namespace does not know it"}},
		{"repaired", []string{"file"}, []string{"file"}, true, 2, 4, append(slices.Clone(left),
			"repaired: /m/empty: ", "repaired: /m/file: the under store has 11 bytes, the namespace 7",
			"repaired: /m/lost: ", "repaired: /m/new: ")},
		{"second repair", nil, nil, true, 2, 0, left},
	} {
		changeStore(t, dir, test.remove, test.create...)
		r := executor.Check(ctx, c, &proto.JobSpec{Paths: []string{"/m"}, Repair: test.repair}, nil, nil)

		// Ignore the messages about entries inside directories that only the namespace has.
		texts := slices.DeleteFunc(slices.Clone(r.Problems), func(text string) bool {
			return strings.Contains(text, "/x: ") || strings.Contains(text, "/y: ")
		})
		below := int64(len(r.Problems) - len(texts))
		slices.Sort(texts)
		if r.Error != nil || r.Counts.Failed-below != test.failed || r.Counts.Repaired != test.repaired ||
			!slices.EqualFunc(texts, test.texts, strings.HasPrefix) {
			t.Errorf("%s: %v\nwant %q", test.name, r, test.texts)
		}
	}

	for p, want := range map[dfs.Path]string{
		"/m/file": "from behind", "/m/empty": "from behind", "/m/new": "from behind", "/m/full/x": "/m/full/x",
		"/m/same": "/m/same",
	} {
		if got, err := c.ReadFile(ctx, string(p)); err != nil || string(got) != want {
			t.Errorf("%s holds %q, %v", p, got, err)
		}
	}
}

// TestCheckRetries checks that a retried comparison does not sync the namespace, and so still finds
// the difference.
func TestCheckRetries(t *testing.T) { testenv.Virtual(t, testCheckRetries) }

func testCheckRetries(t *testing.T) {
	c := connect(t)
	dir := mount(t, c, "/m")
	write(t, c, "/m/f")
	changeStore(t, dir, nil, "f")

	for _, failures := range []int{0, 1, 3} {
		n := 0
		r := executor.Check(t.Context(), c, &proto.JobSpec{Paths: []string{"/m/f"}}, func(dfs.Path) error {
			n++
			if n <= failures {
				return dfs.Errorf(dfs.Unavailable, "look", "", "as if the store was away")
			}
			return nil
		}, nil)
		if r.Error != nil || r.Counts.Failed != 1 || len(r.Problems) != 1 {
			t.Errorf("after %d failures: %v", failures, r)
		}
	}
}

// TestCheckCannotConfirm checks that a check job does not report success if it finds an apparent
// difference and then loses permission to recheck it.
func TestCheckCannotConfirm(t *testing.T) { testenv.Virtual(t, testCheckCannotConfirm) }

func testCheckCannotConfirm(t *testing.T) {
	root := connect(t)
	ctx := t.Context()
	dir := mount(t, root, "/m")
	write(t, root, "/m/way/d/f")
	changeStore(t, dir, nil, "way/d/new")
	defer os.Chmod(filepath.Join(dir, "way"), 0o755) // for the cleanup

	c := root.As(dfs.Identity{User: "daemon", Groups: []string{"daemon"}})
	looks := 0
	for closed := range 6 {
		if err := root.SetAttr(ctx, "/m/way", client.Attributes{Mode: new(uint32(0o755))}); err != nil {
			t.Fatal(err)
		}

		looks = 0
		r := executor.Check(ctx, c, &proto.JobSpec{Paths: []string{"/m/way/d"}}, nil, func() {
			looks++
			if looks == closed {
				if err := root.SetAttr(ctx, "/m/way", client.Attributes{Mode: new(uint32(0))}); err != nil {
					t.Error(err)
				}
			}
		})
		if r.Error == nil && r.Counts.Failed == 0 {
			t.Errorf("permission revoked at namespace read %d of %d, but the check succeeded: %v", closed, looks, r)
		}
	}

	if looks < 4 {
		t.Errorf("%d namespace reads, want at least 4", looks)
	}
}
