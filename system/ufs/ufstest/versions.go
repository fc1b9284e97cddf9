package ufstest

import (
	"context"
	"io"
	"math"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// testVersions checks that versions survive every way in which Forebay replaces or removes objects.
func testVersions(t TB, f *fixture) {
	var objects []ufs.ObjectVersion
	for _, path := range []string{"overwritten", "removed", "batch/0", "batch/a +%&é", "source", "target", "dir/f0"} {
		e := f.put(path, path)
		objects = append(objects, ufs.ObjectVersion{Path: path, Fingerprint: e.Fingerprint, Size: e.Size})
	}

	keeps, err := ufs.KeepsVersions(f.ctx, f.s)
	if dfs.IsKind(err, dfs.PermissionDenied) || (err == nil && !keeps) {
		f.notApplicable = "the store keeps no object versions that these credentials can use"
		return
	}
	f.ok("check versioning", err)

	found, err := ufs.FindVersions(f.ctx, f.s, objects)
	f.ok("find versions", err)

	f.put("overwritten", "OVERWRITTEN")
	f.ok("remove", f.s.Remove(f.ctx, "removed"))
	f.ok("remove files", ufs.RemoveFiles(f.ctx, f.s, ufs.RemovalsOf(objects[2].Path, objects[3].Path)))
	f.ok("rename", f.s.Rename(f.ctx, "source", "target", ufs.RenameOptions{}))
	f.ok("rename a directory", f.s.Rename(f.ctx, "dir", "moved", ufs.RenameOptions{}))

	for i, o := range objects {
		o.ID = found[i].ID
		CheckVersion(f.ctx, t, f.s, o, o.Path)
	}
}

// CheckVersion checks that the version v can be found and read, and has the given content.
func CheckVersion(ctx context.Context, t TB, s ufs.Store, v ufs.ObjectVersion, content string) {
	t.Helper()
	queries := []ufs.ObjectVersion{v, v, v, v, v}
	queries[1].ID = ""
	queries[2].ID += "1"
	queries[3].Size++
	queries[4].Path += "-missing"

	found, err := ufs.FindVersions(ctx, s, queries)
	if err != nil || found[0].ID != v.ID || found[1].ID != v.ID || found[2].ID+found[3].ID+found[4].ID != "" {
		t.Fatalf("find %+v: %+v, %v", v, found, err)
	}

	if _, err := ufs.VersionStorage(ctx, s, v.Path, v.ID); err != nil {
		t.Errorf("look up %+v: %v", v, err)
	}

	for _, c := range []struct{ offset, length int64 }{{0, math.MaxInt64}, {1, 2}, {0, 0}, {v.Size, 1}} {
		r, err := ufs.OpenVersion(ctx, s, v.Path, v.ID, c.offset, c.length)
		if err != nil {
			t.Fatalf("open %+v at %+v: %v", v, c, err)
		}

		got, err := io.ReadAll(r)
		from := min(c.offset, v.Size)
		want := content[from : from+min(c.length, v.Size-from)]
		if err != nil || string(got) != want || ufs.FingerprintOf(r) != v.Fingerprint {
			t.Errorf("read %+v at %+v: %q with fingerprint %q, %v", v, c, got, ufs.FingerprintOf(r), err)
		}
		_ = r.Close()
	}

	for _, id := range []string{"", "0", v.ID + "&x=y"} {
		if _, err := ufs.OpenVersion(ctx, s, v.Path, id, 0, 1); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("open %q at the invalid version %q: %v", v.Path, id, err)
		}
	}
}
