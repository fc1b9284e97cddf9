package eviction

import "slices"

// window is the newest part of Epoch's queue, up to half of its bytes. Evicting the keys behind it
// first gives new keys the time to be reread in a full cache. Epoch does so only while it sees a
// scan, because a new epoch would need the keys that leave the window.
type window[K comparable] struct {
	oldest int32 // none if the window is empty
	bytes  int64

	// departed holds the first keys that left the tail of the queue in this epoch. A miss on one
	// sets looping: a sequential reader has started over, long before its first hit.
	departed []K
	looping  bool
}

const maxDeparted = 16

func (w *window[K]) noteMiss(key K) {
	w.looping = w.looping || slices.Contains(w.departed, key)
}

// scanning reports whether the recent accesses look like a scan, with no sign of a new epoch.
func (e *Epoch[K]) scanning() bool {
	return e.overdue() && e.votes == 0 && !e.window.looping
}

// push inserts an entry at the head of the queue.
func (e *Epoch[K]) push(i int32) {
	e.q.push(i)
	e.a.At(i).queue = inNewest
	e.window.bytes += e.a.At(i).bytes
	if e.window.oldest == none {
		e.window.oldest = i
	}
}

// grow adds bytes, which may be negative, to an entry's size.
func (e *Epoch[K]) grow(i int32, bytes int64) {
	e.queueOf(i).grow(i, bytes)
	if e.a.At(i).queue == inNewest {
		e.window.bytes += bytes
	}
}

// unlink removes an entry from its queue.
func (e *Epoch[K]) unlink(i int32) {
	if e.a.At(i).queue == inNewest {
		e.leaveWindow(i)
	}
	e.queueOf(i).remove(i)
}

func (e *Epoch[K]) leaveWindow(i int32) {
	n := e.a.At(i)
	n.queue = inEpoch
	e.window.bytes -= n.bytes
	if e.window.oldest == i {
		e.window.oldest = n.prev
	}
}

// behindWindow shrinks the window to its limit, and returns the newest entry behind it, or none.
func (e *Epoch[K]) behindWindow() int32 {
	for e.window.oldest != none && e.window.bytes > min(e.q.bytes, e.hot.capacityBytes)/2 {
		e.leaveWindow(e.window.oldest)
	}

	if e.window.oldest == none {
		return e.q.head
	}
	return e.a.At(e.window.oldest).next
}
