package sched

// Pausing a group models a process that is suspended by SIGSTOP, a long garbage collection or a VM
// migration. The group's wakeups and context timers are held until Resume. The rest of the world
// may still set events, cancel contexts and start tasks in the group.
//
// One deviation from a real pause: OnDone callbacks of a context that is canceled from outside run
// immediately.

// Pause suspends the group until Resume. The running task continues until it next blocks. Pausing a
// paused or dead group does nothing.
func (g *Group) Pause() { g.paused = !g.dead }

// Resumes returns the number of calls to Resume, which distinguishes one pause from the next.
func (g *Group) Resumes() int { return g.resumes }

// Paused reports whether the group is paused.
func (g *Group) Paused() bool { return g.paused }

// Resume unpauses the group. The events that became due during the pause are rescheduled at the
// current time, in an order chosen by the seed.
func (g *Group) Resume() {
	held := g.held
	g.paused, g.held = false, nil
	g.resumes++

	for _, e := range held {
		if !e.stale() {
			g.s.push(event{at: g.s.local(), timer: e.timer, task: e.task, generation: e.generation})
		} else if e.timer != nil {
			// Timer.Stop counted this event as a stale heap entry, but it is not in the heap. Undo
			// that.
			g.s.events.stale = max(g.s.events.stale-1, 0)
		}
	}
}

// hold sets e aside if its group is paused, and reports whether it did.
func (s *Scheduler) hold(e event) bool {
	g := e.group()
	if g == nil || !g.paused {
		return false
	}
	if e.sleep {
		e.task.sleeping = false
	}
	s.now = max(s.now, e.at)
	g.held = append(g.held, e)
	return true
}

// group returns the group that the event belongs to, or nil.
func (e *event) group() *Group {
	if e.timer != nil {
		return e.timer.group
	}
	return e.task.group
}

// currentGroup returns the group of the running task, or nil if no task is running.
func (s *Scheduler) currentGroup() *Group {
	if s.current == nil {
		return nil
	}
	return s.current.group
}

// hasHeldEvents reports whether a paused group has events that will run when it resumes.
func (s *Scheduler) hasHeldEvents() bool {
	for _, g := range s.groups {
		if len(g.held) > 0 {
			return true
		}
	}
	return false
}
