package inode

import (
	"hash/maphash"
	"iter"
)

// index is a hash table of nodes, which hold their own keys. It takes about 14 bytes for each node,
// where Go's maps take 40 by ID and 65 by name. It uses linear probing. The zero value is empty. A
// node's key must not change while it is in the index.
type index[K comparable, Of keyOf[K]] struct {
	slots []*Node // its length is 0 or a power of two
	count int
}

// keyOf selects the key of an index.
type keyOf[K comparable] interface{ key(*Node) K }

type byID struct{}

func (byID) key(n *Node) uint64 { return n.ID }

type byName struct{}

func (byName) key(n *Node) string { return n.name }

const minSlots = 4

var indexSeed = maphash.MakeSeed()

func (x *index[K, Of]) keyOf(n *Node) K {
	var of Of
	return of.key(n)
}

// home returns the slot at which the search for key starts.
func (x *index[K, Of]) home(key K) int {
	return int(maphash.Comparable(indexSeed, key) & uint64(len(x.slots)-1))
}

// find returns the slot that has key, or else the free one in which it belongs.
func (x *index[K, Of]) find(key K) int {
	i := x.home(key)
	for x.slots[i] != nil && x.keyOf(x.slots[i]) != key {
		i = (i + 1) & (len(x.slots) - 1)
	}
	return i
}

// get returns the node with the given key, or nil.
func (x *index[K, Of]) get(key K) *Node {
	if x.count == 0 {
		return nil
	}
	return x.slots[x.find(key)]
}

// put adds a node, in place of any other with its key.
func (x *index[K, Of]) put(n *Node) {
	if x.count >= len(x.slots)/4*3 {
		x.resize(max(2*len(x.slots), minSlots))
	}

	slot := &x.slots[x.find(x.keyOf(n))]
	if *slot == nil {
		x.count++
	}
	*slot = n
}

// remove removes a node that is in the index.
func (x *index[K, Of]) remove(n *Node) {
	mask := len(x.slots) - 1
	hole := x.find(x.keyOf(n))

	// Move back each following node whose search would otherwise end at the hole.
	for i := (hole + 1) & mask; x.slots[i] != nil; i = (i + 1) & mask {
		if (i-x.home(x.keyOf(x.slots[i])))&mask >= (i-hole)&mask {
			x.slots[hole], hole = x.slots[i], i
		}
	}

	x.slots[hole] = nil
	x.count--
	if len(x.slots) > minSlots && x.count < len(x.slots)/8 {
		x.resize(len(x.slots) / 2)
	}
}

func (x *index[K, Of]) resize(slots int) {
	old := x.slots
	x.slots = make([]*Node, slots)
	for _, n := range old {
		if n != nil {
			x.slots[x.find(x.keyOf(n))] = n
		}
	}
}

// all returns the nodes. The index must not change meanwhile.
func (x *index[K, Of]) all() iter.Seq[*Node] { return x.shuffled(0, 1) }

// shuffled is like all, in an order that two numbers determine.
func (x *index[K, Of]) shuffled(start, stride uint64) iter.Seq[*Node] {
	return func(yield func(*Node) bool) {
		for i := range uint64(len(x.slots)) {
			// An odd stride visits every slot.
			if n := x.slots[(start+i*(stride|1))&uint64(len(x.slots)-1)]; n != nil && !yield(n) {
				return
			}
		}
	}
}
