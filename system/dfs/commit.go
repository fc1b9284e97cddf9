package dfs

import "time"

// Timing of the commit of a prepared write. See proto.CommitRequest.
const (
	// CommitPermitLifetime is how long after issuing a permit a worker accepts it.
	CommitPermitLifetime = 2 * time.Second
	// CommitLease is how long after accepting a permit a worker may use the under store.
	CommitLease = 6 * time.Second
)
