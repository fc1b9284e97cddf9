package node

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestModesAreTheSameInTheStore checks that the namespace and a POSIX under store agree on a file's
// mode, including where the kernel clears the setuid and setgid bits.
func TestModesAreTheSameInTheStore(t *testing.T) {
	testenv.NeedRoot(t)
	dir := t.TempDir()
	cluster, root := up(t, UpConfig{Dir: dir, Masters: 1, Workers: 1, Port: basePort(t), Capacity: "64MiB"})
	defer func() { down(t, cluster, root) }()

	daemon := root.As(dfs.Identity{User: "daemon", Groups: []string{"daemon"}})
	for _, tt := range []struct {
		name  string
		who   *client.Client
		begin uint32
		set   client.Attributes
		want  uint32
	}{
		{"root sets all", root, 0o644,
			client.Attributes{Mode: new(uint32(0o6755)), Owner: new("daemon"), Group: new("bin")}, 0o6755},
		{"chown by root", root, 0o6755, client.Attributes{Owner: new("daemon")}, 0o755},
		{"chgrp by root", root, 0o6751, client.Attributes{Group: new("bin")}, 0o751},
		{"owner sets setuid", daemon, 0o644, client.Attributes{Mode: new(uint32(0o4711))}, 0o4711},
		{"owner cannot set setgid for a foreign group", daemon, 0o644,
			client.Attributes{Mode: new(uint32(0o6711))}, 0o4711},
	} {
		p := dfs.Path("/" + tt.name)
		if err := root.WriteFile(t.Context(), string(p), []byte("x"),
			client.WithWriteType(dfs.WriteThrough)); err != nil {
			t.Fatal(err)
		}

		owner := "root"
		if tt.who == daemon {
			owner = "daemon"
		}
		if err := root.SetAttr(t.Context(), string(p),
			client.Attributes{Mode: &tt.begin, Owner: &owner, Group: new("bin")}); err != nil {
			t.Fatal(err)
		}
		if err := tt.who.SetAttr(t.Context(), string(p), tt.set); err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}

		s, err := root.Stat(t.Context(), string(p))
		if err != nil {
			t.Fatal(err)
		}

		info, err := os.Stat(filepath.Join(dir, "under", tt.name))
		if err != nil {
			t.Fatal(err)
		}

		if stored := client.NewFileInfo(s).Mode(); s.Mode != tt.want || info.Mode() != stored {
			t.Errorf("%s: mode %04o, want %04o; the store has %v", tt.name, s.Mode, tt.want, info.Mode())
		}
	}
}

// TestReadPermission checks that every way of reading a file's content or extended attributes
// requires read permission, and that Stat does not.
func TestReadPermission(t *testing.T) {
	_, root := start(t, 1, 1)
	ctx := t.Context()
	as := func(user string, groups ...string) *client.Client {
		return root.As(dfs.Identity{User: user, Groups: groups})
	}
	ann := as("ann", "ann", "staff")
	bob := as("bob", "bob", "staff")
	eve := as("eve", "eve")
	for _, tt := range []struct {
		mode  uint32
		who   *client.Client
		name  string
		reads bool
	}{
		{0o640, root, "root", true}, {0o000, root, "root", true}, {0o640, ann, "its owner", true},
		{0o040, ann, "its owner", false},
		{0o640, bob, "a member", true}, {0o604, bob, "a member", false}, {0o640, eve, "a stranger", false},
		{0o004, eve, "a stranger", true},
	} {
		const p = dfs.Path("/secret")
		// Bypass the under store, where these users do not exist.
		if err := root.WriteFile(ctx, string(p), []byte("text"), client.WithWriteType(dfs.WriteMustCache)); err != nil {
			t.Fatal(err)
		}
		if err := root.SetAttr(ctx, string(p),
			client.Attributes{Mode: &tt.mode, Owner: new("ann"), Group: new("staff")}); err != nil {
			t.Fatal(err)
		}
		if err := root.SetXattr(ctx, string(p), "user.colour", []byte("blue"), client.XattrAny); err != nil {
			t.Fatal(err)
		}

		var listed *dfs.FileStatus
		for s, err := range tt.who.List(ctx, "/") {
			if err != nil {
				t.Fatal(err)
			}
			listed = s
		}

		ways := map[string]func() error{
			"read":        func() error { _, err := tt.who.ReadFile(ctx, string(p)); return err },
			"open listed": func() error { _, err := tt.who.OpenStatus(ctx, listed); return err },
			"attributes":  func() error { _, err := tt.who.Xattr(ctx, string(p), "user.colour"); return err },
			"copy":        func() error { return tt.who.Copy(ctx, string(p), "/copy", client.WithOverwrite()) },
			"fs":          func() error { _, err := fs.ReadFile(tt.who.FS(ctx), "secret"); return err },
		}

		if tt.who != root {
			delete(ways, "copy") // Only root may write to the root directory.
		}

		for way, read := range ways {
			err := read()
			if tt.reads != (err == nil) || (err != nil && !dfs.IsKind(err, dfs.PermissionDenied)) {
				t.Errorf("mode %04o, %s, %s: %v", tt.mode, tt.name, way, err)
			}
			if way == "fs" && err != nil && !errors.Is(err, fs.ErrPermission) {
				t.Errorf("%v does not match fs.ErrPermission", err)
			}
		}

		if s, err := tt.who.Stat(ctx, string(p)); err != nil || s.Length != 4 || s.Unreadable == tt.reads ||
			(len(s.Xattr) > 0) != tt.reads {
			t.Errorf("mode %04o: %s gets the status %+v, %v", tt.mode, tt.name, s, err)
		}
		if err := root.Remove(ctx, "/copy", client.RemoveOptions{}); err != nil && !dfs.IsKind(err, dfs.NotFound) {
			t.Fatal(err)
		}
	}
}
