package oracle

import "github.com/forebay/forebay/system/dfs"

// Convergence guards C3 and C6 for work in the background: once nothing is wrong any more, jobs end and files get their copies back.
type Convergence struct{ Book *Book }

// Job judges one that has had its time. Under faults it may have failed, if it says so.
func (o Convergence) Job(name, state string, ended, quiet bool) {
	if !ended || quiet && state != "done" {
		o.Book.Violation("convergence", "job %s is %s after everything has settled", name, state)
	}
}

// Lacks tells whether a block of a file has fewer copies than it is to have, and than there are workers.
func (Convergence) Lacks(s *dfs.FileStatus, copies map[dfs.BlockID]int, workers int) bool {
	for at := int64(0); at < s.Length; at += s.BlockSize {
		if copies[dfs.BlockID{File: s.File(), Index: uint32(at / s.BlockSize)}] < min(int(s.ReplicationMin), workers) {
			return true
		}
	}
	return false
}

// Replicas judges the copies that workers hold when repairs have had their time.
func (o Convergence) Replicas(files []*dfs.FileStatus, copies map[dfs.BlockID]int, workers int) {
	for _, s := range files {
		if o.Lacks(s, copies, workers) {
			o.Book.Violation("convergence", "%s is to have %d copies, and has fewer after everything has settled", s.Path, s.ReplicationMin)
		}
	}
}
