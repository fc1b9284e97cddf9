package fuse

import (
	"cmp"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/dfs"
)

// times are the times that the cluster does not keep. A mount remembers them while the kernel knows
// the node; other mounts, and this one after that, show the cluster's times instead.
type times struct {
	access time.Time // as programs have set it; reading does not change it
	change time.Time // of a file's names and attributes
}

// touch notes a change of n's times, if it is a node; now is when.
func (t *tree) touch(n *node, note func(of *times, now time.Time)) {
	if n == nil {
		return
	}
	t.mu.Lock()
	defer t.unlock()
	if n.times == nil {
		n.times = new(times)
	}
	note(n.times, time.Now())
	t.noteLocked(n)
}

func changed(of *times, now time.Time) { of.change = now }

// timesOf are n's times for the kernel, next to those that s has.
//
// The time of change is never before that of the content: backups compare it to find what was written.
func (t *tree) timesOf(n *node, s *dfs.FileStatus, out *fuse.Attr) {
	t.mu.Lock()
	defer t.mu.Unlock()
	access, change, content := s.ModTime, later(s.ModTime, s.ChangeTime), s.ModTime
	if known := n.times; known != nil {
		if !known.access.IsZero() {
			access = known.access
		}
		change = later(change, known.change)
	}
	if s.IsDir() { // the same on every mount
		change = cmp.Or(s.ChangeTime, s.ModTime)
	}
	out.SetTimes(&access, &content, &change)
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// setTimes notes the times that a program sets with utimensat(2) or another call, beside what the cluster is told.
func (t *tree) setTimes(n *node, input *fuse.SetAttrIn) {
	t.touch(n, func(of *times, now time.Time) {
		of.change = now
		if at, ok := input.GetATime(); ok {
			of.access = dfs.ClampTime(at)
		}
	})
}
