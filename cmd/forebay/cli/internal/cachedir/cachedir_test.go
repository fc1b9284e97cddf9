package cachedir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// claim claims a directory at the given time, without waiting for other holders.
func claim(t *testing.T, root, store, point string, now time.Time) *Dir {
	t.Helper()
	d, err := tryClaim(Request{Root: root, Store: store, MountPoint: point}, now, false)
	if err != nil || d == nil {
		t.Fatalf("claim %s: %v, %v", store, d, err)
	}
	t.Cleanup(d.Release)

	if err := os.MkdirAll(d.StateDir(), 0o700); err != nil {
		t.Fatal(err)
	}
	return d
}

// diskTime returns the time that a new file gets. The age of a cache counts from such a time.
func diskTime(t *testing.T) time.Time {
	t.Helper()
	info, err := os.Stat(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return info.ModTime()
}

// end releases d as an unmount does.
func end(t *testing.T, d *Dir, persisted bool) {
	t.Helper()
	d.Record.Persisted = persisted
	if err := d.Save(); err != nil {
		t.Fatal(err)
	}
	d.Release()
}

// TestClaimFindsPendingFiles checks that a directory with pending files is chosen before the one
// that the mount point had, and that a resumed FUSE mount accepts only its own.
func TestClaimFindsPendingFiles(t *testing.T) {
	root := t.TempDir()
	now := diskTime(t)
	first, second := claim(t, root, "s3://b", "/a", now), claim(t, root, "s3://b", "/b", now)
	if first.Path == second.Path {
		t.Fatal("two FUSE mounts share a directory")
	}
	end(t, first, true)
	end(t, second, false)

	_, err := tryClaim(Request{Root: root, Store: "s3://b", MountPoint: "/a", Resuming: true}, now, false)
	if !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("resuming a FUSE mount that has ended: %v", err)
	}
	if d := claim(t, root, "s3://b", "/a", now); d.Path != second.Path {
		t.Errorf("got %s, want %s", d.Path, second.Path)
	}
}

// TestDeletedCacheIsNotShared deletes the cache of a running FUSE mount. No other may get its path.
func TestDeletedCacheIsNotShared(t *testing.T) {
	root := t.TempDir()
	running := claim(t, root, "s3://b", "/a", diskTime(t))
	if err := os.RemoveAll(running.Path); err != nil {
		t.Fatal(err)
	}

	if d := claim(t, root, "s3://b", "/b", diskTime(t)); d.Path == running.Path {
		t.Error("two FUSE mounts share a directory")
	}
}

// TestRecordHasOneWriter checks that two FUSE mounts never write the same record, which says with
// whose credentials the cache was filled.
func TestRecordHasOneWriter(t *testing.T) {
	root := t.TempDir()
	running := claim(t, root, "s3://b", "/a", diskTime(t))
	if err := os.Remove(filepath.Join(running.Path, lockFile)); err != nil {
		t.Fatal(err)
	}
	if d := claim(t, root, "s3://b", "/b", diskTime(t)); d.Path == running.Path {
		t.Error("without its lock file, a directory is shared")
	}

	if err := errors.Join(os.RemoveAll(running.Path), os.Mkdir(running.Path, 0o700)); err != nil {
		t.Fatal(err)
	}
	if running.Save() == nil {
		t.Error("the record was saved in another directory")
	}
}

// TestOtherDirectoriesAreKept checks directories that only look like caches.
func TestOtherDirectoriesAreKept(t *testing.T) {
	for _, name := range []string{"checkpoint", lockFile, recordFile} {
		root := t.TempDir()
		file := filepath.Join(root, "run-0123456789abcdef-1", name)
		if err := os.Mkdir(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte("{}"), 0o600); err != nil {
			t.Fatal(err)
		}

		claim(t, root, "s3://b", "/a", diskTime(t).Add(2*maxIdle))
		if _, err := os.Stat(file); err != nil {
			t.Error(err)
		}
	}
}

// TestIdleCachesAreRemoved checks that an idle cache is removed only if no data is lost with it.
func TestIdleCachesAreRemoved(t *testing.T) {
	root := t.TempDir()
	now := diskTime(t)
	dirs := map[string]*Dir{}
	for _, name := range []string{"idle", "running", "pending", "unsent"} {
		dirs[name] = claim(t, root, "s3://"+name, "/"+name, now)
	}

	staging := dirs["unsent"].StagingDir()
	if err := os.Mkdir(staging, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(staging, "unsent-1-file"), []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, d := range dirs {
		d.Record.Unrestricted = true
	}
	end(t, dirs["idle"], true)
	end(t, dirs["pending"], false)
	end(t, dirs["unsent"], true)

	for _, idle := range []time.Duration{maxIdle - time.Hour, maxIdle + time.Hour} {
		claim(t, root, "s3://new", "/new", now.Add(idle)).Release()
		for name, d := range dirs {
			_, err := os.Stat(d.Path)
			if want := name == "idle" && idle > maxIdle; (err != nil) != want {
				t.Errorf("after %v, the %s cache: %v", idle, name, err)
			}
		}
	}
}

// TestIdleCacheKeepsRestrictions checks that a cache with private files loses only its data.
func TestIdleCacheKeepsRestrictions(t *testing.T) {
	root := t.TempDir()
	now := diskTime(t)
	d := claim(t, root, "s3://idle", "/idle", now)
	for _, name := range []string{workerDir, stateDir + "/metadata"} {
		if err := os.Mkdir(filepath.Join(d.Path, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	end(t, d, true)

	claim(t, root, "s3://new", "/new", now.Add(2*maxIdle)).Release()
	if d.mayHave(workerDir) || !d.mayHave(stateDir+"/metadata") || !d.mayHave(recordFile) {
		t.Error("the cache has kept its data, or lost its metadata")
	}
}

// TestResizeLeavesRoomForOthers checks that caches in use together fit their disk.
func TestResizeLeavesRoomForOthers(t *testing.T) {
	root := t.TempDir()
	var capacities []int64
	for _, store := range []string{"s3://a", "s3://b"} {
		d := claim(t, root, store, "/"+store, diskTime(t))
		if err := d.Resize(0); err != nil {
			t.Fatal(err)
		}
		if err := d.Save(); err != nil {
			t.Fatal(err)
		}
		capacities = append(capacities, d.Record.CapacityBytes)
	}

	// The second gets about half as much. Other programs change the free space meanwhile.
	if capacities[1] > capacities[0]/10*9 {
		t.Errorf("the capacities are %v", capacities)
	}
}
