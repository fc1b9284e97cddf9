package staging

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/forebay/forebay/system/dfs"
)

const (
	unsentPrefix = "unsent-"
	// maxUnsentFiles bounds the inodes that small unsent files use, and the time to count them.
	maxUnsentFiles = 10_000
)

// CountUnsent returns the number of this user's unsent files in dir, and the disk space that they
// use. Unsent files are the preserved copies, and the staging files of daemons that have died.
// Files that cannot be examined are skipped.
func CountUnsent(dir string) (files, bytes int64) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		info, err := e.Info()
		if err != nil || !info.Mode().IsRegular() || int(info.Sys().(*syscall.Stat_t).Uid) != os.Geteuid() {
			continue
		}
		staged, _ := filepath.Match(filePattern, e.Name())
		if strings.HasPrefix(e.Name(), unsentPrefix) ||
			(staged && info.Size() > 0 && isAbandoned(filepath.Join(dir, e.Name()))) {
			files, bytes = files+1, bytes+diskBytes(info)
		}
	}
	return files, bytes
}

// CheckDisk returns NoSpace if unsentBytes exceed the free space of the disk that holds dir. This
// limits unsent files to half of the space that would be free without them.
func CheckDisk(dir string, unsentBytes int64) error {
	var s syscall.Statfs_t
	if unsentBytes > 0 && syscall.Statfs(dir, &s) == nil && uint64(unsentBytes) > s.Bavail*uint64(s.Bsize) {
		return dfs.Errorf(dfs.NoSpace, "stage", dir,
			"unsent files use %d bytes, which is more than the disk has free: move or remove them", unsentBytes)
	}
	return nil
}

func diskBytes(info os.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Blocks * 512 }

// markInUse makes isAbandoned report false until the file is closed. On a file system without
// locks, isAbandoned always reports false.
func markInUse(file *os.File) { _ = syscall.Flock(int(file.Fd()), syscall.LOCK_SH) }

// isAbandoned reports whether no daemon has the staging file at path open.
func isAbandoned(path string) bool {
	file, err := os.OpenFile(path, os.O_RDWR|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return false
	}
	defer file.Close()
	return syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil
}

// unsentFiles caches the result of CountUnsent. An operator may remove the files at any time, so
// the directory must be counted again before a request is refused because of them.
type unsentFiles struct {
	mu           sync.Mutex // held to change the counts
	files, bytes atomic.Int64
}

func (u *unsentFiles) recount(dir string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	files, bytes := CountUnsent(dir)
	u.files.Store(files)
	u.bytes.Store(bytes)
}

// add counts a new unsent file. A concurrent recount may count it too, until the next recount.
func (u *unsentFiles) add(path string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if info, err := os.Lstat(path); err == nil {
		u.files.Add(1)
		u.bytes.Add(diskBytes(info))
	}
}

// check returns NoSpace if the files have reached one of their bounds.
func (u *unsentFiles) check(dir string, limitBytes int64) error {
	files, bytes := u.files.Load(), u.bytes.Load()
	if files >= maxUnsentFiles || bytes >= limitBytes {
		return dfs.Errorf(dfs.NoSpace, "stage", dir,
			"%d unsent files use %d of %d staging bytes: move or remove them", files, bytes, limitBytes)
	}
	return CheckDisk(dir, bytes)
}
