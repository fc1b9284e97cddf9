package sched

// event is a scheduled timer callback or task resumption. Exactly one of timer and task is set.
type event struct {
	at         int64
	tie        uint32 // seeded tiebreaker for simultaneous events
	sleep      bool   // the event ends a Sleep; see Task.sleeping
	id         uint64 // final tiebreaker
	timer      *Timer
	task       *Task
	generation uint64 // the task's generation when the event was scheduled
}

// stale reports whether the event is obsolete, because its timer was stopped or its task has
// already been woken. A stale event never becomes valid again, so it can be dropped early.
func (e *event) stale() bool {
	if e.timer != nil {
		return e.timer.fire == nil
	}
	return e.task.generation != e.generation
}

// before orders events by time, tiebreaker and ID. The order is total, so it does not depend on the
// heap's layout.
func before(a, b *event) bool {
	if a.at != b.at {
		return a.at < b.at
	}
	if a.tie != b.tie {
		return a.tie < b.tie
	}
	return a.id < b.id
}

// eventHeap is a 4-ary heap, which has half the levels of a binary heap and so fewer cache misses.
// Stale events stay until they are popped or make up half of the heap. Without that compaction,
// millions of stopped timers would remain until their deadlines.
type eventHeap struct {
	heap  []event
	stale int // number of stopped timers and interrupted sleeps in heap
}

const (
	heapArity       = 4
	compactMinStale = 4096 // minimum number of stale events for a compaction
	compactFraction = 2
)

// push adds an event, first compacting the heap if most of it is stale. h.stale counts only stopped
// timers and interrupted sleeps, which may lie far in the future. Other stale events are due
// immediately and are popped soon anyway.
func (h *eventHeap) push(e event) {
	if h.stale > compactMinStale && h.stale > len(h.heap)/compactFraction {
		h.compact()
	}

	h.heap = append(h.heap, e)
	i := len(h.heap) - 1
	for i > 0 {
		up := (i - 1) / heapArity
		if !before(&e, &h.heap[up]) {
			break
		}
		h.heap[i] = h.heap[up]
		i = up
	}
	h.heap[i] = e
}

// pop removes and returns the earliest event. The heap must not be empty.
func (h *eventHeap) pop() event {
	first, last := h.heap[0], len(h.heap)-1
	e := h.heap[last]
	h.heap[last] = event{}
	h.heap = h.heap[:last]
	if last > 0 {
		h.sift(0, e)
	}
	return first
}

// sift stores e at index i and sifts it down.
func (h *eventHeap) sift(i int, e event) {
	for {
		child := i*heapArity + 1
		if child >= len(h.heap) {
			break
		}

		least := child
		for c := child + 1; c < min(child+heapArity, len(h.heap)); c++ {
			if before(&h.heap[c], &h.heap[least]) {
				least = c
			}
		}

		if !before(&h.heap[least], &e) {
			break
		}

		h.heap[i] = h.heap[least]
		i = least
	}
	h.heap[i] = e
}

// compact drops all stale events. It does not change the order of the others.
func (h *eventHeap) compact() {
	kept := h.heap[:0]
	for i := range h.heap {
		if !h.heap[i].stale() {
			kept = append(kept, h.heap[i])
		}
	}

	clear(h.heap[len(kept):])
	h.heap, h.stale = kept, 0
	for i := (len(kept) - 2) / heapArity; i >= 0 && len(kept) > 1; i-- {
		h.sift(i, h.heap[i])
	}
}
