package oracle

import (
	"github.com/forebay/forebay/system/dfs"
)

// Replicas checks that a write has all its replicas at the moment it is acknowledged. Waiting for a
// disk failure to expose a missing replica would rarely work, because most files are persisted
// before any disk fails.
type Replicas struct{ Log *Log }

// CheckAcknowledged checks the replica count of one block of a file that was just acknowledged.
func (o Replicas) CheckAcknowledged(client int, p dfs.Path, block uint32, replicas, want int) {
	if replicas < want {
		o.Log.Report("replicas", "client %d: %s was acknowledged with %d replicas, but %d workers hold block %d",
			client, p, want, replicas, block)
	}
}

// Sessions checks that a live client never loses its session in a run without faults. The master
// needs the session to deduplicate the client's retries.
type Sessions struct{ Log *Log }

// CheckExpired checks the number of sessions that expired in a run without faults.
func (o Sessions) CheckExpired(sessions int) {
	if sessions > 0 {
		o.Log.Report("sessions", "%d sessions expired although their clients were alive and connected", sessions)
	}
}

// Convergence checks that, once all faults have ended, jobs finish and files regain their replicas.
type Convergence struct{ Log *Log }

// CheckJob checks that a job has finished. It may have failed only if the run had faults.
func (o Convergence) CheckJob(name, state string, ended, faultFree bool) {
	if !ended || (faultFree && state != "done") {
		o.Log.Report("convergence", "job %s is %s after everything has settled", name, state)
	}
}

// UnderReplicated reports whether some block of a file has fewer replicas than its minimum
// replication, capped at the number of workers.
func (Convergence) UnderReplicated(s *dfs.FileStatus, replicas map[dfs.BlockID]int, workers int) bool {
	for at := int64(0); at < s.Length; at += s.BlockSize {
		if replicas[dfs.BlockID{File: s.File(), Index: uint32(at / s.BlockSize)}] < min(int(s.ReplicationMin),
			workers) {
			return true
		}
	}
	return false
}

// CheckReplicas checks that no file is under-replicated after repairs have had time to finish.
func (o Convergence) CheckReplicas(files []*dfs.FileStatus, replicas map[dfs.BlockID]int, workers int) {
	for _, s := range files {
		if o.UnderReplicated(s, replicas, workers) {
			o.Log.Report("convergence", "%s needs %d replicas, but has fewer after everything has settled",
				s.Path, s.ReplicationMin)
		}
	}
}
