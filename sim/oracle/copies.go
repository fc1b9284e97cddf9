package oracle

import "github.com/forebay/forebay/system/dfs"

// Copies guard C3 at the moment of an acknowledgement: what is said to be with so many workers is. When disks are lost later, it
// is too late to see it: most files are persisted by then.
type Copies struct{ Book *Book }

// Acknowledged judges how many workers hold a block of a file that was just acknowledged.
func (o Copies) Acknowledged(who int, p dfs.Path, block uint32, copies, want int) {
	if copies < want {
		o.Book.Violation("copies", "client %d: %s was acknowledged with %d copies, and %d workers hold block %d", who, p, want, copies, block)
	}
}

// Sessions guard C2 where nothing went wrong: a client that lives keeps its session, and with it what it may try again.
type Sessions struct{ Book *Book }

// Ended judges how many sessions the master has ended in a run without faults.
func (o Sessions) Ended(sessions int) {
	if sessions > 0 {
		o.Book.Violation("sessions", "%d sessions have ended, whose clients live and were never cut off", sessions)
	}
}
