package inodestore

import (
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// markerFS orders Pebble's marker updates. Pebble records its current manifest and format in the
// names of empty marker files. It creates a manifest, creates the new marker, removes the old one,
// and only then syncs the directory (v2.1.7, atomicfs.Marker.Move). POSIX does not order unsynced
// directory changes, so a crash could leave a marker without its manifest, or no marker at all.
// markerFS syncs the directory before both marker operations, which are too rare for the cost to
// matter.
type markerFS struct{ fileSystem }

// Create implements vfs.FS. Before it creates a Pebble marker file, it syncs the directory, so that
// the manifest that the marker names is durable.
func (f markerFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := f.syncBeforeMarker(name); err != nil {
		return nil, err
	}
	return f.FS.Create(name, category)
}

// Remove implements vfs.FS. Before it removes an old Pebble marker file, it syncs the directory, so
// that the new marker is durable.
func (f markerFS) Remove(name string) error {
	if err := f.syncBeforeMarker(name); err != nil {
		return err
	}
	return f.FS.Remove(name)
}

// Unwrap implements vfs.FS. Without this method, the embedded file system's own Unwrap would be
// used, which would skip one layer of wrapping.
func (f markerFS) Unwrap() vfs.FS { return f.FS }

func (f markerFS) syncBeforeMarker(name string) error {
	if !strings.HasPrefix(f.PathBase(name), "marker.") {
		return nil
	}
	return f.syncDir(f.PathDir(name))
}
