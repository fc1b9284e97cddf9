package executor_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestACLsAreCopied checks that a job copies ACLs, and that no copy gives the group the permissions
// of the ACL mask.
func TestACLsAreCopied(t *testing.T) { testenv.Virtual(t, testACLsAreCopied) }

func testACLsAreCopied(t *testing.T) {
	const list = "user::rwx,user:ann:rwx,group::---,mask::rwx,other::---"
	c := connect(t)
	ctx := t.Context()
	from, to := mount(t, c, "/a"), mount(t, c, "/b")
	through := client.WithWriteType(dfs.WriteThrough)
	if err := errors.Join(c.SetXattr(ctx, "/a", dfs.DefaultACLXattr, []byte(list), client.XattrAny),
		c.Mkdir(ctx, "/a/d"),
		c.WriteFile(ctx, "/a/d/f", []byte("text"), through), c.Copy(ctx, "/a/d/f", "/b/plain", through)); err != nil {
		t.Fatal(err)
	}

	work(t, c, &proto.JobSpec{Kind: job.Copy, Paths: []string{"/a/d"}, Target: "/b/d"})
	for _, p := range []dfs.Path{"/d", "/d/f"} {
		source, copied := stat(t, c, "/a"+p), stat(t, c, "/b"+p)
		if source.Xattr[dfs.ACLXattr] == nil || !source.SamePermissions(copied) ||
			(copied.IsDir() && string(copied.Xattr[dfs.DefaultACLXattr]) != list) {
			t.Errorf("%s: %o %q became %o %q", p, source.Mode, source.Xattr, copied.Mode, copied.Xattr)
		}
	}

	// The store may create the target directory implicitly, so it is not checked.
	for _, p := range []string{from + "/d", from + "/d/f", to + "/d/f", to + "/plain"} {
		if s, err := os.Stat(filepath.Clean(p)); err != nil {
			t.Error(err)
		} else if s.Mode()&0o077 != 0 {
			t.Errorf("%s has mode %v in the under store, want no group or other permissions", p, s.Mode())
		}
	}
}
