package blockstore

import (
	"hash/fnv"
	"math"
	"path"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ordered"
	"github.com/forebay/forebay/system/worker/internal/slots"
)

// This file finds idle blocks, which here include packed files. The time of a block's last read is
// not enough for that, because a training job reads each of its files only once in an epoch, which
// may last for hours. What shows that such a file is in use is that the job keeps reading the files
// next to it.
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
// job stops reading what was prefetched. Recovered blocks count as one directory until they are
// read. An extra copy is idle when it has not been accessed itself.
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
	*usageNodes
	epoch       time.Time // idleAfter before the store was opened, so the time 0 is always idle
	directories map[directoryKey]*directory
	queues      [][numQueues]ordered.Set[*blockList] // by tier; ordered by blockList.usedAt
	queued      uint64                               // counts insertions, to order lists with the same time
}

// usageNodes is what the usages of all shares of a store link together.
type usageNodes struct {
	entries *slots.Table[entry]
	lists   slots.Pool[*blockList]
}

// queueKind selects one of a tier's queues in a usage.
type queueKind int

const (
	readBlocks queueKind = iota
	unreadBlocks
	pinnedFiles // only packed ones; they are never idle
	extraCopies
	numQueues
)

// place is what decides a block's list.
type place struct {
	dir    storeDir
	tier   int
	unread bool
}

// directoryKey identifies a directory. A collision only makes two directories protect each other.
type directoryKey struct {
	mount    dfs.MountID
	pathHash uint64
	role     directoryRole
	unread   bool
}

func (k directoryKey) queue() queueKind {
	switch {
	case k.role == holdsPinnedFiles:
		return pinnedFiles
	case k.role == holdsExtraCopies, k.role == holdsUnwantedCopies:
		return extraCopies
	case k.unread:
		return unreadBlocks
	}
	return readBlocks
}

type directoryRole uint8

const (
	holdsRecoveredBlocks directoryRole = iota
	holdsBlocks
	holdsDirectories
	holdsPinnedFiles
	holdsExtraCopies    // those that have been filled or read
	holdsUnwantedCopies // extra copies that were recovered or handed over, until they are read
)

func recoveredRole(extra bool) directoryRole {
	if extra {
		return holdsUnwantedCopies
	}
	return holdsRecoveredBlocks
}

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
	slot           slots.Slot // in usageNodes.lists
	tier           int32
	oldest, newest slots.Slot
	// usedAt is a lower bound of the last use of the oldest block. A search for idle blocks raises
	// it, which spares each read an update of the queue.
	usedAt   time.Duration
	sequence uint64
}

// recency is the part of an entry that usage maintains.
type recency struct {
	list         slots.Slot // None while the entry is not tracked
	older, newer slots.Slot
	usedTick     int32 // in units of tick, rounded up
}

const tick = time.Second / 4

func (r *recency) usedAt() time.Duration { return time.Duration(r.usedTick) * tick }

func newUsage(nodes *usageNodes, now time.Time, tiers int) usage {
	u := usage{
		usageNodes: nodes, epoch: now.Add(-idleAfter), directories: map[directoryKey]*directory{},
		queues: make([][numQueues]ordered.Set[*blockList], tiers),
	}
	for tierIndex := range u.queues {
		for kind := range numQueues {
			u.queues[tierIndex][kind] = ordered.NewSet(func(a, b *blockList) bool {
				return a.usedAt < b.usedAt || (a.usedAt == b.usedAt && a.sequence < b.sequence)
			})
		}
	}
	return u
}

// listOf returns the list of an entry and the time of its last use, or nil if it is not tracked.
func (u *usage) listOf(slot slots.Slot) (list *blockList, usedAt time.Duration) {
	e := u.entries.At(slot)
	if e.list == slots.None {
		return nil, 0
	}
	return *u.lists.At(e.list), e.usedAt()
}

// access records a fill, write or read of a block, and starts to track the block if necessary.
func (u *usage) access(slot slots.Slot, p place, cold bool, at time.Time) {
	now := at.Sub(u.epoch)
	list, usedAt := u.listOf(slot)
	if list != nil && (cold || now-usedAt >= coldAfter) {
		list.directory.use(now)
	}

	if list != nil && list.directory.key.role == holdsBlocks && list.directory.key.unread == p.unread {
		u.unlink(list, slot)
		u.push(list, slot, now)
		return
	}

	u.remove(slot)
	d := u.directoryOf(p)
	d.use(now)
	u.insert(d, slot, p.tier, now)
}

// insertAs starts to track a block in the one directory that has the given role.
func (u *usage) insertAs(role directoryRole, slot slots.Slot, tierIndex int) {
	u.insert(u.directory(directoryKey{role: role}), slot, tierIndex, 0)
}

// moved records that a block is on another tier now.
func (u *usage) moved(slot slots.Slot, tierIndex int) {
	list, usedAt := u.listOf(slot)
	if list == nil {
		return
	}

	list.directory.refs++ // The directory must outlive the removal of its last block.
	u.remove(slot)
	u.insert(list.directory, slot, tierIndex, usedAt)
	list.directory.refs--
}

// transfer moves a block from u to another usage, and keeps the times of its last use.
func (u *usage) transfer(slot slots.Slot, to *usage) {
	list, usedAt := u.listOf(slot)
	if list == nil {
		return
	}

	from := list.directory
	d := to.directory(from.key)
	d.usedAt = max(d.usedAt, from.lastUse())
	if d.parent == nil && from.parent != nil {
		d.parent = to.directory(from.parent.key)
		d.parent.refs++
	}

	u.remove(slot)
	to.insert(d, slot, int(list.tier), usedAt)
}

// directoryOf returns the directory of a file. The caller must insert a block into it.
func (u *usage) directoryOf(p place) *directory {
	key := func(name string, role directoryRole) directoryKey {
		hash := fnv.New64a()
		_, _ = hash.Write([]byte(name)) // A hash cannot fail.
		return directoryKey{mount: p.dir.mount, pathHash: hash.Sum64(), role: role, unread: p.unread}
	}

	name := p.dir.path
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
		d = &directory{key: key, lists: make([]blockList, len(u.queues))}
		u.directories[key] = d
	}
	return d
}

func (u *usage) insert(d *directory, slot slots.Slot, tierIndex int, usedAt time.Duration) {
	list := &d.lists[tierIndex]
	if list.oldest == slots.None {
		u.queued++
		*list = blockList{directory: d, tier: int32(tierIndex), usedAt: usedAt, sequence: u.queued}
		list.slot = u.lists.Add(list)
		u.queues[tierIndex][d.key.queue()].Set(list)
	}

	d.refs++
	u.push(list, slot, usedAt)
}

// remove stops tracking a block. It does nothing if the block is not tracked.
func (u *usage) remove(slot slots.Slot) {
	list, _ := u.listOf(slot)
	if list == nil {
		return
	}

	u.unlink(list, slot)
	d := list.directory
	if list.oldest == slots.None {
		u.queues[list.tier][d.key.queue()].Delete(list)
		u.lists.Remove(list.slot)
	}

	for ; d != nil; d = d.parent {
		d.refs--
		if d.refs > 0 {
			break
		}
		delete(u.directories, d.key)
	}
}

// idle returns the block of a queue that has been idle for longest. A block for which mayEvict
// returns false counts as used now.
func (u *usage) idle(
	tierIndex int, kind queueKind, at time.Time, mayEvict func(dfs.BlockID) bool,
) (key dfs.BlockID, found bool) {
	now := at.Sub(u.epoch)
	queue := u.queues[tierIndex][kind]
	for range maxIdleSearchSteps {
		list, ok := queue.Min()
		if !ok || now-list.usedAt < idleAfter {
			break
		}

		slot := list.oldest
		e := u.entries.At(slot)
		if usedAt := max(e.usedAt(), list.directory.lastUse()); usedAt > list.usedAt {
			queue.Delete(list)
			list.usedAt = usedAt
			queue.Set(list)
			continue
		}

		if mayEvict(e.id()) {
			return e.id(), true
		}
		u.unlink(list, slot)
		u.push(list, slot, now)
	}
	return key, false
}

// first returns a block of a queue for which mayEvict returns true, whether it is idle or not.
func (u *usage) first(tierIndex int, kind queueKind, mayEvict func(dfs.BlockID) bool) (key dfs.BlockID, found bool) {
	u.queues[tierIndex][kind].Scan(func(list *blockList) bool {
		for slot := list.oldest; slot != slots.None && !found; slot = u.entries.At(slot).newer {
			key = u.entries.At(slot).id()
			found = mayEvict(key)
		}
		return !found
	})
	return key, found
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

func (n *usageNodes) push(l *blockList, slot slots.Slot, usedAt time.Duration) {
	ticks := min(max((usedAt+tick-1)/tick, math.MinInt32), math.MaxInt32)
	n.entries.At(slot).recency = recency{list: l.slot, older: l.newest, usedTick: int32(ticks)}
	if l.newest == slots.None {
		l.oldest = slot
	} else {
		n.entries.At(l.newest).newer = slot
	}
	l.newest = slot
}

func (n *usageNodes) unlink(l *blockList, slot slots.Slot) {
	e := n.entries.At(slot)
	if e.older == slots.None {
		l.oldest = e.newer
	} else {
		n.entries.At(e.older).newer = e.newer
	}

	if e.newer == slots.None {
		l.newest = e.older
	} else {
		n.entries.At(e.newer).older = e.older
	}
	e.recency = recency{}
}
