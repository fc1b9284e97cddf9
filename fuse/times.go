package fuse

import (
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/dfs"
)

// times are what POSIX wants to know of a node and the cluster does not keep, which has one time for each file, that of its content.
// A mount remembers them while the kernel knows the node. Other mounts, and this one after that, tell the content's time instead: what
// compares times to find changes then looks once more than it had to, or misses that a directory has other entries.
type times struct {
	access  time.Time // as programs have set it; reading does not change it
	change  time.Time // of anything but the content
	entries time.Time // of a directory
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

func entriesChanged(of *times, now time.Time) { of.change, of.entries = now, now }

// timesOf are n's times for the kernel, next to those that s has.
//
// The time of change is never before that of the content: backups compare it to find what was written.
func (t *tree) timesOf(n *node, s *dfs.FileStatus, out *fuse.Attr) {
	t.mu.Lock()
	defer t.mu.Unlock()
	access, change, content := s.ModTime, s.ModTime, s.ModTime
	if known := n.times; known != nil {
		if !known.access.IsZero() {
			access = known.access
		}
		content = later(content, known.entries)
		change = later(content, known.change)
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
//
// A directory's time that a program sets replaces the one that follows from its entries, until the next entry changes.
// That is how archives are unpacked: the times of directories come last.
func (t *tree) setTimes(n *node, input *fuse.SetAttrIn) {
	t.touch(n, func(of *times, now time.Time) {
		of.change = now
		if at, ok := input.GetATime(); ok {
			of.access = at
		}
		if _, ok := input.GetMTime(); ok {
			of.entries = time.Time{}
		}
	})
}
