package namespace

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// symlink makes one, as a client does: a file of no bytes.
func (l *leader) symlink(t *testing.T, to string, p dfs.Path) *inodestore.Inode {
	t.Helper()
	out, err := l.e.Create(background, asRoot, p,
		&proto.CreateFile{Mode: 0o777, WriteType: proto.WriteType(dfs.WriteMustCache), Symlink: to})
	return l.end(t, asRoot, done(t, out, err))
}

// TestLinksStayLinks: nothing turns a link into a file with content or a file into a link, and
// under stores do not get links: as files they would come back empty.
func TestLinksStayLinks(t *testing.T) {
	l := newLeader(t)
	l.mount(t, "/m", false)
	l.symlink(t, "../there", "/m/link")
	l.end(t, asRoot, l.begin(t, asRoot, "/m/file", dfs.WriteMustCache))
	link := func(p dfs.Path) string { return l.peek(t, p).Target }

	_, err := l.e.Create(background, asRoot, "/m/link",
		&proto.CreateFile{WriteType: proto.WriteType(dfs.WriteMustCache), Overwrite: true})
	if !dfs.IsKind(err, dfs.AlreadyExists) || l.peek(t, "/m/link").Writing {
		t.Errorf("written over: %v", err)
	}
	for _, p := range []dfs.Path{"/m/link", "/m/file"} {
		out, err := l.e.RequestPersist(background, asRoot, p)
		done(t, out, err)
	}
	queue, err := l.tee.PersistQueue(0, 9)
	if err != nil || len(queue) != 1 || queue[0].Path != "/m/file" {
		t.Errorf("to be persisted are %+v: %v", queue, err)
	}
	if link("/m/link") != "../there" || link("/m/file") != "" {
		t.Errorf("the link leads to %q, and the file to %q", link("/m/link"), link("/m/file"))
	}

	// A name may be taken as ever.
	out, err := l.e.Rename(background, asRoot, "/m/link", "/m/file", &proto.Rename{}, nil)
	done(t, out, err)
	if link("/m/file") != "../there" {
		t.Errorf("renamed over a file it leads to %q", link("/m/file"))
	}
}

// TestLinksThatCannotBe: targets of a whole path's length or more, and requests that want a file as
// well.
func TestLinksThatCannotBe(t *testing.T) {
	l := newLeader(t)
	must, through := proto.WriteType(dfs.WriteMustCache), proto.WriteType(dfs.WriteCacheThrough)
	for name, c := range map[string]struct {
		op   *proto.CreateFile
		want dfs.Kind
	}{
		"too long": {
			&proto.CreateFile{WriteType: must, Symlink: string(make([]byte, dfs.MaxLinkBytes))}, dfs.NameTooLong,
		},
		"overwriting":    {&proto.CreateFile{WriteType: must, Symlink: "x", Overwrite: true}, dfs.InvalidArgument},
		"into the store": {&proto.CreateFile{WriteType: through, Symlink: "x"}, dfs.InvalidArgument},
		"and a pipe":     {&proto.CreateFile{WriteType: must, Symlink: "x", Special: "fifo"}, dfs.InvalidArgument},
		"long pipe": {
			&proto.CreateFile{WriteType: must, Special: string(make([]byte, maxSpecialBytes+1))}, dfs.InvalidArgument,
		},
		"stored pipe": {&proto.CreateFile{WriteType: through, Special: "fifo"}, dfs.InvalidArgument},
	} {
		if _, err := l.e.Create(background, asRoot, "/l", c.op); !dfs.IsKind(err, c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if n := l.peek(t, "/l"); n != nil {
		t.Errorf("one was made: %+v", n)
	}
}

// TestSpecialFiles: a pipe stays one, and never gets content.
func TestSpecialFiles(t *testing.T) {
	l := newLeader(t)
	must := proto.WriteType(dfs.WriteMustCache)
	out, err := l.e.Create(background, asRoot, "/p", &proto.CreateFile{WriteType: must, Special: "fifo"})
	l.end(t, asRoot, done(t, out, err))
	if _, err := l.e.Create(background, asRoot, "/p",
		&proto.CreateFile{WriteType: must, Overwrite: true}); !dfs.IsKind(err, dfs.AlreadyExists) {
		t.Errorf("written over: %v", err)
	}
	if got := l.peek(t, "/p").Target; got != "fifo" {
		t.Errorf("it is %q", got)
	}
}

// TestSetGroupDirectories: what is made in a directory with the set-gid bit has its group, and
// directories have the bit too.
func TestSetGroupDirectories(t *testing.T) {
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
		file := l.begin(t, ann, dir.Join("f"), dfs.WriteMustCache)
		if made.Group != c.group || made.Mode != c.below || file.Group != c.group || file.Mode&modeSetGID != 0 {
			t.Errorf("in %s: a directory of %s with mode %o, a file of %s with mode %o",
				dir, made.Group, made.Mode, file.Group, file.Mode)
		}
	}
}
