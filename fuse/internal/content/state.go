// Package content holds the data of open files in the general profile. It decides where a file's
// bytes are read from, stages writes, and flushes them to the cluster.
//
// All handles of a node share one [File], so applications on one mount see each other's writes at
// once. The first write makes a local copy in the staging directory, which for a large file stores
// only what is written (gaps.go). close(2), fsync(2) and a timer upload that copy as the file's
// next version, merging it with any version written by another client. Long sequential writes are
// uploaded as they arrive (upload.go).
//
// # States
//
// A File is in one [State], which says whether it has a local copy and whether that may be flushed:
//
//	Remote  -> Clean    a write needs a copy: fetch one, or adopt the backing file
//	Clean   -> Dirty    write, truncate or fallocate
//	Dirty   -> Clean    flush
//	Dirty   -> Suspect  a lock passed to another client before the flush succeeded
//	Suspect -> Dirty    no other client has written or locked the file since
//	Dirty   -> Fenced   a writer lost its lock (also from Suspect)
//	any     -> Remote   the copy is discarded, or quarantined if it has unflushed data
//	any     -> Clean    this mount removed the file, so there is nothing to flush
//
// Independently, it is in one [BackingState], which describes its use of passthrough:
//
//	NoBacking   -> Shared       a read-only open of a file that is not open yet
//	Shared      -> Adopted      the first write; the backing file becomes the local copy
//	Adopted     -> Overwriting  a newer version is being written into it, and back
//	Adopted     -> Revoked      the copy was quarantined, or overwriting it failed
//	any         -> NoBacking    no process has the backing file open or mapped
//
// # Invariants
//
// Versions are monotonic: a File never returns to an older version. Responses from the master can
// be reordered, and a copy made from an old version would undo later writes.
//
// Reads are stable: once an application has received bytes of one version, it gets bytes of another
// only if that extends the first (follow.go), the file is opened again, a lock is acquired from
// another client, or a write is merged.
//
// # Locking
//
// File.changing comes before File.mu, and neither is held together with another File's. Both are
// held while data is fetched, but only the first during an upload. They come before the locks of
// the inode table, the handle table and the recovery state. They must not be held while the kernel
// invalidates pages, which waits for requests that need them.
package content

import (
	"fmt"
	"slices"
)

// State describes where a file's bytes are and whether they need to be flushed.
type State int

const (
	// Remote means that there is no local copy. Reads go to workers or to the backing file.
	Remote State = iota
	// Clean means that the local copy has no unflushed changes.
	Clean
	// Dirty means that the local copy has unflushed changes.
	Dirty
	// Suspect is like Dirty, but another client may have held a lock since the changes were made.
	// They are flushed only if no other client has written or locked the file.
	Suspect
	// Fenced means that the changes were made under a lock that is lost. They are never flushed.
	Fenced
)

var stateTransitions = [...][]State{
	Remote:  {Clean},
	Clean:   {Remote, Dirty},
	Dirty:   {Remote, Clean, Suspect, Fenced},
	Suspect: {Remote, Clean, Dirty, Fenced},
	Fenced:  {Remote, Clean},
}

func (s State) String() string {
	return [...]string{"remote", "clean", "dirty", "suspect", "fenced"}[s]
}

func (s State) hasCopy() bool   { return s != Remote }
func (s State) unflushed() bool { return s >= Dirty }

func (s *State) set(next State) { transition(s, next, stateTransitions[*s]) }

// BackingState describes how a file uses passthrough.
type BackingState int

const (
	// NoBacking means that the file does not use passthrough, so the kernel sends READ requests.
	NoBacking BackingState = iota
	// Shared means that the kernel reads a worker's cache file, which must not be modified.
	Shared
	// Adopted means that the mount has taken the backing file over from the worker, and writes to
	// it as the file's local copy.
	Adopted
	// Overwriting is like Adopted, but the file holds parts of two versions. This state is visible
	// only after a crash.
	Overwriting
	// Revoked means that the backing file's content matches no version in the cluster. Existing
	// handles keep using it, but new opens must use a new node.
	Revoked
)

var backingTransitions = [...][]BackingState{
	NoBacking:   {Shared},
	Shared:      {NoBacking, Adopted},
	Adopted:     {NoBacking, Overwriting, Revoked},
	Overwriting: {Adopted, Revoked},
	Revoked:     {NoBacking},
}

func (s BackingState) String() string {
	return [...]string{"no backing", "shared", "adopted", "overwriting", "revoked"}[s]
}

// isCopy reports whether the backing file is the local copy.
func (s BackingState) isCopy() bool { return s == Adopted || s == Overwriting }

// usable reports whether there is a backing file that holds the file's content.
func (s BackingState) usable() bool { return s != NoBacking && s != Revoked }

func (s *BackingState) set(next BackingState) { transition(s, next, backingTransitions[*s]) }

func transition[S comparable](state *S, next S, allowed []S) {
	if next != *state && !slices.Contains(allowed, next) {
		panic(fmt.Sprintf("content: invalid transition from %v to %v", *state, next))
	}
	*state = next
}
