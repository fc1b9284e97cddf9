package identity

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// fakeUsers is a user database that counts lookups.
type fakeUsers struct {
	mu    sync.Mutex
	reads int
	names map[string]string // maps a name to its ID
}

func (u *fakeUsers) newNames() *Names {
	i := NewNames()
	i.lookupUser = func(name string) (*user.User, error) {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.reads++
		if id, ok := u.names[name]; ok {
			return &user.User{Uid: id, Username: name}, nil
		}
		return nil, user.UnknownUserError(name)
	}

	i.lookupGroup = func(name string) (*user.Group, error) {
		if id, ok := u.names[name]; ok {
			return &user.Group{Gid: id, Name: name}, nil
		}
		return nil, user.UnknownGroupError(name)
	}

	i.lookupUID = func(id string) (*user.User, error) {
		for name, of := range u.names {
			if of == id {
				return &user.User{Uid: id, Username: name}, nil
			}
		}
		return nil, errors.New("none")
	}

	i.lookupGID = func(id string) (*user.Group, error) { return nil, errors.New("none") }
	return i
}

// TestIDs checks the mapping between names and IDs, including unknown and invalid ones.
func TestIDs(t *testing.T) {
	i := (&fakeUsers{
		names: map[string]string{"ann": "1001", "broken": "S-1-5", "toolarge": "4294967296", "minus": "4294967295"},
	}).newNames()
	for name, want := range map[string]uint32{
		"ann": 1001, "4242": 4242, "stranger": OverflowID, "": OverflowID, "-1": OverflowID, "broken": OverflowID,
		"toolarge": OverflowID,
		"minus":    OverflowID, // chown(2) reserves this ID
	} {
		if got := i.UID(name); got != want {
			t.Errorf("user %q is %d, want %d", name, got, want)
		}
		if got := i.GID(name); got != want {
			t.Errorf("group %q is %d, want %d", name, got, want)
		}
	}

	if got := i.User(1001); got != "ann" {
		t.Errorf("1001 is %q", got)
	}
	if name := i.User(77); i.UID(name) != 77 {
		t.Errorf("77 is %q, and that is %d", name, i.UID(name))
	}
	if name := i.Group(78); i.GID(name) != 78 {
		t.Errorf("group 78 is %q, and that is %d", name, i.GID(name))
	}
}

// TestIDsMemory checks that a name is looked up once and that the cache is bounded.
func TestIDsMemory(t *testing.T) {
	u := &fakeUsers{names: map[string]string{"ann": "1001"}}
	i := u.newNames()
	i.UID("ann")

	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 100 {
				if got := i.UID("ann"); got != 1001 {
					t.Errorf("ann is %d", got)
				}
			}
		})
	}

	wg.Wait()
	if u.reads != 1 {
		t.Errorf("%d lookups, want 1", u.reads)
	}

	for n := range 3 * maxCacheEntries {
		if got := i.UID(fmt.Sprint(n)); got != uint32(n) {
			t.Fatalf("%d is %d", n, got)
		}
		if len(i.uids) > maxCacheEntries {
			t.Fatalf("%d names are cached", len(i.uids))
		}
	}
}

// TestGroups checks that supplementary groups are cached for groupsTTL, that the cache is bounded,
// and that a missing process has none.
func TestGroups(t *testing.T) { testenv.Virtual(t, testGroups) }

func testGroups(t *testing.T) {
	var g groupCache
	mine, err := os.Getgroups()
	ok(t, err)
	me := fuse.Caller{Pid: uint32(os.Getpid())}
	if got := g.get(me); len(got) != len(mine) {
		t.Errorf("this process is in %q, want %d", got, len(mine))
	}

	g.entries[me] = groupEntry{[]string{"remembered"}, time.Now()}
	if got := g.get(me); len(got) != 1 {
		t.Errorf("read again at once: %q", got)
	}

	g.entries[me] = groupEntry{[]string{"remembered"}, time.Now().Add(-2 * groupsTTL)}
	if got := g.get(me); len(got) != len(mine) {
		t.Errorf("not read again: %q", got)
	}

	for pid := range uint32(maxCacheEntries + 9) {
		if got := g.get(fuse.Caller{Pid: 1<<30 + pid}); len(got) != 0 {
			t.Fatalf("a missing process has groups %q", got)
		}
	}

	if len(g.entries) > maxCacheEntries {
		t.Errorf("%d processes are cached", len(g.entries))
	}
}

// TestOnlyClearsSetID checks which attribute changes may be made as the file's owner.
func TestOnlyClearsSetID(t *testing.T) {
	s, root := &dfs.FileStatus{Mode: 0o6755}, "root"
	for mode, want := range map[uint32]bool{
		0o755: true, 0o2755: true, 0o6755: true, 0o6777: false, 0o777: false, 0o754: false, 0o7755: false,
	} {
		if got := OnlyClearsSetID(s, client.Attributes{Mode: &mode}); got != want {
			t.Errorf("%04o to %04o: %v", s.Mode, mode, got)
		}
	}

	plain := uint32(0o755)
	if OnlyClearsSetID(s, client.Attributes{}) || OnlyClearsSetID(s, client.Attributes{Mode: &plain, Owner: &root}) ||
		OnlyClearsSetID(&dfs.FileStatus{Mode: plain}, client.Attributes{Mode: new(uint32(0o4755))}) {
		t.Error("accepted an empty change, a new owner or a new bit")
	}
}

// TestClientCache checks that each user gets one client and that the cache is bounded.
func TestClientCache(t *testing.T) { testenv.Virtual(t, testClientCache) }

func testClientCache(t *testing.T) {
	c, err := hostclient.On(host.NewReal(), client.Config{Masters: []string{"127.0.0.1:1"}})
	ok(t, err)
	defer c.Close()

	v := &clientCache{}
	id := func(user string) dfs.Identity { return dfs.Identity{User: user, Groups: []string{"g"}} }
	ann := v.get(c, id("ann"))
	if again := v.get(c, id("ann")); again != ann || ann == v.get(c, id("bob")) {
		t.Error("clients are not cached per user")
	}

	for i := range 2 * maxCacheEntries {
		v.get(c, id(string(rune(i+1000))))
	}

	if len(v.entries) > maxCacheEntries {
		t.Errorf("%d clients are cached", len(v.entries))
	}
}

// FuzzDecodeACL checks that a decoded ACL survives encoding and decoding.
func FuzzDecodeACL(f *testing.F) {
	i := NewNames()
	seed, err := dfs.ParseACL("user::rw-,user:65533:r--,group::r--,group:65533:rwx,mask::r--,other::---")
	if err != nil {
		f.Fatal(err)
	}

	f.Add(i.EncodeACL(seed))
	f.Add([]byte{2, 0, 0, 0})

	f.Fuzz(func(t *testing.T, value []byte) {
		a, err := i.DecodeACL(value)
		if err != nil || strings.Contains(a.String(), "4294967295") { // not a valid ID
			return
		}
		if again, err := i.DecodeACL(i.EncodeACL(a)); err != nil || !slices.Equal(a, again) {
			t.Errorf("%v comes back as %v, %v", a, again, err)
		}
	})
}

func ok(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// TestUnknownRemovals checks that groups grant nothing until the removals have been loaded.
func TestUnknownRemovals(t *testing.T) { testenv.Virtual(t, testUnknownRemovals) }

func testUnknownRemovals(t *testing.T) {
	base, err := hostclient.On(host.NewReal(), client.Config{Masters: []string{"127.0.0.1:1"}})
	ok(t, err)
	defer base.Close()

	c := NewCallers(base, true)
	lost := func(owner, mode uint32) bool {
		s := &dfs.FileStatus{Owner: c.User(owner), Group: c.Group(7), Mode: mode}
		return c.HasLost(fuse.Caller{Owner: fuse.Owner{Uid: 7, Gid: 7}}, s, Read)
	}
	if !lost(0, 0o640) || lost(7, 0o640) || lost(0, 0o644) {
		t.Error("want only the access through the group refused")
	}

	c.removals.Store(&removals{})
	if lost(0, 0o640) {
		t.Error("a member is refused after the load")
	}
}
