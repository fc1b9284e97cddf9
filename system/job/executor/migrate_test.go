package executor_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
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
// if that changes after the file was copied, and that it refuses at once what it cannot keep.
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

	jobs, want := 0, ""
	m := admin.Migration{Path: "/m", URI: "file://" + t.TempDir(), Warnf: t.Logf}
	m.WaitForJob = func(ctx context.Context, id uint64) error {
		for {
			j, err := admin.For(c).Job(ctx, id)
			must(err)
			if j.State == proto.JobState_JOB_DONE {
				break
			} else if j.Finished != 0 {
				return fmt.Errorf("%s: %q", j.Reason, j.Problems)
			}
			must(host.NewReal().Sleep(ctx, 10*time.Millisecond))
		}

		jobs++
		if jobs == 1 {
			must(c.RemoveXattr(ctx, "/m/late", "user.dropped"),
				c.SetXattr(ctx, "/m/late", dfs.ACLXattr,
					[]byte("user::rw-,user:ann:r--,group::---,mask::r--,other::---"),
					client.XattrAny))
			want = attached(t, c, "/m")
		}
		return nil
	}

	must(fuseclient.For(c).Special(ctx, "/m/fifo", "fifo"))
	if err := m.Run(ctx, host.NewReal(), c); !dfs.IsKind(err, dfs.UnsupportedFeature) || jobs > 0 {
		t.Fatalf("with a FIFO: %v after %d jobs", err, jobs)
	}

	must(c.Remove(ctx, "/m/fifo", client.RemoveOptions{}))
	mount(t, c, "/m/inner")
	if err := m.Run(ctx, host.NewReal(), c); !dfs.IsKind(err, dfs.NotEmpty) || jobs > 0 {
		t.Fatalf("with another mount: %v after %d jobs", err, jobs)
	}

	must(admin.For(c).Unmount(ctx, "/m/inner"))
	must(m.Run(ctx, host.NewReal(), c))
	if got := attached(t, c, "/m"); got != want {
		t.Errorf("after the migration:\n%s\nbefore:\n%s", got, want)
	}
	must(c.SetAttr(ctx, "/m/sealed", client.Attributes{Mode: new(uint32(0o755))})) // For the cleanup.
	must(admin.For(c).ChangeMount(ctx, "/m.migration", false, ""))
	must(c.SetAttr(ctx, "/m.migration/sealed", client.Attributes{Mode: new(uint32(0o755))}))
}
