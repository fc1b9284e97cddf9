package broadcast

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/placement"
)

// The first workers of a tree form a chain, in which each sends one copy, so that all receive at
// the speed of a link. But each hop delays the end by one page. Later workers therefore fill a
// binary tree, which runs at half that speed and grows only logarithmically deep.
const (
	maxChain = 16
	// chainBytesPerHop keeps the delay of the chain below a quarter of the time for the file.
	chainBytesPerHop = 4 * dfs.PageSizeBytes

	fanout = 2
	// The root has one child, because it has also served the readers that made the block hot.
	rootFanout = 1

	maxMembers = 4096
)

// tree holds the workers that have asked for one block. A parent has always asked before its child,
// so it is usually ahead of it. A member never moves. If it fails, its children turn to the next of
// their ancestors. Once it has left the cluster, later workers start a new tree.
type tree struct {
	members []member // in order of arrival; the first is the root
	chain   int      // the number of workers in the chain, besides the root

	ring *placement.Ring // the live workers at the last join, or nil
}

type member struct {
	address, zone string
	parent        int // an index into members
	depth         int
	vacancies     int // how many more children it may have
}

func newTree(address, zone string, fileBytes int64) *tree {
	return &tree{
		members: []member{{address: address, zone: zone, vacancies: rootFanout}},
		chain:   int(min(fileBytes/chainBytesPerHop, maxChain)),
	}
}

// join returns the index of a worker, which it adds if necessary. It returns false if the tree is
// full.
func (t *tree) join(address, zone string) (index int, ok bool) {
	if i := slices.IndexFunc(t.members, func(m member) bool { return m.address == address }); i >= 0 {
		return i, true
	}
	if len(t.members) == maxMembers {
		return 0, false
	}

	parent := len(t.members) - 1 // The newest member has no children.
	for i := range t.members {
		if m := &t.members[i]; m.vacancies > 0 && t.isBetterParent(m, &t.members[parent], zone) {
			parent = i
		}
	}

	t.members[parent].vacancies--
	t.members = append(t.members,
		member{address: address, zone: zone, parent: parent, depth: t.members[parent].depth + 1, vacancies: fanout})
	return len(t.members) - 1, true
}

// isBetterParent reports whether a new member in the given zone should prefer a to b.
func (t *tree) isBetterParent(a, b *member, zone string) bool {
	switch {
	case (a.zone == zone) != (b.zone == zone):
		return a.zone == zone
	case len(t.members) <= t.chain:
		return a.depth > b.depth
	}
	return a.depth < b.depth
}

// ancestors returns the addresses from a member's parent up to the root.
func (t *tree) ancestors(index int) (addresses []string) {
	for index > 0 {
		index = t.members[index].parent
		addresses = append(addresses, t.members[index].address)
	}
	return addresses
}

// hasLostMember reports whether a member was live at the last join, and is not in ring.
func (t *tree) hasLostMember(ring *placement.Ring) bool {
	if t.ring == nil || ring == nil || t.ring == ring {
		return false
	}

	lost := map[string]bool{}
	for _, w := range t.ring.Workers() {
		lost[w.Address] = true
	}
	for _, w := range ring.Workers() {
		delete(lost, w.Address)
	}
	return slices.ContainsFunc(t.members, func(m member) bool { return lost[m.address] })
}
