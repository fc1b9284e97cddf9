// Package mounttable maps namespace paths to under stores. A Table is immutable, so readers need no
// lock; the namespace builds a new one whenever a mount changes. The package does not open under
// stores.
package mounttable

import (
	"encoding/json"
	"maps"
	"sort"
	"time"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
)

// Mount is an under-store mount. It is immutable. Its JSON encoding is stored in the journal, so
// fields may be added but not renamed.
type Mount struct {
	ID           dfs.MountID
	Path         dfs.Path
	URI          string
	ReadOnly     bool
	Shared       bool              // visible to other users in listings of mounts
	Options      map[string]string `json:",omitempty"` // includes secrets, usually encrypted; see Redacted
	SyncInterval time.Duration     // may be dfs.SyncAuto or dfs.SyncNever; 0: sync on every access
	// POSIX is set if the store keeps owners and modes, and renames directories atomically.
	// Symlinks is set if it has symbolic links. Both are determined when the store is mounted.
	POSIX    bool `json:",omitempty"`
	Symlinks bool `json:",omitempty"`
	// InheritsGroup is set if the store gives every new entry the group of its directory.
	InheritsGroup bool `json:",omitempty"`
	// HashScope is set if the store's fingerprints are hashes of the content. It identifies the
	// ufs.Immutable.Repository that vouches for them. Files with the same scope and fingerprint
	// share their cached data.
	HashScope uint64 `json:",omitempty"`
	// Unverified is set from a restore or recovery until all that the namespace knew about the
	// store has been compared with it.
	Unverified bool `json:",omitempty"`
	// Hold is set while an object store is Unverified.
	Hold Hold `json:",omitzero"`
	// Frozen is set while a migration copies the last changes. The mount is then ReadOnly, and even
	// the attributes that only the namespace keeps cannot be changed.
	Frozen Freeze `json:",omitzero"`
}

// Hold says which of a store's entries may have lost their permissions in a restore or recovery.
// The zero value covers none.
type Hold struct {
	FirstInode  dfs.InodeID // the inodes with lower IDs were restored
	LastVersion uint64      // contents up to this version were restored
	Until       int64       // in Unix seconds; an object with a later time was written after the restore
}

// Covers reports whether the inode id was restored, and may lack entries or content that were
// private.
func (h Hold) Covers(id dfs.InodeID) bool { return id < h.FirstInode }

// Freeze records why a mount is frozen. The zero value means that it is not.
type Freeze struct {
	Job         uint64 // the ID of the migrate job
	WasReadOnly bool
}

// Thawed returns the mount as it was before it was frozen.
func (m *Mount) Thawed() *Mount {
	thawed := *m
	thawed.ReadOnly = m.Frozen.WasReadOnly
	thawed.Frozen = Freeze{}
	return &thawed
}

// ErrReadOnly returns the error for a change of p, which is in this read-only mount.
func (m *Mount) ErrReadOnly(op string, p dfs.Path) error {
	if m.Frozen.Job != 0 {
		return dfs.Errorf(dfs.ReadOnly, op, string(p),
			"the mount at %s is read-only until job %d has switched it to another store: try again then",
			m.Path, m.Frozen.Job)
	}
	return dfs.Errorf(dfs.ReadOnly, op, string(p), "the mount at %s is read-only", m.Path)
}

// unverifiedInterval replaces the sync interval "never" in an unverified mount. Its length hardly
// matters, because every path is due once in each leadership epoch.
const unverifiedInterval = 24 * time.Hour

// Interval returns IntervalFor the mount's own sync interval.
func (m *Mount) Interval() time.Duration { return m.IntervalFor(m.SyncInterval) }

// IntervalFor returns the sync interval that applies to a request for the given one. It is negative
// only if the mount is never synced. For dfs.SyncAuto it is the shortest interval.
func (m *Mount) IntervalFor(requested time.Duration) time.Duration {
	switch {
	case requested == dfs.SyncAuto:
		return dfs.MinAutoSync
	case requested < 0 && m.Unverified:
		return unverifiedInterval
	}
	return requested
}

// Encode returns the mount's JSON encoding.
func (m *Mount) Encode() []byte {
	b, err := json.Marshal(m)
	if err != nil {
		panic(err) // Strings and numbers always marshal.
	}
	return b
}

// Decode parses the result of Encode, ignoring unknown fields.
func Decode(b []byte) (*Mount, error) {
	m := new(Mount)
	if err := json.Unmarshal(b, m); err != nil {
		return nil, dfs.Errorf(dfs.Corrupted, "decode mount", "", "%v", err)
	}
	return m, nil
}

// Redacted returns a copy of the options with all secrets masked.
func (m *Mount) Redacted() map[string]string {
	out := maps.Clone(m.Options)
	for k := range out {
		if config.IsSecret(k) {
			out[k] = "***"
		}
	}
	return out
}

// Table is an immutable set of mounts.
type Table struct {
	byPath map[dfs.Path]*Mount
	byID   map[dfs.MountID]*Mount
	all    []*Mount // sorted by path

	hasReadOnly bool
}

// New returns a table of mounts, whose paths and IDs must be distinct.
func New(mounts []*Mount) *Table {
	t := &Table{byPath: map[dfs.Path]*Mount{}, byID: map[dfs.MountID]*Mount{}}
	for _, m := range mounts {
		t.byPath[m.Path], t.byID[m.ID] = m, m
		t.hasReadOnly = t.hasReadOnly || m.ReadOnly
	}
	t.all = append(t.all, mounts...)
	sort.Slice(t.all, func(i, j int) bool { return t.all[i].Path < t.all[j].Path })
	return t
}

// All returns the mounts sorted by path. The caller must not modify the slice.
func (t *Table) All() []*Mount { return t.all }

// HasReadOnly reports whether any mount is read-only.
func (t *Table) HasReadOnly() bool { return t.hasReadOnly }

// ByID returns the mount with the given ID, or nil.
func (t *Table) ByID(id dfs.MountID) *Mount { return t.byID[id] }

// At returns the mount whose mount point is p, or nil.
func (t *Table) At(p dfs.Path) *Mount { return t.byPath[p] }

// Resolve returns the innermost mount that contains p, or nil, and p's path in the under store.
// That path has no leading slash and is empty for the mount point.
func (t *Table) Resolve(p dfs.Path) (*Mount, string) {
	if len(t.all) == 0 {
		return nil, ""
	}

	for q := p; ; q = q.Parent() {
		if m := t.byPath[q]; m != nil {
			return m, q.Relative(p)
		}
		if q.IsRoot() {
			return nil, ""
		}
	}
}

// Below returns the mounts strictly below p.
func (t *Table) Below(p dfs.Path) []*Mount {
	var out []*Mount
	for _, m := range t.all {
		if m.Path != p && p.Contains(m.Path) {
			out = append(out, m)
		}
	}
	return out
}
