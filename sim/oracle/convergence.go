package oracle

import "github.com/forebay/forebay/system/dfs"

// Convergence checks that, once all faults have ended, jobs finish and files regain their replicas.
type Convergence struct{ Book *Book }

// CheckJob checks that a job has finished. It may have failed only if the run had faults.
func (o Convergence) Job(name, state string, ended, quiet bool) {
	if !ended || quiet && state != "done" {
		o.Book.Violation("convergence", "job %s is %s after everything has settled", name, state)
	}
}

// UnderReplicated reports whether some block of a file has fewer replicas than its minimum
// replication, capped at the number of workers.
func (Convergence) Lacks(s *dfs.FileStatus, copies map[dfs.BlockID]int, workers int) bool {
	for at := int64(0); at < s.Length; at += s.BlockSize {
		if copies[dfs.BlockID{File: s.File(), Index: uint32(at / s.BlockSize)}] < min(int(s.ReplicationMin), workers) {
			return true
		}
	}
	return false
}

// CheckReplicas checks that no file is under-replicated after repairs have had time to finish.
func (o Convergence) Replicas(files []*dfs.FileStatus, copies map[dfs.BlockID]int, workers int) {
	for _, s := range files {
		if o.Lacks(s, copies, workers) {
			o.Book.Violation("convergence", "%s needs %d replicas, but has fewer after everything has settled", s.Path, s.ReplicationMin)
		}
	}
}
