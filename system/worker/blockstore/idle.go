package blockstore

import (
	"hash/fnv"
	"path"
	"slices"
	"time"

	"github.com/tidwall/btree"

	"github.com/forebay/forebay/system/dfs"
)

// This file finds idle blocks. The time of a block's last read is not enough for that, because a
// training job reads each of its files only once in an epoch, which may last for hours. What shows
// that such a file is in use is that the job keeps reading the files next to it.
//
// A cold access is a fill, a write, or a read of a block that has not been read for coldAfter. A
// block is idle if, for idleAfter,
//
//   - it has not been accessed,
//   - its directory has had no cold access, and
//   - no sibling of its directory has had one that traversed their parent.
//
// A cold access traverses the parent if traversedDirectories of the parent's subdirectories have
// had one within traversalPeriod, as the class directories of a data set do.
//
// Only cold accesses count for a directory, so that a few hot files do not protect all others.
//
// The unread blocks of a directory count as a separate directory, so they are idle as soon as the
// job stops reading what was prefetched. Recovered blocks count as one directory
// until they are read.
const (
	idleAfter            = time.Minute
	coldAfter            = idleAfter / 2
	traversedDirectories = 8
	traversalPeriod      = 5 * time.Minute

	// maxIdleSearchSteps limits how long one search holds the index's mu. A search that reaches it
	// finds nothing, and the next one continues its work.
	maxIdleSearchSteps = 4096
)

// usage tracks when blocks and directories were last used. Times are measured from epoch. It is
// guarded by the index's mu.
type usage struct {
	epoch       time.Time // idleAfter before the store was opened, so the time 0 is always idle
	directories map[directoryKey]*directory
	read        []*btree.BTreeG[*blockList] // by tier; ordered by blockList.usedAt
	unread      []*btree.BTreeG[*blockList] // the same for unread blocks
	queued      uint64                      // counts insertions, to order lists with the same time
}

// directoryKey identifies a directory. A collision only makes two directories protect each other.
type directoryKey struct {
	mount    dfs.MountID
	pathHash uint64
	role     directoryRole
	unread   bool
}

type directoryRole uint8

const (
	holdsRecoveredBlocks directoryRole = iota
	holdsBlocks
	holdsDirectories
)

// directory exists as long as a block or a subdirectory refers to it.
type directory struct {
	key    directoryKey
	parent *directory // nil unless the role is holdsBlocks
	refs   int
	usedAt time.Duration
	lists  []blockList  // by tier
	recent []*directory // the subdirectories with the last cold accesses, oldest first
}

// blockList holds the blocks of one directory on one tier, in the order of their last accesses. It
// is in a queue of usage unless it is empty.
type blockList struct {
	directory      *directory
	oldest, newest *block
	// usedAt is a lower bound of the last use of the oldest block. A search for idle blocks raises
	// it, which spares each read an update of the queue.
	usedAt   time.Duration
	sequence uint64
}

// recency is the part of a block that usage maintains.
type recency struct {
	list         *blockList // nil until the block has a page, and after it is unlinked
	file         *file
	older, newer *block
	usedAt       time.Duration
}

func newUsage(now time.Time, tiers int) usage {
	newQueue := func() *btree.BTreeG[*blockList] {
		return btree.NewBTreeGOptions(func(a, b *blockList) bool {
			return a.usedAt < b.usedAt || (a.usedAt == b.usedAt && a.sequence < b.sequence)
		}, btree.Options{NoLocks: true})
	}

	u := usage{epoch: now.Add(-idleAfter), directories: map[directoryKey]*directory{}}
	for range tiers {
		u.read = append(u.read, newQueue())
		u.unread = append(u.unread, newQueue())
	}
	return u
}

// access records a fill, write or read of a block, and starts to track the block if necessary.
func (u *usage) access(ref *Ref, f *file, b *block, cold bool, at time.Time) {
	now := at.Sub(u.epoch)
	list := b.usage.list
	if list != nil && (cold || now-b.usage.usedAt >= coldAfter) {
		list.directory.use(now)
	}

	if list != nil && list.directory.key.role == holdsBlocks && list.directory.key.unread == b.unread {
		list.unlink(b)
		list.push(b, now)
		return
	}

	u.remove(b)
	d := u.directoryOf(ref, b.unread)
	d.use(now)
	u.insert(d, f, b, now)
}

// recovered starts to track a block that was found on a tier at startup.
func (u *usage) recovered(f *file, b *block) {
	if b.usage.list == nil {
		u.insert(u.directory(directoryKey{role: holdsRecoveredBlocks}), f, b, 0)
	}
}

// moved records that a block is on another tier now.
func (u *usage) moved(b *block) {
	old := b.usage
	if old.list == nil {
		return
	}

	old.list.directory.refs++ // The directory must outlive the removal of its last block.
	u.remove(b)
	u.insert(old.list.directory, old.file, b, old.usedAt)
	old.list.directory.refs--
}

// transfer moves a block from u to another usage, and keeps the times of its last use.
func (u *usage) transfer(b *block, to *usage) {
	old := b.usage
	if old.list == nil {
		return
	}

	from := old.list.directory
	d := to.directory(from.key)
	d.usedAt = max(d.usedAt, from.lastUse())
	if d.parent == nil && from.parent != nil {
		d.parent = to.directory(from.parent.key)
		d.parent.refs++
	}

	u.remove(b)
	to.insert(d, old.file, b, old.usedAt)
}

// directoryOf returns the directory of a file. The caller must insert a block into it.
func (u *usage) directoryOf(ref *Ref, unread bool) *directory {
	key := func(name string, role directoryRole) directoryKey {
		hash := fnv.New64a()
		_, _ = hash.Write([]byte(name)) // A hash cannot fail.
		return directoryKey{mount: ref.Mount, pathHash: hash.Sum64(), role: role, unread: unread}
	}

	name := path.Dir(ref.Name)
	d := u.directory(key(name, holdsBlocks))
	if d.parent == nil {
		d.parent = u.directory(key(path.Join(name, ".."), holdsDirectories))
		d.parent.refs++
	}
	return d
}

func (u *usage) directory(key directoryKey) *directory {
	d := u.directories[key]
	if d == nil {
		d = &directory{key: key, lists: make([]blockList, len(u.read))}
		u.directories[key] = d
	}
	return d
}

func (u *usage) queue(tierIndex int, unread bool) *btree.BTreeG[*blockList] {
	if unread {
		return u.unread[tierIndex]
	}
	return u.read[tierIndex]
}

func (u *usage) insert(d *directory, f *file, b *block, usedAt time.Duration) {
	list := &d.lists[b.tier]
	if list.oldest == nil {
		u.queued++
		*list = blockList{directory: d, usedAt: usedAt, sequence: u.queued}
		u.queue(b.tier, d.key.unread).Set(list)
	}

	d.refs++
	b.usage.file = f
	list.push(b, usedAt)
}

// remove stops tracking a block. It does nothing if the block is not tracked.
func (u *usage) remove(b *block) {
	list := b.usage.list
	if list == nil {
		return
	}

	list.unlink(b)
	b.usage = recency{}
	d := list.directory
	for tierIndex := range d.lists {
		if list == &d.lists[tierIndex] && list.oldest == nil {
			u.queue(tierIndex, d.key.unread).Delete(list)
		}
	}

	for ; d != nil; d = d.parent {
		d.refs--
		if d.refs > 0 {
			break
		}
		delete(u.directories, d.key)
	}
}

// idle returns the block of a tier that has been idle for longest, among the read or the unread
// blocks, or nil. A block for which mayEvict returns false counts as used now.
func (u *usage) idle(tierIndex int, unread bool, at time.Time, mayEvict func(dfs.BlockID) bool) *block {
	now := at.Sub(u.epoch)
	queue := u.queue(tierIndex, unread)
	for range maxIdleSearchSteps {
		list, ok := queue.Min()
		if !ok || now-list.usedAt < idleAfter {
			return nil
		}

		b := list.oldest
		if usedAt := max(b.usage.usedAt, list.directory.lastUse()); usedAt > list.usedAt {
			queue.Delete(list)
			list.usedAt = usedAt
			queue.Set(list)
			continue
		}

		if mayEvict(b.id(b.usage.file)) {
			return b
		}
		list.unlink(b)
		list.push(b, now)
	}
	return nil
}

// anyUnread returns an unread block of a tier for which mayEvict returns true, or nil.
func (u *usage) anyUnread(tierIndex int, mayEvict func(dfs.BlockID) bool) (found *block) {
	u.unread[tierIndex].Scan(func(list *blockList) bool {
		for b := list.oldest; b != nil && found == nil; b = b.usage.newer {
			if mayEvict(b.id(b.usage.file)) {
				found = b
			}
		}
		return found == nil
	})
	return found
}

// use records a cold access.
func (d *directory) use(now time.Duration) {
	d.usedAt = now
	p := d.parent
	if p == nil {
		return
	}

	p.recent = slices.DeleteFunc(p.recent, func(other *directory) bool { return other.key == d.key })
	if len(p.recent) == traversedDirectories {
		p.recent = slices.Delete(p.recent, 0, 1)
	}

	p.recent = append(p.recent, d)
	if len(p.recent) == traversedDirectories && now-p.recent[0].usedAt < traversalPeriod {
		p.usedAt = now
	}
}

// lastUse returns the time of the last cold access that protects the directory's blocks.
func (d *directory) lastUse() time.Duration {
	if d.parent == nil {
		return d.usedAt
	}
	return max(d.usedAt, d.parent.usedAt)
}

func (l *blockList) push(b *block, usedAt time.Duration) {
	b.usage = recency{list: l, file: b.usage.file, older: l.newest, usedAt: usedAt}
	if l.newest == nil {
		l.oldest = b
	} else {
		l.newest.usage.newer = b
	}
	l.newest = b
}

func (l *blockList) unlink(b *block) {
	older, newer := b.usage.older, b.usage.newer
	if older == nil {
		l.oldest = newer
	} else {
		older.usage.newer = newer
	}

	if newer == nil {
		l.newest = older
	} else {
		newer.usage.older = older
	}
}
