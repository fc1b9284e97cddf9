//go:build e2e

package node

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestModesAreTheSameInTheStore checks that the namespace and a POSIX under store agree on a file's
// mode, including where the kernel clears the setuid and setgid bits.
func TestModesAreTheSameInTheStore(t *testing.T) {
	testenv.Virtual(t, testModesAreTheSameInTheStore)
}

func testModesAreTheSameInTheStore(t *testing.T) {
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
func TestReadPermission(t *testing.T) { testenv.Virtual(t, testReadPermission) }

func testReadPermission(t *testing.T) {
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

// TestOwnerWithoutAccount checks that a file can be given to a user whom the servers do not know,
// and stays that user's.
func TestOwnerWithoutAccount(t *testing.T) { testenv.Virtual(t, testOwnerWithoutAccount) }

func testOwnerWithoutAccount(t *testing.T) {
	ctx := t.Context()
	_, root := start(t, 1, 1)
	err := errors.Join(
		root.WriteFile(ctx, "/f", []byte("x"), client.WithMode(0o600)),
		root.SetAttr(ctx, "/f", client.Attributes{Owner: new("no-account"), Group: new("no-group")}),
		root.Remove(ctx, "/f", client.RemoveOptions{CacheOnly: true}))
	if err != nil {
		t.Fatal(err)
	}

	s, err := root.Stat(ctx, "/f", client.WithSyncInterval(0))
	if err != nil || s.Owner != "no-account" || s.Group != "no-group" {
		t.Errorf("got %+v, %v", s, err)
	}
}

// TestACLOfStore checks that the mask of a directory store's ACL is not taken for the rights of the
// group, in a discovered file and in one that inherits a default ACL.
func TestACLOfStore(t *testing.T) { testenv.Virtual(t, testACLOfStore) }

func testACLOfStore(t *testing.T) {
	ctx := t.Context()
	dir := t.TempDir()
	cluster, root := up(t, UpConfig{Dir: dir, Masters: 1, Workers: 1, Port: basePort(t), Capacity: "64MiB"})
	defer func() { down(t, cluster, root) }()

	// user::rwx,user:54321:r--,group::---,mask::rwx,other::--- in the kernel's format.
	acl, _ := binary.Append([]byte{2, 0, 0, 0}, binary.LittleEndian, []struct {
		Tag, Perm uint16
		ID        uint32
	}{{0x01, 7, 0}, {0x02, 4, 54321}, {0x04, 0, 0}, {0x10, 7, 0}, {0x20, 0, 0}})

	stored := filepath.Join(dir, "under", "d")
	err := errors.Join(os.Mkdir(stored, 0o755), unix.Setxattr(stored, "system.posix_acl_default", acl, 0))
	if errors.Is(err, unix.ENOTSUP) {
		t.Skip("the file system has no ACLs")
	}

	err = errors.Join(err,
		os.WriteFile(filepath.Join(stored, "found"), []byte("x"), 0o666),
		root.WriteFile(ctx, "/d/written", []byte("x")))
	if err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"/d/found", "/d/written"} {
		s, err := root.Stat(ctx, name)
		if err != nil {
			t.Fatal(err)
		}

		member := root.As(dfs.Identity{User: "member", Groups: []string{s.Group}})
		if _, err := member.ReadFile(ctx, name); !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("a member of the group reads %s: %v", name, err)
		}
		if _, err := root.As(dfs.Identity{User: "54321"}).ReadFile(ctx, name); err != nil {
			t.Errorf("the named user cannot read: %v", err)
		}
	}
}
