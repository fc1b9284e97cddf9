package oracle

import "github.com/forebay/forebay/system/dfs"

// Replicas checks that a write has all its replicas at the moment it is acknowledged. A later disk
// loss would rarely reveal a missing replica, because most files are persisted by then.
type Copies struct{ Book *Book }

// CheckAcknowledged checks the replica count of one block of a file that was just acknowledged.
func (o Copies) Acknowledged(who int, p dfs.Path, block uint32, copies, want int) {
	if copies < want {
		o.Book.Violation("copies", "client %d: %s was acknowledged with %d replicas, but %d workers hold block %d", who, p, want, copies, block)
	}
}

// Sessions checks that, without faults, a live client keeps its session, which exactly-once retries
// depend on.
type Sessions struct{ Book *Book }

// CheckExpired checks the number of sessions that expired in a run without faults.
func (o Sessions) Ended(sessions int) {
	if sessions > 0 {
		o.Book.Violation("sessions", "%d sessions expired although their clients were alive and connected", sessions)
	}
}
