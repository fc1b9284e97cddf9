package inodestore

import (
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// markerFS is the disk as Pebble gets it. Pebble names its manifest and its format by markers, which are empty files.
// It creates a manifest, creates the new marker, removes the old one, and only then syncs the directory (v2.1.7,
// atomicfs.Marker.Move). POSIX gives unsynced changes of a directory no order, so a crash could leave a marker without
// its manifest, or no marker at all. A sync before each of the two steps orders them; markers move too rarely for the
// cost to matter.
type markerFS struct{ fileSystem }

// Create implements vfs.FS. What a marker names is durable before the marker can be.
func (f markerFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := f.syncBeforeMarker(name); err != nil {
		return nil, err
	}
	return f.FS.Create(name, category)
}

// Remove implements vfs.FS. A marker's successor is durable before the marker can be gone.
func (f markerFS) Remove(name string) error {
	if err := f.syncBeforeMarker(name); err != nil {
		return err
	}
	return f.FS.Remove(name)
}

// Unwrap implements vfs.FS. The embedded method would skip the file system right below this one.
func (f markerFS) Unwrap() vfs.FS { return f.FS }

func (f markerFS) syncBeforeMarker(name string) error {
	if !strings.HasPrefix(f.PathBase(name), "marker.") {
		return nil
	}
	return f.syncDir(f.PathDir(name))
}
