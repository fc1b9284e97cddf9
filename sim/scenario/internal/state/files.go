package state

import (
	"context"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// CheckStored checks that the under store holds the content of a file that Forebay has declared
// persisted. It inspects the simulated store directly, so it takes no virtual time and is immune to
// injected faults.
func (r *State) CheckStored(clientID int, p dfs.Path, f *oracle.File) {
	if !r.Cluster.Store.HasContent(string(p[1:]), f.ID(), f.Size) {
		e, err := r.Cluster.Store.Peek(string(p[1:]))
		r.Violations.Report("persisted", "client %d: %s was written with %v and %d bytes, but the under store has "+
			"different content or none: %+v, %v",
			clientID, p, f.WriteType, f.Size, e, err)
	}
}

// RecordHottest records the version of the first shared file, which is the most frequently read
// one, when a client opens it. The file never changes.
func (r *State) RecordHottest(s *dfs.FileStatus) {
	if r.hottest == nil && s.Path == spec.SharedPath(0) {
		r.hottest = &blockstore.Ref{File: s.File(), Length: s.Length, BlockSize: s.BlockSize, Persisted: true}
	}
}

// HottestReplicas returns the number of workers that cache the first page of the first shared file.
func (r *State) HottestReplicas() (n int) {
	if r.hottest == nil {
		return 0
	}
	for i := range r.Cluster.Workers {
		if w := r.Cluster.Worker(i); w != nil && w.Store().Has(r.hottest, 0) {
			n++
		}
	}
	return n
}

// MovedTables returns the number of table files (see Scenario.Tables) that a policy has moved to
// their new path in the under store.
func (r *State) MovedTables() (n int) {
	for _, p := range r.Spec.Policies {
		for i := 0; p.MoveTo != "" && i < r.Spec.Tables.Count; i++ {
			from := spec.TablePath(i)
			if _, err := r.Cluster.Store.Peek(string(from[1:])); err == nil {
				continue
			}
			if e, err := r.Cluster.Store.Peek(string(job.MovedPath(p.MoveTo, from)[1:])); err == nil &&
				e.Size == int64(r.Spec.Tables.Size) {
				n++
			}
		}
	}
	return n
}

// StorePath returns the path in the under store of a path in the namespace.
func StorePath(p dfs.Path) string { return string(p[1:]) }

// ForeignPut creates a file, or a symbolic link if e.Symlink is set, directly in the under store,
// as a program that bypasses Forebay would. It never replaces anything, and reports whether it
// created the entry.
func (r *State) ForeignPut(p dfs.Path, e *oracle.ForeignEntry) bool {
	s := r.Cluster.Store
	if _, err := s.Peek(StorePath(p)); !dfs.IsKind(err, dfs.NotFound) {
		return false
	}
	if e.Symlink != "" {
		return ufs.Symlink(context.Background(), s.On(nil), StorePath(p), e.Symlink, ufs.Attributes{}) == nil
	}
	return s.Put(StorePath(p), e.Content.ID(), e.Content.Size) == nil
}

// ForeignIntact reports whether e, which was created directly in the under store, is still
// unchanged at p.
func (r *State) ForeignIntact(p dfs.Path, e *oracle.ForeignEntry) bool {
	found, err := r.Cluster.Store.Peek(StorePath(p))
	if err != nil || e.Symlink != "" {
		return err == nil && found.Symlink == e.Symlink
	}
	return (found.Mode == 0o644 || r.Spec.Store.Bucket) && found.Owner == "" &&
		r.Cluster.Store.HasContent(StorePath(p), e.Content.ID(), e.Content.Size)
}

// SharedContent returns the content of the i-th shared file.
func (r *State) SharedContent(i int) oracle.Content {
	return oracle.Content{Name: spec.SharedPath(i), Write: 0, Size: int64(r.Spec.FileSize)}
}
