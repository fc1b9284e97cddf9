package inodestore_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/forebay/forebay/system/master/inodestore/inodestoretest"
	"github.com/forebay/forebay/system/testenv"
)

// TestCrashWhileMarkerMoves checks that the store survives a crash at each write of a restart,
// during which Pebble replaces the marker file that names its manifest. Of the unsynced changes,
// the simulated crash keeps either only the creations of marker files or only their removals.
// TestCrashAtAnyWrite covers the first case only by chance, and never the second.
func TestCrashWhileMarkerMoves(t *testing.T) {
	for name, keep := range map[string]func(disk vfs.FS, synced, live []string) error{
		"made": keepMadeMarkers, "removed": keepRemovedMarkers,
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			fs := vfs.NewCrashableMem()
			f := &fault{}

			life := func(disk vfs.FS, index uint64) {
				s, err := openPebble(inodestoretest.NewDisk(disk))
				if err != nil {
					t.Fatal(err)
				}

				if at := s.AppliedIndex(); index > 1 && (at == 0 || !has(t, s, "f1")) {
					t.Errorf("the store is at %d and has lost the flushed entry", at)
				}

				putFile(t, s, index, fmt.Sprint("f", index))
				if err := s.Close(); err != nil {
					t.Fatal(err)
				}
			}

			life(fs, 1)
			before := markers(t, fs)
			var crashes []vfs.FS
			f.set(nil, func(op errorfs.Op) bool { // called with f.mu held
				if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
					disk := fs.CrashClone(vfs.CrashCloneCfg{})
					if err := keep(disk, markers(t, disk), markers(t, fs)); err != nil {
						t.Error(err)
					}
					crashes = append(crashes, disk)
				}
				return false
			})

			life(errorfs.Wrap(fs, f), 2)
			if slices.Equal(before, markers(t, fs)) {
				t.Fatalf("no marker moved: %v", before)
			}

			for _, disk := range crashes {
				life(disk, 3)
			}
		})
	}
}

// markers returns the paths of Pebble's marker files in the database that openPebble creates.
func markers(t *testing.T, fs vfs.FS) (paths []string) {
	names, err := fs.List("/s/000001")
	if err != nil {
		t.Error(err)
	}

	for _, name := range names {
		if strings.HasPrefix(name, "marker.") {
			paths = append(paths, "/s/000001/"+name)
		}
	}

	slices.Sort(paths)
	return paths
}

func keepMadeMarkers(disk vfs.FS, _, live []string) error {
	for _, path := range live {
		file, err := disk.Create(path, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		if err := file.Close(); err != nil {
			return err
		}
	}
	return nil
}

func keepRemovedMarkers(disk vfs.FS, synced, live []string) (err error) {
	for _, path := range synced {
		if !slices.Contains(live, path) {
			err = errors.Join(err, disk.Remove(path))
		}
	}
	return err
}
