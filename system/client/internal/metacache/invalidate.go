package metacache

import (
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Scope is what an invalidation of a path covers.
type Scope uint8

// The scopes of an invalidation.
const (
	Entry    Scope = iota // the path itself
	Children              // the entries of a directory, except for subdirectories
	Tree                  // the path and all of its descendants
)

// OnInvalidate implements fuseclient.Client.OnInvalidate.
func (s *Cache) OnInvalidate(listener func(dfs.Path, Scope)) (stop func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listeners = append(s.listeners, &listener)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.listeners = slices.DeleteFunc(s.listeners, func(h *func(dfs.Path, Scope)) bool { return h == &listener })
	}
}

// notifyLocked calls the listeners, even for paths that are not cached here.
func (s *Cache) notifyLocked(path dfs.Path, scope Scope) {
	for _, listener := range s.listeners {
		(*listener)(path, scope)
	}
}

// apply applies a message from the callback stream. It handles invalidations before the response to
// a ping, so that the renewed lease never covers a stale entry.
func (s *Cache) apply(w *callbackStream, r *pb.CallbackResponse) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if r.StreamId != 0 {
		s.streamID = r.StreamId
		s.pingInterval = time.Duration(float64(r.LeaseNs) * LeaseFraction / roundsInLease)
	}

	for _, path := range r.Paths {
		s.forgetEntryLocked(dfs.Path(path))
	}

	for _, dir := range r.RecalledAbsence {
		s.recallLocked(dfs.Path(dir), (*directory).forgetAbsence)
	}

	for _, dir := range r.Recalled {
		s.notifyLocked(dfs.Path(dir), Children)
		s.recallLocked(dfs.Path(dir), (*directory).forgetEntries)
	}

	for _, tree := range r.Trees {
		s.forgetTreeLocked(dfs.Path(tree))
	}

	if r.Pong != 0 && r.Pong == w.ping {
		w.answered, s.silences = true, 0
		s.lease = lease{Span{w.sent, s.pingInterval * roundsInLease}, w.inRound}
	}
	s.evictLocked()
}

// forgetEntryLocked invalidates the status or the absence of path.
func (s *Cache) forgetEntryLocked(path dfs.Path) {
	s.notifyLocked(path, Entry)
	for _, d := range s.directories[path] {
		d.self = entry{}
	}
	for _, q := range s.requests {
		q.invalidateEntry(path)
	}

	if path.IsRoot() {
		return
	}
	for _, d := range s.directories[path.Parent()] {
		s.changeLocked(d, func(d *directory) { d.invalidate(path.Name()) })
	}
}

// recallLocked applies forget to a directory, and invalidates the requests for its entries.
func (s *Cache) recallLocked(dir dfs.Path, forget func(*directory)) {
	for _, d := range s.directories[dir] {
		s.changeLocked(d, forget)
	}
	for _, q := range s.requests {
		q.invalidated = q.invalidated || q.directory() == dir
	}
}

// forgetTreeLocked invalidates everything at or below tree. It scans all directories, which is
// acceptable because such invalidations are rare.
func (s *Cache) forgetTreeLocked(tree dfs.Path) {
	s.notifyLocked(tree, Tree)
	for i := len(s.list) - 1; i >= 0; i-- { // Go backwards, because dropLocked moves the last one.
		if d := s.list[i]; tree.Contains(d.path) {
			s.dropLocked(d)
		}
	}
	for _, q := range s.requests {
		q.invalidated = q.invalidated || tree.Contains(q.path)
	}
}

// forgetAll invalidates everything, including requests in flight, after the callback stream has
// ended.
func (s *Cache) forgetAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.streamID = 0
	s.lease = lease{}
	s.wanted = nil
	s.bulk.Clear() // Another leader has other IDs.
	s.forgetTreeLocked(dfs.Root)
}

// Mutated updates the cached times of the directories whose entries this client has just changed.
// The leader sends no invalidation for the times of a directory that has changed recently, and a
// client must see its own changes at once.
func (s *Cache) Mutated(mutation *pb.Operation, result *pb.Result) {
	batch := mutation.GetRemoveFiles()
	if !s.c.Config.MetadataCache || (len(result.GetDirectoryTimes()) == 0 && batch == nil) {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if batch != nil { // Its result has no times.
		s.forgetTreeLocked(dfs.Path(batch.Path))
	}

	for _, path := range [...]string{
		mutation.GetCreateFile().GetPath(), mutation.GetMakeDirectory().GetPath(), mutation.GetRemove().GetPath(),
		mutation.GetRename().GetSource(), mutation.GetRename().GetTarget(),
	} {
		if !strings.HasPrefix(path, "/") {
			continue
		}

		dir := dfs.Path(path).Parent()
		for _, q := range s.requests {
			q.statusInvalidated = q.statusInvalidated || q.path == dir
		}
		for _, d := range s.directories[dir] {
			d.bulk = nil
			d.advanceTimes(result.DirectoryTimes)
		}
	}
}

func (d *directory) advanceTimes(times []*pb.DirectoryTime) {
	status := d.self.status.StatusAt(d.path)
	if status == nil {
		return
	}

	for _, t := range times {
		if at := time.Unix(0, t.Time).UTC(); t.Inode == uint64(status.ID) && at.After(status.ChangeTime) {
			status.ModTime, status.ChangeTime = at, at
			d.self.status = dfs.Compact(status)
		}
	}
}
