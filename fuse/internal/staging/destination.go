package staging

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

const (
	// destinationPrefix replaces unsentPrefix in the name of the file that has a Destination, as
	// JSON.
	destinationPrefix   = "destination-"
	maxDestinationBytes = 64 << 10
)

// Destination says where an unsent file belongs, so that a mount can upload it later.
type Destination struct {
	Cluster dfs.Cluster
	Path    dfs.Path
	// Base is the only version that the file may replace. If it is zero, Path must not exist.
	Base dfs.FileVersion
	// Parent, if not 0, is the only directory in which the file may be created.
	Parent  dfs.InodeID
	Length  int64 // bytes
	Mode    uint32
	Group   string
	ModTime time.Time
}

// Unsent is an unsent file that has a Destination.
type Unsent struct {
	Destination
	File string // its path in the staging directory
}

func destinationOf(unsent string) string {
	dir, name := filepath.Split(unsent)
	return filepath.Join(dir, destinationPrefix+strings.TrimPrefix(name, unsentPrefix))
}

// SetDestination records where the unsent file at path belongs.
func (d *Dir) SetDestination(path string, to Destination) error {
	encoded, err := json.Marshal(to)
	if err != nil {
		return err
	}

	f, err := disk.CreateScratch(d.disk, destinationOf(path))
	if err != nil {
		return err
	}
	_, err = f.WriteAt(encoded, 0)
	return errors.Join(err, f.Sync(), f.Close(), disk.SyncDir(d.disk, d.Path))
}

// Unsent returns the unsent files that belong in a cluster, in the order of their last changes. It
// skips those that an operator has moved or resized.
func (d *Dir) Unsent(cluster dfs.Cluster) (files []Unsent) {
	names, _ := d.disk.List(d.Path)
	slices.Sort(names)

	for _, name := range names {
		rest, ok := strings.CutPrefix(name, destinationPrefix)
		if !ok {
			continue
		}

		u := Unsent{File: filepath.Join(d.Path, unsentPrefix+rest)}
		info, exists := disk.StatScratch(d.disk, u.File)
		if !exists {
			d.DropDestination(u)
			continue
		}

		err := readJSON(d.disk, destinationOf(u.File), &u.Destination)
		if err == nil && u.Cluster == cluster && u.Length == info.Length {
			files = append(files, u)
		}
	}

	slices.SortStableFunc(files, func(a, b Unsent) int { return a.ModTime.Compare(b.ModTime) })
	return files
}

// OpenUnsent opens the content of u. It returns os.ErrNotExist if u has lost its destination.
func (d *Dir) OpenUnsent(u Unsent) (disk.ScratchFile, error) {
	if _, exists := disk.StatScratch(d.disk, destinationOf(u.File)); !exists {
		return nil, os.ErrNotExist
	}
	return disk.OpenScratch(d.disk, u.File)
}

// DropDestination leaves u to an operator.
func (d *Dir) DropDestination(u Unsent) { _ = d.disk.Remove(destinationOf(u.File)) }

// RemoveUnsent removes u after its upload.
func (d *Dir) RemoveUnsent(u Unsent) {
	_ = d.disk.Remove(u.File)
	d.DropDestination(u)
	d.recountUnsent()
}
