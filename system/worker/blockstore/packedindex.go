package blockstore

import (
	"cmp"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/packed"
	"github.com/forebay/forebay/system/worker/eviction"
	"github.com/forebay/forebay/system/worker/internal/slots"
)

// This file is the part of memIndex that holds the packed files. All its functions need mu. Those
// that change a file queue a write to its segment's index, which diskIO.flushSegments performs.

// maxPackedVersions limits the packed versions of one inode, because a lookup visits them all.
var maxPackedVersions = host.NewLimit("blockstore.maxPackedVersions", 64, 2)

// packedIndex is what the entries of packed files refer to.
type packedIndex struct {
	files     int
	segments  slots.Pool[*segment]
	tiers     []segmentSet
	origins   slots.Pool[sharedOrigin]
	originIDs map[origin]slots.Slot
	sequence  uint64  // of the newest segment
	packable  []*file // files that may be ready to move from their backing files to a segment
	// loading is set while indexes are read in the background. Writes keep their backing files
	// meanwhile, which take precedence over an earlier attempt that is still to be loaded.
	loading bool
	replays []packedChange // the changes that were made while loading, in order
	// unreported is set if files were loaded faster than they could be reported. One registration
	// then follows the loading, instead of one for each overflow of the changes.
	unreported bool
}

// origin is the directory under which a file was last accessed, and the share that pays for it.
type origin struct {
	dir   storeDir
	share *share
}

// sharedOrigin is the origin of some packed files.
type sharedOrigin struct {
	origin
	files int
	// settled is the value of shareSet.generation for which the share is known to be right.
	settled uint64
}

func (o origin) stored() packed.Origin {
	return packed.Origin{Mount: o.dir.mount, Share: o.share.id, Dir: o.dir.shortened(packed.MaxDirBytes).path}
}

func (p *packedIndex) retainOrigin(o origin) slots.Slot {
	id, ok := p.originIDs[o]
	if !ok {
		o.dir.path = strings.Clone(o.dir.path) // It may be a part of a large request.
		id = p.origins.Add(sharedOrigin{origin: o})
		p.originIDs[o] = id
	}
	p.origins.At(id).files++
	return id
}

func (p *packedIndex) releaseOrigin(id slots.Slot) {
	o := p.origins.At(id)
	o.files--
	if o.files == 0 {
		delete(p.originIDs, o.origin)
		p.origins.Remove(id)
	}
}

// packedFile is an entry with its references resolved. It is valid until mu is released, an entry
// is added, or the file is changed through another packedFile.
type packedFile struct {
	*entry
	slot  slots.Slot
	seg   *segment
	dir   storeDir
	share *share
}

func (p *packedFile) policy() *eviction.Planned[dfs.BlockID] { return p.share.policies[p.seg.tier] }

func (p *packedFile) place() place {
	return place{dir: p.dir, tier: p.seg.tier, unread: p.unread()}
}

// packedAt returns the packed file in a slot, if there is one.
func (ix *memIndex) packedAt(slot slots.Slot) (p packedFile, ok bool) {
	e := ix.entries.At(slot)
	if !e.isPacked() {
		return p, false
	}
	o := ix.packed.origins.At(e.origin)
	return packedFile{entry: e, slot: slot, seg: *ix.packed.segments.At(e.segment), dir: o.dir, share: o.share}, true
}

func (ix *memIndex) findPacked(id dfs.FileVersion) (p packedFile, ok bool) {
	for slot := ix.entries.First(mix(uint64(id.Inode))); slot != slots.None; slot = ix.entries.Next(slot) {
		if e := ix.entries.At(slot); e.isPacked() && e.file() == id {
			return ix.packedAt(slot)
		}
	}
	return p, false
}

// packedFor returns the packed file that ref identifies. A reference with a wrong length misses.
func (ix *memIndex) packedFor(ref *Ref) (p packedFile, ok bool) {
	if ref.Length > min(packed.MaxFileBytes, ref.BlockSize) {
		return p, false
	}
	p, ok = ix.findPacked(ref.File)
	return p, ok && p.length() == ref.Length
}

// packedVersions is like memIndex.versions for packed files, but returns them in any order.
func (ix *memIndex) packedVersions(inode dfs.InodeID, version uint64) (files []packedFile) {
	for slot := ix.entries.First(mix(uint64(inode))); slot != slots.None; slot = ix.entries.Next(slot) {
		if e := ix.entries.At(slot); e.isPacked() && e.inode == inode && (version == 0 || e.version == version) {
			p, _ := ix.packedAt(slot)
			files = append(files, p)
		}
	}
	return files
}

// isAbsent reports whether no data of a file version is cached or being written.
func (ix *memIndex) isAbsent(id dfs.FileVersion) bool {
	if _, ok := ix.findPacked(id); ok {
		return false
	}
	f, ok := ix.files.get(id)
	return !ok || (f.blocks.empty() && len(f.busy) == 0)
}

// addPacked adds a file that has no other cached data. seg must already count its record as live.
func (ix *memIndex) addPacked(seg *segment, r packed.Record, o origin, flags entryFlags) {
	ix.limitVersions(r.File.Inode)
	slot := ix.entries.Add(entry{
		inode: r.File.Inode, version: r.File.Version, position: uint32(r.Offset), segment: seg.slot,
		origin: ix.packed.retainOrigin(o), lengthLow: uint16(r.Length), lengthHigh: uint8(r.Length >> 16), flags: flags,
	})
	seg.members = append(seg.members, slot)
	ix.packed.files++

	p, _ := ix.packedAt(slot)
	ix.attach(&p)
	ix.trackUsage(&p)

	if seg.loading && ix.packed.loading && len(ix.changes.blocks) >= ix.config.MaxChanges/2 {
		ix.packed.unreported = true
	} else {
		ix.recordPacked(&p, true)
	}
	if p.unread() {
		ix.counters.PrefetchedBytes.Add(r.Length)
	}
}

// recordPacked calls recordChange, unless the file is an extra copy.
func (ix *memIndex) recordPacked(p *packedFile, added bool) {
	if !p.extra() {
		ix.recordChange(p.id(), added)
	}
}

// limitVersions makes room for another packed version of an inode, at the cost of the oldest.
func (ix *memIndex) limitVersions(inode dfs.InodeID) {
	if versions := ix.packedVersions(inode, 0); len(versions) >= maxPackedVersions.On(ix.h) {
		oldest := slices.MinFunc(versions, func(a, b packedFile) int {
			return cmp.Or(cmp.Compare(a.flags.class(), b.flags.class()), cmp.Compare(a.version, b.version))
		})
		ix.removePacked(&oldest)
	}
}

// removePacked removes a file. It does not wait for reads in progress, which may then miss.
func (ix *memIndex) removePacked(p *packedFile) {
	if p.unread() {
		ix.counters.WastedBytes.Add(p.length())
	}
	ix.recordPacked(p, false)
	ix.detach(p)
	p.share.usage.remove(p.slot)
	ix.discardRecord(p.seg, p.record())

	ix.packed.releaseOrigin(p.origin)
	ix.entries.Remove(p.slot)
	ix.packed.files--
}

// invalidatePacked is like removePacked, for a copy that may be wrong. Short-circuit readers
// remember where records are, so the record itself must become unreadable.
func (ix *memIndex) invalidatePacked(p *packedFile) {
	if p.seg.exposed {
		ix.queueInvalidation(p.seg, p.record())
	}
	ix.removePacked(p)
}

// attach charges a file to its share and enters it into its policy. detach undoes that. They
// surround each change of the file's flags, share or tier.
func (ix *memIndex) attach(p *packedFile) {
	ix.accountPacked(p, 1)
	ix.offerToPolicy(p)
}

func (ix *memIndex) detach(p *packedFile) {
	ix.accountPacked(p, -1)
	p.policy().Remove(p.id())
}

// offerToPolicy adds a file to its policy if it belongs there. Pinned files do not, because each
// eviction would pass over millions of them.
func (ix *memIndex) offerToPolicy(p *packedFile) {
	if !p.pinned() && !p.extra() && (!p.unread() || ix.future.isPlanned(p.id())) {
		p.policy().Add(p.id(), p.used())
	}
}

func (ix *memIndex) accountPacked(p *packedFile, sign int64) {
	p.share.bytes[p.flags.class()] += sign * p.used()
	if p.pinned() {
		ix.packed.tiers[p.seg.tier].pinnedBytes += sign * p.used()
	}
	if p.extra() {
		p.share.extraBytes += sign * p.used()
		ix.counters.ExtraBytes.Add(sign * p.used())
	}
	if p.unread() {
		p.share.unreadBytes += sign * p.length()
		ix.counters.UnreadBytes.Add(sign * p.length())
	}
}

// trackUsage enters a file into the right list of its share's usage.
func (ix *memIndex) trackUsage(p *packedFile) {
	switch u := &p.share.usage; {
	case p.pinned():
		u.insertAs(holdsPinnedFiles, p.slot, p.seg.tier)
	case p.seg.loading:
		u.insertAs(recoveredRole(p.extra()), p.slot, p.seg.tier)
	case p.extra():
		u.accessExtra(p.slot, p.seg.tier, ix.h.Now())
	default:
		u.access(p.slot, p.place(), true, ix.h.Now())
	}
}

func (ix *memIndex) setPackedPin(p *packedFile, pinned bool) {
	if (p.flags&entryPinned != 0) == pinned {
		return
	}

	ix.detach(p)
	p.flags ^= entryPinned
	ix.attach(p)
	if !p.extra() {
		p.share.usage.remove(p.slot)
		ix.trackUsage(p)
	}

	ix.logUpdate(p, false)
	ix.recordPacked(p, true) // The master checks the pin, which may be out of date.
}

// setOrigin moves a file to another directory or share.
func (ix *memIndex) setOrigin(p *packedFile, to origin) {
	if to.share != p.share {
		ix.detach(p)
		p.share.usage.transfer(p.slot, &to.share.usage)
		p.share = to.share
		ix.attach(p)
	}

	ix.packed.releaseOrigin(p.origin)
	p.origin = ix.packed.retainOrigin(to)
	p.dir = to.dir
	ix.logUpdate(p, true)
}

// reassignPacked applies the current share table to a file.
func (ix *memIndex) reassignPacked(p *packedFile) {
	o := ix.packed.origins.At(p.origin)
	if o.settled == ix.shares.generation {
		return
	}

	if to := ix.shares.reassigned(p.share, p.dir); to != p.share {
		ix.setOrigin(p, origin{p.dir, to})
	} else {
		o.settled = ix.shares.generation
	}
}

// repoint makes a file use a copy of its record, which the segment to already counts as live.
func (ix *memIndex) repoint(p *packedFile, to *segment, offset int64) {
	from := p.seg
	if from.tier == to.tier {
		ix.killRecord(from, p.record())
		p.seg = to
	} else {
		if from.exposed {
			ix.queueInvalidation(from, p.record())
		}
		ix.discardRecord(from, p.record())
		ix.detach(p)
		p.seg = to
		ix.attach(p)
		p.policy().Touch(p.id())
		p.share.usage.moved(p.slot, to.tier)
	}

	p.segment, p.position = to.slot, uint32(offset)
	to.members = append(to.members, p.slot)
	if to.tier < from.tier {
		ix.rereadPacked(p)
	}
}

// applyRef adopts the pin and the directory of ref, as acquireFile does for other files.
func (ix *memIndex) applyRef(ref *Ref, p *packedFile) {
	if ref.Pinned {
		ix.setPackedPin(p, true)
	}
	if d := ref.dir(); ref.Persisted && d != p.dir {
		ix.setOrigin(p, origin{d, ix.shares.of(d)})
	}
}

// touchPacked records a read of a file.
func (ix *memIndex) touchPacked(ref *Ref, p *packedFile) {
	ix.applyRef(ref, p)
	if p.extra() {
		p.share.usage.accessExtra(p.slot, p.seg.tier, ix.h.Now())
		return
	}

	first := p.unread()
	if first {
		ix.accountPacked(p, -1)
		p.flags &^= entryUnread
		ix.accountPacked(p, 1)
	}
	if p.pinned() {
		return
	}

	p.share.usage.access(p.slot, p.place(), first, ix.h.Now())
	if first && !ix.future.isPlanned(p.id()) {
		ix.offerToPolicy(p)
	} else {
		p.policy().Touch(p.id())
	}
}

// addPackedVolume implements Store.AddReadVolume.
func (ix *memIndex) addPackedVolume(p *packedFile, offset, length int64) {
	scaled := func(at int64) int64 { return min(at, p.length()) * wholeFile / p.length() }
	volume := eviction.ReadVolume(p.read)
	if volume.Add(scaled(offset+length)-scaled(offset), wholeFile) {
		ix.rereadPacked(p)
	}
	p.read = uint8(volume)
}

func (ix *memIndex) rereadPacked(p *packedFile) {
	p.rereadAt = uint8(ix.h.Now().Sub(ix.shares.opened) / rereadUnit)
	ix.resizePolicy(p.share, p.seg.tier)
	p.policy().Reread(p.id())
}
