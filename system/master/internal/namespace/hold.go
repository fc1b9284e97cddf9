package namespace

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/ufs"
)

// This file has the state of package restore.
//
// Each record of TablePersist has a stamp, which identifies the generation of the cluster that gave
// the order. An order with another generation's stamp is held. A restore therefore holds any number
// of them without rewriting one.

// Keys of TableMeta.
const (
	metaBackup      = "backup"       // a ClusterIdentity with the first IDs and versions after the last backup
	metaInterrupted = "interrupted/" // followed by a path; the value is Interrupted.Detail
)

// outdatedStamp is the stamp of a held upload whose path has a newer object in the under store. No
// generation has it.
const outdatedStamp = math.MaxUint64

// currentStamp returns the stamp of the orders that this generation gives.
func (m *StateMachine) currentStamp() []byte {
	baseVersion := m.Identity().BaseVersion
	if baseVersion == 0 {
		return []byte{}
	}
	return idKey(baseVersion)
}

// isHeld reports whether a record has the stamp of an earlier generation.
func (m *StateMachine) isHeld(stamp []byte) bool {
	return keyID(stamp) != m.Identity().BaseVersion
}

// keptStamp returns the stamp of a file in the persist queue, or the current one if the file is not
// queued.
func (t *txn) keptStamp(id dfs.InodeID) []byte {
	current := t.e.m.currentStamp()
	if len(current) == 0 {
		return current
	}

	stamp, err := t.e.view.Record(inodestore.TablePersist, idKey(uint64(id)))
	t.readErr = cmp.Or(t.readErr, err)
	if stamp == nil {
		return current
	}
	return bytes.Clone(stamp)
}

// persistStamp returns the stamp for the queued file n. New content is a new order.
func (t *txn) persistStamp(before, n *inodestore.Inode) []byte {
	if before.Version != n.Version {
		return t.e.m.currentStamp()
	}
	return t.keptStamp(n.ID)
}

// CheckPersistHold returns Conflict if the file's place in the persist queue is held.
func (m *StateMachine) CheckPersistHold(id dfs.InodeID) error {
	if m.Identity().BaseVersion == 0 {
		return nil
	}

	stamp, err := m.store.Record(inodestore.TablePersist, idKey(uint64(id)))
	if err != nil || stamp == nil || !m.isHeld(stamp) {
		return err
	}
	return dfs.Errorf(dfs.Conflict, "persist", "",
		"it is held since the cluster was restored or recovered: see 'forebay admin held ls'")
}

// CheckNotOutdated returns Conflict if the file n at p has a held upload from a backup, and the
// under store has a newer object or has not been compared yet.
func (m *StateMachine) CheckNotOutdated(r inodestore.Reader, n *inodestore.Inode, p dfs.Path) error {
	if n.Type != dfs.TypeFile || n.Persist != dfs.ToBePersisted || !m.FromBackup(n) {
		return nil
	}

	stamp, err := r.Record(inodestore.TablePersist, idKey(uint64(n.ID)))
	if err != nil || stamp == nil || !m.isHeld(stamp) {
		return err
	}

	mount, _ := m.Mounts().Resolve(p)
	if keyID(stamp) != outdatedStamp && (mount == nil || !mount.Unverified) {
		return nil
	}
	return dfs.Errorf(dfs.Conflict, "look up", string(p), "it was restored from a backup, and the under store may "+
		"have a newer version: choose one with 'forebay admin held'")
}

// HeldFiles returns the files with a held upload among limit records of TablePersist, starting at
// the key from. next is the key of the following page, or nil at the end.
func (m *StateMachine) HeldFiles(from []byte, limit int) (files []File, next []byte, err error) {
	var fault error
	err = m.View(func(r inodestore.Reader) error {
		return r.Records(inodestore.TablePersist, nil, from, func(key, stamp []byte) bool {
			if limit == 0 {
				next = bytes.Clone(key)
				return false
			}
			limit--
			if !m.isHeld(stamp) {
				return true
			}

			var f File
			f, fault = fileByID(r, dfs.InodeID(keyID(key)))
			if f.Inode != nil {
				files = append(files, f)
			}
			return fault == nil
		})
	})
	return files, next, cmp.Or(err, fault)
}

// EndHold releases or discards a file's upload, if it is still held. Discarding makes the file
// cache-only.
func (e *Evaluator) EndHold(ctx context.Context, id dfs.InodeID, release bool) (*Proposal, error) {
	return e.do(ctx, Request{}, nil, func(t *txn) error {
		n, err := inodeByID(e.view, e.view.Record, id)
		if err != nil || n == nil {
			return err
		}

		switch {
		case !e.m.isHeld(t.keptStamp(id)):
		case release:
			t.putRecord(inodestore.TablePersist, idKey(uint64(id)), e.m.currentStamp())
		default:
			discarded := *n
			discarded.Persist = dfs.NotPersisted
			t.putInode(&discarded)
			t.reindex(n, &discarded)
		}
		return nil
	})
}

// HoldOutdated gives the unpersisted file n a held place in the persist queue, with outdatedStamp,
// and waits until that is applied. An operator then decides between n and what the under store has
// at its path. It skips a file that has changed, or whose upload has been released.
func (e *Evaluator) HoldOutdated(ctx context.Context, n *inodestore.Inode) error {
	return e.logOwn(ctx, nil, func(t *txn) {
		current, err := inodeByID(e.view, e.view.Record, n.ID)
		t.readErr = cmp.Or(t.readErr, err)
		if current == nil || current.Version != n.Version || current.Persist != n.Persist {
			return
		}

		if n.Persist != dfs.NotPersisted && !e.m.isHeld(t.keptStamp(n.ID)) {
			return
		}

		queued := *current
		queued.Persist = dfs.ToBePersisted
		t.putInode(&queued)
		t.putRecord(inodestore.TablePersist, idKey(uint64(n.ID)), idKey(outdatedStamp))
	})
}

// MarkBackup records that all existing content is known from a backup, and abandons all open
// writes. They ended long ago, and would hide what the under stores have at their paths. The caller
// serves no requests yet.
func (e *Evaluator) MarkBackup(ctx context.Context) error {
	return e.logOwn(ctx, nil, func(t *txn) {
		err := e.m.store.Records(inodestore.TableOpenWrite, nil, nil, func(key, value []byte) bool {
			w, err := decodeOpenWrite(value)
			if err == nil {
				err = t.abandonOf(w.session, dfs.FileVersion{Inode: dfs.InodeID(keyID(key)), Version: w.version})
			}
			t.readErr = cmp.Or(t.readErr, err)
			return t.readErr == nil && !t.endStep()
		})
		t.readErr = cmp.Or(t.readErr, err)

		if !t.endStep() {
			first := ClusterIdentity{FirstInode: dfs.InodeID(e.nextID), BaseVersion: e.baseVersion}
			t.putRecord(inodestore.TableMeta, []byte(metaBackup), first.encode())
		}
	})
}

// FromBackup reports whether the content of n is known from a backup. If that cannot be read, it
// returns true, which makes the callers leave the under store alone.
func (m *StateMachine) FromBackup(n *inodestore.Inode) bool {
	if n.ID >= m.Identity().FirstInode {
		return false
	}

	record, err := m.store.Record(inodestore.TableMeta, []byte(metaBackup))
	if err != nil {
		return true
	}
	first, err := decodeIdentity(record)
	return err != nil || (n.ID < first.FirstInode && n.Version <= first.BaseVersion)
}

// Outdated is like Superseded, but also covers unpersisted content from a backup that does not say
// which object it replaces. An object that is newer than such content was written after it.
func (m *StateMachine) Outdated(n *inodestore.Inode, p dfs.Path, e ufs.Entry) bool {
	if strings.HasPrefix(n.Replaces, string(p)+"\x00") {
		return Superseded(n, p, e)
	}
	if n.Replaces != "" && e.Owner != "" && e.Owner != StoredAttributes(n).Owner {
		return true // A directory above has been renamed, so only the owner tells.
	}
	// Object stores round their times down to seconds.
	return n.Persist != dfs.Persisted && !e.ModTime.Before(n.ModTime.Truncate(time.Second)) && m.FromBackup(n)
}

// OldMoves counts the renames, in this epoch, of directories from an earlier generation.
func (e *Evaluator) OldMoves() int64 { return e.oldMoves.Load() }

// Interrupted describes a change to an under store that was in progress in a restored or recovered
// state. No leader continues it.
type Interrupted struct {
	Path   dfs.Path
	Detail string
}

// PutInterrupted records a change, and waits until that is applied.
func (e *Evaluator) PutInterrupted(ctx context.Context, c Interrupted) error {
	return e.logOwn(ctx, nil, func(t *txn) {
		t.putRecord(inodestore.TableMeta, []byte(metaInterrupted+c.Path), []byte(c.Detail))
	})
}

// DropInterrupted deletes the record of the change at p, and waits until that is applied.
func (e *Evaluator) DropInterrupted(ctx context.Context, p dfs.Path) error {
	return e.logOwn(ctx, nil, func(t *txn) { t.deleteRecord(inodestore.TableMeta, []byte(metaInterrupted+p)) })
}

// InterruptedChanges returns up to limit recorded changes, starting at the path from.
func (m *StateMachine) InterruptedChanges(from string, limit int) (all []Interrupted, err error) {
	prefix := []byte(metaInterrupted)
	err = m.store.Records(inodestore.TableMeta, prefix, []byte(metaInterrupted+from), func(key, value []byte) bool {
		all = append(all, Interrupted{dfs.Path(key[len(prefix):]), string(value)})
		return len(all) < limit
	})
	return all, err
}
