package fuse

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/proto"
)

// TestArchivedFiles: what a policy has moved to another place is read through a mount at its path
// as before, also after it was renamed, and by who was in the middle of it.
func TestMovedFiles(t *testing.T) {
	c := cluster(t)
	point := mount(t, c, Options{})
	path := filepath.Join(point, "hot", "dir", "file")
	content := bytes.Repeat([]byte("0123456789abcdef"), 1<<17)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	put(t, path, string(content))
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := io.ReadFull(f, make([]byte, 100)); err != nil {
		t.Fatal(err)
	}
	if err := admin.For(c).Mount(t.Context(), admin.Mount{Path: "/cold", URI: "file://" + t.TempDir()}); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.For(c).PutPolicy(t.Context(),
		&proto.Policy{Name: "old", Pattern: "/hot", MoveTo: "/cold"}, ""); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		if s, err := c.Stat(ctx, "/hot/dir/file"); err != nil {
			t.Fatal(err)
		} else if s.Symlink() != "" {
			break
		}
		time.Sleep(20 * time.Millisecond)
	}
	if rest, err := io.ReadAll(f); err != nil || !bytes.Equal(rest, content[100:]) {
		t.Errorf("the rest has %d bytes: %v", len(rest), err)
	}
	holds(t, path, string(content))
	renamed := filepath.Join(point, "hot", "renamed")
	if err := os.Rename(path, renamed); err != nil {
		t.Fatal(err)
	}
	holds(t, renamed, string(content))
	if to, err := os.Readlink(renamed); err != nil || to != "../cold/hot/dir/file" {
		t.Errorf("the link leads to %q: %v", to, err)
	}
}
