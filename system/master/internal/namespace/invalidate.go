package namespace

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/cachelease"
)

// SetLeaseTable makes applied changes invalidate the cache leases in t, and makes Proposal.Wait
// wait for the acknowledgments. It must be called before the first request.
func (e *Evaluator) SetLeaseTable(t *cachelease.Table) {
	e.leases = t
	e.m.leases.Store(t)
}

// invalidate passes the changes of an entry to t. The caller holds m.mu for writing, so no reader
// has seen the new state yet.
func (m *StateMachine) invalidate(t *cachelease.Table, effects []effect, mountsChanged bool) {
	identitiesChanged := slices.ContainsFunc(effects, func(e effect) bool {
		return e.table == inodestore.TableGateway && changesIdentities(e.key)
	})
	if mountsChanged || identitiesChanged { // Every status depends on the mount table and on its reader.
		t.InvalidateAll()
	}

	changes := m.changes[:0]
	for i := range effects {
		e := &effects[i]
		switch e.kind {
		case effectPutInode, effectDeleteInode:
			changes = append(changes, cachelease.Change{
				Dentry: e.dentry(), Kind: e.change,
				Dir: e.kind == effectPutInode && (e.inode == nil || e.inode.IsDir()),
			})
		case effectPutRecord:
			if at, ok := m.changedDirectory(e); ok && e.table == inodestore.TableDirTimes {
				changes = append(changes, cachelease.Change{Dentry: at, Kind: cachelease.DirectoryTimes})
			} else if ok {
				changes = append(changes, cachelease.Change{Dentry: at, Kind: cachelease.DirectoryStatus})
			}
		}

		// Invalidate all dentries of an operation together, or a client could see half of a rename.
		if e.last || i == len(effects)-1 {
			if t.InvalidatingTrees() {
				changes = m.appendAncestors(changes)
			}
			t.Invalidate(changes)
			clear(changes) // Do not retain the names.
			changes = changes[:0]
		}
	}
	m.changes = changes
}

// changeKind classifies the replacement of the inode before by after. Either may be nil.
func changeKind(before, after *inodestore.Inode) cachelease.ChangeKind {
	switch {
	case after == nil:
		return cachelease.Updated
	case before == nil && after.Persist == dfs.Persisted:
		return cachelease.Loaded
	case before == nil:
		return cachelease.Created
	}

	sameDirectory := after.IsDir() && before.ID == after.ID && before.MountID == after.MountID &&
		(after.Loaded || !before.Loaded)
	sameAccess := before.Mode == after.Mode && before.Owner == after.Owner && before.Group == after.Group &&
		before.Held == after.Held && maps.EqualFunc(before.Xattr, after.Xattr, bytes.Equal)
	if sameDirectory && sameAccess {
		return cachelease.DirectoryStatus
	}
	return cachelease.Updated
}

// appendAncestors adds the current ancestors of the changed dentries to changes.
func (m *StateMachine) appendAncestors(changes []cachelease.Change) []cachelease.Change {
	seen := map[dfs.InodeID]bool{0: true}
	for i := 0; i < len(changes); i++ {
		if dir := changes[i].Parent; !seen[dir] {
			seen[dir] = true
			if at, ok := m.directoryDentry(idKey(uint64(dir))); ok {
				changes = append(changes, cachelease.Change{Dentry: at, Kind: cachelease.Ancestor})
			}
		}
	}
	return changes
}

// awaitInvalidations blocks until no client can still use a cached status that the applied mutation
// changed. For a retry that got its recorded result, or a mutation without effects, the affected
// paths are unknown, so it waits for all pending invalidations.
func (t *Proposal) awaitInvalidations(ctx context.Context) error {
	if t.e == nil || t.e.leases == nil || !t.e.leases.Invalidating() {
		return nil
	}
	if t.Replayed || t.first == t.end {
		return t.e.leases.All().Wait(ctx)
	}

	var dentries []cachelease.Dentry
	for _, e := range t.batch.effects[t.first:t.end] {
		switch e.kind {
		case effectPutInode, effectDeleteInode:
			dentries = append(dentries, e.dentry())
		case effectPutRecord:
			if e.table == inodestore.TableDirTimes {
				// The invalidation for the changed directory entry already covers the directory's
				// times.
				continue
			}
			if at, ok := t.e.m.changedDirectory(&e); ok {
				dentries = append(dentries, at)
			}
		}
	}
	return t.e.leases.At(dentries, 0).Wait(ctx)
}

// Dentries returns the directory entries that p resolves through, from the root down to p or to the
// first missing name.
func Dentries(r inodestore.Reader, p dfs.Path) ([]cachelease.Dentry, error) {
	dentries := make([]cachelease.Dentry, 1, 8)
	names := strings.Split(strings.Trim(string(p), "/"), "/")
	if names[0] == "" {
		return dentries, nil
	}

	parent := dfs.RootID
	for i, name := range names {
		dentries = append(dentries, cachelease.Dentry{Parent: parent, Name: name})
		if i == len(names)-1 {
			break
		}
		n, err := r.Child(parent, name)
		if err != nil || n == nil {
			return dentries, err
		}
		parent = n.ID
	}
	return slices.Clip(dentries), nil
}

// metaCaching, followed by a session ID, is the key of a record that marks the session as possibly
// holding cache leases. The next leader waits for such sessions to reconnect or for their leases to
// expire.
const metaCaching = "caching/"

func cachingKey(id dfs.SessionID) []byte { return append([]byte(metaCaching), idKey(uint64(id))...) }

// MarkCaching records in the journal whether a session may hold cache leases, and waits until that
// is applied. It gets the value by calling the function caching during the evaluation, because the
// client may open a new callback stream at any time.
func (e *Evaluator) MarkCaching(ctx context.Context, id dfs.SessionID, caching func() bool) error {
	t, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		key := cachingKey(id)
		value, err := e.view.Record(inodestore.TableMeta, key)
		if err != nil {
			return err
		}

		switch wanted := caching(); {
		case wanted && value == nil:
			t.putRecord(inodestore.TableMeta, key, []byte{1})
		case !wanted && value != nil:
			t.deleteRecord(inodestore.TableMeta, key)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return t.applied(ctx)
}

// CachingSessions returns the sessions that may hold cache leases according to the journal, in
// ascending order.
func (m *StateMachine) CachingSessions() (ids []dfs.SessionID, err error) {
	err = m.View(func(r inodestore.Reader) error {
		return r.Records(inodestore.TableMeta, []byte(metaCaching), nil, func(key, _ []byte) bool {
			ids = append(ids, dfs.SessionID(keyID(key[len(metaCaching):])))
			return true
		})
	})
	return ids, err
}

// RecallEntries makes clients forget what they have cached about the entries of a directory.
func (m *StateMachine) RecallEntries(dir dfs.InodeID) {
	if t := m.leases.Load(); t != nil {
		t.Recall(dir)
	}
}
