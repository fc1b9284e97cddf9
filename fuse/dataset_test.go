package fuse

import (
	"bytes"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
)

// dataset is a mount of a data set that no kernel asks.
func dataset(t *testing.T, c *client.Client) *fileSystem {
	t.Helper()
	f := unmounted(t, c)
	f.o.Profile = Dataset
	return f
}

// named looks a name of the root up, and returns its node and length.
func (f *fileSystem) named(t *testing.T, name string) (node, length uint64) {
	t.Helper()
	out := &fuse.EntryOut{}
	if status := f.Lookup(nil, &fuse.InHeader{NodeId: rootNode}, name, out); status != fuse.OK {
		t.Fatalf("look %s up: %v", name, status)
	}
	return out.NodeId, out.Attr.Size
}

// readNode reads as the kernel does of files that it has opened by itself: by the node alone.
func (f *fileSystem) readNode(node uint64, offset, room int) (string, fuse.Status) {
	r, status := f.Read(nil, &fuse.ReadIn{InHeader: fuse.InHeader{NodeId: node}, Offset: uint64(offset)},
		make([]byte, room))
	if status != fuse.OK {
		return "", status
	}
	got, status := r.Bytes(nil)
	return string(got), status
}

// TestDatasetVersions: a node is one version. Who has it open reads on in it, and is told of its
// length, after another client has written the file anew; who looks the name up gets the new one,
// also when an answer of before comes late.
func TestDatasetVersions(t *testing.T) {
	c := cluster(t)
	f := dataset(t, c)
	ok(t, c.WriteFile(t.Context(), "/a", []byte("first")))
	before, err := c.Stat(t.Context(), "/a")
	ok(t, err)
	old, _ := f.named(t, "a")
	if got, status := f.readNode(old, 0, 3); got != "fir" || status != fuse.OK {
		t.Fatalf("read %q, %v", got, status)
	}
	if noted := f.c.Stats().AccessesNoted; noted != 0 {
		t.Errorf("%d files are in use before they are looked up again", noted)
	}
	if same, _ := f.named(t, "a"); same != old {
		t.Errorf("an unchanged file became node %d, was %d", same, old)
	}
	if noted := f.c.Stats().AccessesNoted; noted != 1 {
		t.Errorf("the cluster is told of %d files in use, want 1", noted)
	}
	ok(t, c.WriteFile(t.Context(), "/a", []byte("second one"), client.WithOverwrite()))
	now, length := f.named(t, "a")
	if got, _ := f.readNode(now, 0, 100); now == old || length != 10 || got != "second one" {
		t.Errorf("node %d of %d bytes holds %q", now, length, got)
	}
	out := &fuse.AttrOut{}
	if status := f.GetAttr(nil, &fuse.GetAttrIn{InHeader: fuse.InHeader{NodeId: old}}, out); status != fuse.OK ||
		out.Size != 5 || out.Nlink != 0 {
		t.Errorf("the old node has %d bytes and %d names: %v", out.Size, out.Nlink, status)
	}
	if f.tell(rootNode, "a", before, f.tree.now(), false,
		&fuse.EntryOut{}); f.tree.get(now).content.last().Length != 10 {
		t.Error("a late answer brought the old version back")
	}
	if status := f.Open(nil, &fuse.OpenIn{}, &fuse.OpenOut{}); status != fuse.ENOSYS {
		t.Errorf("open: %v, want the kernel to do it", status)
	}
}

// TestDatasetStale: a version that is gone everywhere is an error for who reads on in it, never
// bytes of the next one, and the name leads to that at once.
func TestDatasetStale(t *testing.T) {
	c := cluster(t)
	f := dataset(t, c)
	big := strings.Repeat("a", 3<<20)
	for _, content := range []string{"short", big} {
		for _, begun := range []bool{false, true} {
			ok(t, c.WriteFile(t.Context(), "/a", []byte(content), client.WithOverwrite()))
			node, _ := f.named(t, "a")
			if begun {
				if got, status := f.readNode(node, 0, 2); got != content[:2] || status != fuse.OK {
					t.Fatalf("read %q: %v", got, status)
				}
			}
			ok(t, c.WriteFile(t.Context(), "/a", []byte(strings.Repeat("b", len(content))), client.WithOverwrite()))
			_, err := c.Free(t.Context(), "/a", false, false)
			ok(t, err)
			got, status := f.readNode(node, 1, 4)
			if status == fuse.OK && got != content[1:5] || status != fuse.OK && status != fuse.Status(syscall.ESTALE) {
				t.Errorf("%d bytes, begun %v: read %q, %v of a version that is gone", len(content), begun, got, status)
			}
			if status == fuse.OK { // a worker had it still
				continue
			}
			if f.tree.hangs(f.tree.get(node)) {
				t.Error("the name leads to the version that is gone")
			}
		}
	}
}

// TestDatasetUnfinished: a file that is being written for the first time is not there yet, neither
// by name nor in a listing.
func TestDatasetUnfinished(t *testing.T) {
	c := cluster(t)
	w, err := c.Create(t.Context(), "/new")
	ok(t, err)
	ok(t, c.WriteFile(t.Context(), "/old", []byte("x")))
	point := mount(t, c, Options{Profile: Dataset})
	if _, err := os.Stat(point + "/new"); !os.IsNotExist(err) {
		t.Errorf("stat: %v", err)
	}
	if names, err := os.ReadDir(point); err != nil || len(names) != 1 || names[0].Name() != "old" {
		t.Errorf("the listing is %v: %v", names, err)
	}
	ok(t, w.Close())
	holds(t, point+"/new", "")
}

// TestDatasetReads: through the kernel, files of all sizes come whole, in pieces and again.
func TestDatasetReads(t *testing.T) {
	c := cluster(t)
	point := mount(t, c, Options{Profile: Dataset})
	for name, size := range map[string]int{"small": 100 << 10, "even": maxTransfer, "large": 5<<20 + 17} {
		want := make([]byte, size)
		for i := range want {
			want[i] = byte(i>>12 + i)
		}
		ok(t, c.WriteFile(t.Context(), "/"+name, want))
		for range 2 {
			if got, err := os.ReadFile(point + "/" + name); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%s: %d bytes of %d, %v", name, len(got), size, err)
			}
		}
		f, err := os.Open(point + "/" + name)
		ok(t, err)
		part := make([]byte, 5000)
		if n, err := f.ReadAt(part, int64(size-4000)); n != 4000 || !bytes.Equal(part[:n], want[size-4000:]) {
			t.Errorf("%s: the end has %d bytes, %v", name, n, err)
		}
		ok(t, f.Close())
	}
}
