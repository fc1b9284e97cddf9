package executor_test

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// attached describes everything that is attached to the paths of a tree.
func attached(t *testing.T, c *client.Client, root dfs.Path) string {
	t.Helper()
	var out strings.Builder
	err := c.WalkDir(t.Context(), string(root), func(path string, s *dfs.FileStatus, err error) error {
		if err != nil {
			return err
		}

		name := root.Relative(s.Path)
		xattrs := maps.Clone(s.Xattr)
		delete(xattrs, dfs.CopiedXattr)
		u, err := admin.For(c).KnownUsage(t.Context(), s.Path)
		fmt.Fprintf(&out, "%q: %o %s:%s %d, pinned %t, replicas %d-%d, quota %d %d, %q\n",
			name, s.Mode, s.Owner, s.Group, s.ModTime.UnixNano(), s.Pinned,
			s.ReplicationMin, s.ReplicationMax, u.GetQuotaInodes(), u.GetQuotaBytes(), xattrs)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// TestMigrationKeepsAttachments checks that a migration keeps all that is attached to a path, also
// if that changes after the file was copied, and that it refuses what it cannot keep.
func TestMigrationKeepsAttachments(t *testing.T) {
	testenv.Virtual(t, testMigrationKeepsAttachments)
}

func testMigrationKeepsAttachments(t *testing.T) {
	c := connect(t)
	ctx := t.Context()
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}

	mount(t, c, "/m")
	write(t, c, "/m/team/pinned", "/m/bound", "/m/late", "/m/sealed/f")

	must(
		c.Pin(ctx, "/m/team"),
		c.SetAttr(ctx, "/m/bound", client.Attributes{ReplicationMin: new(int32(1)), ReplicationMax: new(int32(3))}),
		c.SetAttr(ctx, "/m/sealed", client.Attributes{Mode: new(uint32(0o555))}),
		c.SetXattr(ctx, "/m/late", "user.dropped", []byte("x"), client.XattrAny),
		admin.For(c).SetQuota(ctx, "/m", new(int64(100)), nil),
		admin.For(c).SetQuota(ctx, "/m/team", nil, new(int64(1<<20))))

	target := t.TempDir()
	m := admin.Migration{Path: "/m", URI: "file://" + target}
	migrate := func() error {
		spec := &proto.JobSpec{}
		err := m.Prepare(ctx, c, spec)
		if err == nil {
			_, err = admin.For(c).RunJob(ctx, spec)
		}
		return err
	}

	mount(t, c, "/m/inner")
	if err := migrate(); !dfs.IsKind(err, dfs.NotEmpty) {
		t.Fatalf("with another mount: %v", err)
	}

	// This job fails, but copies all other files.
	must(admin.For(c).Unmount(ctx, "/m/inner"), fuseclient.For(c).Special(ctx, "/m/fifo", "fifo"))
	if err := migrate(); !dfs.IsKind(err, dfs.UnsupportedFeature) {
		t.Fatalf("with a FIFO: %v", err)
	}

	must(c.Remove(ctx, "/m/fifo", client.RemoveOptions{}),
		c.RemoveXattr(ctx, "/m/late", "user.dropped"),
		c.SetXattr(ctx, "/m/late", dfs.ACLXattr, []byte("user::rw-,user:ann:r--,group::---,mask::r--,other::---"),
			client.XattrAny))
	want := attached(t, c, "/m")

	must(migrate())
	for _, name := range []string{"late", "team", "team/pinned"} {
		stored, err := os.Stat(filepath.Join(target, name))
		if s := stat(t, c, "/m.migration/"+dfs.Path(name)); err != nil || !stored.ModTime().Equal(s.ModTime) {
			t.Errorf("in the new store, %s is %+v, %v; want the time %v", name, stored, err, s.ModTime)
		}
	}

	if got := attached(t, c, "/m"); got != want {
		t.Errorf("after the migration:\n%s\nbefore:\n%s", got, want)
	}

	must(c.SetAttr(ctx, "/m/sealed", client.Attributes{Mode: new(uint32(0o755))})) // For the cleanup.
	must(admin.For(c).ChangeMount(ctx, "/m.migration", false, ""))
	must(c.SetAttr(ctx, "/m.migration/sealed", client.Attributes{Mode: new(uint32(0o755))}))
}
