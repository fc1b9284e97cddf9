package fuse

import (
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// believed returns when the kernel answers stat(2) of a name by itself. On mounts with Brief it
// does that only with a promise, and then for longer than until waits.
func (m *mortal) believed(name string) {
	m.Helper()
	before := -1
	m.until(name+" is believed", func() bool {
		_, err := os.Stat(m.at(name))
		ok(m.T, err)
		asked := m.order("statuses")
		same := asked == before
		before = asked
		return same
	})
}

func (m *mortal) becomes(name string, is func(os.FileInfo) bool) {
	m.Helper()
	m.until(name+" has changed", func() bool {
		info, err := os.Stat(m.at(name))
		return err == nil && is(info)
	})
}

// vanishes asks for no attributes, which would find it out as well.
func (m *mortal) vanishes(name string) {
	m.Helper()
	m.until(name+" is gone", func() bool {
		return unix.Statx(unix.AT_FDCWD, m.at(name), unix.AT_STATX_DONT_SYNC, 0, &unix.Statx_t{}) == unix.ENOENT
	})
}

// TestRecalls: the kernel believes what is promised, and stops when another client changes it.
func TestRecalls(t *testing.T) {
	all, masters := clusterOf(t, 1, 1)
	c := all[0]
	for name, test := range map[string]func(m *mortal, dir, file dfs.Path){
		"written": func(m *mortal, _, file dfs.Path) {
			f := m.reader("d/f")
			m.believed("d/f")
			ok(m.T, c.WriteFile(m.Context(), string(file), []byte("longer"), client.WithOverwrite()))
			m.until("fstat tells", func() bool { info, err := f.Stat(); return err == nil && info.Size() == 6 })
		},
		"opened at once": func(m *mortal, dir, file dfs.Path) {
			ok(m.T, c.WriteFile(m.Context(), string(dir.Join("g")), []byte("another")),
				c.Rename(m.Context(), string(dir.Join("g")), string(file)))
			holds(m.T, m.at("d/f"), "another")
		},
		"moved": func(m *mortal, dir, file dfs.Path) {
			ok(m.T, c.Rename(m.Context(), string(file), string(dir.Join("g"))))
			m.vanishes("d/f")
		},
		"moved here first": func(m *mortal, dir, file dfs.Path) {
			ok(m.T, unix.Rename(m.at("d/f"), m.at("d/g")), c.Rename(m.Context(), string(dir.Join("g")), string(file)))
			m.vanishes("d/g")
		},
		"directory moved here first": func(m *mortal, _, _ dfs.Path) {
			ok(m.T, unix.Rename(m.at("d"), m.at("e")),
				c.Rename(m.Context(), string(m.Root.Join("e").Join("f")), string(m.Root.Join("g"))))
			m.vanishes("e/f")
		},
		"directory stays": func(m *mortal, dir, _ dfs.Path) {
			d := m.reader("d")
			ok(m.T, c.SetAttr(m.Context(), string(dir), client.Attributes{Mode: new(uint32(0o700))}))
			// Not by its path, which would give it its name back. A later recall shows that the
			// kernel was told of this one.
			m.until("fstat tells", func() bool {
				info, err := d.Stat()
				return err == nil && info.Mode().Perm() == 0o700
			})
			ok(m.T, c.Mkdir(m.Context(), string(m.Root.Join("later"))))
			m.believed("later")
			ok(m.T, c.Rename(m.Context(), string(m.Root.Join("later")), string(m.Root.Join("gone"))))
			m.vanishes("later")
			if at, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", d.Fd())); at != m.at("d") {
				m.Errorf("who is in it is at %q: %v", at, err)
			}
		},
		"promised to the dead": func(m *mortal, dir, file dfs.Path) {
			m.kill()
			ok(m.T, c.Rename(m.Context(), string(file), string(dir.Join("g"))))
			m.vanishes("d/f")
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := mountMortal(t, c, keptPlan{Masters: masters, Brief: true})
			dir := m.Root.Join("d")
			ok(t, c.WriteFile(t.Context(), string(dir.Join("f")), []byte("old"), client.WithParents()))
			m.believed("d/f")
			test(m, dir, dir.Join("f"))
		})
	}
}

// wire leads to a master, and carries nothing while it is locked. Connections stay open then, as in
// a real partition.
type wire struct{ sync.RWMutex }

func (w *wire) Write(p []byte) (int, error) {
	w.RLock()
	defer w.RUnlock()
	return len(p), nil
}

func (w *wire) to(t *testing.T, address string) string {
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

// TestPartitioned: a mount that hears no master opens nothing old, soon tells nothing old either,
// and is right when it hears one again.
func TestPartitioned(t *testing.T) {
	c, masters := clusterOf(t, 1, 1)
	var w wire
	m := mountMortal(t, c[0], keptPlan{Masters: []string{w.to(t, masters[0])}, Brief: true, Timeout: 2 * time.Second})
	ok(t, m.c.WriteFile(t.Context(), string(m.Root.Join("f")), []byte("old")))
	holds(t, m.at("f"), "old")
	m.believed("f")
	w.Lock()
	heal := sync.OnceFunc(w.Unlock)
	defer heal()
	ok(t, m.c.WriteFile(t.Context(), string(m.Root.Join("f")), []byte("longer"), client.WithOverwrite()))
	_, err := os.ReadFile(m.at("f"))
	wantErr(t, "open", err, unix.ETIMEDOUT)
	_, err = os.Stat(m.at("f"))
	wantErr(t, "stat", err, unix.ETIMEDOUT)
	heal()
	m.becomes("f", func(info os.FileInfo) bool { return info.Size() == 6 })
	holds(t, m.at("f"), "longer")
}

// TestTrustIsBounded: neither many files nor a kernel that takes no word fill the memory, and no
// recall is lost over it.
func TestTrustIsBounded(t *testing.T) {
	tr, now := &trust{given: make(map[dfs.Path]belief)}, time.Now()
	fill := func() (given int) {
		for given <= maxBeliefs &&
			tr.give(dfs.Path(fmt.Sprint("/", given)), belief{node: &node{id: uint64(given)}, since: now}) {
			given++
		}
		return given
	}
	first := fill()
	tr.recall(dfs.Root, true)
	behind, told, again := fill(), len(tr.names.take()), fill()
	if first != maxBeliefs || behind != 0 || told != maxBeliefs || again != maxBeliefs {
		t.Errorf("%d were trusted, %d while %d waited, and %d after that", first, behind, told, again)
	}
	if tr.sweep(now.Add(maxTrust)); len(tr.given) != maxBeliefs {
		t.Error("what the kernel may believe is forgotten")
	}
	if tr.sweep(now.Add(time.Hour)); len(tr.given) != 0 {
		t.Error("nothing makes room")
	}
}

// TestToldTwice: for an answer that the first word has overtaken.
func TestToldTwice(t *testing.T) {
	d, told := &doubts{wake: make(chan struct{}, 1)}, make(chan uint64, 2)
	go d.work(t.Context().Done(), func(id uint64, _ place) { told <- id })
	d.add(7, place{})
	(&lending{T: t}).until("it is told again", func() bool { return len(told) == 2 })
}

// TestNotBelieved: without a promise of just what is told, the kernel asks again soon.
func TestNotBelieved(t *testing.T) {
	all, masters := clusterOf(t, 1, 1)
	f, root := unmounted(t, all[0]), fuse.InHeader{NodeId: rootNode}
	f.trust.given = make(map[dfs.Path]belief)
	f.trust.on.Store(true)
	long := func(name string) bool {
		entry, attributes := &fuse.EntryOut{}, &fuse.AttrOut{}
		answers(t, fuse.OK, f.Lookup(nil, &root, name, entry))
		answers(t, fuse.OK, f.attributes(root.Caller, entry.NodeId, attributes))
		return max(entry.EntryTimeout(), entry.AttrTimeout(), attributes.Timeout()) > f.o.valid
	}
	f.create(t, "plain", 0)
	answers(t, fuse.OK, f.write(f.create(t, "unsent", 0).Fh, 0, "x"))
	answers(t, fuse.OK,
		f.Link(nil, &fuse.LinkIn{InHeader: root, Oldnodeid: f.create(t, "linked", 0).NodeId}, "too", &fuse.EntryOut{}))
	(&lending{T: t}).until("a file is promised", func() bool { return long("plain") })
	if long("unsent") || long("linked") {
		t.Error("a file is believed whose changes may not be told")
	}
	answers(t, fuse.OK, f.Rename(nil, &fuse.RenameIn{InHeader: root, Newdir: rootNode}, "plain", "moved"))
	if len(f.trust.names.take()) != 1 { // its recall may have been passed on before the kernel moved it
		t.Error("a name is believed that was promised at another path")
	}
	var err error
	f.c, err = client.New(client.Config{Host: host.NewReal(), Masters: masters, Identity: dfs.Identity{User: "root"}})
	ok(t, err)
	defer f.c.Close()
	if long("moved") {
		t.Error("a client without promises is believed")
	}
}
