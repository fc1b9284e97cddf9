package fuse

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// find looks a name in the root up, as ls does, and takes it back.
func (f *fileSystem) find(t testing.TB, name string) (id uint64) {
	t.Helper()
	out := &fuse.EntryOut{}
	if status := f.Lookup(nil, &fuse.InHeader{NodeId: rootNode}, name, out); status != fuse.OK {
		t.Fatalf("look %s up: %v", name, status)
	}
	f.Forget(out.NodeId, 1)
	return out.NodeId
}

// testRotated: another client renames a log, and then its directory, while the writer goes on. The
// lines follow the file, and nothing comes back under the old name.
func testRotated(t *testing.T, f *fileSystem) {
	dir, log := &fuse.EntryOut{}, &fuse.CreateOut{}
	answers(t, fuse.OK, f.Mkdir(nil, &fuse.MkdirIn{InHeader: fuse.InHeader{NodeId: rootNode}, Mode: 0o755}, "var", dir))
	answers(t, fuse.OK,
		f.Create(nil, &fuse.CreateIn{InHeader: fuse.InHeader{NodeId: dir.NodeId}, Mode: 0o644}, "log", log))
	ok(t, f.c.Mkdir(t.Context(), "/archive"))
	for i, rename := range [][2]dfs.Path{
		{"/var/log", "/var/log.1"}, {"/var/log.1", "/archive/log"}, {"/archive", "/var/archive"},
	} {
		ok(t, f.c.Rename(t.Context(), string(rename[0]), string(rename[1])))
		answers(t, fuse.OK, f.write(log.Fh, i, fmt.Sprint(i)), f.send(log.Fh))
		if s, err := f.c.Stat(t.Context(), string(rename[0])); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("%s is back: %+v, %v", rename[0], s, err)
		}
	}
	f.Release(nil, &fuse.ReleaseIn{Fh: log.Fh})
	if got, err := f.c.ReadFile(t.Context(), "/var/archive/log"); err != nil || string(got) != "012" {
		t.Errorf("the log holds %q: %v", got, err)
	}
}

// testSupplanted: another client has put another file under the name of one that is being written.
// That file keeps its bytes, whether or not somebody has looked the name up since; the writer hears
// of it at close, and what was written is kept.
func testSupplanted(t *testing.T, f *fileSystem) {
	for _, looked := range []bool{false, true} {
		name := fmt.Sprint("conf", looked)
		path := dfs.Path("/" + name)
		file := f.create(t, name, 0)
		f.write(file.Fh, 0, "mine")
		if err := f.c.Remove(t.Context(), string(path), client.RemoveOptions{}); err != nil {
			t.Fatal(err)
		}
		if err := f.c.WriteFile(t.Context(), string(path), []byte("theirs")); err != nil {
			t.Fatal(err)
		}
		if looked {
			f.find(t, name)
		}
		if status := f.Flush(nil, &fuse.FlushIn{Fh: file.Fh}); status != fuse.Status(syscall.ESTALE) {
			t.Errorf("close: %v", status)
		}
		f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
		if got, err := f.c.ReadFile(t.Context(), string(path)); err != nil || string(got) != "theirs" {
			t.Errorf("the other file holds %q: %v", got, err)
		}
		kept, _ := filepath.Glob(filepath.Join(f.staging.dir, "unsent-*-"+name+".*"))
		if len(kept) != 1 {
			t.Fatalf("kept are %v", kept)
		}
		if got, err := os.ReadFile(kept[0]); err != nil || string(got) != "mine" {
			t.Errorf("%q is kept: %v", got, err)
		}
		_ = os.Remove(kept[0])
	}
}
