package fuse

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/forebay/forebay/system/client/admin"
)

// TestNestedMounts: other under stores lie in the tree as other file systems do. Between them a
// rename is refused with the number upon which programs copy, one that is read-only says so, and
// what others change in a store is seen here.
func TestNestedMounts(t *testing.T) {
	c, outside, archive := cluster(t), t.TempDir(), t.TempDir()
	put(t, archive+"/old", "from before")
	ok(t, admin.For(c).Mount(t.Context(), admin.Mount{Path: "/other", URI: "file://" + outside, SyncInterval: 0}),
		admin.For(c).Mount(t.Context(),
			admin.Mount{Path: "/archive", URI: "file://" + archive, ReadOnly: true, SyncInterval: -1}))
	point := mount(t, c, Options{})

	put(t, point+"/f", "content")
	if err := os.Rename(point+"/f", point+"/other/f"); !errors.Is(err, syscall.EXDEV) {
		t.Errorf("renamed from one store to another: %v", err)
	}
	if out, err := exec.CommandContext(t.Context(), "mv", point+"/f", point+"/other/f").CombinedOutput(); err != nil {
		t.Errorf("mv: %v\n%s", err, out)
	}
	holds(t, outside+"/f", "content")
	if _, err := os.Stat(point + "/f"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("mv left its source: %v", err)
	}

	holds(t, point+"/archive/old", "from before")
	for what, err := range map[string]error{
		"write": os.WriteFile(point+"/archive/new", []byte("x"), 0o644), "remove": os.Remove(point + "/archive/old"),
		"append": appendTo(point+"/archive/old", "x"), "mkdir": os.Mkdir(point+"/archive/d", 0o755),
	} {
		if !errors.Is(err, syscall.EROFS) {
			t.Errorf("%s in a read-only store: %v", what, err)
		}
	}
	holds(t, archive+"/old", "from before")

	put(t, outside+"/made-there", "by somebody else")
	holds(t, point+"/other/made-there", "by somebody else")
	ok(t, os.Mkdir(outside+"/d", 0o755))
	put(t, outside+"/d/below", "deep")
	holds(t, point+"/other/d/below", "deep")
	put(t, outside+"/made-there", strings.Repeat("longer ", 1000))
	holds(t, point+"/other/made-there", strings.Repeat("longer ", 1000))
}

// appendTo adds to a file that is there.
func appendTo(path, text string) error {
	f, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// TestTools: what people do with a tree all day, by the programs that they do it with, leaves the
// same tree as on a local disk.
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
touch -d '2020-02-02 02:02:02 UTC' copy/all && cp -p copy/all kept && dd if=/dev/zero of=sparse bs=1 count=1 seek=70000 2>/dev/null
rm src.tar
`
	const show = `find . ! -type d -printf '%P %y %m %s %l\n' | sort; find . -type d -printf '%P %m\n' | sort
find . -type f | sort | xargs sha256sum; stat -c %Y kept copy/all`
	var told [2]string
	for i, dir := range []string{local, filepath.Join(point, "tools")} {
		ok(t, os.MkdirAll(dir, 0o755))
		for _, line := range []string{script, show} {
			out, err := inside(t.Context(), dir, line).CombinedOutput()
			if err != nil {
				t.Fatalf("in %s: %v\n%s", dir, err, out)
			}
			told[i] = string(out)
		}
	}
	if told[0] != told[1] {
		t.Errorf("on the local disk:\n%s\non the mount:\n%s", told[0], told[1])
	}
}
