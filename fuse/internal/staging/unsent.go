package staging

import (
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

const (
	unsentPrefix = "unsent-"
	// maxUnsentFiles bounds the inodes that small unsent files use, and the time to count them.
	maxUnsentFiles = 10_000
)

// UnsentUsage summarizes unsent files. The sizes are those on the disk.
type UnsentUsage struct{ Count, Bytes, LargestBytes int64 }

// CountUnsent returns the usage of this user's unsent files in dirs. Unsent files are the preserved
// copies, and the staging files of daemons that have died. Files that cannot be examined are
// skipped.
func CountUnsent(files vfs.FS, dirs ...string) (u UnsentUsage) {
	for _, dir := range dirs {
		names, _ := files.List(dir)
		for _, name := range names {
			path := filepath.Join(dir, name)
			info, exists := disk.StatScratch(files, path)
			if !exists {
				continue
			}

			staged, _ := filepath.Match(disk.StagingPattern, name)
			if strings.HasPrefix(name, unsentPrefix) || (staged && info.Length > 0 && disk.IsAbandoned(files, path)) {
				u.Count++
				u.Bytes += info.DiskBytes
				u.LargestBytes = max(u.LargestBytes, info.DiskBytes)
			}
		}
	}
	return u
}

// CheckDisk returns NoSpace if the unsent files exceed the free space of the disk that holds dir.
// This limits them to half of the space that would be free without them. The largest does not
// count, so that one file that was too large does not keep all others from being written.
func (u UnsentUsage) CheckDisk(files vfs.FS, dir string) error {
	counted := u.Bytes - u.LargestBytes
	if counted <= 0 {
		return nil
	}

	if usage, err := files.GetDiskUsage(dir); err == nil && uint64(counted) > usage.AvailBytes {
		return dfs.Errorf(dfs.NoSpace, "stage", dir,
			"unsent files use %d bytes, which is more than the disk has free: move or remove them", u.Bytes)
	}
	return nil
}

// unsentFiles caches the result of CountUnsent. It is approximate, because an operator may remove
// the files at any time. So the directory is counted again before a request is refused.
type unsentFiles struct{ count, bytes, largestBytes atomic.Int64 }

// Admit returns NoSpace if the directory has no room for another unsent file. Call it before a file
// gets its first unflushed change.
func (d *Dir) Admit() error {
	if d.checkUnsent() == nil {
		return nil
	}
	d.recountUnsent()
	return d.checkUnsent()
}

func (d *Dir) recountUnsent() {
	u := CountUnsent(d.disk, d.Path)
	d.unsent.count.Store(u.Count)
	d.unsent.bytes.Store(u.Bytes)
	d.unsent.largestBytes.Store(u.LargestBytes)
}

func (d *Dir) addUnsent(path string) {
	if info, exists := disk.StatScratch(d.disk, path); exists {
		d.unsent.count.Add(1)
		d.unsent.bytes.Add(info.DiskBytes)
	}
}

// checkUnsent returns NoSpace if the unsent files have reached one of their bounds.
func (d *Dir) checkUnsent() error {
	count, bytes := d.unsent.count.Load(), d.unsent.bytes.Load()
	if count >= maxUnsentFiles || bytes >= d.Limit {
		return dfs.Errorf(dfs.NoSpace, "stage", d.Path,
			"%d unsent files use %d of %d staging bytes: move or remove them", count, bytes, d.Limit)
	}
	return UnsentUsage{count, bytes, d.unsent.largestBytes.Load()}.CheckDisk(d.disk, d.Path)
}
