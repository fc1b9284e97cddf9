package fuse

import (
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/dfs"
)

// testWarm: a file that nobody has changed is looked up, opened and closed again without a question
// to a master, and without a word to the kernel, which keeps its pages. As soon as another client
// has changed it the next opening sees that.
func testWarm(t *testing.T, f *fileSystem) {
	made := f.create(t, "warm", 0)
	f.write(made.Fh, 0, "old")
	f.send(made.Fh)
	f.Release(nil, &fuse.ReleaseIn{Fh: made.Fh})
	// The last change of it.
	for s := (&dfs.FileStatus{}); s.Persist != dfs.Persisted || f.c.Stats().MetadataCacheHits == 0; {
		var err error
		if s, err = f.c.Stat(t.Context(), "/warm"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
	}
	again := func() *fuse.OpenOut {
		out, status := f.openNode(f.find(t, "warm"))
		if status != fuse.OK {
			t.Fatal(status)
		}
		got, _ := f.read(out.Fh)
		if status := f.attributes(fuse.Caller{}, made.NodeId, &fuse.AttrOut{}); status != fuse.OK || got != "old" {
			t.Errorf("it holds %q, %v", got, status)
		}
		f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
		return out
	}
	noted := f.c.Stats().AccessesNoted // of other files, perhaps
	again()
	asked := f.c.Stats().MetadataCacheMisses
	for range 10 {
		if out := again(); out.OpenFlags != fuse.FOPEN_KEEP_CACHE|fuse.FOPEN_NOFLUSH {
			t.Errorf("it is opened with flags %x", out.OpenFlags)
		}
	}
	if more := f.c.Stats().MetadataCacheMisses - asked; more != 0 {
		t.Errorf("ten openings cost %d questions", more)
	}
	if more := f.c.Stats().AccessesNoted - noted; more != 1 {
		t.Errorf("the cluster is told %d times that the file is in use, want once", more)
	}
	other := f.c.As(f.c.Identity())
	if err := other.WriteFile(t.Context(), "/warm", []byte("newer")); err != nil {
		t.Fatal(err)
	}
	out, status := f.openNode(made.NodeId)
	if got, _ := f.read(out.Fh); status != fuse.OK || got != "newer" || out.OpenFlags&fuse.FOPEN_KEEP_CACHE != 0 {
		t.Errorf("after a change it holds %q, opened with flags %x: %v", got, out.OpenFlags, status)
	}
	f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
	for _, flags := range []uint32{syscall.O_RDWR, syscall.O_WRONLY, syscall.O_RDONLY | syscall.O_TRUNC} {
		out := &fuse.OpenOut{}
		f.Open(nil, &fuse.OpenIn{InHeader: fuse.InHeader{NodeId: made.NodeId}, Flags: flags}, out)
		if out.OpenFlags&fuse.FOPEN_NOFLUSH != 0 {
			t.Errorf("who opens with flags %x may have written something, and close does not send it", flags)
		}
		f.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
	}
}
