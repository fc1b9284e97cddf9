package oracle

import (
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

func file(name dfs.Path, write uint64) *File {
	return &File{Content: Content{Name: name, Write: write, Size: 100}}
}

// statusOf returns the expected status of f.
func statusOf(f *File) *dfs.FileStatus {
	s := &dfs.FileStatus{Length: f.Size, Completed: true, Version: 1, Mode: f.Mode}
	if f.Attribute != "" {
		s.Xattr = map[string][]byte{AttributeName: []byte(f.Attribute)}
	}
	return s
}

// TestTreeTracksMutations checks that the model follows writes, renames and removals, and keeps
// paths in insertion order.
func TestTreeTracksMutations(t *testing.T) {
	b, _ := newLog()
	tree := Tree{Log: b, Client: 5}
	tree.RecordMkdir("/d")
	tree.RecordMkdir("/d/e")

	for _, p := range []dfs.Path{"/a", "/d/b", "/d/e/c", "/da"} {
		tree.RecordWrite(p, file(p, 1))
	}

	tree.RecordWrite("/a", file("/a", 2))
	tree.RecordRename("/d", "/x")
	if want := []dfs.Path{"/a", "/da", "/x/b", "/x/e/c"}; !slices.Equal(tree.Files(), want) {
		t.Errorf("files %v, want %v", tree.Files(), want)
	}
	if want := []dfs.Path{"/x", "/x/e"}; !slices.Equal(tree.Dirs(), want) || tree.File("/x/e/c").Name != "/d/e/c" ||
		tree.File("/a").Write != 2 {
		t.Errorf("directories %v, want %v", tree.Dirs(), want)
	}

	tree.RecordRename("/a", "/da") // replaces another file
	if tree.Len() != 3 || tree.File("/da").Name != "/a" || tree.File("/a") != nil {
		t.Errorf("after a rename over another: %v", tree.Files())
	}

	tree.CheckListing("/x", []string{"b", "e"})
	tree.CheckListing("/x/e", []string{"c"})
	expect(t, b, "correct listings")
	tree.CheckListing("/x", []string{"b", "z"})
	expect(t, b, "wrong listing", "listing of /x has z", "listing of /x lacks e")
	removed := tree.RecordRemoveAll("/x")
	if len(removed) != 2 || tree.Len() != 1 || len(tree.Dirs()) != 0 {
		t.Errorf("removed %v, left %v, %v", removed, tree.Files(), tree.Dirs())
	}
	tree.RecordRemove("/never")
}

// TestIndeterminate checks that an operation with an unknown outcome removes its paths and their
// ancestors from the model, and that all other paths are still checked.
func TestIndeterminate(t *testing.T) {
	b, _ := newLog()
	tree := Tree{Log: b}
	tree.RecordMkdir("/d")
	tree.RecordMkdir("/e")
	f := file("/d/f", 1)
	tree.RecordWrite("/d/f", f)
	tree.RecordWrite("/e/g", file("/e/g", 1))
	tree.RecordIndeterminate("rename", State{"/d/f": f, "/d/to": nil}, State{"/d/f": nil, "/d/to": f})
	if tree.Len() != 1 || !slices.Equal(tree.Dirs(), []dfs.Path{"/e"}) {
		t.Errorf("known paths: %v, %v", tree.Files(), tree.Dirs())
	}

	for p, want := range map[dfs.Path]bool{
		"/d/f": true, "/d/to": true, "/d": true, "/d/other": false, "/e": false, "/d/f/x": false,
	} {
		if tree.IsIndeterminate(p) != want {
			t.Errorf("%s is indeterminate: %v", p, !want)
		}
	}

	tree.RecordIndeterminateSubtree("remove", "/e")
	if tree.Len() != 0 || len(tree.Dirs()) != 0 || !tree.IsIndeterminate("/e/any/thing") ||
		tree.IsIndeterminate("/ee") {
		t.Errorf("after an indeterminate subtree: %v, %v", tree.Files(), tree.Dirs())
	}

	tree.CheckListing("/", []string{"d", "e"})
	expect(t, b, "indeterminate entries")

	for _, tt := range []struct {
		when  string
		there []dfs.Path
		right bool
	}{{"before", []dfs.Path{"/d/f"}, true}, {"after", []dfs.Path{"/d/to"}, true},
		{"both", []dfs.Path{"/d/f", "/d/to"}, false}, {"neither", nil, false}} {
		for _, d := range tree.Indeterminates() {
			tree.CheckResolved(d, func(p dfs.Path, f *File) bool { return slices.Contains(tt.there, p) == (f != nil) })
		}
		if tt.right {
			expect(t, b, tt.when)
		} else {
			expect(t, b, tt.when, "rename of [/d/f /d/to] had an unknown outcome")
		}
	}
}

// TestCheckStatus checks that each field of a status is verified.
func TestCheckStatus(t *testing.T) {
	b, _ := newLog()
	tree := Tree{Log: b}
	f := file("/f", 1)
	f.Mode, f.Attribute = 0o640, "7"
	tree.RecordWrite("/f", f)
	tree.CheckStatus("/f", statusOf(f))
	expect(t, b, "correct status")

	for when, harm := range map[string]func(*dfs.FileStatus){
		"is a complete file": func(s *dfs.FileStatus) { s.Completed = false },
		"has 99 bytes":       func(s *dfs.FileStatus) { s.Length-- },
		"has mode 600":       func(s *dfs.FileStatus) { s.Mode = 0o600 },
		`has attribute ""`:   func(s *dfs.FileStatus) { s.Xattr = nil },
		"has version 2":      func(s *dfs.FileStatus) { s.Version++ },
	} {
		s := statusOf(f)
		harm(s)
		tree.CheckStatus("/f", s)
		expect(t, b, when, when)
	}

	tree.ReportLost("/f", failed(dfs.NotFound))
	tree.ReportResurrected("/g", statusOf(f))
	expect(t, b, "lost and resurrected", "/f was acknowledged and is lost", "/g was removed but still exists")
}

// TestIndeterminateRename checks that a lost or duplicated file is reported even if its directory
// was the subject of a rename with an unknown outcome.
func TestIndeterminateRename(t *testing.T) {
	b, _ := newLog()
	tree := Tree{Log: b}
	tree.RecordMkdir("/d")
	tree.RecordWrite("/d/f", file("/d/f", 1))
	tree.RecordIndeterminateRename("/d", "/e")

	settle := func(there ...dfs.Path) {
		for _, d := range tree.Indeterminates() {
			tree.CheckResolved(d, func(p dfs.Path, f *File) bool { return slices.Contains(there, p) == (f != nil) })
		}
	}

	settle("/d/f")
	settle("/e/f")
	expect(t, b, "under one name")
	settle()
	expect(t, b, "lost", "rename of [/d/f /e/f]")
	settle("/d/f", "/e/f")
	expect(t, b, "duplicated", "rename of [/d/f /e/f]")
}
