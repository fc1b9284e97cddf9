package fuse

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// rewritten is a file that is open on a mount, and its twin on the local disk.
type rewritten struct {
	t          *testing.T
	c          *client.Client
	file, twin *os.File
}

const rewrittenBytes = 6 << 20

func newRewritten(t *testing.T, c *client.Client, o Options, opts ...client.Option) rewritten {
	data, path := make([]byte, rewrittenBytes), filepath.Join(t.TempDir(), "twin")
	_, _ = rand.NewChaCha8([32]byte{6}).Read(data)
	if err := errors.Join(c.WriteFile(t.Context(), "/f", data, opts...), os.WriteFile(path, data, 0o600)); err != nil {
		t.Fatal(err)
	}
	open := func(path string) *os.File {
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	return rewritten{t, c, open(filepath.Join(mount(t, c, o), "f")), open(path)}
}

// sync changes both, compares the cluster's version with the twin, and tells how many pages were not sent.
func (r rewritten) sync(change func(*os.File) error) int64 {
	r.t.Helper()
	before := r.c.Stats().BytesUnchanged
	if err := errors.Join(change(r.twin), change(r.file), r.file.Sync()); err != nil {
		r.t.Fatal(err)
	}
	want, _ := os.ReadFile(r.twin.Name())
	if got, err := r.c.ReadFile(r.t.Context(), "/f"); err != nil || !bytes.Equal(got, want) {
		r.t.Fatalf("the cluster has %d bytes, which are not the twin's %d: %v", len(got), len(want), err)
	}
	return (r.c.Stats().BytesUnchanged - before) / dfs.PageSizeBytes
}

func scribbleAt(offset int64) func(*os.File) error {
	return func(f *os.File) error { _, err := f.WriteAt([]byte("scribble"), offset); return err }
}

// TestUnchangedPagesStay: fsync sends the pages that were written to, and every version is the twin, however it was changed.
func TestUnchangedPagesStay(t *testing.T) {
	r := newRewritten(t, cluster(t), Options{})
	if one, two := r.sync(scribbleAt(5)), r.sync(scribbleAt(3<<20-4)); one != 5 || two != 4 {
		t.Errorf("of 6 pages %d and %d were left out, want 5 and 4", one, two)
	}
	random := rand.New(rand.NewPCG(1, 6))
	for range 30 {
		at := random.Int64N(rewrittenBytes)
		r.sync([]func(*os.File) error{
			scribbleAt(at), scribbleAt(at + 2<<20),
			func(f *os.File) error { return f.Truncate(at + 3<<20) },
			func(f *os.File) error { return errors.Join(f.Truncate(at), f.Truncate(rewrittenBytes)) },
			func(f *os.File) error {
				return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, 1<<20)
			},
		}[random.IntN(5)])
	}
}

// TestUnchangedPagesGone: when no worker has the former version the program notices nothing, and the next fsync is small again.
func TestUnchangedPagesGone(t *testing.T) {
	all, masters := clusterOf(t, 1, 1)
	c, err := client.New(client.Config{Host: host.NewReal(), Masters: masters, Identity: all[0].Identity(), KeepStatuses: true, ReadType: dfs.ReadNoCache})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	r := newRewritten(t, c, Options{}, client.WithWriteType(dfs.WriteThrough))
	if one, two := r.sync(scribbleAt(5)), r.sync(scribbleAt(50)); one != 0 || two != 5 {
		t.Errorf("of 6 pages %d and %d were left out, want 0 and 5", one, two)
	}
}

// TestUnchangedPagesOfAnother: a flush that merges takes no page from the version that was replaced.
func TestUnchangedPagesOfAnother(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	r := newRewritten(t, c[0], Options{NoPassthrough: true})
	r.sync(func(f *os.File) error {
		if f == r.twin {
			return errors.Join(os.WriteFile(f.Name(), make([]byte, rewrittenBytes), 0o600), scribbleAt(5)(f))
		}
		return errors.Join(scribbleAt(5)(f), c[1].WriteFile(t.Context(), "/f", make([]byte, rewrittenBytes)))
	})
}

// TestUnchangedPagesOfMaps: what is written through a map of a file that was lent never comes by this process, and is sent all the same.
func TestUnchangedPagesOfMaps(t *testing.T) {
	c := cluster(t)
	here, f := mountLending(t, c, lendAll(Options{}))
	l, want := &lending{t, f, c, here, here}, make([]byte, 3<<20)
	ok(t, c.WriteFile(t.Context(), "/f", want))
	l.open("f", os.O_RDONLY)
	if len(f.loans.nodes()) != 1 {
		t.Fatal("the file is not lent")
	}
	w := l.open("f", os.O_RDWR)
	m := l.mapped(w, len(want))
	for page := range 3 {
		m[page<<20], want[page<<20] = 1, 1
		ok(t, w.Sync())
		if got, err := c.ReadFile(t.Context(), "/f"); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("page %d has not arrived: %v", page, err)
		}
	}
	if pages := c.Stats().BytesUnchanged >> 20; pages != 4 { // none at first: nothing is known of what was taken over
		t.Errorf("%d pages were left out, want 4", pages)
	}
}

// TestUnchangedPagesOfAppends: a log that is opened for each line sends its end alone.
func TestUnchangedPagesOfAppends(t *testing.T) {
	c, want := cluster(t), make([]byte, 2<<20+5)
	path := filepath.Join(mount(t, c, Options{}), "f")
	ok(t, os.WriteFile(path, want, 0o644))
	for range 3 {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		ok(t, err)
		_, err = f.WriteString("line")
		ok(t, err, f.Close())
		want = append(want, "line"...)
	}
	got, err := c.ReadFile(t.Context(), "/f")
	if pages := c.Stats().BytesUnchanged >> 20; err != nil || !bytes.Equal(got, want) || pages != 6 {
		t.Errorf("%d bytes, %d pages left out: %v", len(got), pages, err)
	}
}
