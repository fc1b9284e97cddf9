package fuse

import (
	"strings"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/testenv"
)

// resendFixture is a mount with four files: f, which is open for appending and has "ab" unflushed;
// g, which is closed; the directory d; and an unnamed O_TMPFILE file.
type resendFixture struct {
	*testFS
	in            fuse.InHeader
	file, tmpfile *fuse.CreateOut
	out           fuse.CreateOut
}

func newResendFixture(t *testing.T, c *client.Client) *resendFixture {
	s := &resendFixture{testFS: isolated(t, c), in: fuse.InHeader{NodeId: rootNode}, tmpfile: &fuse.CreateOut{}}
	s.file = s.create(t, "f", syscall.O_RDWR|syscall.O_APPEND)
	s.Release(nil, &fuse.ReleaseIn{Fh: s.create(t, "g", 0).Fh})
	wantStatus(t, fuse.OK, s.Tmpfile(nil, &fuse.CreateIn{Mode: 0o600}, s.tmpfile), s.write(s.file.Fh, 0, "ab"))
	wantStatus(t, fuse.OK, s.write(s.tmpfile.Fh, 0, "tmp"),
		s.Mkdir(nil, &fuse.MkdirIn{InHeader: s.in, Mode: 0o755}, "d", &s.out.EntryOut))
	wantStatus(t, fuse.OK, s.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: s.in}, "user.old", []byte("x")))
	s.in.Unique = 42
	return s
}

func (s *resendFixture) ofFile() fuse.InHeader {
	return fuse.InHeader{NodeId: s.file.NodeId, Unique: s.in.Unique}
}

// finish closes all handles and returns the directory's entries in the cluster, as "name" or
// "name=content".
func (s *resendFixture) finish(t *testing.T) string {
	checkRecords(t, s.m)
	for _, fh := range []uint64{s.file.Fh, s.tmpfile.Fh, s.out.Fh} {
		s.Release(nil, &fuse.ReleaseIn{Fh: fh})
	}

	if s.Handles.Len() > 0 || s.Files.Staging.Used() != 0 {
		t.Errorf("%d handles and %d bytes are left", s.Handles.Len(), s.Files.Staging.Used())
	}

	var all []string
	for e, err := range s.c.List(t.Context(), string(s.Root)) {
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
	do   func(*resendFixture) fuse.Status
}{
	"append": {"d f=abc g", func(s *resendFixture) fuse.Status {
		_, status := s.Write(nil,
			&fuse.WriteIn{InHeader: s.ofFile(), Fh: s.file.Fh, Flags: syscall.O_APPEND}, []byte("c"))
		return status
	}},
	"cut": {"d f=a g", func(s *resendFixture) fuse.Status {
		in := fuse.SetAttrInCommon{InHeader: s.ofFile(), Valid: fuse.FATTR_SIZE | fuse.FATTR_FH, Fh: s.file.Fh, Size: 1}
		return s.SetAttr(nil, &fuse.SetAttrIn{SetAttrInCommon: in}, &fuse.AttrOut{})
	}},
	"flush": {"d f=ab g", func(s *resendFixture) fuse.Status { return s.fsync(s.file.Fh) }},
	"open": {"d f=ab g", func(s *resendFixture) fuse.Status {
		return s.Open(nil, &fuse.OpenIn{InHeader: s.ofFile(), Flags: syscall.O_RDWR}, &s.out.OpenOut)
	}},
	"opendir": {"d f=ab g", func(s *resendFixture) fuse.Status {
		return s.OpenDir(nil, &fuse.OpenIn{InHeader: s.in}, &s.out.OpenOut)
	}},
	"tmpfile": {"d f=ab g", func(s *resendFixture) fuse.Status {
		return s.Tmpfile(nil, &fuse.CreateIn{InHeader: s.in}, &s.out)
	}},
	"create": {"d f=ab g n", func(s *resendFixture) fuse.Status {
		return s.Create(nil,
			&fuse.CreateIn{InHeader: s.in, Mode: 0o444, Flags: syscall.O_RDWR | syscall.O_EXCL}, "n", &s.out)
	}},
	"mkdir": {"d f=ab g n", func(s *resendFixture) fuse.Status {
		return s.Mkdir(nil, &fuse.MkdirIn{InHeader: s.in, Mode: 0o755}, "n", &s.out.EntryOut)
	}},
	"mknod": {"d f=ab g n", func(s *resendFixture) fuse.Status {
		return s.Mknod(nil, &fuse.MknodIn{InHeader: s.in, Mode: syscall.S_IFIFO | 0o644}, "n", &s.out.EntryOut)
	}},
	"symlink": {"d f=ab g n", func(s *resendFixture) fuse.Status {
		return s.Symlink(nil, &s.in, "f", "n", &s.out.EntryOut)
	}},
	"publish": {"d f=ab g n=tmp", func(s *resendFixture) fuse.Status {
		return s.Link(nil, &fuse.LinkIn{InHeader: s.in, Oldnodeid: s.tmpfile.NodeId}, "n", &s.out.EntryOut)
	}},
	"unlink": {"d g", func(s *resendFixture) fuse.Status { return s.Unlink(nil, &s.in, "f") }},
	"rmdir":  {"f=ab g", func(s *resendFixture) fuse.Status { return s.Rmdir(nil, &s.in, "d") }},
	"rename": {"d g=ab", func(s *resendFixture) fuse.Status {
		return s.Rename(nil, &fuse.RenameIn{InHeader: s.in, Newdir: rootNode}, "f", "g")
	}},
	"setxattr": {"d f=ab g", func(s *resendFixture) fuse.Status {
		return s.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: s.in, Flags: unix.XATTR_CREATE}, "user.new", []byte("x"))
	}},
	"removexattr": {"d f=ab g", func(s *resendFixture) fuse.Status { return s.RemoveXAttr(nil, &s.in, "user.old") }},
}

// TestResentWithOtherClients checks requests that are resent after a crash, when another client has
// created a file of the same name meanwhile. A resent unlink must not remove that file, and a
// resent create must return EEXIST.
func TestResentWithOtherClients(t *testing.T) { testenv.Virtual(t, testResentWithOtherClients) }

func testResentWithOtherClients(t *testing.T) {
	s := newResendFixture(t, cluster(t))
	memory := s.Recovery.Snapshot()
	wantStatus(t, fuse.OK, s.Unlink(nil, &s.in, "g"))

	for _, name := range []string{"g", "n"} {
		ok(t, s.c.WriteFile(t.Context(), string(s.Root.Join(name)), []byte("its")))
	}

	s.testFS = s.restarted(t, memory)
	s.in.Unique |= 1 << 63 // FUSE_UNIQUE_RESEND
	wantStatus(t, fuse.OK, s.Unlink(nil, &s.in, "g"))

	for _, name := range []string{"create", "mkdir", "mknod", "symlink", "publish"} {
		wantStatus(t, fuse.Status(syscall.EEXIST), resendable[name].do(s))
	}

	if got, want := s.finish(t), "d f=ab g=its n=its"; got != want {
		t.Errorf("the cluster has %q, want %q", got, want)
	}
}
