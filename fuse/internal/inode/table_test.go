package inode

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

func enter(t *Table, dir uint64, name string, inode dfs.InodeID, generation uint64, listed bool) *Node {
	return t.Enter(Entry{
		Dentry: Dentry{dir, name}, Inode: inode, Generation: generation, Listed: listed,
	})
}

// TestTableMatchesModel checks the table's paths against a map after each random operation.
func TestTableMatchesModel(t *testing.T) { testenv.Virtual(t, testTableMatchesModel) }

func testTableMatchesModel(t *testing.T) {
	for seed := range uint64(20) {
		rnd := rand.New(rand.NewPCG(seed, 7))
		tr := NewTable(host.NewReal(), "/data", nil)
		dirs := []*Node{tr.Get(RootID)}
		for i := range 3 {
			dirs = append(dirs, enter(tr, dirs[i].ID, "d", dfs.InodeID(2+i), tr.Generation(), false))
		}

		files := map[Dentry]*Node{}
		last := dfs.InodeID(100)
		var removed []*Node
		for range 500 {
			from := Dentry{dirs[rnd.IntN(4)].ID, string(rune('m' + rnd.IntN(4)))}
			to := Dentry{dirs[rnd.IntN(4)].ID, string(rune('m' + rnd.IntN(4)))}
			n := files[from]
			switch kind := rnd.IntN(5); {
			case kind == 0: // the name refers to a new inode
				last++
				if n != nil {
					removed = append(removed, n)
				}
				files[from] = enter(tr, from.Parent, from.Name, last, tr.Generation(), false)
			case n == nil:
			case kind == 1:
				tr.Unlink(from)
				removed = append(removed, n)
				delete(files, from)
			case kind == 2:
				tr.Rename(from, to)
				if old := files[to]; old != nil && old != n {
					removed = append(removed, old)
				}
				delete(files, from)
				files[to] = n
			case kind == 3:
				if again := enter(tr, from.Parent, from.Name, n.inode, tr.Generation(), false); again != n {
					t.Fatalf("seed %d: the same file at the same name is node %d, was %d", seed, again.ID, n.ID)
				}
				tr.Forget(n.ID, 1)
			case kind == 4:
				tr.Forget(n.ID, n.lookups)
				delete(files, from)
			}

			if err := tr.CheckIndexes(); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			comparePaths(t, tr, dirs, files, removed)
		}
	}
}

func comparePaths(t *testing.T, tr *Table, dirs []*Node, files map[Dentry]*Node, removed []*Node) {
	t.Helper()
	for at, n := range files {
		depth := slices.IndexFunc(dirs, func(d *Node) bool { return d.ID == at.Parent })
		want := dfs.Path("/data" + strings.Repeat("/d", depth) + "/" + at.Name)
		if p, err := tr.Path(n); err != nil || p != want {
			t.Fatalf("node %d is at %q: %v; want %q", n.ID, p, err, want)
		}
	}

	for _, n := range removed {
		want := dfs.NotFound
		if n.Has(stale) { // replaced by another client
			want = dfs.Stale
		}
		if p, err := tr.Path(n); !dfs.IsKind(err, want) {
			t.Fatalf("node %d was removed, and is at %q: %v", n.ID, p, err)
		}
	}
}

// TestLateResponses checks which out-of-date responses Enter accepts.
func TestLateResponses(t *testing.T) {
	const old, fresh = 10, 11
	for name, c := range map[string]struct {
		since    func(*Table) // what happens while the request is in flight
		inode    dfs.InodeID  // the inode that the response reports for "f"
		listed   bool
		accepted bool
	}{
		"nothing happened":           {func(*Table) {}, old, false, true},
		"another client replaced it": {func(*Table) {}, fresh, false, true},
		"replaced here, old response": {func(t *Table) {
			enter(t, RootID, "f", fresh, t.Generation(), false)
		}, old, false, false},
		"replaced here, new response": {func(t *Table) {
			enter(t, RootID, "f", fresh, t.Generation(), false)
		}, fresh, false, true},
		"renamed over here": {func(t *Table) {
			enter(t, RootID, "tmp", fresh, t.Generation(), false)
			t.Rename(Dentry{RootID, "tmp"}, Dentry{RootID, "f"})
		}, old, true, false},
		"removed here, then listed": {func(t *Table) { t.Unlink(Dentry{RootID, "f"}) }, old, true, false},
		"another name removed here, then listed": {func(t *Table) {
			enter(t, RootID, "g", fresh, t.Generation(), false)
			t.Unlink(Dentry{RootID, "g"})
		}, old, true, true},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			tr := NewTable(host.NewReal(), dfs.Root, nil)
			enter(tr, RootID, "f", old, tr.Generation(), false)
			generation := tr.Generation()
			c.since(tr)
			n := enter(tr, RootID, "f", c.inode, generation, c.listed)
			if (n != nil) != c.accepted {
				t.Errorf("the response was accepted: %t", n != nil)
			}

			if err := tr.CheckIndexes(); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestInvalidOperations checks that operations on unknown nodes and names change nothing.
func TestInvalidOperations(t *testing.T) { testenv.Virtual(t, testInvalidOperations) }

func testInvalidOperations(t *testing.T) {
	tr := NewTable(host.NewReal(), dfs.Root, nil)
	dir := enter(tr, RootID, "d", 5, 0, false)
	file := enter(tr, dir.ID, "f", 6, tr.Generation(), false)
	if n := enter(tr, 999, "x", 7, tr.Generation(), false); n != nil {
		t.Errorf("a name in an unknown directory became node %d, below no parent", n.ID)
	}
	if _, err := tr.ChildPath(999, "x"); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("a child of an unknown directory: %v", err)
	}

	for _, name := range []string{"", ".", "..", "a/b", strings.Repeat("n", dfs.MaxNameBytes+1)} {
		if p, err := tr.ChildPath(dir.ID, name); err == nil {
			t.Errorf("a child called %q is at %q", name, p)
		}
	}

	tr.Rename(file.dentry(), Dentry{999, "g"})
	tr.Rename(Dentry{RootID, "x"}, Dentry{dir.ID, "loop"})
	tr.Unlink(Dentry{RootID, "x"})
	tr.Forget(RootID, 1<<40)
	tr.Forget(12345, 1)
	if p, err := tr.Path(file); err != nil || p != "/d/f" {
		t.Errorf("the file is at %q: %v", p, err)
	}

	tr.Unlink(dir.dentry())
	if _, err := tr.Path(file); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("a file below a removed directory has a path: %v", err)
	}

	tr.Forget(file.ID, 1<<40) // more lookups than it has
	if tr.Get(file.ID) != nil {
		t.Error("a forgotten node is still in the table")
	}
	if err := tr.CheckIndexes(); err != nil {
		t.Error(err)
	}
}

// TestSaveDoesNotAllocate checks that saving a node does not allocate.
func TestSaveDoesNotAllocate(t *testing.T) { testenv.Virtual(t, testSaveDoesNotAllocate) }

func testSaveDoesNotAllocate(t *testing.T) {
	table := NewTable(host.NewReal(), dfs.Root, recovery.New(make([]byte, 1<<20)))
	lookup := func() { enter(table, RootID, "name", 7, 0, false) }
	lookup()
	if n := testing.AllocsPerRun(100, lookup); n != 0 {
		t.Errorf("%v allocations per lookup", n)
	}
}

// TestTimes checks how local timestamps combine with the cluster's.
func TestTimes(t *testing.T) { testenv.Virtual(t, testTimes) }

func testTimes(t *testing.T) {
	table := NewTable(host.NewReal(), "/", nil)
	n := &Node{}
	content := time.Unix(1_000, 0)
	shown := func() (a fuse.Attr) {
		atime, ctime := table.Times(n, &dfs.FileStatus{ModTime: content})
		a.SetTimes(&atime, &content, &ctime)
		return a
	}

	if a := shown(); a.Atime != 1000 || a.Mtime != 1000 || a.Ctime != 1000 {
		t.Errorf("at first: %+v", a)
	}

	table.Touch(n, nil)
	if a := shown(); a.Atime != 1000 || a.Mtime != 1000 || a.Ctime <= 1000 {
		t.Errorf("changed: %+v", a)
	}

	table.Touch(n, new(time.Unix(7, 0)))
	if a := shown(); a.Atime != 7 || a.Mtime != 1000 || a.Ctime <= 1000 {
		t.Errorf("set: %+v", a)
	}

	content = time.Now().Add(time.Hour) // written by a mount whose clock is ahead
	if a := shown(); a.Mtime != uint64(content.Unix()) || a.Ctime != a.Mtime {
		t.Errorf("written elsewhere: %+v", a)
	}
	table.Touch(nil, nil) // the kernel may have forgotten the node
}

// FuzzRecord checks that decoding a recovery record never panics.
func FuzzRecord(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte("\x02\x05\x01\x00\x00\x00\x00\x00\x01\x01\x01f\x00"))
	f.Add([]byte("\x01\x01\x01\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Fuzz(func(_ *testing.T, data []byte) {
		(&record{Node: &Node{}}).code(recovery.NewDecoder(data))
	})
}

// TestSupersededNodesAreFreed checks that an old node, such as that of a descriptor that stays
// open, keeps only the newest node of its file in the table.
func TestSupersededNodesAreFreed(t *testing.T) { testenv.Virtual(t, testSupersededNodesAreFreed) }

func testSupersededNodesAreFreed(t *testing.T) {
	table := NewTable(host.NewReal(), "/", nil)
	entry := Entry{Dentry: Dentry{RootID, "f"}, Inode: 7}
	held := table.Enter(entry)

	var newest *Node
	for range 100 {
		newest, _, _ = table.Supersede(table.Enter(entry), 0)
		table.Forget(newest.ID, 1)
	}

	if siblings := table.Siblings(held); table.Len() != 3 || len(siblings) != 1 || siblings[0] != newest {
		t.Errorf("the table has %d nodes, and the old node %d siblings", table.Len(), len(siblings))
	}
	if removed := table.Forget(held.ID, 1); len(removed) != 2 || table.CheckIndexes() != nil {
		t.Errorf("%d nodes were removed: %v", len(removed), table.CheckIndexes())
	}
}
