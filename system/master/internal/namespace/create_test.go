package namespace

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestCreateEmpty checks that a file created with Empty is complete after one entry, is queued for
// persisting if its write type requires that, and has no open write.
func TestCreateEmpty(t *testing.T) { testenv.Virtual(t, testCreateEmpty) }

func testCreateEmpty(t *testing.T) {
	l := newLeader(t)
	l.mount(t, "/m", false)

	for p, w := range map[dfs.Path]dfs.WriteType{
		"/m/kept": dfs.WriteCacheThrough, "/m/later": dfs.WriteAsyncThrough, "/m/here": dfs.WriteMustCache,
	} {
		out, err := l.e.Create(background, asRoot, p,
			&proto.CreateFile{Mode: 0o640, WriteType: proto.WriteType(w), Empty: true})
		done(t, out, err)
		n := l.peek(t, p)
		if !n.Completed() || n.Writing || n.Length != 0 || n.Version != 1 || n.Mode != 0o640 {
			t.Errorf("%s is %+v", p, n)
		}

		if id, version, _ := out.Proposal.Result(); id != n.ID || version != 1 {
			t.Errorf("%s: the result has inode %v, version %d", p, id, version)
		}
		if _, err := l.e.Complete(background, asRoot, &proto.CompleteFile{Inode: uint64(n.ID), Version: 1, Length: 5},
			nil); !dfs.IsKind(err, dfs.Stale) {
			t.Errorf("%s was completed again: %v", p, err)
		}
	}

	queue, err := l.tee.PersistQueue(0, 9)
	if err != nil || len(queue) != 2 || queue[0].Path == "/m/here" || queue[1].Path == "/m/here" {
		t.Errorf("the persist queue is %+v: %v", queue, err)
	}

	for name, op := range map[string]*proto.CreateFile{
		"existing file":                {Empty: true},
		"existing file with overwrite": {Empty: true, Overwrite: true},
	} {
		if _, err := l.e.Create(background, asRoot, "/m/here", op); !dfs.IsKind(err, dfs.AlreadyExists) &&
			!dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// symlink creates a symbolic link as a client does, by completing an empty file.
func (l *leader) symlink(t *testing.T, to string, p dfs.Path) *inodestore.Inode {
	t.Helper()
	out, err := l.e.Create(background, asRoot, p,
		&proto.CreateFile{Mode: 0o777, WriteType: proto.WriteType(dfs.WriteMustCache), Symlink: to})
	return l.complete(t, asRoot, done(t, out, err))
}

// TestSymlinksStaySymlinks checks that a symbolic link can be neither overwritten nor persisted. A
// persisted link would be synced back as an empty file.
func TestSymlinksStaySymlinks(t *testing.T) { testenv.Virtual(t, testSymlinksStaySymlinks) }

func testSymlinksStaySymlinks(t *testing.T) {
	l := newLeader(t)
	l.mount(t, "/m", false)
	l.symlink(t, "../there", "/m/link")
	l.complete(t, asRoot, l.create(t, asRoot, "/m/file", dfs.WriteMustCache))
	link := func(p dfs.Path) string { return l.peek(t, p).Target }

	_, err := l.e.Create(background, asRoot, "/m/link",
		&proto.CreateFile{WriteType: proto.WriteType(dfs.WriteMustCache), Overwrite: true})
	if !dfs.IsKind(err, dfs.AlreadyExists) || l.peek(t, "/m/link").Writing {
		t.Errorf("overwrite: %v", err)
	}

	for _, p := range []dfs.Path{"/m/link", "/m/file"} {
		out, err := l.e.RequestPersist(background, asRoot, p)
		done(t, out, err)
	}

	queue, err := l.tee.PersistQueue(0, 9)
	if err != nil || len(queue) != 1 || queue[0].Path != "/m/file" {
		t.Errorf("the persist queue is %+v: %v", queue, err)
	}

	if link("/m/link") != "../there" || link("/m/file") != "" {
		t.Errorf("the link's target is %q, and the file's is %q", link("/m/link"), link("/m/file"))
	}

	// A rename can still replace a file with a link.
	out, err := l.e.Rename(background, asRoot, "/m/link", "/m/file", &proto.Rename{}, nil)
	done(t, out, err)
	if link("/m/file") != "../there" {
		t.Errorf("after the rename the target is %q", link("/m/file"))
	}
}

// TestInvalidSymlinks checks that invalid requests for symbolic links and special files are
// rejected.
func TestInvalidSymlinks(t *testing.T) { testenv.Virtual(t, testInvalidSymlinks) }

func testInvalidSymlinks(t *testing.T) {
	l := newLeader(t)
	must, through := proto.WriteType(dfs.WriteMustCache), proto.WriteType(dfs.WriteCacheThrough)
	for name, c := range map[string]struct {
		op   *proto.CreateFile
		want dfs.Kind
	}{
		"too long": {
			&proto.CreateFile{WriteType: must, Symlink: string(make([]byte, dfs.MaxLinkBytes))}, dfs.NameTooLong,
		},
		"overwriting":      {&proto.CreateFile{WriteType: must, Symlink: "x", Overwrite: true}, dfs.InvalidArgument},
		"write-through":    {&proto.CreateFile{WriteType: through, Symlink: "x"}, dfs.InvalidArgument},
		"symlink and FIFO": {&proto.CreateFile{WriteType: must, Symlink: "x", Special: "fifo"}, dfs.InvalidArgument},
		"special type too long": {
			&proto.CreateFile{WriteType: must, Special: string(make([]byte, maxSpecialBytes+1))}, dfs.InvalidArgument,
		},
		"write-through FIFO": {&proto.CreateFile{WriteType: through, Special: "fifo"}, dfs.InvalidArgument},
	} {
		if _, err := l.e.Create(background, asRoot, "/l", c.op); !dfs.IsKind(err, c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}

	if n := l.peek(t, "/l"); n != nil {
		t.Errorf("an inode was created: %+v", n)
	}
}

// TestSpecialFiles checks that a FIFO cannot be overwritten.
func TestSpecialFiles(t *testing.T) { testenv.Virtual(t, testSpecialFiles) }

func testSpecialFiles(t *testing.T) {
	l := newLeader(t)
	must := proto.WriteType(dfs.WriteMustCache)
	out, err := l.e.Create(background, asRoot, "/p", &proto.CreateFile{WriteType: must, Special: "fifo"})
	l.complete(t, asRoot, done(t, out, err))
	if _, err := l.e.Create(background, asRoot, "/p",
		&proto.CreateFile{WriteType: must, Overwrite: true}); !dfs.IsKind(err, dfs.AlreadyExists) {
		t.Errorf("overwrite: %v", err)
	}
	if got := l.peek(t, "/p").Target; got != "fifo" {
		t.Errorf("it is %q", got)
	}
}

// TestMountInheritsGroup checks that new entries get their directory's group, without a set-GID
// bit, in a store that has that rule.
func TestMountInheritsGroup(t *testing.T) { testenv.Virtual(t, testMountInheritsGroup) }

func testMountInheritsGroup(t *testing.T) {
	l := newLeader(t)
	out, err := l.e.Mount(background, asRoot,
		mounttable.Mount{Path: "/m", URI: "mem://a", POSIX: true, InheritsGroup: true})
	done(t, out, err)
	out, err = l.e.SetAttribute(background, asRoot, "/m",
		&proto.SetAttribute{Mode: new(uint32(0o777)), Group: new("team")}, nil)
	done(t, out, err)

	ann := Request{Identity: dfs.Identity{User: "ann", Groups: []string{"staff"}}, Superuser: "root"}
	out, err = l.e.MakeDirectory(background, ann, "/m/a/b/c", &proto.MakeDirectory{Mode: 0o755, Recursive: true}, false)
	done(t, out, err)
	l.create(t, ann, "/m/a/f", dfs.WriteMustCache)

	for _, p := range []dfs.Path{"/m/a", "/m/a/b", "/m/a/b/c", "/m/a/f"} {
		if n := l.peek(t, p); n.Group != "team" || n.Mode&modeSetGID != 0 {
			t.Errorf("%s has the group %s and the mode %o", p, n.Group, n.Mode)
		}
	}
}

// TestSetGroupDirectories checks that children of a set-GID directory inherit its group, and that
// subdirectories also inherit the bit.
func TestSetGroupDirectories(t *testing.T) { testenv.Virtual(t, testSetGroupDirectories) }

func testSetGroupDirectories(t *testing.T) {
	l := newLeader(t)
	ann := Request{Identity: dfs.Identity{User: "ann", Groups: []string{"staff"}}, Superuser: "root"}
	for dir, c := range map[dfs.Path]struct {
		mode, below uint32
		group       string
	}{"/team": {0o2777, 0o2755, "team"}, "/plain": {0o777, 0o755, "staff"}} {
		l.mkdir(t, dir)
		out, err := l.e.SetAttribute(background, asRoot, dir,
			&proto.SetAttribute{Mode: &c.mode, Group: new("team")}, nil)
		done(t, out, err)
		out, err = l.e.MakeDirectory(background, ann, dir.Join("d"), &proto.MakeDirectory{Mode: 0o755}, false)
		made := done(t, out, err)
		file := l.create(t, ann, dir.Join("f"), dfs.WriteMustCache)
		if made.Group != c.group || made.Mode != c.below || file.Group != c.group || file.Mode&modeSetGID != 0 {
			t.Errorf("in %s: a directory of %s with mode %o, a file of %s with mode %o",
				dir, made.Group, made.Mode, file.Group, file.Mode)
		}
	}
}
