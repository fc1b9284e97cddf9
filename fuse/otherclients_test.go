//go:build e2e

package fuse

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// TestFilesOfOtherWriters checks that a file cannot be opened until its first version is complete,
// and that the previous version is readable during an overwrite.
func TestFilesOfOtherWriters(t *testing.T) {
	c := cluster(t)
	point := mount(t, c, Options{})

	write := func(o ...client.CreateOption) *client.Writer {
		w, err := c.Create(t.Context(), "/f", o...)
		ok(t, err)
		_, err = w.Write([]byte("written by a client"))
		ok(t, err)
		return w
	}

	first := write()
	if _, err := os.ReadFile(point + "/f"); !errors.Is(err, syscall.EBUSY) {
		t.Errorf("before there is a version: %v", err)
	}

	ok(t, first.Close())
	checkContent(t, point+"/f", "written by a client")
	next := write(client.WithOverwrite())
	checkContent(t, point+"/f", "written by a client")
	if err := next.CloseWithError(errors.New("given up")); err == nil {
		t.Error("a version that was given up is there")
	}
	checkContent(t, point+"/f", "written by a client")
}

// TestMknod checks mknod of regular and special files, and that a client cannot overwrite a special
// file.
func TestMknod(t *testing.T) {
	c := cluster(t)
	point := mount(t, c, Options{})
	ok(t, syscall.Mknod(point+"/f", syscall.S_IFREG|0o640, 0))
	if s, err := c.Stat(t.Context(), "/f"); err != nil || s.Length != 0 || s.Mode != 0o640 || !s.Completed {
		t.Errorf("%+v: %v", s, err)
	}
	if err := syscall.Mknod(point+"/f", syscall.S_IFREG|0o640, 0); !errors.Is(err, syscall.EEXIST) {
		t.Errorf("made twice: %v", err)
	}

	for what, mode := range map[string]uint32{
		"a pipe": syscall.S_IFIFO, "a socket": syscall.S_IFSOCK, "a device": syscall.S_IFCHR,
	} {
		ok(t, syscall.Mknod(point+"/"+what, mode|0o600, 259))
		if _, err := c.Create(t.Context(), "/"+what, client.WithOverwrite(),
			client.WithWriteType(dfs.WriteMustCache)); !dfs.IsKind(err, dfs.AlreadyExists) {
			t.Errorf("%s, written over: %v", what, err)
		}
	}

	if s, err := c.Stat(t.Context(), "/a device"); err != nil || s.Special() != "char 1:3" {
		t.Errorf("%+v: %v", s, err)
	}

	writeFile(t, point+"/f", "content")
	if got, err := c.ReadFile(t.Context(), "/f"); err != nil || string(got) != "content" {
		t.Errorf("%q: %v", got, err)
	}
}

// TestRemovedByOthers checks that cached data stays readable after another client removes the file,
// and that its name can be reused at once.
func TestRemovedByOthers(t *testing.T) {
	c := cluster(t)
	point := mount(t, c, Options{})
	writeFile(t, point+"/f", "content")
	f := openRW(t, point+"/f", 0)
	got := make([]byte, 7)
	if _, err := f.ReadAt(got, 0); err != nil || string(got) != "content" {
		t.Fatalf("%q: %v", got, err)
	}

	ok(t, c.Remove(t.Context(), "/f", client.RemoveOptions{}))
	if _, err := f.ReadAt(got, 0); err != nil || string(got) != "content" {
		t.Errorf("after the removal: %q, %v", got, err)
	}

	writeFile(t, point+"/f", "another")
	if _, err := f.ReadAt(got, 0); err != nil || string(got) != "content" {
		t.Errorf("beside a new file of its name: %q, %v", got, err)
	}

	ok(t, f.Close())
	checkContent(t, point+"/f", "another")
	if s, err := c.Stat(t.Context(), "/f"); err != nil || s.Length != 7 || s.Type != dfs.TypeFile {
		t.Errorf("%+v: %v", s, err)
	}
}

// TestWriteAfterOutsideChange checks a shell's redirections to a file that another program has just
// removed from the under store, or changed there.
func TestWriteAfterOutsideChange(t *testing.T) {
	c := cluster(t)
	store := t.TempDir()
	ok(t, admin.For(c).Mount(t.Context(), admin.Mount{Path: "/s", URI: "file://" + store, SyncInterval: time.Hour}))
	point := mount(t, c, Options{})

	for name, c := range map[string]struct{ outside, redirection, want string }{
		"a": {"rm", ">", "new\n"},
		"b": {"rm", ">>", "new\n"},
		"c": {"echo theirs >", ">", "new\n"},
		"d": {"echo theirs >", ">>", "theirs\nnew\n"},
	} {
		stored, mounted := store+"/"+name, point+"/s/"+name
		writeFile(t, mounted, "old")
		checkContent(t, mounted, "old")
		script := c.outside + " " + stored + " && echo new " + c.redirection + " " + mounted
		ok(t, exec.CommandContext(t.Context(), "sh", "-c", script).Run())
		checkContent(t, stored, c.want)
	}
}

// TestNestedMounts checks under-store mounts inside a FUSE mount: EXDEV between them, EROFS for a
// read-only one, and visibility of external changes.
func TestNestedMounts(t *testing.T) {
	c := cluster(t)
	outside := t.TempDir()
	archive := t.TempDir()
	writeFile(t, archive+"/old", "from before")
	ok(t, admin.For(c).Mount(t.Context(), admin.Mount{Path: "/other", URI: "file://" + outside, SyncInterval: 0}),
		admin.For(c).Mount(t.Context(),
			admin.Mount{Path: "/archive", URI: "file://" + archive, ReadOnly: true, SyncInterval: -1}))
	point := mount(t, c, Options{})

	writeFile(t, point+"/f", "content")
	if err := os.Rename(point+"/f", point+"/other/f"); !errors.Is(err, syscall.EXDEV) {
		t.Errorf("renamed from one store to another: %v", err)
	}
	if out, err := exec.CommandContext(t.Context(), "mv", point+"/f", point+"/other/f").CombinedOutput(); err != nil {
		t.Errorf("mv: %v\n%s", err, out)
	}

	checkContent(t, outside+"/f", "content")
	if _, err := os.Stat(point + "/f"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("mv left its source: %v", err)
	}

	checkContent(t, point+"/archive/old", "from before")
	for what, err := range map[string]error{
		"write": os.WriteFile(point+"/archive/new", []byte("x"), 0o644), "remove": os.Remove(point + "/archive/old"),
		"append": appendTo(point+"/archive/old", os.O_WRONLY, "x"), "mkdir": os.Mkdir(point+"/archive/d", 0o755),
	} {
		if !errors.Is(err, syscall.EROFS) {
			t.Errorf("%s in a read-only store: %v", what, err)
		}
	}
	checkContent(t, archive+"/old", "from before")

	writeFile(t, outside+"/made-there", "external")
	checkContent(t, point+"/other/made-there", "external")
	ok(t, os.Mkdir(outside+"/d", 0o755))
	writeFile(t, outside+"/d/below", "deep")
	checkContent(t, point+"/other/d/below", "deep")
	writeFile(t, outside+"/made-there", strings.Repeat("longer ", 1000))
	checkContent(t, point+"/other/made-there", strings.Repeat("longer ", 1000))
}

// TestTools checks that common shell tools produce the same tree as on the local disk.
func TestTools(t *testing.T) {
	point := mount(t, cluster(t), Options{})
	local := t.TempDir()

	const script = `set -e
mkdir -p src/deep/er && cd src
for i in 1 2 3 4 5; do echo "line $i" > deep/f$i; done
ln -s ../deep/f1 deep/er/link && printf 'no newline' > .hidden && : > empty && chmod 750 deep && chmod 600 deep/f2
sed -i 's/line/row/' deep/f3
cat deep/f* > all && sort -r all -o all
cd .. && cp -a src copy && tar cf src.tar src && mkdir out && tar xf src.tar -C out
mv copy/deep copy/moved && rm -r src/deep/er && find copy -name 'f4' -delete
touch -d '2020-02-02 02:02:02 UTC' copy/all && cp -p copy/all kept &&
  dd if=/dev/zero of=sparse bs=1 count=1 seek=70000 2>/dev/null
rm src.tar
`

	const show = `find . ! -type d -printf '%P %y %m %s %l\n' | sort; find . -type d -printf '%P %m\n' | sort
find . -type f | sort | xargs sha256sum; stat -c %Y kept copy/all`
	var results [2]string
	for i, dir := range []string{local, filepath.Join(point, "tools")} {
		ok(t, os.MkdirAll(dir, 0o755))
		for _, line := range []string{script, show} {
			out, err := shellIn(t.Context(), dir, line).CombinedOutput()
			if err != nil {
				t.Fatalf("in %s: %v\n%s", dir, err, out)
			}
			results[i] = string(out)
		}
	}

	if results[0] != results[1] {
		t.Errorf("on the local disk:\n%s\non the mount:\n%s", results[0], results[1])
	}
}
