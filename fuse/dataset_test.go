package fuse

import (
	"strings"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/dataset"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/testenv"
)

// datasetFS is a dataset file system whose request handlers the test calls directly.
type datasetFS struct{ *dataset.FS }

func unmountedDataset(t *testing.T, c *client.Client) datasetFS {
	return datasetFS{assemble(t, c, Options{Profile: Dataset}).fs.(*dataset.FS)}
}

// lookup looks up a name in the root directory, and returns its node ID and length.
func (f datasetFS) lookup(t *testing.T, name string) (node, length uint64) {
	t.Helper()
	out := &fuse.EntryOut{}
	if status := f.Lookup(nil, &fuse.InHeader{NodeId: rootNode}, name, out); status != fuse.OK {
		t.Fatalf("look %s up: %v", name, status)
	}
	return out.NodeId, out.Attr.Size
}

// readNode reads without a handle, as the kernel does in the dataset profile.
func (f datasetFS) readNode(node uint64, offset, size int) (string, fuse.Status) {
	r, status := f.Read(nil, &fuse.ReadIn{InHeader: fuse.InHeader{NodeId: node}, Offset: uint64(offset)},
		make([]byte, size))
	if status != fuse.OK {
		return "", status
	}
	got, status := r.Bytes(nil)
	return string(got), status
}

// TestDatasetVersions checks that a node keeps its version after an overwrite. A lookup must return
// the new version, even if a response with the old version arrives late.
func TestDatasetVersions(t *testing.T) { testenv.Virtual(t, testDatasetVersions) }

func testDatasetVersions(t *testing.T) {
	c := cluster(t)
	f := unmountedDataset(t, c)
	ok(t, c.WriteFile(t.Context(), "/a", []byte("first")))
	before, err := c.Stat(t.Context(), "/a")
	ok(t, err)
	old, _ := f.lookup(t, "a")
	if got, status := f.readNode(old, 0, 3); got != "fir" || status != fuse.OK {
		t.Fatalf("read %q, %v", got, status)
	}
	if noted := c.Stats().AccessesNoted; noted != 0 {
		t.Errorf("%d accesses were reported before the second lookup", noted)
	}
	if same, _ := f.lookup(t, "a"); same != old {
		t.Errorf("an unchanged file became node %d, was %d", same, old)
	}
	if noted := c.Stats().AccessesNoted; noted != 1 {
		t.Errorf("%d accesses were reported, want 1", noted)
	}

	ok(t, c.WriteFile(t.Context(), "/a", []byte("second one"), client.WithOverwrite()))
	now, length := f.lookup(t, "a")
	if got, _ := f.readNode(now, 0, 100); now == old || length != 10 || got != "second one" {
		t.Errorf("node %d of %d bytes holds %q", now, length, got)
	}

	out := &fuse.AttrOut{}
	if status := f.GetAttr(nil, &fuse.GetAttrIn{InHeader: fuse.InHeader{NodeId: old}}, out); status != fuse.OK ||
		out.Size != 5 || out.Nlink != 0 {
		t.Errorf("the old node has %d bytes and %d names: %v", out.Size, out.Nlink, status)
	}

	late := inode.Entry{Dentry: inode.Dentry{Parent: rootNode, Name: "a"}, Generation: f.Inodes.Generation()}
	if n, s := f.Enter(c, late, before, &fuse.EntryOut{}); n.ID != now || s.Length != 10 {
		t.Error("a late response brought the old version back")
	}
	if status := f.Open(nil, &fuse.OpenIn{}, &fuse.OpenOut{}); status != fuse.ENOSYS {
		t.Errorf("open: %v, want ENOSYS", status)
	}
}

// TestDatasetStale checks that reading a version that no longer exists returns ESTALE and unlinks
// the node, and never returns bytes of the next version.
func TestDatasetStale(t *testing.T) { testenv.Virtual(t, testDatasetStale) }

func testDatasetStale(t *testing.T) {
	c := cluster(t)
	f := unmountedDataset(t, c)
	big := strings.Repeat("a", 3<<20)
	for _, content := range []string{"short", big} {
		for _, begun := range []bool{false, true} {
			ok(t, c.WriteFile(t.Context(), "/a", []byte(content), client.WithOverwrite()))
			node, _ := f.lookup(t, "a")
			if begun {
				if got, status := f.readNode(node, 0, 2); got != content[:2] || status != fuse.OK {
					t.Fatalf("read %q: %v", got, status)
				}
			}

			ok(t, c.WriteFile(t.Context(), "/a", []byte(strings.Repeat("b", len(content))), client.WithOverwrite()))
			_, err := c.Free(t.Context(), "/a", client.FreeOptions{})
			ok(t, err)
			got, status := f.readNode(node, 1, 4)
			if (status == fuse.OK && got != content[1:5]) ||
				(status != fuse.OK && status != fuse.Status(syscall.ESTALE)) {
				t.Errorf("%d bytes, begun %v: read %q, %v of a version that is gone", len(content), begun, got, status)
			}
			if status == fuse.OK { // a worker still had the old version
				continue
			}
			if f.Inodes.HasName(f.Inodes.Get(node)) {
				t.Error("the name leads to the version that is gone")
			}
		}
	}
}

// TestDefaultProfile checks that a mount of a dataset snapshot needs no OPEN, unless asked to.
func TestDefaultProfile(t *testing.T) {
	for _, tt := range []struct {
		o    Options
		want Profile
	}{
		{Options{}, General}, {Options{Root: "/data/.snapshot"}, General},
		{Options{Root: "/data/.snapshot/v1"}, Dataset}, {Options{Root: "/data/.snapshot/v1/train"}, Dataset},
		{Options{Root: "/data/.snapshot/v1", Profile: General}, General},
	} {
		if o, err := tt.o.withDefaults(); err != nil || o.Profile != tt.want {
			t.Errorf("%s has the profile %s: %v", tt.o.Root, o.Profile, err)
		}
	}
}
