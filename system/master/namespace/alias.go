package namespace

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/promise"
)

// Hard links. A file's inode, and its content in the under store, lie at one of its names. Each of the others is an alias: an entry with an inode of its
// own, which has nothing but the file's id. To all who ask by path an alias is the file (Itself).
//
// The name at which a file lies can go, and be renamed, only when there is no other (ErrFirstName). Before, the file and one of its aliases change places: for all who look
// nothing changes by that. The under store has the file moved first; a record tells the next leader of a move that was begun, which ends it before anything else
// happens at the two paths.
//
// INV-9: an alias leads to a file of its own mount, which counts it, and which is found by its id. When the file is gone, so are its aliases soon.

// Attributes that make aliases. They are the namespace's own: no status has them, and nobody sets them.
const (
	aliasXattr   = "forebay.alias"   // of an alias: its file's id
	aliasesXattr = "forebay.aliases" // of a file: how many there are
)

// maxAliases bounds what is looked through to find one of them.
const maxAliases = 8000

// ErrElsewhere is the answer to a request about a file that lies at another path by now. Nothing was evaluated: the caller finds it again.
var ErrElsewhere = errors.New("the file has moved to another of its names")

// ErrFirstName is the answer to a request that would take the name at which a file lies, while it has others: it has to change places first (Swap).
var ErrFirstName = errors.New("the file lies at this name, and has others")

// aliasOf is the file that an entry is one more name of; 0: it is none.
func aliasOf(n *inodestore.Inode) dfs.InodeID { return dfs.InodeID(keyID(n.Xattr[aliasXattr])) }

// fileID is the id by which all names of a file are one.
func fileID(n *inodestore.Inode) dfs.InodeID {
	if id := aliasOf(n); id != 0 {
		return id
	}
	return n.ID
}

// aliases is how many names a file has besides the one where it lies.
func aliases(n *inodestore.Inode) int {
	count, _ := binary.Uvarint(n.Xattr[aliasesXattr])
	return int(count)
}

// Aliases tells how many names a file has besides the one where it lies.
func Aliases(n *inodestore.Inode) int { return aliases(n) }

// everLinked tells whether a file has, or had, other names. It is found by its id from then on: who asks again whether his removal took place is told where the
// file is.
func everLinked(n *inodestore.Inode) bool { return n.Xattr[aliasesXattr] != nil }

// withAliases is a copy of a file that counts so many.
func withAliases(n *inodestore.Inode, count int) *inodestore.Inode {
	counts := *n
	counts.Xattr = maps.Clone(n.Xattr)
	if counts.Xattr == nil {
		counts.Xattr = map[string][]byte{}
	}
	counts.Xattr[aliasesXattr] = binary.AppendUvarint(nil, uint64(max(count, 0)))
	return &counts
}

// withoutAliases copies attributes, but for the number of aliases; nil when none are left.
func withoutAliases(all map[string][]byte) map[string][]byte {
	rest := maps.Clone(all)
	delete(rest, aliasesXattr)
	if len(rest) == 0 {
		return nil
	}
	return rest
}

// aliasKey is an alias's key in TableHardLink, behind those of its file's earlier ones.
func aliasKey(file, alias dfs.InodeID) []byte {
	return binary.BigEndian.AppendUint64(idKey(uint64(file)), uint64(alias))
}

// Link gives the file at from one more name. AlreadyExists when something has it, CrossMount when it lies in another mount, PermissionDenied for
// directories, and NoSpace when the file has as many as it may.
func (e *Evaluator) Link(ctx context.Context, r Request, from, to dfs.Path) (Outcome, error) {
	const what = "link"
	var out Outcome
	var err error
	out.Ticket, err = e.do(ctx, r, []dfs.Path{from, to}, func(t *txn) error {
		file, parent, err := e.planLink(&r, from, to)
		if err != nil {
			return err
		}
		alias := &inodestore.Inode{ID: dfs.InodeID(t.newID()), Parent: parent.ID, Name: to.Name(), Type: dfs.TypeFile, Mode: 0o777,
			Owner: file.Owner, Group: file.Group, ModTime: e.now(), BlockSize: dfs.DefaultBlockSizeBytes,
			Version: 1, LastVersion: 1, Persist: dfs.NotPersisted, Xattr: map[string][]byte{aliasXattr: idKey(uint64(file.ID))}}
		t.touch(parent.ID)
		t.putInode(alias)
		t.reindex(&inodestore.Inode{ID: alias.ID}, alias)
		t.putRecord(inodestore.TableHardLink, aliasKey(file.ID, alias.ID), []byte{})
		e.m.linked.Store(true) // who is evaluated next must look for names, also before this is applied
		out.Inode = t.count(file, aliases(file)+1)
		t.answer.inode, t.answer.version = file.ID, file.Version
		out.Path, err = pathOf(e.view, e.view.record, file)
		return dfs.Wrap(err, what, string(from))
	})
	return out, err
}

// planLink finds the file and the directory that gets its new name. e.mu is held.
// from may be a further name itself. The refusals follow link(2): PermissionDenied for a directory, AlreadyExists, NotFound for a missing
// parent, CrossMount, ReadOnly, and NoSpace at the limit of names. It changes nothing.
func (e *Evaluator) planLink(r *Request, from, to dfs.Path) (file, parent *inodestore.Inode, err error) {
	const what = "link"
	src, err := lookup(e.view, r, from)
	if err == nil {
		err = src.mustExist(what, from)
	}
	if err == nil {
		file, err = e.itself(src.inode)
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
		return nil, nil, dfs.Errorf(dfs.PermissionDenied, what, string(from), "a directory has one name: use a symbolic link")
	case dst.inode != nil:
		return nil, nil, dfs.Errorf(dfs.AlreadyExists, what, string(to), "it exists: remove it first")
	case dst.missing > 1:
		return nil, nil, dst.mustExist(what, to)
	case a != b:
		return nil, nil, dfs.Errorf(dfs.CrossMount, what, string(from), "%q lies on another mount: copy it, or use a symbolic link", to)
	case a != nil && a.ReadOnly:
		return nil, nil, dfs.Errorf(dfs.ReadOnly, what, string(to), "the mount at %s is read-only", a.Path)
	case aliases(file) >= maxAliases:
		return nil, nil, dfs.Errorf(dfs.NoSpace, what, string(from), "it has %d names, the limit: copy it", maxAliases+1)
	}
	if err = demand(r, dst.deepest, permWrite|permExecute, what, to); err == nil {
		err = checkName(what, to, rel)
	}
	if err == nil && !r.super() && r.Identity.User != file.Owner && (isLink(file) || file.Mode&(modeSetUID|modeSetGID) != 0 || !allowed(r, file, permRead|permWrite)) {
		err = dfs.Errorf(dfs.PermissionDenied, what, string(from), "user %q may not give names to a file of %q that he cannot read and write", r.Identity.User, file.Owner)
	}
	return file, dst.deepest, err
}

// itself is the file that an entry names; another entry than an alias names itself. NotFound: the file is gone, and its names go in a moment. e.mu is held.
func (e *Evaluator) itself(n *inodestore.Inode) (*inodestore.Inode, error) {
	id := aliasOf(n)
	if id == 0 {
		return n, nil
	}
	file, err := located(e.view, e.view.record, id)
	if err == nil && file == nil {
		err = dfs.Errorf(dfs.NotFound, "find a file by its other name", n.Name, "inode %d is gone: remove the name", id)
	}
	return file, err
}

// orAlone is itself for who takes or replaces the entry: the name of a file that is gone can go. e.mu is held.
func (e *Evaluator) orAlone(n *inodestore.Inode) (*inodestore.Inode, error) {
	file, err := e.itself(n)
	if dfs.IsKind(err, dfs.NotFound) {
		return n, nil
	}
	return file, err
}

// gone tells whether a file is gone whose aliases may still be there.
func (t *txn) gone(file dfs.InodeID) bool {
	n, err := located(t.e.view, t.e.view.record, file)
	return err == nil && n == nil
}

// count has a file count so many aliases, and remembers that for others that this txn drops.
func (t *txn) count(file *inodestore.Inode, n int) *inodestore.Inode {
	counts := withAliases(file, n)
	t.putInode(counts)
	t.reindex(file, counts)
	t.counted(file.ID, counts)
	return counts
}

// counted notes what becomes of a file with aliases in this txn; nil: it goes.
func (t *txn) counted(id dfs.InodeID, n *inodestore.Inode) {
	if t.files == nil {
		t.files = map[dfs.InodeID]*inodestore.Inode{}
	}
	t.files[id] = n
}

// dropAlias takes an alias that goes from its file.
func (t *txn) dropAlias(n *inodestore.Inode) {
	id := aliasOf(n)
	t.deleteRecord(inodestore.TableHardLink, aliasKey(id, n.ID))
	file, known := t.files[id]
	if !known {
		var err error
		if file, err = located(t.e.view, t.e.view.record, id); err != nil {
			t.fault = err
		}
	}
	if file != nil {
		t.count(file, aliases(file)-1)
	}
}

// forgetAlias deletes the records of an alias whose entry goes.
func (t *txn) forgetAlias(file, alias dfs.InodeID) {
	t.deleteRecord(inodestore.TableHardLink, aliasKey(file, alias))
	t.deleteRecord(inodestore.TableLocation, idKey(uint64(alias)))
}

// collectAlias takes one of the names of a file that is gone. In a mount its directory counts as not loaded: the under store may have moved the file there.
func (t *txn) collectAlias(file, id dfs.InodeID) error {
	t.forgetAlias(file, id)
	alias, err := located(t.e.view, t.e.view.record, id)
	if err != nil || alias == nil {
		return err
	}
	t.deleteInode(alias)
	dir, err := located(t.e.view, t.e.view.record, alias.Parent)
	if err != nil || dir == nil || !dir.Loaded {
		return err
	}
	p, err := pathOf(t.e.view, t.e.view.record, dir)
	if dfs.IsKind(err, dfs.NotFound) { // it was removed
		return nil
	}
	if mount, _ := t.e.m.Mounts().Resolve(p); err != nil || mount == nil {
		return err
	}
	unknown := *dir
	unknown.Loaded = false
	t.putInode(&unknown)
	return nil
}

// The records are in the order of the aliases' ids, which is that of their making: every leader finds the same heir, and a retry of a swap the one that was
// begun.

// aliasesOf lists the aliases of a file, applied and proposed, the oldest first. e.mu is held.
func (e *Evaluator) aliasesOf(file dfs.InodeID) ([]dfs.InodeID, error) {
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

// heir is the alias that a file changes places with when the name at which it lies goes, and its path; nil: it has none outside of leaving, a directory that
// goes as well ("" for none). e.mu is held.
func (e *Evaluator) heir(file *inodestore.Inode, leaving dfs.Path) (*inodestore.Inode, dfs.Path, error) {
	if aliases(file) == 0 {
		return nil, "", nil
	}
	ids, err := e.aliasesOf(file.ID)
	for _, id := range ids {
		alias, err := located(e.view, e.view.record, id)
		if err != nil {
			return nil, "", err
		}
		if alias == nil {
			continue
		}
		p, err := pathOf(e.view, e.view.record, alias)
		switch {
		case err == nil && (leaving == "" || !leaving.Contains(p)):
			return alias, p, nil
		case err != nil && !dfs.IsKind(err, dfs.NotFound): // else its directory was removed
			return nil, "", err
		}
	}
	return nil, "", err
}

// demandLastName refuses to take the name at which a file lies while it has others. e.mu is held.
func (e *Evaluator) demandLastName(n *inodestore.Inode, leaving dfs.Path) error {
	heir, _, err := e.heir(n, leaving)
	if err == nil && heir != nil {
		err = ErrFirstName
	}
	return err
}

// Swap is a file and one of its aliases that change places.
type Swap struct {
	File, Alias dfs.InodeID
	From, To    dfs.Path // where the file lies before and after
}

// A swap has three steps, each an entry of its own: the record, the under store's rename, and the exchange. Whoever looks between them finds the file by all of its
// names, since readers are led to its content by its id and version; only who reads from the store at that moment may have to ask twice.

// PlanSwap tells which alias the file at p is to change places with; false: it does not lie there, or has no other name outside of leaving. It stays so for who
// has claimed both paths.
func (e *Evaluator) PlanSwap(p, leaving dfs.Path) (Swap, bool, error) {
	if !e.m.Linked() {
		return Swap{}, false, nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	f, err := lookup(e.view, &Request{Identity: dfs.Identity{User: "root"}}, p)
	if err != nil || f.inode == nil {
		return Swap{}, false, nil // who asks next is told why
	}
	alias, to, err := e.heir(f.inode, leaving)
	if err != nil || alias == nil {
		return Swap{}, false, err
	}
	return Swap{f.inode.ID, alias.ID, p, to}, true, nil
}

// BeginSwap logs that the under store is about to have the file at its new place, and returns when that is applied.
func (e *Evaluator) BeginSwap(ctx context.Context, claim *Claim, s Swap) error {
	return e.ofSwap(ctx, claim, s, func(t *txn) error {
		t.putRecord(inodestore.TablePrimarySwap, idKey(uint64(s.File)), idKey(uint64(s.Alias)))
		return nil
	})
}

// CancelSwap is for one that the under store has refused.
func (e *Evaluator) CancelSwap(ctx context.Context, claim *Claim, s Swap) error {
	return e.ofSwap(ctx, claim, s, func(*txn) error { return nil })
}

// EndSwap has the file and its alias change places. Their records follow: the location of each, and the open write of a file that is being written, whose
// writer knows it by its id and notices nothing.
// One of them may be gone: then there is nothing to be done.
func (e *Evaluator) EndSwap(ctx context.Context, claim *Claim, s Swap) error {
	return e.ofSwap(ctx, claim, s, func(t *txn) error {
		file, err := located(e.view, e.view.record, s.File)
		if err != nil || file == nil {
			return err
		}
		alias, err := located(e.view, e.view.record, s.Alias)
		if err != nil || alias == nil {
			return err
		}
		there, here := *file, *alias
		there.Parent, there.Name, here.Parent, here.Name = alias.Parent, alias.Name, file.Parent, file.Name
		there.Unpublished = unpublishedAfterMove(file)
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

// ofSwap evaluates a step of a swap under its claim, and waits for it. Only BeginSwap's leaves the record.
func (e *Evaluator) ofSwap(ctx context.Context, claim *Claim, s Swap, step func(*txn) error) error {
	t, err := e.do(ctx, Request{Claim: claim, Identity: dfs.Identity{User: "root"}}, []dfs.Path{s.From, s.To}, func(t *txn) error {
		t.deleteRecord(inodestore.TablePrimarySwap, idKey(uint64(s.File)))
		return step(t)
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// Swaps are those that an earlier leader has begun and not ended.
func (m *Machine) Swaps() (begun []Swap, err error) {
	err = m.View(func(r inodestore.Reader) error {
		var fault error
		err := r.Records(inodestore.TablePrimarySwap, nil, nil, func(key, value []byte) bool {
			s := Swap{File: dfs.InodeID(keyID(key)), Alias: dfs.InodeID(keyID(value))}
			if s.From, fault = pathByID(r, s.File); fault == nil {
				s.To, fault = pathByID(r, s.Alias)
			}
			begun = append(begun, s)
			return fault == nil
		})
		return errors.Join(err, fault)
	})
	return begun, err
}

// Linked tells whether any file of this state has, or had, a second name: most namespaces have none, and need not look for them.
func (m *Machine) Linked() bool { return m.linked.Load() }

// Itself is the file that an entry at p names, and where it lies: an alias leads elsewhere, everything else is itself. It is nil for an alias whose file
// is gone, or cannot be read. Call it inside View.
func (m *Machine) Itself(r inodestore.Reader, n *inodestore.Inode, p dfs.Path) (*inodestore.Inode, dfs.Path) {
	file, at, err := named(r, n, p)
	if err != nil {
		return nil, ""
	}
	return file, at
}

// named is Itself for who tells a file that is gone from one that cannot be read.
func named(r inodestore.Reader, n *inodestore.Inode, p dfs.Path) (file *inodestore.Inode, at dfs.Path, err error) {
	id := aliasOf(n)
	if id == 0 {
		return n, p, nil
	}
	if file, err = located(r, r.Record, id); err != nil || file == nil {
		return nil, "", err
	}
	at, err = pathOf(r, r.Record, file)
	if dfs.IsKind(err, dfs.NotFound) { // its directory was removed
		return nil, "", nil
	}
	return file, at, err
}

// FileAt is the path at which the file lies that p names, and its id, when p is an alias that req may look up; p and 0 otherwise. Whoever may come by one
// name of a file need not be able to come by the others.
func (m *Machine) FileAt(req *Request, p dfs.Path) (at dfs.Path, id dfs.InodeID) {
	if !m.Linked() {
		return p, 0
	}
	at = p
	_ = m.View(func(r inodestore.Reader) error {
		f, err := lookup(r, req, p)
		if err != nil || f.inode == nil || aliasOf(f.inode) == 0 {
			return err // who goes on with p finds out why
		}
		if file, to := m.Itself(r, f.inode, p); file != nil {
			at, id = to, file.ID
		}
		return nil
	})
	return at, id
}

// pathByID is where an inode lies that is found by its id; "" when that is nowhere any more.
func pathByID(r inodestore.Reader, id dfs.InodeID) (dfs.Path, error) {
	n, err := located(r, r.Record, id)
	if err != nil || n == nil {
		return "", err
	}
	p, err := pathOf(r, r.Record, n)
	if dfs.IsKind(err, dfs.NotFound) {
		return "", nil
	}
	return p, err
}

// WayToFile adds the way to a file to the way to one of its other names. Call it inside View.
func (m *Machine) WayToFile(r inodestore.Reader, way []promise.Place) ([]promise.Place, error) {
	last := way[len(way)-1]
	n, err := r.Child(last.Parent, last.Name)
	if err != nil || n == nil || aliasOf(n) == 0 {
		return way, err
	}
	file, at := m.Itself(r, n, "")
	if file == nil {
		return way, nil
	}
	rest, err := Way(r, at)
	return append(way, rest...), err
}
