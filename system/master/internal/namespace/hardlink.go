package namespace

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/cachelease"
)

// Hard links. A file's inode, and its content in the under store, are at its primary link. Every
// other link is a secondary link: an inode that holds only the file's ID. Lookups resolve a
// secondary link to its file.
//
// The primary link cannot be removed or renamed while the file has other links (ErrPrimaryLink). It
// must first be swapped with a secondary link, which clients cannot observe.
//
// A secondary link is always in its file's under-store mount. The file counts its secondary links
// and has a location record. When the file is removed, its secondary links are purged soon after.

// Internal attributes of hard links. Clients can neither see nor set them.
const (
	linkXattr      = "forebay.inode"   // on a secondary link: the file's ID
	linkCountXattr = "forebay.linkcnt" // on a file: the number of its secondary links
)

// maxSecondaryLinks limits the additional hard links of a file, because choosing a new primary link
// searches all of them.
const maxSecondaryLinks = 8000

// ErrPrimaryMoved means that the file's primary link is no longer at the request's path. Nothing
// was evaluated; the caller must resolve the path again.
var ErrPrimaryMoved = errors.New("the file's primary link has moved")

// ErrPrimaryLink means that the request would remove or rename the link that holds a file's inode
// (its primary link) while the file has other hard links. The caller must first move the inode to
// another link; see Swap.
var ErrPrimaryLink = errors.New("the path is the primary link of a file with other hard links")

// linkedFile returns the ID of the file that n refers to, if n is a secondary link (an additional
// hard link). Otherwise it returns 0.
func linkedFile(n *inodestore.Inode) dfs.InodeID { return dfs.InodeID(keyID(n.Xattr[linkXattr])) }

// fileID returns the ID that all links of a file have in common.
func fileID(n *inodestore.Inode) dfs.InodeID {
	if id := linkedFile(n); id != 0 {
		return id
	}
	return n.ID
}

func secondaryLinks(n *inodestore.Inode) int {
	count, _ := binary.Uvarint(n.Xattr[linkCountXattr])
	return int(count)
}

// SecondaryLinks returns the number of links that n has in addition to its primary link.
func SecondaryLinks(n *inodestore.Inode) int { return secondaryLinks(n) }

// everLinked reports whether n has, or once had, additional hard links. Such a file can always be
// looked up by ID, so that the reply to a retried unlink can include its status.
func everLinked(n *inodestore.Inode) bool { return n.Xattr[linkCountXattr] != nil }

// withSecondaryLinks returns a copy of n with the given count of secondary links.
func withSecondaryLinks(n *inodestore.Inode, count int) *inodestore.Inode {
	counts := *n
	counts.Xattr = maps.Clone(n.Xattr)
	if counts.Xattr == nil {
		counts.Xattr = map[string][]byte{}
	}
	counts.Xattr[linkCountXattr] = binary.AppendUvarint(nil, uint64(max(count, 0)))
	return &counts
}

// withoutLinkCount returns a copy of the attributes without the link count, or nil if it would be
// empty.
func withoutLinkCount(all map[string][]byte) map[string][]byte {
	rest := maps.Clone(all)
	delete(rest, linkCountXattr)
	if len(rest) == 0 {
		return nil
	}
	return rest
}

// linkKey returns the key of a secondary link in TableHardLink. The links of a file sort oldest
// first.
func linkKey(file, link dfs.InodeID) []byte {
	return binary.BigEndian.AppendUint64(idKey(uint64(file)), uint64(link))
}

// Link creates a hard link at to for the file at from. Its errors follow link(2): AlreadyExists,
// CrossMount, ReadOnly, PermissionDenied for a directory, and NoSpace for too many links.
func (e *Evaluator) Link(ctx context.Context, r Request, from, to dfs.Path) (Outcome, error) {
	const what = "link"
	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, []dfs.Path{from, to}, func(t *txn) error {
		file, parent, err := e.planLink(&r, from, to)
		if err != nil {
			return err
		}

		if limited := e.limitedBy(parent.ID); limited != 0 && limited != e.limitedBy(file.Parent) {
			return dfs.Errorf(dfs.CrossMount, what, string(to),
				"the file's bytes would not count toward the quota of %s: copy or move the file instead",
				e.directoryPath(limited))
		}

		if err := e.checkQuota(&r, parent.ID, 0, dfs.Quota{Inodes: 1}, what, to); err != nil {
			return err
		}

		link := &inodestore.Inode{
			ID: dfs.InodeID(t.newID()), Parent: parent.ID, Name: to.Name(), Type: dfs.TypeFile, Mode: 0o777,
			Owner: file.Owner, Group: file.Group, ModTime: e.now(), BlockSize: dfs.DefaultBlockSizeBytes,
			Version: 1, LastVersion: 1, Persist: dfs.NotPersisted,
			Xattr: map[string][]byte{linkXattr: idKey(uint64(file.ID))},
		}

		link.Writer = e.requester(&r, file, parent.ID)
		t.touch(parent.ID)
		t.putInode(link)
		t.reindex(&inodestore.Inode{ID: link.ID}, link)
		t.putRecord(inodestore.TableHardLink, linkKey(file.ID, link.ID), []byte{})
		e.m.linked.Store(true) // Later evaluations must resolve links even before this entry is applied.
		out.Inode = t.setLinkCount(file, secondaryLinks(file)+1)
		t.result.inode, t.result.version = file.ID, file.Version
		out.Path, err = pathOf(e.view, e.view.Record, file)
		return dfs.Wrap(err, what, string(from))
	})
	return out, err
}

// planLink checks a Link and returns the file and the new link's directory. The caller holds e.mu.
func (e *Evaluator) planLink(r *Request, from, to dfs.Path) (file, parent *inodestore.Inode, err error) {
	const what = "link"
	src, err := lookup(e.view, r, from)
	if err == nil {
		err = src.mustExist(what, from)
	}
	if err == nil {
		file, err = e.view.resolveLink(src.inode)
	}
	if err != nil {
		return nil, nil, dfs.Wrap(err, what, string(from))
	}

	dst, err := lookup(e.view, r, to)
	if err != nil {
		return nil, nil, dfs.Wrap(err, what, string(to))
	}

	a, _ := e.m.Mounts().Resolve(from)
	b, rel := e.m.Mounts().Resolve(to)
	switch {
	case file.IsDir():
		return nil, nil, dfs.Errorf(dfs.PermissionDenied, what, string(from),
			"a directory cannot have hard links: use a symbolic link")
	case dst.inode != nil:
		return nil, nil, dfs.Errorf(dfs.AlreadyExists, what, string(to), "it exists: remove it first")
	case dst.missing > 1:
		return nil, nil, dst.mustExist(what, to)
	case a != b:
		return nil, nil, dfs.Errorf(dfs.CrossMount, what, string(from),
			"%q is in another under-store mount: copy the file, or use a symbolic link", to)
	case a != nil && a.ReadOnly:
		return nil, nil, dfs.Errorf(dfs.ReadOnly, what, string(to), "the mount at %s is read-only", a.Path)
	case secondaryLinks(file) >= maxSecondaryLinks:
		return nil, nil, dfs.Errorf(dfs.NoSpace, what, string(from),
			"it already has the maximum of %d hard links: copy it", maxSecondaryLinks+1)
	}

	if err = checkAccess(r, dst.deepest, permWrite|permExecute, what, to); err == nil {
		err = checkName(what, to, rel)
	}

	if err == nil && !r.super() && r.Identity.User != file.Owner &&
		(isContentless(file) || file.Mode&(modeSetUID|modeSetGID) != 0 || !allowed(r, file, permRead|permWrite)) {
		err = dfs.Errorf(dfs.PermissionDenied, what, string(from),
			"user %q may link a file owned by %q only with read and write permission on it",
			r.Identity.User, file.Owner)
	}
	return file, dst.deepest, err
}

// resolveLink returns the file that n links to, or n itself if it is not a secondary link. It
// returns NotFound if the file is gone.
func (o *overlay) resolveLink(n *inodestore.Inode) (*inodestore.Inode, error) {
	id := linkedFile(n)
	if id == 0 {
		return n, nil
	}
	file, err := inodeByID(o, o.Record, id)
	if err == nil && file == nil {
		err = dfs.Errorf(dfs.NotFound, "resolve hard link", n.Name, "inode %d no longer exists: remove the link", id)
	}
	return file, err
}

// resolveLinkOrSelf is like resolveLink, but returns a dangling link itself, so that it can be
// removed or replaced.
func (o *overlay) resolveLinkOrSelf(n *inodestore.Inode) (*inodestore.Inode, error) {
	file, err := o.resolveLink(n)
	if dfs.IsKind(err, dfs.NotFound) {
		return n, nil
	}
	return file, err
}

// fileRemoved reports whether a file with secondary links has been removed.
func (t *txn) fileRemoved(file dfs.InodeID) bool {
	n, err := inodeByID(t.e.view, t.e.view.Record, file)
	return err == nil && n == nil
}

// setLinkCount sets the number of a file's secondary links, and returns the updated inode.
func (t *txn) setLinkCount(file *inodestore.Inode, n int) *inodestore.Inode {
	counts := withSecondaryLinks(file, n)
	t.putInode(counts)
	t.reindex(file, counts)
	t.trackLinked(file.ID, counts)
	return counts
}

// trackLinked saves the latest inode of a file with hard links, for later steps of this
// transaction. n is nil if the file was removed.
func (t *txn) trackLinked(id dfs.InodeID, n *inodestore.Inode) {
	if t.files == nil {
		t.files = map[dfs.InodeID]*inodestore.Inode{}
	}
	t.files[id] = n
}

// dropLink updates the records and the file of a secondary link that is being removed.
func (t *txn) dropLink(n *inodestore.Inode) {
	id := linkedFile(n)
	t.deleteRecord(inodestore.TableHardLink, linkKey(id, n.ID))

	file, known := t.files[id]
	if !known {
		var err error
		file, err = inodeByID(t.e.view, t.e.view.Record, id)
		if err != nil {
			t.readErr = err
		}
	}

	if file != nil {
		t.setLinkCount(file, secondaryLinks(file)-1)
	}
}

// deleteLinkRecords deletes the records of a secondary link.
func (t *txn) deleteLinkRecords(file, link dfs.InodeID) {
	t.deleteRecord(inodestore.TableHardLink, linkKey(file, link))
	t.deleteRecord(inodestore.TableLocation, idKey(uint64(link)))
}

// purgeLink deletes a secondary link of a removed file. Inside an under-store mount, it also marks
// the link's directory as not loaded, so that the directory is listed again. The file may have been
// renamed to the link's path in the store.
func (t *txn) purgeLink(file, id dfs.InodeID) error {
	t.deleteLinkRecords(file, id)
	link, err := inodeByID(t.e.view, t.e.view.Record, id)
	if err != nil || link == nil {
		return err
	}

	t.deleteInode(link)
	dir, err := inodeByID(t.e.view, t.e.view.Record, link.Parent)
	if err != nil || dir == nil {
		return err
	}

	p, err := pathOf(t.e.view, t.e.view.Record, dir)
	if dfs.IsKind(err, dfs.NotFound) { // The directory was removed.
		return nil
	}

	if mount, _ := t.e.m.Mounts().Resolve(p); err != nil || mount == nil {
		return err
	}

	t.unloadDirectory(dir)
	return nil
}

// linksOf returns the secondary links of a file, including those that are proposed but not yet
// applied. They are sorted oldest first, so that every leader picks the same link as the next
// primary link. The caller holds e.mu.
func (e *Evaluator) linksOf(file dfs.InodeID) ([]dfs.InodeID, error) {
	prefix := idKey(uint64(file))
	found := map[dfs.InodeID]bool{}
	err := e.m.store.Records(inodestore.TableHardLink, prefix, nil, func(key, _ []byte) bool {
		found[dfs.InodeID(keyID(key[len(prefix):]))] = true
		return true
	})

	for k, p := range e.view.records {
		if k.table == inodestore.TableHardLink && k.key[:len(prefix)] == string(prefix) {
			found[dfs.InodeID(keyID([]byte(k.key[len(prefix):])))] = p.value != nil
		}
	}

	maps.DeleteFunc(found, func(_ dfs.InodeID, there bool) bool { return !there })
	return slices.Sorted(maps.Keys(found)), err
}

// nextPrimary returns the secondary link that should become the file's primary link, and that
// link's path. If the argument removing is not empty, links below that directory are ignored. It
// returns nil if there is no candidate. The caller holds e.mu.
func (e *Evaluator) nextPrimary(file *inodestore.Inode, removing dfs.Path) (*inodestore.Inode, dfs.Path, error) {
	if secondaryLinks(file) == 0 {
		return nil, "", nil
	}

	ids, err := e.linksOf(file.ID)
	for _, id := range ids {
		link, err := inodeByID(e.view, e.view.Record, id)
		if err != nil {
			return nil, "", err
		}
		if link == nil {
			continue
		}

		p, err := pathOf(e.view, e.view.Record, link)
		switch {
		case err == nil && (removing == "" || !removing.Contains(p)):
			return link, p, nil
		case err != nil && !dfs.IsKind(err, dfs.NotFound):
			// NotFound means that the link's directory was removed.
			return nil, "", err
		}
	}
	return nil, "", err
}

// checkLastLink returns ErrPrimaryLink if the file n has another hard link, not counting links
// below the directory that is being removed. The caller holds e.mu.
func (e *Evaluator) checkLastLink(n *inodestore.Inode, removing dfs.Path) error {
	heir, _, err := e.nextPrimary(n, removing)
	if err == nil && heir != nil {
		err = ErrPrimaryLink
	}
	return err
}

// Swap moves a file's inode from its primary link to one of its other hard links, and turns the old
// primary link into a secondary link. The old link can then be removed or renamed.
type Swap struct {
	File, Link dfs.InodeID
	From, To   dfs.Path // the primary link's path before and after
	Stopped    bool     // after a restore: the under store must not be changed further
}

// A swap has three steps: BeginSwap, the rename in the under store, and EndSwap. All links stay
// valid throughout. A read from the under store at that moment may need a retry.

// PlanSwap returns the Swap that would move the inode at p to another of its hard links. It returns
// false if p does not hold a file's inode, or if the file has no other link outside the directory
// that is being removed. The plan stays valid while the caller holds a lock on both paths.
func (e *Evaluator) PlanSwap(p, removing dfs.Path) (Swap, bool, error) {
	if !e.m.HasHardLinks() {
		return Swap{}, false, nil
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	f, err := lookup(e.view, &Request{Identity: dfs.Identity{User: "root"}}, p)
	if err != nil || f.inode == nil {
		return Swap{}, false, nil // The caller's next evaluation reports the error.
	}

	link, to, err := e.nextPrimary(f.inode, removing)
	if err != nil || link == nil {
		return Swap{}, false, err
	}
	return Swap{File: f.inode.ID, Link: link.ID, From: p, To: to}, true, nil
}

// BeginSwap logs s, so that a new leader finishes it, and waits until that is applied.
func (e *Evaluator) BeginSwap(ctx context.Context, lock *PathLock, s Swap) error {
	return e.swapStep(ctx, lock, s, func(t *txn) error {
		value := idKey(uint64(s.Link))
		if s.Stopped {
			value = append(value, 1)
		}
		t.putRecord(inodestore.TablePrimarySwap, idKey(uint64(s.File)), value)
		return nil
	})
}

// CancelSwap removes the record written by BeginSwap, after the under store has rejected the
// rename.
func (e *Evaluator) CancelSwap(ctx context.Context, lock *PathLock, s Swap) error {
	return e.swapStep(ctx, lock, s, func(*txn) error { return nil })
}

// EndSwap exchanges the paths of the file's inode and its link's inode, and updates the records
// that refer to them, including that of a write in progress. It does nothing if either link is
// gone.
func (e *Evaluator) EndSwap(ctx context.Context, lock *PathLock, s Swap) error {
	return e.swapStep(ctx, lock, s, func(t *txn) error {
		file, err := inodeByID(e.view, e.view.Record, s.File)
		if err != nil || file == nil {
			return err
		}

		link, err := inodeByID(e.view, e.view.Record, s.Link)
		if err != nil || link == nil {
			return err
		}

		there, here := *file, *link
		there.Parent, there.Name, here.Parent, here.Name = link.Parent, link.Name, file.Parent, file.Name
		there.Unpublished = unpublishedAfterMove(file)
		there.OverwriteUnconfirmed = false
		if there.Persist != dfs.Persisted {
			there.Writer, here.Writer = link.Writer, file.Writer
		}

		t.putInode(&there)
		t.putInode(&here)
		t.putLocation(&here)
		t.reindex(file, &there)
		if err := t.relocate(&there); err != nil || there.Persist != dfs.Persisted {
			return err
		}
		return t.persistParents(&there)
	})
}

// swapStep deletes the journal's record of the unfinished swap s, calls step in the same
// transaction, and waits until the result is applied.
func (e *Evaluator) swapStep(ctx context.Context, lock *PathLock, s Swap, step func(*txn) error) error {
	t, err := e.do(ctx, Request{Lock: lock, Identity: dfs.Identity{User: "root"}}, []dfs.Path{s.From, s.To}, func(
		t *txn,
	) error {
		t.deleteRecord(inodestore.TablePrimarySwap, idKey(uint64(s.File)))
		return step(t)
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// Swaps returns the hard-link swaps for which BeginSwap was logged but neither EndSwap nor
// CancelSwap.
func (m *StateMachine) Swaps() (begun []Swap, err error) {
	err = m.View(func(r inodestore.Reader) error {
		var fault error
		err := r.Records(inodestore.TablePrimarySwap, nil, nil, func(key, value []byte) bool {
			s := Swap{File: dfs.InodeID(keyID(key)), Link: dfs.InodeID(keyID(value[:8])), Stopped: len(value) > 8}
			s.From, fault = pathByID(r, s.File)
			if fault == nil {
				s.To, fault = pathByID(r, s.Link)
			}
			begun = append(begun, s)
			return fault == nil
		})
		return errors.Join(err, fault)
	})
	return begun, err
}

// HasHardLinks reports whether the namespace may contain hard links. If it does not, callers can
// skip resolving them.
func (m *StateMachine) HasHardLinks() bool { return m.linked.Load() }

// Resolve returns the file that the entry n at p links to, and the path of its primary link. It
// returns n and p if n is not a secondary link, and nil if the file is gone or unreadable. Call it
// inside View.
func (m *StateMachine) Resolve(r inodestore.Reader, n *inodestore.Inode, p dfs.Path) (*inodestore.Inode, dfs.Path) {
	file, at, err := resolveLink(r, n, p)
	if err != nil {
		return nil, ""
	}
	return file, at
}

// resolveLink is Resolve with an error for a failed read.
func resolveLink(
	r inodestore.Reader, n *inodestore.Inode, p dfs.Path,
) (file *inodestore.Inode, at dfs.Path, err error) {
	id := linkedFile(n)
	if id == 0 {
		return n, p, nil
	}

	file, err = inodeByID(r, r.Record, id)
	if err != nil || file == nil {
		return nil, "", err
	}

	at, err = pathOf(r, r.Record, file)
	if dfs.IsKind(err, dfs.NotFound) { // The file's directory was removed.
		return nil, "", nil
	}
	return file, at, err
}

// PrimaryPath resolves an additional hard link. If p is such a link and req may look it up,
// PrimaryPath returns the path of the file's primary link and the file's ID. Otherwise it returns p
// and 0. req needs no search permission on the returned path.
func (m *StateMachine) PrimaryPath(req *Request, p dfs.Path) (at dfs.Path, id dfs.InodeID) {
	if !m.HasHardLinks() {
		return p, 0
	}

	at = p
	_ = m.View(func(r inodestore.Reader) error {
		f, err := lookup(r, req, p)
		if err != nil || f.inode == nil || linkedFile(f.inode) == 0 {
			return err // The caller's own lookup reports the error.
		}
		if file, to := m.Resolve(r, f.inode, p); file != nil {
			at, id = to, file.ID
		}
		return nil
	})
	return at, id
}

// pathByID returns the path of an inode that is indexed by ID in TableLocation. It returns "" if
// the inode is not indexed or is in a removed directory.
func pathByID(r inodestore.Reader, id dfs.InodeID) (dfs.Path, error) {
	n, err := inodeByID(r, r.Record, id)
	if err != nil || n == nil {
		return "", err
	}
	p, err := pathOf(r, r.Record, n)
	if dfs.IsKind(err, dfs.NotFound) {
		return "", nil
	}
	return p, err
}

// AppendPrimaryDentries takes the dentries of a path. If the path is a secondary hard link, it
// appends the dentries of the file's primary link, because changes to the file are recorded there.
// Call it inside View.
func (m *StateMachine) AppendPrimaryDentries(
	r inodestore.Reader, dentries []cachelease.Dentry,
) ([]cachelease.Dentry, error) {
	last := dentries[len(dentries)-1]
	n, err := r.Child(last.Parent, last.Name)
	if err != nil || n == nil || linkedFile(n) == 0 {
		return dentries, err
	}

	file, at := m.Resolve(r, n, "")
	if file == nil {
		return dentries, nil
	}

	rest, err := Dentries(r, at)
	return append(dentries, rest...), err
}

// IsLinked reports whether n is one of several names of a file.
func IsLinked(n *inodestore.Inode) bool { return secondaryLinks(n) > 0 || linkedFile(n) != 0 }
