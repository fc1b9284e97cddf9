//go:build e2e

package fuse

import (
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// waitCached waits until the kernel answers stat(2) of name from its cache. With ShortTTL, the
// kernel does that only once the daemon holds a cache lease on the file.
func (m *supervisedMount) waitCached(name string) {
	m.Helper()
	before := -1
	testenv.Until(m.T, name+" is cached", func() bool {
		_, err := os.Stat(m.at(name))
		ok(m.T, err)
		asked := m.command("stat-calls")
		same := asked == before
		before = asked
		return same
	})
}

func (m *supervisedMount) waitUntil(name string, is func(os.FileInfo) bool) {
	m.Helper()
	testenv.Until(m.T, name+" has changed", func() bool {
		info, err := os.Stat(m.at(name))
		return err == nil && is(info)
	})
}

// waitGone waits until the kernel's cached entry for name is invalidated. It uses
// AT_STATX_DONT_SYNC, because fetching attributes from the daemon would reveal the removal even
// without an invalidation.
func (m *supervisedMount) waitGone(name string) {
	m.Helper()
	testenv.Until(m.T, name+" is gone", func() bool {
		return unix.Statx(unix.AT_FDCWD, m.at(name), unix.AT_STATX_DONT_SYNC, 0, &unix.Statx_t{}) == unix.ENOENT
	})
}

// TestInvalidations checks that another client's changes invalidate what the kernel has cached
// under a lease.
func TestInvalidations(t *testing.T) {
	all, masters := clusterOf(t, 1, 1)
	c := all[0]
	for name, test := range map[string]func(m *supervisedMount, dir, file dfs.Path){
		"written": func(m *supervisedMount, _, file dfs.Path) {
			f := m.reader("d/f")
			before, err := f.Stat()
			m.waitCached("d/f")
			ok(m.T, err, c.WriteFile(m.Context(), string(file), []byte("longer"), client.WithOverwrite()))
			m.waitUntil("d/f", func(info os.FileInfo) bool { return info.Size() == 6 })
			if info, err := f.Stat(); err != nil || info.Size() != before.Size() {
				m.Errorf("the open file does not keep its length: %v", err)
			}
		},
		"opened at once": func(m *supervisedMount, dir, file dfs.Path) {
			ok(m.T, c.WriteFile(m.Context(), string(dir.Join("g")), []byte("another")),
				c.Rename(m.Context(), string(dir.Join("g")), string(file)))
			checkContent(m.T, m.at("d/f"), "another")
		},
		"moved": func(m *supervisedMount, dir, file dfs.Path) {
			ok(m.T, c.Rename(m.Context(), string(file), string(dir.Join("g"))))
			m.waitGone("d/f")
		},
		"moved here first": func(m *supervisedMount, dir, file dfs.Path) {
			ok(m.T, unix.Rename(m.at("d/f"), m.at("d/g")), c.Rename(m.Context(), string(dir.Join("g")), string(file)))
			m.waitGone("d/g")
		},
		"directory moved here first": func(m *supervisedMount, _, _ dfs.Path) {
			ok(m.T, unix.Rename(m.at("d"), m.at("e")),
				c.Rename(m.Context(), string(m.Root.Join("e").Join("f")), string(m.Root.Join("g"))))
			m.waitGone("e/f")
		},
		"directory stays": func(m *supervisedMount, dir, _ dfs.Path) {
			d := m.reader("d")
			ok(m.T, c.SetAttr(m.Context(), string(dir), client.Attributes{Mode: new(uint32(0o700))}))

			// Use fstat, because a lookup by path would recreate a dentry that was wrongly dropped.
			//
			// The rename of "later" below serves as a barrier. Once the kernel has received the
			// invalidation of "later", it has also received the invalidation of the directory.
			testenv.Until(m.T, "fstat shows the change", func() bool {
				info, err := d.Stat()
				return err == nil && info.Mode().Perm() == 0o700
			})
			ok(m.T, c.Mkdir(m.Context(), string(m.Root.Join("later"))))
			m.waitCached("later")
			ok(m.T, c.Rename(m.Context(), string(m.Root.Join("later")), string(m.Root.Join("gone"))))
			m.waitGone("later")
			if at, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", d.Fd())); at != m.at("d") {
				m.Errorf("the open directory is at %q: %v", at, err)
			}
		},
		"leased to a dead daemon": func(m *supervisedMount, dir, file dfs.Path) {
			m.kill()
			ok(m.T, c.Rename(m.Context(), string(file), string(dir.Join("g"))))
			m.waitGone("d/f")
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := mountSupervised(t, c, daemonConfig{Masters: masters, ShortTTL: true})
			dir := m.Root.Join("d")
			ok(t, c.WriteFile(t.Context(), string(dir.Join("f")), []byte("old"), client.WithParents()))
			checkContent(t, m.at("d/f"), "old") // The kernel keeps a file that is only looked up for a TTL.
			m.waitCached("d/f")
			test(m, dir, dir.Join("f"))
		})
	}
}

// TestDatasetFollowsLeases checks that a dataset mount, which sees no opens, shows each change
// although the kernel caches its files for minutes.
func TestDatasetFollowsLeases(t *testing.T) {
	all, masters := clusterOf(t, 1, 1)
	c := all[0]
	m := mountSupervised(t, c, daemonConfig{Masters: masters, Profile: Dataset, ShortTTL: true})
	write := func(name, text string) {
		path := string(m.Root) + "/d/" + name
		ok(t, c.WriteFile(t.Context(), path, []byte(text), client.WithParents(), client.WithOverwrite()))
	}

	const files = 40 // So many changes recall the directory's lease.
	for i := range files {
		write(fmt.Sprint(i), "old")
	}
	for i := range files {
		m.waitCached(fmt.Sprint("d/", i))
	}

	for i := range files {
		write(fmt.Sprint(i), "longer")
	}
	for i := range files {
		m.waitUntil(fmt.Sprint("d/", i), func(info os.FileInfo) bool { return info.Size() == 6 })
		checkContent(t, m.at(fmt.Sprint("d/", i)), "longer")
	}

	write("new", "")
	testenv.Until(t, "the listing has the new file", func() bool {
		entries, err := os.ReadDir(m.at("d"))
		return err == nil && len(entries) == files+1
	})
}

// TestListingsFollowStore checks that a listing shows what another program has changed in a store
// whose sync interval is over.
func TestListingsFollowStore(t *testing.T) {
	store := t.TempDir()
	c := cluster(t)
	ok(t, os.Mkdir(store+"/d", 0o755),
		admin.For(c).Mount(t.Context(), admin.Mount{Path: "/set", URI: "file://" + store, SyncInterval: 0}))

	for _, profile := range []Profile{General, Dataset} {
		m := mounted(t, c, Options{Root: "/set", Profile: profile})
		for i := range 3 {
			name := fmt.Sprint(profile, i)
			ok(t, os.WriteFile(store+"/d/"+name, nil, 0o644))
			entries, err := os.ReadDir(m.point + "/d")
			if err != nil || len(entries) != 1 || entries[0].Name() != name {
				t.Errorf("%v: the listing is %v, want only %s: %v", profile, entries, name, err)
			}
			ok(t, os.Remove(store+"/d/"+name))
		}
	}
}

// TestMetadataIsBounded checks that a mount makes the kernel forget the files beyond its limit, and
// that only open files have more state than their nodes.
func TestMetadataIsBounded(t *testing.T) {
	const files, limit = 3000, MinMetadataBytes / nodeShareBytes
	store := t.TempDir()
	for i := range files {
		ok(t, os.WriteFile(fmt.Sprint(store, "/", i), nil, 0o644))
	}

	c := cluster(t)
	ok(t, admin.For(c).Mount(t.Context(), admin.Mount{Path: "/set", URI: "file://" + store}))

	for _, profile := range []Profile{General, Dataset} {
		m := mounted(t, c, Options{Root: "/set", Profile: profile, MetadataBytes: MinMetadataBytes})
		held, err := os.Open(m.point + "/0")
		ok(t, err)
		_, err = os.ReadDir(m.point)
		ok(t, err)
		for i := range files {
			checkContent(t, fmt.Sprint(m.point, "/", i), "")
		}

		testenv.Until(t, "the kernel has forgotten the excess", func() bool { return inodesOf(m).Len() <= limit })
		if profile == General {
			testenv.Until(t, "only the open file has state", func() bool { return testFSOf(m).Files.Len() == 1 })
		}

		_, err = held.Stat()
		ok(t, err, held.Close())
	}
}

// proxy forwards TCP connections, and stalls them while it is locked, like a network partition.
type proxy struct{ sync.RWMutex }

func (w *proxy) Write(p []byte) (int, error) {
	w.RLock()
	defer w.RUnlock()
	return len(p), nil
}

func (w *proxy) to(t *testing.T, address string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	ok(t, err)
	t.Cleanup(func() { _ = l.Close() })

	carry := func(to, from net.Conn) {
		_, _ = io.Copy(io.MultiWriter(w, to), from)
		_ = to.Close()
	}
	go func() {
		for near, err := l.Accept(); err == nil; near, err = l.Accept() {
			if far, err := net.Dial("tcp", address); err == nil {
				go carry(near, far)
				go carry(far, near)
			}
		}
	}()
	return l.Addr().String()
}

// TestPartitioned checks that a mount that is cut off from the master fails open and stat instead
// of serving stale data, and that it works again after the partition heals.
func TestPartitioned(t *testing.T) {
	c, masters := clusterOf(t, 1, 1)
	var w proxy
	m := mountSupervised(t, c[0],
		daemonConfig{Masters: []string{w.to(t, masters[0])}, ShortTTL: true, Timeout: 2 * time.Second})
	ok(t, m.c.WriteFile(t.Context(), string(m.Root.Join("f")), []byte("old")))
	checkContent(t, m.at("f"), "old")
	m.waitCached("f")

	w.Lock()
	heal := sync.OnceFunc(w.Unlock)
	defer heal()

	ok(t, m.c.WriteFile(t.Context(), string(m.Root.Join("f")), []byte("longer"), client.WithOverwrite()))
	_, err := os.ReadFile(m.at("f"))
	wantErr(t, "open", err, unix.ETIMEDOUT)
	_, err = os.Stat(m.at("f"))
	wantErr(t, "stat", err, unix.ETIMEDOUT)
	heal()
	m.waitUntil("f", func(info os.FileInfo) bool { return info.Size() == 6 })
	checkContent(t, m.at("f"), "longer")
}
