// Command mylab is forebay-lab with one more eviction policy.
package main

import (
	"slices"

	"github.com/forebay/forebay/cmd/forebay-lab/lab"
	"github.com/forebay/forebay/system/worker/eviction"
)

// fifo evicts the block that was cached first.
type fifo struct{ queue []eviction.Key }

func (f *fifo) Add(key eviction.Key, _ int64) {
	if !slices.Contains(f.queue, key) { // Add is also called when a block grows.
		f.queue = append(f.queue, key)
	}
}

func (f *fifo) Touch(eviction.Key) {}

func (f *fifo) Remove(key eviction.Key) {
	f.queue = slices.DeleteFunc(f.queue, func(k eviction.Key) bool { return k == key })
}

func (f *fifo) Evict(evictable func(eviction.Key) bool) (eviction.Key, bool) {
	for _, key := range f.queue {
		if evictable(key) {
			f.Remove(key)
			return key, true
		}
	}
	return eviction.Key{}, false
}

func (f *fifo) Len() int { return len(f.queue) }

func main() {
	eviction.Register("fifo", func() eviction.Policy[eviction.Key] { return &fifo{} })
	lab.Main()
}
