package metasync

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/ufs"
)

// Programs write related files together, and announce them with the last one. So once a sync has
// found one change in a directory, its other entries must not be served as they were. They are only
// made due, and not listed at once: the directory may have millions, of which the reader needs one.

// NoteChange records that the under store has contradicted the namespace about one entry of dir,
// before that is logged. With dfs.SyncAuto, every entry of dir then needs a sync, also in the
// caches of clients. See Syncer.OnChange for onlyAdded.
func (s *Syncer) NoteChange(dir dfs.Path, onlyAdded bool) {
	s.reportChange(dir, onlyAdded)
	s.outdate(dir, s.h.Now())
}

// modTimeError is how far a store's modification times may be behind the leader's clock.
const modTimeError = 15 * time.Second

// noteFirstSight records that a sync has found e in dir, which has never been listed completely.
// Only its modification time shows whether it is newer than what is known about the other entries.
func (s *Syncer) noteFirstSight(dir dfs.Path, e ufs.Entry) {
	now := s.h.Now()
	if age := max(now.Sub(e.ModTime), modTimeError) - modTimeError; age < dfs.MaxAutoSync && !e.Dir {
		s.outdate(dir, now.Add(-age))
	}
}

// outdate makes the entries of dir due whose syncs began before the given time, if the sync
// interval is dfs.SyncAuto.
func (s *Syncer) outdate(dir dfs.Path, before time.Time) {
	mount, _ := s.m.Mounts().Resolve(dir)
	if mount == nil || mount.SyncInterval != dfs.SyncAuto || !s.markOutdated(dir, before) {
		return
	}

	if n, _, _, _ := s.m.Peek(dir); n != nil {
		s.m.RecallEntries(n.ID)
	}
}

func (s *Syncer) reportChange(dir dfs.Path, onlyAdded bool) {
	if s.OnChange != nil {
		s.OnChange(dir, onlyAdded)
	}
}

// contradicts reports whether the store's entry e, or its absence, shows another program's change.
// n is the namespace's entry in the directory parent, or nil. A name that is merely seen for the
// first time is no change, and neither are an object's properties.
func contradicts(n, parent *inodestore.Inode, e ufs.Entry, gone bool) bool {
	switch {
	case n == nil:
		return !gone && parent.Loaded
	case gone:
		return n.Persist == dfs.Persisted && n.MountID == 0
	}

	otherContent := n.IsDir() != e.Dir || n.Fingerprint != e.Fingerprint
	return otherContent && namespace.Differs(n, &e)
}

// noteChanges reports the changes in the batch of j.
func (j *join) noteChanges() {
	changed, onlyAdded := false, true
	for _, d := range j.batch {
		if d.Known != nil && j.sync.WillRecheck(d.Name) { // The listing may have raced with Forebay's own write.
			continue
		}

		if contradicts(d.Known, j.dir, d.Entry, d.Gone) {
			changed = true
			onlyAdded = onlyAdded && d.Known == nil
		} else if j.part != nil && d.Known == nil && !d.Gone {
			j.s.noteFirstSight(j.sync.Dir, d.Entry)
		}
	}

	switch {
	case changed && j.part != nil:
		j.s.NoteChange(j.sync.Dir, onlyAdded)
	case changed: // This listing refreshes the other entries.
		j.s.reportChange(j.sync.Dir, onlyAdded)
	}
}
