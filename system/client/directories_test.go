package client_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// asMount returns a client that is configured like a FUSE mount's.
func (c *cluster) asMount(user string) *client.Client {
	cl := c.newClientFor(hostclient.Config{
		Host: c.h, Coalescer: rpc.CoalescerConfig{Linger: rpc.DefaultLinger},
		Config: client.Config{
			Masters: []string{c.address}, Identity: dfs.Identity{User: user}, MetadataCache: true,
		},
	})

	fuseclient.For(cl).OnInvalidate(func(dfs.Path, fuseclient.Scope) {})
	testenv.Until(c.t, "the client has a lease", func() bool {
		_, err := cl.Stat(c.ctx, "/")
		c.ok(err)
		return cl.Stats().MetadataCacheHits > 0
	})
	return cl
}

// knowsAbsent looks up missing names in dir, and reports whether one is eventually served from the
// cache of absent names.
func (c *cluster) knowsAbsent(cl *client.Client, dir dfs.Path) bool {
	c.t.Helper()
	for i := range 2000 {
		before := cl.Stats().MetadataCacheMisses
		if _, err := cl.Stat(c.ctx, string(dir.Join(fmt.Sprint("none", i)))); !dfs.IsKind(err, dfs.NotFound) {
			c.t.Fatalf("Stat of a missing name = %v, want NotFound", err)
		}
		if cl.Stats().MetadataCacheMisses == before {
			return true
		}
	}
	return false
}

// TestAbsentNames checks that a name is visible immediately, however it is created. It also
// checks that a new name leaves the other missing names cached.
func TestAbsentNames(t *testing.T) { testenv.Virtual(t, testAbsentNames) }

func testAbsentNames(t *testing.T) {
	c := newCachingCluster(t)
	cl := c.asMount("root")
	create := func(cl *client.Client, p dfs.Path) error {
		_, err := cl.CreateEmpty(c.ctx, string(p), client.WithParents(), cacheOnly)
		return err
	}
	for name, tt := range map[string]struct {
		make func(cl *client.Client, dir, spare dfs.Path) error
		kept bool
	}{
		"create": {func(cl *client.Client, dir, _ dfs.Path) error { return create(cl, dir+"/new") }, true},
		"mkdir":  {func(cl *client.Client, dir, _ dfs.Path) error { return cl.Mkdir(c.ctx, string(dir+"/new")) }, true},
		"rename": {func(cl *client.Client, dir, spare dfs.Path) error {
			return cl.Rename(c.ctx, string(spare+"/new"), string(dir+"/new"))
		}, true},
		"parents": {func(cl *client.Client, dir, _ dfs.Path) error { return create(cl, dir+"/new/below") }, true},
		"the directory": {func(cl *client.Client, dir, spare dfs.Path) error {
			return cl.Rename(c.ctx, string(spare), string(dir))
		}, false},
		"the one above": {func(cl *client.Client, dir, spare dfs.Path) error {
			c.ok(cl.Rename(c.ctx, string(dir.Parent()), string(dir.Parent()+".old")))
			return cl.Rename(c.ctx, string(spare.Parent()), string(dir.Parent()))
		}, false},
	} {
		for _, own := range []bool{false, true} {
			top := dfs.Path(fmt.Sprint("/", name, own))
			dir := top + "/a/d"
			spare := top + "/b/d"
			by := c.client
			c.ok(cl.Mkdir(c.ctx, string(dir), client.WithParents()))
			c.ok(create(by, spare+"/new"))
			if !c.knowsAbsent(cl, dir) {
				t.Fatalf("%s: the absence of a name is never cached", name)
			}
			if own {
				by = cl
			}

			c.ok(tt.make(by, dir, spare))
			if _, err := cl.Stat(c.ctx, string(dir+"/new")); err != nil {
				t.Errorf("%s, own %t: %v", name, own, err)
			}

			free := func(p dfs.Path) bool {
				before := cl.Stats().MetadataCacheMisses
				_, _ = cl.Stat(c.ctx, string(p))
				return cl.Stats().MetadataCacheMisses == before
			}

			// If the test machine stalls, the cache lease expires, and the client loses both the
			// missing names and the status of the new one. So it is an error only if that status is
			// still cached.
			if kept := free(dir + "/other"); kept != tt.kept && (kept || free(dir+"/new")) {
				t.Errorf("%s, own %t: other missing names are cached: %t", name, own, kept)
			}
		}
	}
}

// TestAbsenceNeedsListing checks that a client caches no missing names of a directory that it
// may not read, and hides no entries which were never listed from the under store. It also
// checks that a lookup returns PermissionDenied after search permission is revoked.
func TestAbsenceNeedsListing(t *testing.T) { testenv.Virtual(t, testAbsenceNeedsListing) }

func testAbsenceNeedsListing(t *testing.T) {
	c := newCachingCluster(t)
	cl := c.asMount("ann")
	c.ok(c.client.Mkdir(c.ctx, "/blind", client.WithMode(0o711)))
	c.ok(c.client.Mkdir(c.ctx, "/open"))
	c.ok(c.store.Mkdir(c.ctx, "unlisted/inner", ufs.Attributes{Mode: 0o755}))

	// List them, so that the under store has been consulted.
	for _, dir := range []dfs.Path{"/blind", "/open"} {
		for _, err := range c.client.List(c.ctx, string(dir)) {
			c.ok(err)
		}
	}

	if c.knowsAbsent(cl, "/blind") || !c.knowsAbsent(cl, "/open") {
		t.Error("want missing names cached only for /open")
	}

	c.knowsAbsent(cl, "/unlisted") // So many misses make the leader list the directory.
	if _, err := cl.Stat(c.ctx, "/unlisted/inner"); err != nil {
		t.Errorf("the cache hides an entry of the store: %v", err)
	}
	if _, err := cl.Stat(c.ctx, "/open/."); dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("Stat of a non-canonical path = %v, want anything but NotFound", err)
	}

	c.ok(c.client.SetAttr(c.ctx, "/open", client.Attributes{Mode: new(uint32(0o700))}))
	if _, err := cl.Stat(c.ctx, "/open/none"); !dfs.IsKind(err, dfs.PermissionDenied) {
		t.Errorf("without search permission: %v", err)
	}
}

// TestConcurrentCreatesAreVisible checks that clients that cache absent names see each other's
// completed creates.
func TestConcurrentCreatesAreVisible(t *testing.T) {
	testenv.Virtual(t, testConcurrentCreatesAreVisible)
}

func testConcurrentCreatesAreVisible(t *testing.T) {
	c := newCachingCluster(t)
	c.ok(c.client.Mkdir(c.ctx, "/d"))

	const makers, each = 4, 150
	clients := [...]*client.Client{c.asMount("root"), c.asMount("root")}
	var made [makers]atomic.Int64
	file := func(maker int, n int64) dfs.Path { return dfs.Path(fmt.Sprintf("/d/%d.%d", maker, n)) }
	var all sync.WaitGroup
	for i := range makers {
		all.Go(func() {
			cl := clients[i%2]
			for n := int64(1); n <= each; n++ {
				// Miss often enough that the client fetches the directory's page.
				for look := range int64(4) {
					if _, err := cl.Stat(c.ctx, string(file(i, n+look))); !dfs.IsKind(err, dfs.NotFound) {
						t.Errorf("Stat before create = %v, want NotFound", err)
					}
				}

				if _, err := cl.CreateEmpty(c.ctx, string(file(i, n)), cacheOnly); err != nil {
					t.Error(err)
				}

				made[i].Store(n)
				for other := range makers {
					if last := made[other].Load(); last > 0 {
						if _, err := cl.Stat(c.ctx, string(file(other, last))); err != nil {
							t.Errorf("Stat after create = %v, want success", err)
						}
					}
				}
			}
		})
	}
	all.Wait()
}

// TestSharedPages checks that a page that the leader has encoded for many clients shows each change
// of its entries, and is not shared with a user who may not see it.
func TestSharedPages(t *testing.T) { testenv.Virtual(t, testSharedPages) }

func testSharedPages(t *testing.T) {
	c := newCluster(t, 0)
	c.ok(c.client.Mkdir(c.ctx, "/d/sub", client.WithParents()))
	ann := c.client.As(dfs.Identity{User: "ann"})

	list := func(cl *client.Client) (text string) {
		for s, err := range cl.List(c.ctx, "/d") {
			if err != nil {
				return dfs.KindOf(err).String()
			}
			text += fmt.Sprintln(s.Name, s.Mode, s.Links, s.ModTime.UnixNano(), s.Unreadable)
		}
		return text
	}

	chmod := func(path string, mode uint32) error {
		return c.client.SetAttr(c.ctx, path, client.Attributes{Mode: &mode})
	}
	for i, change := range []func() error{
		func() error { return c.client.Mkdir(c.ctx, "/d/new") },
		func() error { return c.client.Mkdir(c.ctx, "/d/sub/below") },
		func() error { return chmod("/d/new", 0o700) },
		func() error { return c.client.Rename(c.ctx, "/d/new", "/moved") },
		func() error { return chmod("/d", 0o744) },
		func() error { return chmod("/d", 0o711) },
	} {
		before := list(ann)
		if second, third := list(ann), list(ann); second != before || third != before {
			t.Errorf("before change %d, the shared page differs from the first", i)
		}

		c.ok(change())
		list(c.client)
		list(c.client)
		if list(ann) == before {
			t.Errorf("change %d does not show in %q", i, before)
		}
	}
}

// cacheOnly lets CreateEmpty do without a worker.
var cacheOnly = client.WithWriteType(dfs.WriteMustCache)

// newCachingCluster returns a cluster without workers, whose explicit sync interval lets clients
// cache missing names.
func newCachingCluster(t *testing.T) *cluster {
	c := newCluster(t, 0)
	c.ok(admin.For(c.client).UpdateMount(c.ctx, "/", admin.MountUpdate{SyncInterval: new(time.Minute)}))
	return c
}
