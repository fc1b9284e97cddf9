package harness

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/bench/plot"
)

// CheckSpace returns an error that ends in advice if the file system of dir has less than need
// bytes free.
func CheckSpace(dir string, need int64, advice string) error {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return fmt.Errorf("check the free space in %s: %w", dir, err)
	}
	// Some FUSE file systems report no size at all.
	if free := float64(s.Bavail) * float64(s.Bsize); s.Blocks > 0 && free < float64(need) {
		return fmt.Errorf("this needs %s GB, but the disk of %s has %s GB free: %s",
			plot.Number(float64(need)/1e9), dir, plot.Number(free/1e9), advice)
	}
	return nil
}

// DiskUsage returns the bytes allocated to the files below dir, counting hard links once and
// ignoring files that disappear during the walk. dir must be on one file system.
func DiskUsage(dir string) (total int64) {
	seen := map[uint64]bool{}
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return nil
		}

		info, err := d.Info()
		if err != nil {
			return nil
		}

		if st, ok := info.Sys().(*syscall.Stat_t); ok && !seen[st.Ino] {
			seen[st.Ino] = true
			total += st.Blocks * 512
		}
		return nil
	})
	return total
}
