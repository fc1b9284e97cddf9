package namespace

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
)

// model is a simple reference implementation of the namespace for TestModel: a tree of nodes with
// versions, open writes and permissions. It shares no code with the package.
type model struct {
	root   *node
	writes map[writeKey]*write
	nextID int
}

type node struct {
	id       int // a model ID, not an inode ID
	parent   *node
	name     string
	children map[string]*node // nil for files
	mode     uint32
	owner    string
	group    string
	version  uint64 // the readable version
	last     uint64
	writing  bool
	length   int64
	deleted  bool
}

type writeKey struct {
	node    *node
	version uint64
}

type write struct{ session int }

func newModel() *model {
	return &model{
		root:   &node{children: map[string]*node{}, mode: 0o755, owner: "root", group: "root"},
		writes: map[writeKey]*write{},
	}
}

func (n *node) dir() bool { return n.children != nil }

func (n *node) may(user string, bits uint32) bool {
	if user == "root" {
		return true
	}

	mode := n.mode
	switch user { // Each test user belongs only to the group of the same name.
	case n.owner:
		mode >>= 6
	case n.group:
		mode >>= 3
	}
	return mode&bits == bits
}

// find resolves p. It returns the node or nil, the last existing directory, and the number of
// missing components.
func (m *model) find(user string, p dfs.Path) (n, last *node, missing int, kind dfs.Kind) {
	n, last = m.root, m.root
	for _, name := range p.Components() {
		switch {
		case n == nil:
			missing++
			continue
		case !n.dir():
			return nil, last, 0, dfs.NotDirectory
		case !n.may(user, 1):
			return nil, last, 0, dfs.PermissionDenied
		}

		last = n
		n = n.children[name]
		if n == nil {
			missing = 1
		}
	}
	return n, last, missing, 0
}

// existing resolves p, which must exist.
func (m *model) existing(user string, p dfs.Path) (*node, dfs.Kind) {
	n, _, _, kind := m.find(user, p)
	if kind == 0 && n == nil {
		kind = dfs.NotFound
	}
	return n, kind
}

func (m *model) add(parent *node, name, user string, mode uint32, dir bool) *node {
	m.nextID++
	n := &node{id: m.nextID, mode: mode, owner: user, group: user}
	if dir {
		n.children = map[string]*node{}
	}
	n.addName(parent, name)
	return n
}

func (n *node) addName(parent *node, name string) {
	parent.children[name] = n
	n.parent, n.name = parent, name
}

// parents creates the missing ancestors of p.
func (m *model) parents(user string, p dfs.Path, last *node, missing int, recursive bool) (*node, dfs.Kind) {
	if missing > 1 && !recursive {
		return nil, dfs.NotFound
	}
	if !last.may(user, 3) {
		return nil, dfs.PermissionDenied
	}

	names := p.Components()
	for _, name := range names[len(names)-missing : len(names)-1] {
		last = m.add(last, name, user, 0o755, true)
	}
	return last, 0
}

func (m *model) mkdir(user string, p dfs.Path, mode uint32, recursive bool) dfs.Kind {
	n, last, missing, kind := m.find(user, p)
	if kind != 0 {
		return kind
	}

	if n != nil {
		if n.dir() && recursive {
			return 0
		}
		return dfs.AlreadyExists
	}

	parent, kind := m.parents(user, p, last, missing, recursive)
	if kind == 0 {
		m.add(parent, p.Name(), user, mode, true)
	}
	return kind
}

func (m *model) create(user string, session int, p dfs.Path, overwrite, recursive bool) (*node, uint64, dfs.Kind) {
	if p.IsRoot() {
		return nil, 0, dfs.IsDirectory
	}

	n, last, missing, kind := m.find(user, p)
	switch {
	case kind != 0:
		return nil, 0, kind
	case n != nil && n.dir():
		return nil, 0, dfs.IsDirectory
	case n != nil && !overwrite:
		return nil, 0, dfs.AlreadyExists
	case n != nil && !n.may(user, 2):
		return nil, 0, dfs.PermissionDenied
	case n == nil:
		parent, kind := m.parents(user, p, last, missing, recursive)
		if kind != 0 {
			return nil, 0, kind
		}
		n = m.add(parent, p.Name(), user, 0o644, false)
	}

	if n.writing {
		delete(m.writes, writeKey{n, n.last})
	}

	n.last, n.writing = n.last+1, true
	m.writes[writeKey{n, n.last}] = &write{session}
	return n, n.last, 0
}

// checkEndWrite checks that user and session may complete or abandon a version.
func (m *model) checkEndWrite(user string, session int, n *node, version uint64) dfs.Kind {
	w := m.writes[writeKey{n, version}]
	switch {
	case w == nil:
		return dfs.Stale
	case w.session != session:
		return dfs.PermissionDenied
	case user != n.owner && !n.may(user, 2):
		return dfs.PermissionDenied
	}
	return 0
}

func (m *model) complete(user string, session int, n *node, version uint64, length int64) dfs.Kind {
	if kind := m.checkEndWrite(user, session, n, version); kind != 0 {
		return kind
	}
	delete(m.writes, writeKey{n, version})
	n.version = version
	n.length = length
	n.writing = false
	return 0
}

func (m *model) abandon(user string, session int, n *node, version uint64) dfs.Kind {
	if kind := m.checkEndWrite(user, session, n, version); kind != 0 {
		return kind
	}
	m.endWrite(n, version)
	return 0
}

func (m *model) endWrite(n *node, version uint64) {
	delete(m.writes, writeKey{n, version})
	n.writing = false
	if n.version == 0 {
		m.unlink(n)
	}
}

// unlink removes a node. The model has no purge queue, so the test purges after each removal.
func (m *model) unlink(n *node) {
	delete(n.parent.children, n.name)
	m.forget(n)
}

func (m *model) forget(n *node) {
	n.deleted = true
	delete(m.writes, writeKey{n, n.last})
	for _, child := range n.children {
		m.forget(child)
	}
}

func (m *model) mayUnlink(user string, parent, n *node) bool {
	if user == "root" {
		return true
	}
	if !parent.may(user, 3) {
		return false
	}
	return parent.mode&0o1000 == 0 || user == n.owner || user == parent.owner
}

func (m *model) remove(user string, p dfs.Path, recursive bool) dfs.Kind {
	if p.IsRoot() {
		return dfs.InvalidArgument
	}

	n, parent, _, kind := m.find(user, p)
	switch {
	case kind != 0:
		return kind
	case n == nil:
		return dfs.NotFound
	case !m.mayUnlink(user, parent, n):
		return dfs.PermissionDenied
	case !recursive && len(n.children) > 0:
		return dfs.NotEmpty
	}

	m.unlink(n)
	return 0
}

func (m *model) rename(user string, from, to dfs.Path, noReplace bool) dfs.Kind {
	if from.IsRoot() || to.IsRoot() || (from != to && from.Contains(to)) {
		return dfs.InvalidArgument
	}

	n, parent, _, kind := m.find(user, from)
	switch {
	case kind != 0:
		return kind
	case n == nil:
		return dfs.NotFound
	case !m.mayUnlink(user, parent, n):
		return dfs.PermissionDenied
	}

	target, last, missing, kind := m.find(user, to)
	switch {
	case kind != 0:
		return kind
	case missing > 1:
		return dfs.NotFound
	case target == n:
		return 0
	case target == nil && !last.may(user, 3):
		return dfs.PermissionDenied
	case target != nil && noReplace:
		return dfs.AlreadyExists
	case target != nil && !m.mayUnlink(user, last, target):
		return dfs.PermissionDenied
	case n.dir() && last != parent && !n.may(user, 2):
		return dfs.PermissionDenied
	case target != nil && target.dir() && !n.dir():
		return dfs.IsDirectory
	case target != nil && !target.dir() && n.dir():
		return dfs.NotDirectory
	case target != nil && len(target.children) > 0:
		return dfs.NotEmpty
	}

	if target != nil {
		m.unlink(target)
	}

	delete(parent.children, from.Name())
	n.addName(last, to.Name())
	return 0
}

func (m *model) chmod(user string, p dfs.Path, mode uint32) dfs.Kind {
	n, kind := m.existing(user, p)
	switch {
	case kind != 0:
		return kind
	case user != "root" && user != n.owner:
		return dfs.PermissionDenied
	}
	n.mode = mode
	return 0
}

func (m *model) chown(user string, p dfs.Path, owner string) dfs.Kind {
	n, kind := m.existing(user, p)
	switch {
	case kind != 0:
		return kind
	case user != "root" && (owner != n.owner || user != n.owner):
		return dfs.PermissionDenied
	}
	n.owner = owner
	return 0
}

// setPin checks setting a pin, which needs write permission.
func (m *model) setPin(user string, p dfs.Path) dfs.Kind {
	n, kind := m.existing(user, p)
	switch {
	case kind != 0:
		return kind
	case !n.may(user, 2):
		return dfs.PermissionDenied
	}
	return 0
}

// closeSession abandons the session's open writes.
func (m *model) closeSession(session int) {
	for k, w := range m.writes {
		if w.session == session && !k.node.deleted {
			m.endWrite(k.node, k.version)
		}
	}
}

// String formats the tree, one line per node.
func (m *model) String() string {
	var b strings.Builder
	var walk func(n *node, path string)
	walk = func(n *node, path string) {
		names := make([]string, 0, len(n.children))
		for name := range n.children {
			names = append(names, name)
		}

		slices.Sort(names)
		for _, name := range names {
			c := n.children[name]
			fmt.Fprintf(&b, "%s/%s dir=%v v%d/%d len=%d mode=%o %s:%s writing=%v\n",
				path, name, c.dir(), c.version, c.last, c.length, c.mode, c.owner, c.group, c.writing)
			walk(c, path+"/"+name)
		}
	}

	walk(m.root, "")
	return b.String()
}

// randomPath returns a path from a small set, so that operations often conflict.
func randomPath(rng *rand.Rand) dfs.Path {
	p := dfs.Root
	for range rng.IntN(4) {
		p = p.Join([]string{"a", "b", "c"}[rng.IntN(3)])
	}
	return p
}

var background = context.Background()
