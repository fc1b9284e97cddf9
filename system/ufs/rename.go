package ufs

import (
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/forebay/forebay/system/dfs"
)

// RenameOptions configure Store.Rename.
type RenameOptions struct {
	// NoReplace makes the rename fail with AlreadyExists if the store has anything at the target.
	NoReplace bool
	// Resume reports that an earlier attempt may have changed the store. An object at the target
	// that has the content of its source then counts as that attempt's copy.
	Resume bool
	// ID is the same in all attempts of a directory's rename, and differs from that of any other
	// rename, in any cluster. An object store continues only the rename that has this ID.
	ID uint64
	// Replaces is the fingerprint that the target had before the rename, if the caller knows it.
	// When Retry resumes the rename of a file, it replaces no other. An object store keeps that
	// object's encryption.
	Replaces string
	// Source has the fingerprint and the size of the file being renamed, or the DirectoryID of
	// the directory, if the caller knows them.
	Source Entry
	// JustWritten reports that Source is a new object of one part that Forebay has just written,
	// without any properties of its own.
	JustWritten bool
	// IfReplaces makes the rename of a file fail with Stale unless the target has the fingerprint
	// Replaces.
	IfReplaces bool
	// Checked reports that the caller has just found no directory at the target, so that an object
	// store need not look again.
	Checked bool
	// AtMostOnce is like CommitOptions.AtMostOnce, for the copy of a file.
	AtMostOnce bool

	// Only an object store uses the other fields, each of which may be nil. It calls neither function
	// if it renames an object atomically.

	// Copied is called for each file whose copy has another fingerprint. It gets the file's old
	// path and both fingerprints. Calls may be concurrent, and may be made for a rename that then
	// fails.
	Copied func(path, before, after string)
	// Commit is called when the target is complete and the source is still intact, with the entry
	// that was copied. If it returns an error, the store deletes nothing at either path.
	Commit func(source Entry) error
	// Progress is updated by the store. All attempts of a rename should share it.
	Progress *RenameProgress
}

// Condition returns what o requires of the target.
func (o RenameOptions) Condition() Condition {
	if o.IfReplaces && !o.NoReplace {
		return Condition{Fingerprint: o.Replaces}
	}
	return Condition{Absent: o.NoReplace}
}

// IsRenameRefusal reports whether err says that a rename was refused because of what the store has
// at its source or its target.
func IsRenameRefusal(err error) bool {
	switch dfs.KindOf(err) {
	case dfs.NotFound, dfs.AlreadyExists, dfs.NotEmpty, dfs.IsDirectory, dfs.Stale, dfs.Conflict, dfs.Incomplete:
		return true
	}
	return false
}

// ErrRenameOvertaken returns the error for an interrupted rename that cannot continue.
func ErrRenameOvertaken(from, to string) error {
	return dfs.Errorf(dfs.UnderStore, "rename", from,
		"it was not renamed, because another program changed it or %q while the rename was interrupted: try again", to)
}

// RenameProgress is how far a rename has come. The zero value means that the store is unchanged.
type RenameProgress struct {
	// Started is set while the store may hold changes of the rename.
	Started bool
	// Committed is the argument of a successful call of RenameOptions.Commit, or nil. If it is set,
	// an attempt only deletes the sources of which the target has a copy.
	Committed *Entry
	// Moving is the fingerprint of an object that the store may have renamed atomically.
	Moving string

	mu         sync.Mutex
	duplicates map[uint64]struct{}
}

// AddDuplicate records that the given version of an object is a copy or has one, so that later
// attempts need not compare the two. It returns the number of such objects, each of which takes
// about 20 bytes of memory. It is safe for concurrent use.
func (p *RenameProgress) AddDuplicate(key, version string) int {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.duplicates == nil {
		p.duplicates = map[uint64]struct{}{}
	}
	p.duplicates[hashVersion(key, version)] = struct{}{}
	return len(p.duplicates)
}

// HasDuplicate reports whether AddDuplicate was called with the same arguments.
func (p *RenameProgress) HasDuplicate(key, version string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	_, found := p.duplicates[hashVersion(key, version)]
	return found
}

func hashVersion(key, version string) uint64 { return xxhash.Sum64String(key + "\x00" + version) }
