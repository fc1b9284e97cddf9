package fuse

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
)

// rootNode is the number by which the kernel knows the root.
const rootNode = 1

// node is one file or directory that the kernel knows of. tree.mu guards all but content.
//
// Once gone is set it stays, and the hook with it: only a nameless file gets its first name, and one that has others one that was not known.
type node struct {
	hook           // where it hangs, or did last; without a parent it is the root
	also    []hook // further names of a file (hard links)
	id      uint64 // the kernel's name for it; never used again
	inode   dfs.InodeID
	lookups uint64   // that the kernel has not taken back
	gone    bool     // it was removed or replaced: it has no name that the kernel knows
	left    dfs.Path // where the cluster has the file then; "": nowhere
	lost    bool     // not by this mount: who writes to it must hear of that
	placed  uint64   // the change of the tree that hung it at its name
	taken   uint64   // the last change that took one of its names down
	dir     atomic.Bool
	trusted atomic.Bool   // the kernel may have been told to believe its name for long (trust.go)
	rights  atomic.Uint64 // a hash of the permissions that the kernel was last given; 0: unknown
	cell    cell          // in the ledger
	times   *times        // nil: nothing is known beside the cluster's
	content content
	locked  atomic.Pointer[[]dfs.InodeID] // see lockedAs; nil: it never had locks

	heir    *node         // stands for the file now, and this for one of its former versions (passthrough.go), or for a name that went; nil: none
	holds   uint64        // the first heir, which has a lookup of this node's: it leads to the file for as long as this one is used
	old     atomic.Bool   // there is, or will be, an heir
	refused atomic.Uint32 // the last thread that was told to look for it
}

// hook is one of a node's names.
type hook struct {
	parent *node
	name   string
}

func (h hook) place() place { return place{h.parent.id, h.name} }

// place is where a node hangs.
type place struct {
	parent uint64
	name   string
}

// tree is what the kernel knows of the namespace. Its size is the kernel's to bound: it forgets nodes when memory is short.
//
// What the cluster says of a name can be older than what this mount has done to it since: a listing is fetched in pages, long
// before the kernel asks for its last entries, and answers overtake each other. An old answer that took the place of a newer node
// would leave a file that somebody is writing without a path, and its bytes would end with its last handle. So whoever asks the
// cluster notes the tree's changes before (now), and gives that number to look with the answer.
//
// INV-1: nodes holds every node with lookups, and the root.
// INV-2: places holds those of them that are not gone, each at all of its hooks. A node with an heir is at no place any more: the heir is.
// INV-3: an answer never takes the place of a node that was hung after the question.
type tree struct {
	root dfs.Path

	mu     sync.Mutex
	nodes  map[uint64]*node
	places map[place]*node
	linked map[dfs.InodeID]*node // files that have, or had, several names
	last   uint64

	changes uint64 // names that were hung or taken down

	// Who changes a node calls noteLocked, and ends with unlock (records.go).
	ledger      *ledger // nil: nothing is written down
	noteContent func(*node)
	unnoted     []*node
	scratch     []place
}

func newTree(root dfs.Path) *tree {
	top := &node{id: rootNode, inode: dfs.RootID}
	return &tree{root: root, nodes: map[uint64]*node{rootNode: top}, places: make(map[place]*node), linked: make(map[dfs.InodeID]*node), last: rootNode}
}

// get is the node of that number; nil when the kernel should have forgotten it.
func (t *tree) get(id uint64) *node {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.nodes[id]
}

// path is where n is in the namespace. NotFound: it was removed or replaced here, or lies in a directory that was. Stale: another client
// did that.
// It is made anew for each request: a path that was kept with a node would be wrong for everything below a directory as
// soon as that is renamed. The way up is as long as the path is deep, and touches memory alone.
func (t *tree) path(n *node) (dfs.Path, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n = n.now(); n.gone && n.left != "" {
		return n.left, nil
	}
	var names []string
	for ; n.parent != nil; n = n.parent {
		if n.lost {
			return "", dfs.Errorf(dfs.Stale, "find", n.name, "another client has removed, renamed or replaced it")
		}
		if n.gone {
			return "", dfs.Errorf(dfs.NotFound, "find", n.name, "it was removed")
		}
		names = append(names, n.name)
	}
	p := t.root
	for i := len(names) - 1; i >= 0; i-- {
		p = p.Join(spelled(names[i]))
	}
	return p, nil
}

// child is the path of a name in the directory dir.
func (t *tree) child(dir uint64, name string) (dfs.Path, error) {
	n := t.get(dir)
	if n == nil {
		return "", dfs.Errorf(dfs.NotFound, "find", name, "its directory is unknown")
	}
	name = spelled(name)
	if err := dfs.CheckName(name); err != nil {
		return "", err
	}
	p, err := t.path(n)
	if err != nil {
		return "", err
	}
	return p.Join(name), nil
}

// hangs tells whether n has a name.
func (t *tree) hangs(n *node) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	n = n.now()
	return !n.gone || n.left != ""
}

// at is the node at a name, if the kernel knows one.
//
// What the kernel does not know nobody here has open, so that nil means that there is nothing to preserve.
func (t *tree) at(dir uint64, name string) *node {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.places[place{dir, name}]
}

// after gives take the files behind the node numbered id, in the order in which the kernel was told of them, until take is false or so many numbers were
// looked at. It returns the number of the last one. take must not wait, nor ask the tree.
func (t *tree) after(id uint64, steps int, take func(*node) bool) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	for end := min(id+uint64(steps), t.last); id < end; {
		id++
		if n := t.nodes[id]; n != nil && !n.gone && !n.dir.Load() && !take(n) {
			break
		}
	}
	return id
}

// now numbers the changes until here, for look.
func (t *tree) now() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changes
}

// look notes that the kernel is told of what lies at a name, and gives its node. Another inode than before is another node: what
// programs have open of the old one is none of the new one's business. It is nil when the answer, which was asked for at the
// change asked, is older than what hangs there (INV-3): ask again. An answer from a listing can also name what was taken down since;
// the directory does not remember which names those were, so that after any of them it is nil for all names that it does not have.
//
// linked tells that the file has several names: they are one node, so that what is written by one is read by all at once.
func (t *tree) look(dir uint64, name string, inode dfs.InodeID, asked uint64, listed, linked bool) *node {
	t.mu.Lock()
	defer t.unlock()
	at, parent := place{dir, name}, t.nodes[dir]
	n := t.places[at]
	if parent == nil || n != nil && n.inode != inode && n.placed > asked || n == nil && listed && parent.taken > asked {
		return nil
	}
	if n != nil && n.inode != inode {
		t.loseLocked(at)
		n = nil
	}
	if n == nil { // also when this is the last name that is left: a program may have the file open by one that went
		n = t.anotherLocked(inode, hook{parent, name})
	}
	if n == nil {
		t.last++
		n = &node{hook: hook{parent, name}, id: t.last, inode: inode}
		t.addLocked(n)
		t.hangLocked(n, n.hook)
	}
	if linked {
		t.linkLocked(n)
		n.prefer(at)
	}
	n.lookups++
	t.noteLocked(n)
	return n
}

// hangLocked notes a node at one of its hooks, where nothing hangs.
func (t *tree) hangLocked(n *node, h hook) {
	t.changes++
	n.placed = t.changes
	t.noteLocked(n)
	t.places[h.place()] = n
}

// takeLocked takes a node down from one of its names. With the last that the kernel knows it is gone.
func (t *tree) takeLocked(at place) *node {
	n := t.places[at]
	if n == nil {
		return nil
	}
	delete(t.places, at)
	t.noteLocked(n)
	t.changes++
	i := slices.IndexFunc(n.also, func(h hook) bool { return h.place() == at })
	switch {
	case i >= 0:
		n.also[i].parent.taken = t.changes
		n.also = slices.Delete(n.also, i, i+1)
		return n
	case len(n.also) > 0:
		n.parent.taken = t.changes
		n.hook, n.also = n.also[0], n.also[1:]
		return n
	}
	n.parent.taken = t.changes
	n.gone = true
	return n
}

// remove notes that a name is gone from the namespace. left is where the cluster still has the file; "": nowhere.
// The node's handles go on, and its children's paths end with it.
func (t *tree) remove(at place, left dfs.Path) {
	t.mu.Lock()
	defer t.unlock()
	n := t.takeLocked(at)
	if n == nil || !n.gone {
		return
	}
	if n.left = left; left == "" {
		return
	}
	if other := t.linked[n.inode]; other != nil && other.now() != n && !other.now().gone {
		n.heir, n.holds = other.now(), other.now().id // the kernel knew the names as two nodes: who has this one open goes where the other goes
		n.heir.lookups++
		t.noteLocked(n.heir)
	} else {
		t.linkLocked(n)
	}
}

// lose notes that the cluster has another file at the name of n, or none, and not by this mount's doing.
func (t *tree) lose(n *node) {
	t.mu.Lock()
	defer t.unlock()
	n = n.now()
	n.left = ""
	t.noteLocked(n)
	switch {
	case n.gone || n.parent == nil:
	case t.places[n.place()] == n:
		t.loseLocked(n.place())
	default: // the kernel has forgotten it, and knows the file by the node of a former version
		n.gone, n.lost = true, true
	}
}

func (t *tree) loseLocked(at place) {
	if n := t.takeLocked(at); n != nil {
		n.lost = n.gone
	}
}

// now is the node that stands for the file of n. The tree's mu is held.
func (n *node) now() *node {
	for n.heir != nil && n.heir.heir != nil {
		n.heir = n.heir.heir
	}
	if n.heir != nil {
		return n.heir
	}
	return n
}

// succeed gives the file of n another node, of which the kernel is told; n keeps the version that it stands for. Both have one path from now on.
func (t *tree) succeed(n *node) *node {
	t.mu.Lock()
	defer t.unlock()
	n = n.now()
	t.noteLocked(n)
	if !n.old.Load() { // another answer was faster
		n.lookups++
		return n
	}
	t.last++
	heir := &node{hook: n.hook, also: n.also, id: t.last, inode: n.inode, gone: n.gone, left: n.left, lost: n.lost, times: n.times, lookups: 2}
	t.addLocked(heir)
	t.noteLocked(heir)
	if !n.gone {
		for _, h := range heir.hooks() {
			t.hangLocked(heir, h)
		}
	}
	if t.linked[n.inode] == n {
		t.linked[n.inode] = heir
	}
	n.heir, n.holds = heir, heir.id
	return heir
}

// is tells whether n stands for that inode.
func (t *tree) is(n *node, inode dfs.InodeID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return n.now().inode == inode
}

// inodeOf is the inode that n stands for.
func (t *tree) inodeOf(n *node) dfs.InodeID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return n.now().inode
}

// adopt binds n to the inode that replaced n's file before any of that file was read.
//
// The kernel is not told: it knows the node by its own number, and hears of the inode's with the next attributes.
func (t *tree) adopt(n *node, inode dfs.InodeID) {
	t.mu.Lock()
	defer t.unlock()
	n = n.now()
	if t.linked[n.inode] == n {
		delete(t.linked, n.inode)
	}
	n.inode = inode
	t.noteLocked(n)
}

// move hangs what has one name at another; what hung there is gone.
// The cluster has done it already, so that nothing can be refused here. A node that the kernel has looked up anew at the
// target meanwhile is taken down: it stands for the same file, and the kernel drops it when it sees that the numbers
// differ.
func (t *tree) move(from, to place) {
	t.mu.Lock()
	defer t.unlock()
	n, parent := t.places[from], t.nodes[to.parent]
	if n == nil || parent == nil || t.places[to] == n {
		return
	}
	t.takeLocked(to)
	t.takeLocked(from)
	t.nameLocked(n, hook{parent, to.name})
}

// forget takes lookups back, and the node with the last of them.
// The kernel counts what it was told, and takes it back in sums; requests about a node and the message that forgets it
// can arrive in any order. So a node goes only when its count is nothing, and who holds it in Go goes on with what it
// has (INV-1 is of the maps). It returns the nodes that went: with one its heir can go.
func (t *tree) forget(id, lookups uint64) (went []*node) {
	t.mu.Lock()
	defer t.unlock()
	for n := t.nodes[id]; n != nil && n.parent != nil; n, lookups = t.nodes[n.holds], 1 {
		n.lookups -= min(lookups, n.lookups)
		t.noteLocked(n)
		if n.lookups > 0 {
			break
		}
		if !n.gone && n.heir == nil {
			for _, h := range n.hooks() {
				delete(t.places, h.place())
			}
		}
		if t.linked[n.inode] == n {
			delete(t.linked, n.inode)
		}
		delete(t.nodes, n.id)
		went = append(went, n)
	}
	return went
}
