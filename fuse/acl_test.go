package fuse

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// needsLists skips where there is nothing to compare with.
func needsLists(t *testing.T) {
	if _, err := unix.Getxattr(t.TempDir(), "system.posix_acl_access", nil); err == unix.ENOTSUP {
		t.Skip("this machine's disk keeps no access control lists")
	}
}

func TestPosixACL(t *testing.T) {
	needsLists(t)
	tables(t, Options{AllowOther: true, ACL: true}, "testdata/posix/acl/*.txt")
}

// TestPosixRandomACL: with any lists, modes and umasks, kernel and master together allow what the
// local disk does, and no less.
func TestPosixRandomACL(t *testing.T) {
	needsLists(t)
	calls := strings.Split("setacl NAME access LIST|setacl NAME default LIST|setacl d access LIST|setacl d default "+
		"LIST|getacl NAME access|"+
		"getacl NAME default|removexattr NAME system.posix_acl_access|removexattr d "+
		"system.posix_acl_default|listxattr NAME|chmod NAME MODE|"+
		"umask MODE|open NAME RDWR|open NAME CREAT MODE|mkdir NAME MODE|stat NAME mode|unlink NAME|rmdir "+
		"NAME|digest NAME|ls NAME|truncate NAME AT", "|")
	for _, call := range slices.Clone(calls) {
		calls = append(calls, "ann: "+call)
	}
	randomCalls(t, Options{AllowOther: true, ACL: true}, append(calls, "chown NAME 0 65533", "chown NAME 65533 0",
		"open NAME RDWR|CREAT MODE OPEN", "write OPEN TEXT", "close OPEN"))
}

// drawACL names ann, her group, both or neither.
func drawACL(rnd *rand.Rand) dfs.ACL {
	a := dfs.ACL{{Class: dfs.ACLUser}, {Class: dfs.ACLGroup}, {Class: dfs.ACLOther}}
	for _, class := range []dfs.ACLClass{dfs.ACLUser, dfs.ACLGroup} {
		if rnd.IntN(2) == 0 {
			a = append(a, dfs.ACLEntry{Class: class, Name: "65533"})
		}
	}
	if a.Extended() {
		a = append(a, dfs.ACLEntry{Class: dfs.ACLMask})
	}
	for i := range a {
		a[i].Perm = rnd.Uint32N(8) | rnd.Uint32N(8)
	}
	return a
}

// TestListsHoldOnEveryMount: who is shut out is so also where the kernel knows no lists, or has the
// pages of another reader. An entry for somebody whom this machine does not know lets nobody else
// in.
func TestListsHoldOnEveryMount(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root runs programs as somebody else")
	}
	c, name := cluster(t), newIDs().user(nobody)
	for p, entries := range map[dfs.Path]string{
		"/open": "user:unknown-here:r--,other::r--", "/shut": "user:" + name + ":---,other::r--",
		"/foreign": "user:unknown-here:r--,other::---",
	} {
		ok(t, c.WriteFile(t.Context(), string(p), []byte("text")),
			c.SetXattr(t.Context(), string(p), dfs.ACLXattr,
				[]byte("user::rw-,group::r--,mask::r--,"+entries), client.XattrAny))
	}
	for _, o := range []Options{{}, {ACL: true}, {Profile: Dataset}, {Profile: Dataset, ACL: true}} {
		o.AllowOther = true
		point := mount(t, c, o)
		reachable(t, "", point)
		for _, file := range []string{"open", "shut", "foreign"} {
			_, err := os.ReadFile(filepath.Join(point, file))
			ok(t, err)
			if got, err := stranger(t, point, "cat "+file); (err == nil) != (file == "open") {
				t.Errorf("profile %q, lists %v: %s: %q, %v", o.Profile, o.ACL, file, got, err)
			}
		}
	}
}

// FuzzDecodeACL: what is taken from the kernel comes back the same.
func FuzzDecodeACL(f *testing.F) {
	i := newIDs()
	f.Add(i.encodeACL(drawACL(rand.New(rand.NewPCG(1, 1)))))
	f.Add([]byte{2, 0, 0, 0})
	f.Fuzz(func(t *testing.T, value []byte) {
		a, err := i.decodeACL(value)
		if err != nil || strings.Contains(a.String(), "4294967295") { // which is no id
			return
		}
		if again, err := i.decodeACL(i.encodeACL(a)); err != nil || !slices.Equal(a, again) {
			t.Errorf("%v comes back as %v, %v", a, again, err)
		}
	})
}
