package host

// waiters is a FIFO of blocked goroutines, guarded by its owner's mutex.
type waiters struct{ events []Event }

// add appends a waiter and returns the event on which it must block.
func (w *waiters) add(h Host) Event {
	e := h.NewEvent()
	w.events = append(w.events, e)
	return e
}

// pop removes and returns the first waiter, or nil.
func (w *waiters) pop() Event {
	if len(w.events) == 0 {
		return nil
	}
	e := w.events[0]
	w.events[0] = nil
	w.events = w.events[1:]
	if len(w.events) == 0 {
		w.events = nil
	}
	return e
}

// remove removes the waiter e and reports whether it was still queued. If not, the waiter has
// already been woken.
func (w *waiters) remove(e Event) bool {
	for i, x := range w.events {
		if x == e {
			w.events = append(w.events[:i], w.events[i+1:]...)
			return true
		}
	}
	return false
}

// wake sets e unless it is nil. The caller must not hold a lock.
func wake(e Event) {
	if e != nil {
		e.Set()
	}
}
