package namespace

import (
	"context"
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/cachelease"
)

// Every directory has a record in TableUsage with the totals of its whole tree. The totals are
// exact: they change in the same journal entry as the inodes that they count.
//
// Operations do not maintain them. Instead, txn.account compares each inode that a transaction has
// written with the one that it replaces, and adds the difference to all ancestors in the leader's
// usageCache. A journal entry then has one record per changed directory, however many of its
// mutations changed that directory.

// Totals describes the descendants of a directory.
type Totals struct {
	Files          int64 // everything but directories
	Directories    int64
	Bytes          int64 // the files' lengths
	Unpersisted    int64 // files that are not in an under store
	Unloaded       int64 // directories whose entries in the under store may not all be known
	PolicySettings int64 // files that have a pin or replicas from a policy
}

// Inodes returns the number of files and directories.
func (t Totals) Inodes() int64 { return t.Files + t.Directories }

// add adds sign times o to t.
func (t *Totals) add(o Totals, sign int64) {
	t.Files += sign * o.Files
	t.Directories += sign * o.Directories
	t.Bytes += sign * o.Bytes
	t.Unpersisted += sign * o.Unpersisted
	t.Unloaded += sign * o.Unloaded
	t.PolicySettings += sign * o.PolicySettings
}

// Usage is the value of TableUsage. Times are in Unix seconds.
type Usage struct {
	Totals
	Quota dfs.Quota
	Share Share
	// Changed is when an inode in the tree was last written, and Moved is when the directory got
	// its current path.
	Changed, Moved int64
	// Oldest and Newest bound the modification times of the files. They never shrink. Oldest is
	// greater than Newest if there never was a file.
	Oldest, Newest int64

	parent dfs.InodeID
}

// newUsage returns the usage of an empty directory.
func newUsage(parent dfs.InodeID) Usage {
	return Usage{parent: parent, Oldest: math.MaxInt64, Newest: math.MinInt64}
}

// fields returns the signed fields in the order in which they are stored.
func (u *Usage) fields() [14]*int64 {
	return [...]*int64{
		&u.Files, &u.Directories, &u.Bytes, &u.Unpersisted, &u.Unloaded, &u.PolicySettings,
		&u.Quota.Inodes, &u.Quota.Bytes,
		&u.Changed, &u.Moved, &u.Oldest, &u.Newest, &u.Share.Guaranteed, &u.Share.Max,
	}
}

// usageRecordBytes is the typical size of the effect that writes a Usage.
const usageRecordBytes = 64

// maxUsageRecordBytes is the largest size of that effect.
const maxUsageRecordBytes = 16 + 15*binary.MaxVarintLen64

func (u *Usage) encode() []byte {
	b := binary.AppendUvarint(make([]byte, 0, usageRecordBytes), uint64(u.parent))
	for _, f := range u.fields() {
		b = binary.AppendVarint(b, *f)
	}
	return b
}

// decodeUsage decodes a value of TableUsage. It returns Corrupted for malformed input.
func decodeUsage(b []byte) (u Usage, err error) {
	d := decoder{b: b}
	u.parent = dfs.InodeID(d.uvarint())
	for _, f := range u.fields() {
		*f = d.varint()
	}
	if d.err != nil {
		return Usage{}, dfs.Errorf(dfs.Corrupted, "decode directory usage", "", "impossible value %x", b)
	}
	return u, nil
}

// count adds sign times the inode n, without its descendants, to u.
func (u *Usage) count(n *inodestore.Inode, sign int64) {
	if n.IsDir() {
		u.Directories += sign
		if !n.Loaded {
			u.Unloaded += sign
		}
		return
	}

	u.Files += sign
	u.Bytes += sign * n.Length
	if n.Persist != dfs.Persisted {
		u.Unpersisted += sign
	}
	if n.PinnedByPolicy || n.PolicyReplicas > 0 {
		u.PolicySettings += sign
	}

	if sign > 0 {
		u.Oldest = min(u.Oldest, n.ModTime.Unix())
		u.Newest = max(u.Newest, n.ModTime.Unix())
	}
}

// include adds sign times the tree that o describes to u.
func (u *Usage) include(o *Usage, sign int64) {
	u.add(o.Totals, sign)
	if sign > 0 {
		u.Oldest, u.Newest = min(u.Oldest, o.Oldest), max(u.Newest, o.Newest)
	}
}

// UsageOf returns the usage of n in the applied state. For a file, it returns the usage of a
// directory with only that file. The result is empty for a directory that was removed.
func UsageOf(r inodestore.Reader, n *inodestore.Inode) (Usage, error) {
	u := newUsage(n.Parent)
	if !n.IsDir() {
		u.count(n, 1)
		return u, nil
	}
	value, err := r.Record(inodestore.TableUsage, idKey(uint64(n.ID)))
	if err != nil || value == nil {
		return u, err
	}
	return decodeUsage(value)
}

// LastChange returns when a file in the tree that u describes last changed, or got its current
// path, in Unix seconds.
func LastChange(r inodestore.Reader, u Usage) (int64, error) {
	last := max(u.Changed, u.Moved)
	for u.parent != 0 {
		value, err := r.Record(inodestore.TableUsage, idKey(uint64(u.parent)))
		if err == nil {
			u, err = decodeUsage(value)
		}
		if err != nil {
			return 0, err
		}
		last = max(last, u.Moved)
	}
	return last, nil
}

// Inodes returns the number of files and directories in the namespace, including the root.
func (m *StateMachine) Inodes() int64 {
	u, _ := UsageOf(m.store, &inodestore.Inode{ID: dfs.RootID, Type: dfs.TypeDirectory}) // 0 after a read error
	return u.Inodes() + 1
}

// maxCachedUsage is the number of directories at which usageCache drops those without pending
// changes.
var maxCachedUsage = host.NewLimit("namespace.maxCachedUsage", 16_384, 1)

// usageCache holds the usage of recently changed directories, including all changes that are not
// applied yet. Evaluator.mu guards it.
type usageCache struct {
	dirs  map[dfs.InodeID]*cachedUsage
	dirty []dfs.InodeID // the directories that the open batch has changed
	undo  []usageUndo   // the previous values of what the current transaction has changed
	// written holds the inodes that the current transaction has written so far, with nil for a
	// deletion.
	written map[cachelease.Dentry]*inodestore.Inode
}

type cachedUsage struct {
	Usage
	removed  bool   // the directory has no record, so changes below it go no further
	sequence uint64 // the last batch that changed it
}

type usageUndo struct {
	id  dfs.InodeID
	at  *cachedUsage
	was cachedUsage
}

// usage returns the cached usage of a directory. The caller holds e.mu.
func (e *Evaluator) usage(dir dfs.InodeID) (*cachedUsage, error) {
	if u := e.usages.dirs[dir]; u != nil {
		return u, nil
	}

	value, err := e.view.Record(inodestore.TableUsage, idKey(uint64(dir)))
	u := &cachedUsage{removed: value == nil}
	if err == nil && value != nil {
		u.Usage, err = decodeUsage(value)
	}
	if err != nil {
		return nil, err
	}

	e.usages.dirs[dir] = u
	return u, nil
}

// editUsage returns the cached usage of a directory for the transaction to modify. If it cannot be
// read, the transaction fails.
func (t *txn) editUsage(dir dfs.InodeID) *cachedUsage {
	u, err := t.e.usage(dir)
	if err != nil {
		t.readErr = err
		return &cachedUsage{removed: true}
	}
	t.e.usages.undo = append(t.e.usages.undo, usageUndo{dir, u, *u})
	return u
}

// seedUsage sets the usage of a directory that has no record yet.
func (t *txn) seedUsage(dir dfs.InodeID, u Usage) {
	if t.e.usages.dirs[dir] == nil {
		t.e.usages.dirs[dir] = &cachedUsage{removed: true}
	}
	cached := t.editUsage(dir)
	cached.Usage, cached.removed = u, false
}

// smallTransaction is the largest size of usageCache.written that is cleared instead of
// reallocated.
const smallTransaction = 8

// account updates the usage of directories for the inodes that the transaction has written. Inodes
// with an ID of at least firstNew were created by it.
func (t *txn) account(firstNew uint64) {
	written := t.e.usages.written
	defer func() {
		if len(written) > smallTransaction { // Clearing a map takes time in proportion to its capacity.
			t.e.usages.written = map[cachelease.Dentry]*inodestore.Inode{}
		} else {
			clear(written)
		}
	}()

	var removed []dfs.InodeID
	change := newUsage(0) // the change to change.parent that is not yet propagated
	now := int64(0)
	for i := range t.effects {
		e := &t.effects[i]
		if e.kind != effectPutInode && e.kind != effectDeleteInode {
			continue
		}

		at := e.dentry()
		before := t.replaced(e, firstNew)
		after := e.inode
		written[at] = after
		e.change = changeKind(before, after)
		if now == 0 {
			now = t.e.now().Unix()
		}
		if at.Parent != change.parent {
			t.propagate(&change, now)
			change = newUsage(at.Parent)
		}

		same := before != nil && after != nil && before.ID == after.ID
		if before != nil {
			change.count(before, -1)
			if before.IsDir() && !same {
				change.include(&t.editUsage(before.ID).Usage, -1)
				removed = append(removed, before.ID)
			}
		}

		if after != nil {
			change.count(after, 1)
			if after.IsDir() && !same {
				u := t.editUsage(after.ID)
				u.parent, u.Moved = after.Parent, now
				change.include(&u.Usage, 1)
				removed = slices.DeleteFunc(removed, func(id dfs.InodeID) bool { return id == after.ID }) // It moved.
			}
		}
	}

	t.propagate(&change, now)
	for _, id := range removed {
		u := t.editUsage(id)
		u.removed = true
		if u.Quota != (dfs.Quota{}) {
			t.deleteRecord(inodestore.TableQuota, idKey(uint64(id)))
		}
	}
}

// replaced returns the inode that the effect e overwrites or deletes, or nil.
func (t *txn) replaced(e *effect, firstNew uint64) *inodestore.Inode {
	if n, again := t.e.usages.written[e.dentry()]; again {
		return n
	}
	if e.kind == effectDeleteInode || e.replaces != nil || uint64(e.inode.ID) >= firstNew {
		return e.replaces
	}

	n, err := t.e.view.Child(e.inode.Parent, e.inode.Name)
	if err != nil {
		t.readErr = err
	}
	return n
}

// propagate adds change to the directory change.parent and its ancestors.
func (t *txn) propagate(change *Usage, now int64) {
	for dir := change.parent; dir != 0; {
		if u, err := t.e.usage(dir); err == nil && u.removed {
			return
		}
		u := t.editUsage(dir)
		u.include(change, 1)
		u.Changed, dir = max(u.Changed, now), u.parent
	}
}

// changedBytes returns an upper bound of the size of the records that the current transaction has
// changed.
func (c *usageCache) changedBytes() int {
	const few = 1024 // Up to this number, counting a directory several times does no harm.
	if len(c.undo) <= few {
		return len(c.undo) * maxUsageRecordBytes
	}

	distinct := map[dfs.InodeID]bool{}
	for _, u := range c.undo {
		distinct[u.id] = true
	}
	return len(distinct) * maxUsageRecordBytes
}

// rollBack undoes the changes of a transaction that has failed.
func (c *usageCache) rollBack() {
	for _, u := range slices.Backward(c.undo) {
		*u.at = u.was
	}
	c.undo = c.undo[:0]
}

// commit makes the changes of the current transaction part of the open batch b.
func (c *usageCache) commit(b *batch) {
	for _, u := range c.undo {
		if u.at.sequence != b.sequence {
			u.at.sequence, c.dirty = b.sequence, append(c.dirty, u.id)
			b.bytes += maxUsageRecordBytes
		}
	}
	c.undo = c.undo[:0]
}

// logUsage adds the records of the directories that b has changed to b, which is being closed. The
// caller holds e.mu.
func (e *Evaluator) logUsage(b *batch) {
	c := &e.usages
	for _, id := range c.dirty {
		write := effect{kind: effectDeleteRecord, table: inodestore.TableUsage, key: idKey(uint64(id))}
		if u := c.dirs[id]; !u.removed {
			write.kind = effectPutRecord
			write.value = u.encode()
		}
		b.effects = append(b.effects, write)
	}

	c.dirty = c.dirty[:0]
	if len(c.dirs) > maxCachedUsage.On(e.h) {
		maps.DeleteFunc(c.dirs, func(_ dfs.InodeID, u *cachedUsage) bool {
			return u.sequence != b.sequence && e.inFlight[u.sequence] == nil
		})
	}
}

// SetQuota changes the limits of the directory at p that are not nil. A limit of 0 means none, and
// a limit may be below the current usage. It returns PermissionDenied unless r is the superuser.
func (e *Evaluator) SetQuota(ctx context.Context, r Request, p dfs.Path, inodes, bytes *int64) (Outcome, error) {
	const what = "set quota"
	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, []dfs.Path{p}, func(t *txn) error {
		if !r.super() {
			return dfs.Errorf(dfs.PermissionDenied, what, string(p), "only the superuser may change quotas")
		}

		f, err := lookup(e.view, &r, p)
		if err == nil {
			err = f.mustExist(what, p)
		}
		if err != nil {
			return dfs.Wrap(err, what, string(p))
		}
		if !f.inode.IsDir() {
			return dfs.Errorf(dfs.NotDirectory, what, string(p), "only a directory can have a quota")
		}

		quota := &t.editUsage(f.inode.ID).Quota
		if inodes != nil {
			quota.Inodes = *inodes
		}
		if bytes != nil {
			quota.Bytes = *bytes
		}

		switch key := idKey(uint64(f.inode.ID)); {
		case quota.Inodes < 0 || quota.Bytes < 0:
			return dfs.Errorf(dfs.InvalidArgument, what, string(p), "a limit must be positive, or 0 for none")
		case *quota == dfs.Quota{}:
			t.deleteRecord(inodestore.TableQuota, key)
		default:
			t.putRecord(inodestore.TableQuota, key, []byte{})
			e.hasQuotas = true
		}

		out.Inode, t.result.inode = f.inode, f.inode.ID
		return nil
	})
	return out, err
}

// Quotas returns up to limit directories that have a quota, starting at the ID from.
func Quotas(r inodestore.Reader, from dfs.InodeID, limit int) ([]File, error) {
	return filesOf(r, inodestore.TableQuota, from, limit)
}

// checkQuota returns QuotaExceeded if dir or one of its ancestors has no room for growth. The check
// skips the directory source and its ancestors, out of which a rename takes the same amount. source
// is 0 for other operations. The caller holds e.mu.
//
// A mutation that has already changed the under store is not refused, because the namespace must
// follow the store. Such mutations are checked before they change it, and their path lock reserves
// the room meanwhile.
func (e *Evaluator) checkQuota(r *Request, dir, source dfs.InodeID, growth dfs.Quota, op string, p dfs.Path) error {
	if !e.hasQuotas || r.HasIntent || r.Stored != nil || dir == source {
		return nil
	}

	var exempt []dfs.InodeID
	for source != 0 {
		u, err := e.usage(source)
		if err != nil {
			return err
		}
		exempt, source = append(exempt, source), u.parent
	}

	granted := reservation{growth: growth}
	for dir != 0 && !slices.Contains(exempt, dir) {
		u, err := e.usage(dir)
		if err != nil || u.removed {
			return err
		}
		if u.Quota == (dfs.Quota{}) {
			dir = u.parent
			continue
		}

		reserved := e.reservedIn(dir, r.Lock)
		unit := "files and directories"
		used := u.Inodes() + reserved.Inodes
		limit := u.Quota.Inodes
		needed := growth.Inodes
		if !exceeds(used, needed, limit) {
			unit = "bytes"
			used = u.Bytes + reserved.Bytes
			limit = u.Quota.Bytes
			needed = growth.Bytes
		}

		if exceeds(used, needed, limit) {
			return dfs.Errorf(dfs.QuotaExceeded, op, string(p), "%s has %d of the %d %s that its quota allows, and "+
				"this needs %d more: remove files, or have the limit raised with 'forebay fs quota set'",
				e.directoryPath(dir), used, limit, unit, needed)
		}
		granted.dirs, dir = append(granted.dirs, dir), u.parent
	}

	if r.Lock != nil {
		r.Lock.reserved = granted
	}
	return nil
}

// limitedBy returns the nearest of dir and its ancestors that has a limit on bytes, or 0. The
// caller holds e.mu.
func (e *Evaluator) limitedBy(dir dfs.InodeID) dfs.InodeID {
	for e.hasQuotas && dir != 0 {
		u, err := e.usage(dir)
		if err != nil || u.removed { // The transaction meets a read error again when it updates the totals.
			return 0
		} else if u.Quota.Bytes > 0 {
			return dir
		}
		dir = u.parent
	}
	return 0
}

// reservation is the room that a mutation has been granted, but is still changing the under store
// for.
type reservation struct {
	dirs   []dfs.InodeID // the directories with a quota
	growth dfs.Quota
}

// reservedIn returns the room in dir that the holders of path locks other than own have reserved.
// The caller holds e.mu.
func (e *Evaluator) reservedIn(dir dfs.InodeID, own *PathLock) (sum dfs.Quota) {
	for _, lock := range e.pathLocks.held {
		if lock != own && slices.Contains(lock.reserved.dirs, dir) {
			sum.Inodes += max(lock.reserved.growth.Inodes, 0)
			sum.Bytes += max(lock.reserved.growth.Bytes, 0)
		}
	}
	return sum
}

// exceeds reports whether growth takes used beyond limit.
func exceeds(used, growth, limit int64) bool { return limit > 0 && growth > 0 && growth > limit-used }

// directoryPath returns the path of a directory for an error message. The caller holds e.mu.
func (e *Evaluator) directoryPath(dir dfs.InodeID) dfs.Path {
	if n, _ := inodeByID(e.view, e.view.Record, dir); n != nil {
		if p, err := pathOf(e.view, e.view.Record, n); err == nil {
			return p
		}
	}
	return dfs.Root
}

// checkRenameQuota checks that the target directory of a rename has room for the source. The caller
// holds e.mu.
func (e *Evaluator) checkRenameQuota(r *Request, plan *renamePlan, to dfs.Path) error {
	if !e.hasQuotas {
		return nil
	}

	growth := newUsage(0)
	growth.count(plan.source, 1)
	if plan.replaced != nil {
		growth.count(plan.replaced, -1)
	}

	begun, err := e.view.Record(inodestore.TableRename, idKey(uint64(plan.source.ID)))
	if err != nil || begun != nil { // The under store has been changed.
		return err
	}

	if plan.source.IsDir() {
		u, err := e.usage(plan.source.ID)
		if err != nil {
			return err
		}
		growth.include(&u.Usage, 1)
	}

	return e.checkQuota(r, plan.parent.ID, plan.source.Parent,
		dfs.Quota{Inodes: growth.Inodes(), Bytes: growth.Bytes}, "rename", to)
}
