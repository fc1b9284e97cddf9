package world

import "slices"

// Pause suspends the node's process, like SIGSTOP. Its goroutines and timers stop, but its clock
// continues and its machine still accepts connections and data. Peers see only timeouts, and
// eventually keepalive failures.
//
// Pausing a crashed or paused node does nothing. Pause must not be called from one of the node's
// own goroutines.
func (n *Node) Pause() {
	if n.Alive() && !n.Paused() {
		n.group.Pause()
		n.w.Note(n.name, "process", "is paused")
		n.scheduleKeepalive(n.group.Resumes())
	}
}

// Resume continues a paused process. Queued messages and overdue timers are delivered at once.
func (n *Node) Resume() {
	if n.Paused() {
		n.w.Note(n.name, "process", "resumes")
	}
	n.group.Resume()
}

// Paused reports whether the process is paused.
func (n *Node) Paused() bool { return n.group.Paused() }

// scheduleKeepalive simulates keepalive failures. After each keepalive timeout for which the
// process stays paused, it breaks the process's connections.
func (n *Node) scheduleKeepalive(resumes int) {
	group := n.group
	n.w.Sched.After(keepaliveTimeout, func() {
		if !group.Paused() || group.Resumes() != resumes {
			return
		}
		for _, x := range slices.Clone(n.w.Net.sessions) {
			if (x.client == n) != (x.server.node == n) {
				// Skip loopback connections: both ends are paused, so neither detects a timeout.
				x.abort("the peer did not respond for 15 s")
			}
		}
		n.scheduleKeepalive(resumes)
	})
}
