package fuse

import (
	"strings"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
)

// scene is a directory with the file f, which is open to append and has "ab" unsent, the closed
// file g, the directory d, and a file without a name.
type scene struct {
	*fileSystem
	in             fuse.InHeader
	file, nameless *fuse.CreateOut
	out            fuse.CreateOut
}

func newScene(t *testing.T, c *client.Client) *scene {
	s := &scene{fileSystem: apart(t, c), in: fuse.InHeader{NodeId: rootNode}, nameless: &fuse.CreateOut{}}
	s.file = s.create(t, "f", syscall.O_RDWR|syscall.O_APPEND)
	s.Release(nil, &fuse.ReleaseIn{Fh: s.create(t, "g", 0).Fh})
	answers(t, fuse.OK, s.Tmpfile(nil, &fuse.CreateIn{Mode: 0o600}, s.nameless), s.write(s.file.Fh, 0, "ab"))
	answers(t, fuse.OK, s.write(s.nameless.Fh, 0, "tmp"),
		s.Mkdir(nil, &fuse.MkdirIn{InHeader: s.in, Mode: 0o755}, "d", &s.out.EntryOut))
	answers(t, fuse.OK, s.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: s.in}, "user.old", []byte("x")))
	s.in.Unique = 42
	return s
}

func (s *scene) ofFile() fuse.InHeader {
	return fuse.InHeader{NodeId: s.file.NodeId, Unique: s.in.Unique}
}

// ends closes what the kernel knows to be open, and tells what the cluster has then.
func (s *scene) ends(t *testing.T) string {
	s.checkLedger(t)
	for _, fh := range []uint64{s.file.Fh, s.nameless.Fh, s.out.Fh} {
		s.Release(nil, &fuse.ReleaseIn{Fh: fh})
	}
	if len(s.handles.open) > 0 || s.staging.used.Load() != 0 {
		t.Errorf("%d handles and %d bytes are left", len(s.handles.open), s.staging.used.Load())
	}
	var all []string
	for e, err := range s.c.List(t.Context(), string(s.o.Root)) {
		ok(t, err)
		if e.Length > 0 {
			text, err := s.c.ReadFile(t.Context(), string(e.Path))
			ok(t, err)
			e.Name += "=" + string(text)
		}
		all = append(all, e.Name)
	}
	return strings.Join(all, " ")
}

var resendable = map[string]struct {
	want string
	do   func(*scene) fuse.Status
}{
	"append": {"d f=abc g", func(s *scene) fuse.Status {
		_, status := s.Write(nil,
			&fuse.WriteIn{InHeader: s.ofFile(), Fh: s.file.Fh, Flags: syscall.O_APPEND}, []byte("c"))
		return status
	}},
	"cut": {"d f=a g", func(s *scene) fuse.Status {
		in := fuse.SetAttrInCommon{InHeader: s.ofFile(), Valid: fuse.FATTR_SIZE | fuse.FATTR_FH, Fh: s.file.Fh, Size: 1}
		return s.SetAttr(nil, &fuse.SetAttrIn{SetAttrInCommon: in}, &fuse.AttrOut{})
	}},
	"flush": {"d f=ab g", func(s *scene) fuse.Status { return s.send(s.file.Fh) }},
	"open": {"d f=ab g", func(s *scene) fuse.Status {
		return s.Open(nil, &fuse.OpenIn{InHeader: s.ofFile(), Flags: syscall.O_RDWR}, &s.out.OpenOut)
	}},
	"opendir": {"d f=ab g", func(s *scene) fuse.Status {
		return s.OpenDir(nil, &fuse.OpenIn{InHeader: s.in}, &s.out.OpenOut)
	}},
	"tmpfile": {"d f=ab g", func(s *scene) fuse.Status {
		return s.Tmpfile(nil, &fuse.CreateIn{InHeader: s.in}, &s.out)
	}},
	"create": {"d f=ab g n", func(s *scene) fuse.Status {
		return s.Create(nil,
			&fuse.CreateIn{InHeader: s.in, Mode: 0o444, Flags: syscall.O_RDWR | syscall.O_EXCL}, "n", &s.out)
	}},
	"mkdir": {"d f=ab g n", func(s *scene) fuse.Status {
		return s.Mkdir(nil, &fuse.MkdirIn{InHeader: s.in, Mode: 0o755}, "n", &s.out.EntryOut)
	}},
	"mknod": {"d f=ab g n", func(s *scene) fuse.Status {
		return s.Mknod(nil, &fuse.MknodIn{InHeader: s.in, Mode: syscall.S_IFIFO | 0o644}, "n", &s.out.EntryOut)
	}},
	"symlink": {"d f=ab g n", func(s *scene) fuse.Status { return s.Symlink(nil, &s.in, "f", "n", &s.out.EntryOut) }},
	"link": {"d f=ab g n=ab", func(s *scene) fuse.Status {
		return s.Link(nil, &fuse.LinkIn{InHeader: s.in, Oldnodeid: s.file.NodeId}, "n", &s.out.EntryOut)
	}},
	"publish": {"d f=ab g n=tmp", func(s *scene) fuse.Status {
		return s.Link(nil, &fuse.LinkIn{InHeader: s.in, Oldnodeid: s.nameless.NodeId}, "n", &s.out.EntryOut)
	}},
	"unlink": {"d g", func(s *scene) fuse.Status { return s.Unlink(nil, &s.in, "f") }},
	"rmdir":  {"f=ab g", func(s *scene) fuse.Status { return s.Rmdir(nil, &s.in, "d") }},
	"rename": {"d g=ab", func(s *scene) fuse.Status {
		return s.Rename(nil, &fuse.RenameIn{InHeader: s.in, Newdir: rootNode}, "f", "g")
	}},
	"setxattr": {"d f=ab g", func(s *scene) fuse.Status {
		return s.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: s.in, Flags: unix.XATTR_CREATE}, "user.new", []byte("x"))
	}},
	"removexattr": {"d f=ab g", func(s *scene) fuse.Status { return s.RemoveXAttr(nil, &s.in, "user.old") }},
}

// TestResent: a request takes effect once, whether its first process had not begun it, had done it
// and not written that down, or had only not answered.
func TestResent(t *testing.T) {
	c := cluster(t)
	for name, request := range resendable {
		for _, death := range []string{"taken", "done", "noted"} {
			t.Run(name+" "+death, func(t *testing.T) {
				s := newScene(t, c)
				memory := s.noted()
				if death != "taken" {
					answers(t, fuse.OK, request.do(s))
				}
				if death == "noted" {
					memory = s.noted()
				}
				s.fileSystem = s.successor(t, memory)
				s.in.Unique |= resentBit
				answers(t, fuse.OK, request.do(s))
				if got := s.ends(t); got != request.want {
					t.Errorf("the cluster has %q, want %q", got, request.want)
				}
			})
		}
	}
}

// TestResentBesideOthers: what another mount has put at a name in the pause is neither taken for
// the request's own work nor removed.
func TestResentBesideOthers(t *testing.T) {
	s := newScene(t, cluster(t))
	memory := s.noted()
	answers(t, fuse.OK, s.Unlink(nil, &s.in, "g"))
	for _, name := range []string{"g", "n"} {
		ok(t, s.c.WriteFile(t.Context(), string(s.o.Root.Join(name)), []byte("its")))
	}
	s.fileSystem = s.successor(t, memory)
	s.in.Unique |= resentBit
	answers(t, fuse.OK, s.Unlink(nil, &s.in, "g"))
	for _, name := range []string{"create", "mkdir", "mknod", "symlink", "link", "publish"} {
		answers(t, fuse.Status(syscall.EEXIST), resendable[name].do(s))
	}
	if got, want := s.ends(t), "d f=ab g=its n=its"; got != want {
		t.Errorf("the cluster has %q, want %q", got, want)
	}
}
