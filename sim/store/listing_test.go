package store

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// TestListWhileRemoving checks that a multi-page listing returns each file once while the caller
// removes them, and includes a file added ahead of the cursor.
func TestListWhileRemoving(t *testing.T) {
	s, _ := empty(t, Model{})
	files := 2*listPage.Default + 500
	if err := s.Declare(Dataset{Dir: "d", File: "f%05d", Files: files}); err != nil {
		t.Fatal(err)
	}

	ctx := context.Background()
	seen := 0
	for e, err := range s.List(ctx, "d", "") {
		if want := fmt.Sprintf("f%05d", seen); err != nil || (seen < files && e.Name != want) ||
			(seen == files && e.Name != "late") {
			t.Fatalf("entry %d is %q, %v", seen, e.Name, err)
		}

		if seen == 10 {
			if err := s.Put("d/late", 1, 1); err != nil {
				t.Fatal(err)
			}
		}

		if err := s.Remove(ctx, "d/"+e.Name); err != nil {
			t.Fatal(err)
		}
		seen++
	}

	if seen != files+1 || len(names(t, s, "d", "")) != 0 {
		t.Errorf("%d entries came, %d are left", seen, len(names(t, s, "d", "")))
	}
	if err := s.Remove(ctx, "d"); err != nil {
		t.Errorf("removing the emptied directory: %v", err)
	}
}

// TestAttributesOfDeclaredFiles checks that SetAttr on a file generated from a dataset changes only
// the given attributes, and only on that file.
func TestAttributesOfDeclaredFiles(t *testing.T) {
	s, _ := empty(t, Model{})
	d := Dataset{Dir: "d", File: "%01d", Files: 2, Size: 30}
	if err := s.Declare(d); err != nil {
		t.Fatal(err)
	}

	h := s.Store.(*handle)
	was, _ := s.Peek("d/0")
	neighbour, _ := s.Peek("d/1")
	stamp := time.Unix(99, 0)
	for i, set := range []func() error{
		func() error { return h.SetAttr(context.Background(), "d/0", new(uint32(0o17600)), nil, nil, nil) },
		func() error { return h.SetAttr(context.Background(), "d/0", nil, new("ann"), new("staff"), nil) },
		func() error { return h.SetAttr(context.Background(), "d/0", nil, nil, nil, &stamp) },
	} {
		if err := set(); err != nil {
			t.Errorf("step %d: %v", i, err)
		}
	}

	now, err := s.Peek("d/0")
	was.Mode = 0o7600
	was.Owner = "ann"
	was.Group = "staff"
	was.ModTime = stamp
	if err != nil || now != was {
		t.Errorf("%+v, want %+v; %v", now, was, err)
	}
	if got := string(read(t, s, "d/0")); got != string(d.Content(0).Bytes(30)) {
		t.Error("the content changed")
	}
	if after, _ := s.Peek("d/1"); after != neighbour {
		t.Errorf("the neighbor changed to %+v", after)
	}
	if err := h.SetAttr(context.Background(), "d/7", new(uint32(0)), nil, nil, nil); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("SetAttr on a missing file: %v", err)
	}
}
