//go:build e2e

package fuse

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/testenv"
)

func errorOf[T any](_ T, err error) error { return err }

func TestSnapshotWithPrograms(t *testing.T) {
	c, _ := snapshotCluster(t)
	createSnapshot(t, c, "/set", "private", admin.SnapshotOptions{Mode: new(uint32(0o400))})

	for _, profile := range []Profile{General, Dataset} {
		point := mount(t, c, Options{Profile: profile, AllowOther: true, ACL: true})
		ok(t, os.Chmod(filepath.Dir(point), 0o755))

		out, err := shellIn(t.Context(), point+"/set", `set -e; ls -A . .snapshot; cd .snapshot/v1
			basename "$(/bin/pwd -P)"; find . -type f | sort; tar c . | tar xO ./dir/a; echo; sync empty
			flock -x dir/a sh -c 'flock -n dir/a true || echo locked'
			cp -a . `+t.TempDir()+`/copy; cat ../private/link; echo
			as="setpriv --reuid 65534 --regid 65534 --clear-groups"
			$as cat link; echo; $as cat ../private/link 2>/dev/null || echo denied`).CombinedOutput()
		want := ".: dir empty link .snapshot: private v1 v1 ./dir/a ./empty old locked old old denied"
		if err != nil || !slices.Equal(strings.Fields(string(out)), strings.Fields(want)) {
			t.Errorf("%s: %v\n%s", profile, err, out)
		}
	}
}

func TestSnapshotRefusesChanges(t *testing.T) {
	c, _ := snapshotCluster(t)
	m := mounted(t, c, Options{})
	root := m.point + snapshotV1
	file := root + "/dir/a"

	reader, err := os.Open(file)
	ok(t, err)
	defer reader.Close()

	for what, err := range map[string]error{
		"open":        errorOf(os.OpenFile(file, os.O_RDWR, 0)),
		"O_TRUNC":     errorOf(os.OpenFile(file, os.O_TRUNC, 0)),
		"O_TMPFILE":   errorOf(os.OpenFile(root, os.O_RDWR|unix.O_TMPFILE, 0o600)),
		"create":      errorOf(os.Create(root + "/new")),
		"truncate":    os.Truncate(file, 1),
		"set atime":   os.Chtimes(file, time.Now(), time.Time{}),
		"unlink":      unix.Unlink(file),
		"link":        os.Link(file, m.point+"/new"),
		"rename out":  os.Rename(file, m.point+"/new"),
		"rename in":   os.Rename(m.point+"/set/empty", file),
		"setxattr":    unix.Setxattr(file, "user.a", nil, 0),
		"removexattr": unix.Removexattr(file, "user.a"),
		"mkdir":       os.Mkdir(root+"0", 0o755),
		"rmdir":       unix.Rmdir(root),
	} {
		wantErr(t, what, err, syscall.EROFS)
	}

	if used := testFSOf(m).Files.Staging.Used(); used != 0 {
		t.Errorf("%d bytes are staged", used)
	}
}

// Neither a path, an open directory nor a FUSE mount's root may mix two snapshots with one name.
func TestSnapshotNameIsReused(t *testing.T) {
	t.Parallel()
	c, _ := snapshotCluster(t)
	createSnapshot(t, c, "/set", "other", admin.SnapshotOptions{})

	var byName, atRoot []string
	var dirs []*os.Root
	for _, profile := range []Profile{General, Dataset} {
		byName = append(byName, mount(t, c, Options{Profile: profile})+snapshotV1)
		atRoot = append(atRoot, mount(t, c, Options{Profile: profile, Root: snapshotV1}))
	}

	for _, root := range slices.Concat(byName, atRoot) {
		checkContent(t, root+"/dir/a", "old")
		wantErr(t, "stat", errorOf(os.Stat(root+"/new")), syscall.ENOENT)

		dir, err := os.OpenRoot(root + "/dir")
		ok(t, err)
		defer dir.Close()
		dirs = append(dirs, dir)
	}

	ok(t, errorOf(admin.For(c).RemoveSnapshot(t.Context(), "/set", "v1")))
	wantErr(t, "stat after the removal", errorOf(os.Stat(byName[1]+"/dir/a")), syscall.ENOENT)

	for _, name := range []string{"/set/new", "/set/dir/new"} {
		ok(t, c.WriteFile(t.Context(), name, []byte("new")))
	}
	createSnapshot(t, c, "/set", "v1", admin.SnapshotOptions{})

	for _, dir := range dirs {
		if _, err := dir.ReadFile("a"); err == nil {
			t.Errorf("a cached file can still be opened in %s", dir.Name())
		}
		wantErr(t, "stat in an old directory", errorOf(dir.Stat("new")), syscall.ESTALE)
	}
	for i, root := range byName {
		checkContent(t, root+"/new", "new")
		wantErr(t, "stat below an old root", errorOf(os.Stat(atRoot[i]+"/dir/a")), syscall.ESTALE)
	}
}

func TestSnapshotObjectIsRestored(t *testing.T) {
	t.Parallel()
	c, under := snapshotCluster(t)
	ok(t, os.Rename(under+"/set/dir", under+"/away"))

	var files []*os.File
	p := make([]byte, 3)
	for _, profile := range []Profile{General, Dataset} {
		f, err := os.Open(mount(t, c, Options{Profile: profile}) + snapshotV1 + "/dir/a")
		ok(t, err)
		defer f.Close()

		wantErr(t, "read", errorOf(f.ReadAt(p, 0)), syscall.ESTALE)
		files = append(files, f)
	}

	ok(t, os.Rename(under+"/away", under+"/set/dir"))
	for _, f := range files {
		testenv.Until(t, "the file is readable", func() bool {
			return errorOf(f.ReadAt(p, 0)) == nil && string(p) == "old"
		})
	}
}

// The live file and the snapshot's share a cache file, which either may have as its backing file.
func TestSnapshotKeepsBytesWithPassthrough(t *testing.T) {
	o := alwaysPassthrough(Options{})
	c := clusterFor(t, o)
	l := &passthroughTest{T: t}
	l.here, l.f = mountPassthrough(t, c, o)
	data, _ := l.write("live-first", "old")
	ok(t, c.WriteFile(t.Context(), "/snapshot-first", data))
	createSnapshot(t, c, "/", "v1", admin.SnapshotOptions{Copy: true})

	fixed := &passthroughTest{T: t}
	o.Root, o.Profile = "/.snapshot/v1", General
	fixed.here, fixed.f = mountPassthrough(t, c, o)
	testenv.Until(t, "the snapshot uses passthrough", func() bool {
		fixed.f.m.backingFiles.ClearRetryDelays()
		ok(t, fixed.open("snapshot-first", os.O_RDONLY).Close())
		return fixed.usesPassthrough("snapshot-first")
	})

	for _, name := range []string{"live-first", "snapshot-first"} {
		readers := []*os.File{fixed.open(name, os.O_RDONLY), l.open(".snapshot/v1/"+name, os.O_RDONLY)}
		live := l.open(name, os.O_RDONLY)
		writer := l.open(name, os.O_WRONLY)
		changed := bytes.Repeat([]byte("n"), len(data)+1)
		ok(t, errorOf(writer.Write(changed)), writer.Close())

		l.checkRead(name, live, changed)
		for _, reader := range readers {
			l.checkRead(reader.Name(), reader, data)
		}
	}
}
