package inode

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// fakeNamespace maps paths to inodes, like the cluster.
type fakeNamespace struct {
	t     *testing.T
	rnd   *rand.Rand
	files map[dfs.Path]dfs.InodeID
	last  dfs.InodeID
	trace []string
}

// pathsOf returns the paths of an inode.
func (c *fakeNamespace) pathsOf(inode dfs.InodeID) (all []dfs.Path) {
	for _, p := range slices.Sorted(maps.Keys(c.files)) {
		if c.files[p] == inode {
			all = append(all, p)
		}
	}
	return all
}

// remainingPath returns a random path of an inode, or "".
func (c *fakeNamespace) remainingPath(inode dfs.InodeID) dfs.Path {
	if all := c.pathsOf(inode); len(all) > 0 {
		return all[c.rnd.IntN(len(all))]
	}
	return ""
}

// fakeKernel drives a Table as the kernel and the request handlers do.
type fakeKernel struct {
	*fakeNamespace
	name  string
	table *Table
	dirs  map[dfs.Path]uint64
	open  map[*Node]dfs.InodeID // the open nodes, each of which holds one lookup count
}

func newFakeKernel(c *fakeNamespace, name string) *fakeKernel {
	table := NewTable(host.NewReal(), "/", nil, nil)
	k := &fakeKernel{c, name, table, map[dfs.Path]uint64{"/": RootID}, map[*Node]dfs.InodeID{}}
	k.dirs["/d"] = enter(k.table, RootID, "d", 2, 0, false, false).ID
	return k
}

func (k *fakeKernel) at(p dfs.Path) Dentry { return Dentry{k.dirs[p.Parent()], p.Name()} }

func (k *fakeKernel) lookUp(p dfs.Path) *Node {
	inode, at := k.files[p], k.at(p)
	return enter(k.table, at.Parent, at.Name, inode, k.table.Generation(), k.rnd.IntN(5) == 0,
		len(k.pathsOf(inode)) > 1)
}

// step runs one random namespace operation.
func (k *fakeKernel) step() {
	pick := func() dfs.Path {
		return dfs.Path([]string{"/", "/d/"}[k.rnd.IntN(2)] + string(rune('w'+k.rnd.IntN(4))))
	}
	p, to := pick(), pick()
	inode := k.files[p]
	if inode == 0 {
		k.last++
		k.files[p] = k.last
		k.trace = append(k.trace, fmt.Sprintf("%s makes %s, inode %d", k.name, p, k.last))
		return
	}

	n := k.lookUp(p)
	if n == nil {
		return // the response is out of date
	}

	what := ""
	switch k.rnd.IntN(6) {
	case 0:
		k.open[n] = inode
		return
	case 1:
		what = "removes"
		delete(k.files, p)
		k.table.Unlink(k.at(p), k.remainingPath(inode))
	case 2:
		if k.files[to] == inode {
			break // rename(2) between two links of one file does nothing
		}

		what = "renames to " + string(to)
		replaced := k.files[to]
		if replaced != 0 {
			k.table.Forget(k.lookUp(to).ID, 1)
		}

		delete(k.files, p)
		k.files[to] = inode
		if replaced != 0 {
			k.table.Unlink(k.at(to), k.remainingPath(replaced))
		}
		k.table.Rename(k.at(p), k.at(to))
	case 3:
		if k.files[to] != 0 {
			break
		}
		what = "links to " + string(to)
		k.files[to] = inode
		k.table.Link(n, k.at(to))
		k.table.Forget(n.ID, 1)
	case 4:
		what = "supersedes"
		n, _ = k.table.Supersede(n, Successor{})
	}

	k.trace = append(k.trace, fmt.Sprintf("%s %s %s, inode %d", k.name, what, p, inode))
	k.table.Forget(n.ID, 1)
}

// find returns the path of an open node's file, trying each known hard link in turn as a flush
// does. It returns "" if no link leads to the file.
func (k *fakeKernel) find(n *Node) dfs.Path {
	for range 100 {
		p, err := k.table.Path(n)
		if err != nil {
			return ""
		}
		if k.files[p] == k.open[n] {
			return p
		}
		if !k.table.TryNextLink(n) {
			return ""
		}
	}

	k.t.Error("TryNextLink never gives up")
	return ""
}

// TestOpenFilesAreFound checks that the table finds a path for an open file as long as the file has
// any hard link. When a second mount changes names too, the table may fail to find the file, but
// must never return another file's path.
func TestOpenFilesAreFound(t *testing.T) { testenv.Virtual(t, testOpenFilesAreFound) }

func testOpenFilesAreFound(t *testing.T) {
	found := 0 // over all seeds, because the order of map iteration varies the count of each
	for seed := range uint64(200) {
		c := &fakeNamespace{t: t, rnd: rand.New(rand.NewPCG(seed, 5)), files: map[dfs.Path]dfs.InodeID{}, last: 100}
		kernels := []*fakeKernel{newFakeKernel(c, "one"), newFakeKernel(c, "two")}[:1+seed%2]
		for range 300 {
			k := kernels[c.rnd.IntN(len(kernels))]
			k.step()
			if err := k.table.CheckIndexes(); err != nil {
				t.Fatalf("seed %d: %v\n%v", seed, err, c.trace[max(0, len(c.trace)-12):])
			}

			for n, inode := range k.open {
				switch p := k.find(n); {
				case p != "":
					found++
				case len(c.pathsOf(inode)) > 0 && len(kernels) == 1:
					t.Fatalf("seed %d: inode %d is not found at %v:\n%v",
						seed, inode, c.pathsOf(inode), c.trace[max(0, len(c.trace)-12):])
				}

				if c.rnd.IntN(8) == 0 {
					delete(k.open, n)
					k.table.Forget(n.ID, 1)
				}
			}
		}
	}

	if found < 20_000 {
		t.Errorf("open files were found only %d times", found)
	}
}
