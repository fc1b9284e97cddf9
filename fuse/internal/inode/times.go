package inode

import (
	"cmp"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// localTimes are timestamps that the cluster does not store. They last until the kernel forgets the
// node, and other mounts never see them.
type localTimes struct {
	access time.Time // as set by utimensat(2); reads do not update it
	change time.Time
}

// Touch sets n's ctime to now, and its atime if atime is not nil. n may be nil.
func (t *Table) Touch(n *Node, atime *time.Time) {
	if n == nil {
		return
	}

	t.mu.Lock()
	defer t.unlock()

	rare := n.EditRare()
	if rare.times == nil {
		rare.times = new(localTimes)
	}

	rare.times.change = t.host.Now()
	if atime != nil {
		rare.times.access = dfs.ClampTime(*atime)
	}
	t.markLocked(n)
}

// Times returns the atime and ctime to report for n, given its status in the cluster. A file's
// ctime is never before its mtime, because backup tools rely on ctime to detect writes.
func (t *Table) Times(n *Node, s *dfs.FileStatus) (atime, ctime time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()

	atime, ctime = s.ModTime, later(s.ModTime, s.ChangeTime)
	if local := n.Rare().times; local != nil {
		if !local.access.IsZero() {
			atime = local.access
		}
		ctime = later(ctime, local.change)
	}

	if s.IsDir() { // Ignore local times for a directory, so that all mounts report the same ctime.
		ctime = cmp.Or(s.ChangeTime, s.ModTime)
	}
	return atime, ctime
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
