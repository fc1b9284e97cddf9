package control

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
)

func tableOf(t *testing.T, text string) *Table {
	t.Helper()
	entries, err := mountinfo.GetMountsFromReader(strings.NewReader(text), nil)
	if err != nil {
		t.Fatal(err)
	}
	return newTable(entries)
}

// TestContaining checks that a path belongs to the mount that the kernel would use for it.
func TestContaining(t *testing.T) {
	table := tableOf(t, `1 0 8:1 / / rw - ext4 disk rw
2 1 0:2 / /a rw - fuse.forebay a rw,user_id=7
3 2 0:3 / /a/tmp rw - tmpfs tmp rw
4 5 0:4 / /stack rw - fuse.forebay top rw,user_id=7
5 1 0:5 / /stack rw - fuse.forebay beneath rw,user_id=7
6 1 0:6 / /covered/m rw - fuse.forebay covered rw,user_id=7
7 1 0:7 / /covered rw - tmpfs tmp rw
8 1 0:2 /sub /bound rw - fuse.forebay bound rw,user_id=7`)

	for path, want := range map[string]string{
		"/": "", "/a": "a", "/a/f": "a", "/ab": "", "/a/tmp/f": "", "/stack/f": "top", "/covered/m/f": "",
	} {
		got := ""
		if m := table.Containing(path); m != nil {
			got = m.Source
		}
		if got != want {
			t.Errorf("%s is under %q, want %q", path, got, want)
		}
	}

	if len(table.Mounts) != 3 {
		t.Errorf("%d mounts are visible, want a, top and bound", len(table.Mounts))
	}

	got := table.Containing("/bound").NamespacePath(Description{Root: "/set"}, "/bound/\xff")
	if want := "/set/sub/\uefff"; got != want {
		t.Errorf("a file in a bind mount is %q, want %q", got, want)
	}
}

// TestResolve checks that ".." applies after the symbolic links before it, and that loops end.
func TestResolve(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for name, target := range map[string]string{"link": "mnt/a/b", "chain": dir + "/link", "loop": "loop"} {
		if err := os.Symlink(target, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}

	table := tableOf(t, "2 1 0:2 / "+dir+"/mnt rw - fuse.forebay a rw")
	r := Resolver{Table: table, Enter: func(*Mount) error { return nil }}
	follow := func(*Mount, string) bool { return true }
	for path, want := range map[string]Resolved{
		"/chain":     {Path: dir + "/mnt/a/b", Mount: table.Mounts[0], Entrance: dir + "/chain", Link: true},
		"/link/../c": {Path: dir + "/mnt/a/c", Mount: table.Mounts[0], Entrance: dir + "/link"},
		"/mnt/../c":  {Path: dir + "/c", Entrance: dir + "/mnt"},
		"/other":     {Path: dir + "/other"},
	} {
		if got, err := r.Resolve(dir+path, follow); got != want || err != nil {
			t.Errorf("%s resolves to %+v, want %+v: %v", path, got, want, err)
		}
	}

	if _, err := r.Resolve(dir+"/loop", follow); err == nil {
		t.Error("a loop resolves")
	}
}

// TestContainingDeepPath checks that the work does not grow with the depth of a path.
func TestContainingDeepPath(t *testing.T) {
	table := tableOf(t, "1 1 8:1 / / rw - ext4 /dev/sda rw\n2 1 0:50 / /data rw - fuse.forebay s3://data rw\n")
	path := "/data" + strings.Repeat("/n", 4096)
	var found *Mount
	if n := testing.AllocsPerRun(1, func() { found = table.Containing(path) }); found == nil || n > 20 {
		t.Errorf("found %v with %v allocations", found, n)
	}
}
