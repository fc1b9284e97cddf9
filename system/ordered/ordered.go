// Package ordered provides sorted sets and maps, which are B-trees of package tidwall/btree. They
// are not safe for concurrent use.
//
// They are interfaces only to shorten builds. If a type has a field of a generic type, the compiler
// compiles all of that type's methods again in every package that can reach the field, even through
// unexported names. For B-trees, that took two seconds in each of about fifty packages.
package ordered

import (
	"cmp"

	"github.com/tidwall/btree"
)

// Set is a sorted set. Its iterators stop when visit returns false.
type Set[T any] interface {
	Len() int
	Get(key T) (item T, found bool)
	Min() (item T, found bool)
	Set(item T) (previous T, replaced bool)
	Delete(key T) (previous T, deleted bool)
	// Scan and Reverse visit all items, in ascending and descending order.
	Scan(visit func(T) bool)
	Reverse(visit func(T) bool)
	// Ascend visits the items that are not less than from.
	Ascend(from T, visit func(T) bool)
}

// NewSet returns an empty set that is sorted by less.
func NewSet[T any](less func(a, b T) bool) Set[T] {
	return btree.NewBTreeGOptions(less, btree.Options{NoLocks: true})
}

// Map is a map that is sorted by key. Its iterators stop when visit returns false.
type Map[K cmp.Ordered, V any] interface {
	Len() int
	Get(key K) (value V, found bool)
	Set(key K, value V) (previous V, replaced bool)
	Delete(key K) (previous V, deleted bool)
	Values() []V
	// Scan and Reverse visit all entries, in ascending and descending order.
	Scan(visit func(K, V) bool)
	Reverse(visit func(K, V) bool)
	// Ascend and Descend do so beginning at from.
	Ascend(from K, visit func(K, V) bool)
	Descend(from K, visit func(K, V) bool)
}

// NewMap returns an empty map.
func NewMap[K cmp.Ordered, V any]() Map[K, V] { return new(btree.Map[K, V]) }
