package local

import (
	"encoding/binary"
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/ufstest"
)

// An ACL as the kernel encodes it, and as text.
const (
	rawACL = aclHeader + "\x01\x00\x06\x00\xff\xff\xff\xff" + "\x02\x00\x06\x00\x39\x30\x00\x00" +
		"\x04\x00\x00\x00\xff\xff\xff\xff" + "\x10\x00\x06\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"
	textACL = "user::rw-,user:12345:rw-,group::---,mask::rw-,other::---"
)

// TestACLs checks that Stat and List report ACLs, and that an overwrite neither adds nor drops one.
func TestACLs(t *testing.T) { testenv.Virtual(t, testACLs) }

func testACLs(t *testing.T) {
	root := t.TempDir()
	s, err := Open(host.NewReal(), root, Options{})
	err = errors.Join(err, os.WriteFile(root+"/plain", nil, 0o640), os.WriteFile(root+"/listed", nil, 0o600),
		os.Symlink("listed", root+"/link"), unix.Setxattr(root+"/listed", accessACLXattr, []byte(rawACL), 0),
		unix.Setxattr(root, defaultACLXattr, []byte(rawACL), 0))
	if errors.Is(err, unix.ENOTSUP) {
		t.Skip("the file system has no ACLs")
	} else if err != nil {
		t.Fatal(err)
	}

	if e, err := s.Stat(t.Context(), ""); err != nil || e.ACL != "" || e.DefaultACL != textACL {
		t.Errorf("the directory: %+v, %v", e, err)
	}

	ufstest.Put(t.Context(), t, s, "plain", []byte("new"))
	ufstest.Put(t.Context(), t, s, "listed", []byte("new"))
	want := map[string]string{"listed": textACL}
	for e, err := range s.List(t.Context(), "", "") {
		if err != nil || e.ACL != want[e.Name] {
			t.Errorf("%+v, %v", e, err)
		}
	}
}

func encodeNFS4ACL(all ...ace) []byte {
	value := binary.BigEndian.AppendUint32(nil, uint32(len(all)))
	for _, e := range all {
		for _, word := range []uint32{e.kind, e.flags, e.access, uint32(len(e.who))} {
			value = binary.BigEndian.AppendUint32(value, word)
		}
		value = append(append(value, e.who...), make([]byte, -len(e.who)&3)...)
	}
	return value
}

// TestNFS4ACLs checks that a class keeps only the permissions that all of its users have.
func TestNFS4ACLs(t *testing.T) {
	const full = aceRead | aceWrite | aceExecute
	everyone := ace{aceAllow, 0, full, "EVERYONE@"}
	for want, all := range map[uint32][]ace{
		0o777: {{aceDeny, aceInheritOnly, full, "ann"}, everyone, {aceDeny, 0, full, "ann"}},
		0o740: {{aceAllow, 0, full, "ann"}, {aceAllow, 0, aceRead, "GROUP@"}},
		0o733: {{aceDeny, 0, aceRead, "ann"}, everyone},
		0o707: {{aceDeny, 0, full, "GROUP@"}, everyone},
		0o755: {{aceDeny, 0, aceDeleteChild, "EVERYONE@"}, everyone},
		0o700: nil,
	} {
		if got := limitByNFS4ACL(0o777, true, encodeNFS4ACL(all...)); got != want {
			t.Errorf("%v: mode %o, want %o", all, got, want)
		}
	}
}

// FuzzACLs checks that no ACL widens a mode or disagrees with it.
func FuzzACLs(f *testing.F) {
	f.Add([]byte(rawACL), uint32(0o640))
	f.Add(encodeNFS4ACL(ace{aceAllow, 0, aceRead, "GROUP@"}), uint32(0o666))

	var s Store
	f.Fuzz(func(t *testing.T, value []byte, mode uint32) {
		for _, attr := range []string{accessACLXattr, nfs4ACLXattr} {
			e := ufs.Entry{Mode: mode}
			s.applyACLs(&e, rawACLs{attr: value})
			a, err := dfs.ParseACL(e.ACL)
			if e.Mode&^mode != 0 || (e.ACL != "" && (err != nil || a.Mode() != e.Mode&0o777)) {
				t.Errorf("%s with mode %o: %+v", attr, mode, e)
			}
		}
	})
}
