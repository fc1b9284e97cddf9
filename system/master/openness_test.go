package master

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestUnmountKeepsRestrictions checks that an unmount is refused if the next mount would open an
// entry.
func TestUnmountKeepsRestrictions(t *testing.T) {
	const withoutBob = "user::rw-,user:bob:---,group::r--,mask::r--,other::r--"
	for name, c := range map[string]struct {
		change  *proto.Operation
		refused bool
	}{
		"private file":        {opMode("/m/d/f", 0o600, false), true},
		"private directory":   {opMode("/m/d", 0o750, false), true},
		"private mount point": {opMode("/m", 0o700, false), true},
		"excluded user":       {opACL("/m/d/f", dfs.ACLXattr, withoutBob), true},
		"open file":           {opMode("/m/d/f", 0o666, false), false},
		"read-only file":      {opMode("/m/d/f", 0o444, false), false},
		"another owner":       {opSet("/m/d/f", &proto.SetAttribute{Owner: new("ann")}), false},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			r := newMountedRig(t)
			r.mustStore("d/f", "content")
			r.must(opStatNow("/m/d/f"))
			r.must(c.change)

			op := opUnmount("/m")
			op.GetUnmount().Discard = true
			if _, err := r.do(op); dfs.IsKind(err, dfs.Conflict) != c.refused {
				t.Fatalf("got %v, want a refusal: %v", err, c.refused)
			}

			if c.refused {
				op = opUnmount("/m")
				op.GetUnmount().DiscardSettings = true
				r.must(op)
			}
		})
	}
}

// TestUmask checks the modes of new entries and their parents, with and without a default ACL.
func TestUmask(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMkdir("/team"))
		r.must(opACL("/team", dfs.DefaultACLXattr, "user::rwx,group::r-x,other::---"))

		for _, p := range []string{"/a/masked", "/b/exact", "/team/c/inherits"} {
			r.must(&proto.Operation{Kind: &proto.Operation_MakeDirectory{MakeDirectory: &proto.MakeDirectory{
				Path: p, Mode: 0o755, Recursive: true, Umask: 0o077, ExactMode: p == "/b/exact",
			}}})
		}

		create := opCreate("/d/file", dfs.WriteMustCache)
		file := create.GetCreateFile()
		file.Mode, file.Umask, file.Recursive, file.Empty = 0o644, 0o027, true, true
		r.must(create)

		for p, want := range map[string]uint32{
			"/a": 0o700, "/a/masked": 0o700, "/b": 0o700, "/b/exact": 0o755, "/team/c": 0o750,
			"/team/c/inherits": 0o750, "/d": 0o750, "/d/file": 0o640,
		} {
			if got := r.must(opStat(p)).Status.Mode; got != want {
				r.t.Errorf("%s has the mode %o, want %o", p, got, want)
			}
		}
	})
}

// TestTotalsCountOnlyWhatIsVisible checks a user's totals, in one part and in parts of one entry.
func TestTotalsCountOnlyWhatIsVisible(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		for _, dir := range []string{"/t", "/t/a", "/t/a/leaf", "/t/a/private", "/t/a/private/d", "/t/z"} {
			r.must(opMkdir(dir))
			create := opCreate(dir+"/f", dfs.WriteMustCache)
			create.GetCreateFile().Empty = true
			r.must(create)
		}
		r.must(opMode("/t/a/private", 0o711, false))

		check := func(user string, shallow bool, want [3]int64) {
			t.Helper()
			r.user = user
			var got [3]int64
			for get := (&proto.GetUsage{Path: "/t", Shallow: shallow}); ; {
				u := r.must(&proto.Operation{Kind: &proto.Operation_GetUsage{GetUsage: get}}).Usage[0]
				got = [3]int64{got[0] + u.Files, got[1] + u.Directories, got[2] + u.Hidden}
				get.After = u.Next
				if u.Next == "" {
					break
				}
			}

			if got != want {
				t.Errorf("%s sees the files, directories and hidden directories %v, want %v", user, got, want)
			}
		}

		check("eve", false, [3]int64{4, 4, 1})
		check("eve", true, [3]int64{4, 4, 1})
		check("root", false, [3]int64{6, 5, 0})

		quota := &proto.SetQuota{Path: "/t/a", Inodes: new(int64(100))}
		r.must(&proto.Operation{Kind: &proto.Operation_SetQuota{SetQuota: quota}})
		check("eve", true, [3]int64{6, 5, 0})
	})
}
