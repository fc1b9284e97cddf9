package fuse

import (
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/dfs"
)

// TestTimes: a node shows the cluster's one time until this mount knows better, and the newer of two where both change it.
func TestTimes(t *testing.T) {
	tree := newTree("/")
	n, content := &node{}, time.Unix(1_000, 0)
	shown := func() (a fuse.Attr) {
		tree.timesOf(n, &dfs.FileStatus{ModTime: content}, &a)
		return a
	}
	if a := shown(); a.Atime != 1000 || a.Mtime != 1000 || a.Ctime != 1000 {
		t.Errorf("at first: %+v", a)
	}
	tree.touch(n, changed)
	if a := shown(); a.Atime != 1000 || a.Mtime != 1000 || a.Ctime <= 1000 {
		t.Errorf("changed: %+v", a)
	}
	tree.setTimes(n, &fuse.SetAttrIn{SetAttrInCommon: fuse.SetAttrInCommon{Valid: fuse.FATTR_ATIME | fuse.FATTR_MTIME, Atime: 7, Mtime: 1000}})
	if a := shown(); a.Atime != 7 || a.Mtime != 1000 || a.Ctime <= 1000 {
		t.Errorf("set: %+v", a)
	}
	content = time.Now().Add(time.Hour) // another mount, whose clock is ahead
	if a := shown(); a.Mtime != uint64(content.Unix()) || a.Ctime != a.Mtime {
		t.Errorf("written elsewhere: %+v", a)
	}
	tree.touch(nil, changed) // a node that the kernel forgot meanwhile
}
