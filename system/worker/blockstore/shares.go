package blockstore

import (
	"cmp"
	"slices"
	"strings"
	"time"
	"unique"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/eviction"
	"github.com/forebay/forebay/system/worker/internal/slots"
)

// Every file is charged to one cache share, which follows from its directory in the under store.
// Limits are fractions of the sum of the tiers' low watermarks, which is what eviction leaves.
//
//   - Guarantee: while a share is within its guarantee, no other share makes it lose a block.
//   - Maximum: a page is admitted only if its share stays within its maximum. The share makes room
//     by evicting its own blocks. If the maximum falls below its pins, it loses pinned blocks too.
//   - Reclaimable: a share can always get its guarantee back. Unpersisted data cannot be evicted,
//     so it is refused the space that is guaranteed to others. Pins may use that space, but do not
//     protect it when a tier is full.

// unshared is the ID of the share for all files that have no other. It has no limits.
const unshared = 0

// storeDir is a directory in an under store. The path of the store's root is empty.
type storeDir struct {
	mount dfs.MountID
	path  string
}

func (d storeDir) parent() storeDir {
	return storeDir{d.mount, d.path[:max(strings.LastIndexByte(d.path, '/'), 0)]}
}

// shortened returns d, or its nearest ancestor whose path has at most maxBytes.
func (d storeDir) shortened(maxBytes int) storeDir {
	for len(d.path) > maxBytes {
		d = d.parent()
	}
	return d
}

func (r *Ref) dir() storeDir { return storeDir{r.Mount, r.Name}.parent() }

// chargeClass divides the bytes of a share by what keeps them in the cache.
type chargeClass uint8

const (
	classEvictable chargeClass = iota
	classPinned
	classUnpersisted
	numClasses
)

// share is this worker's part of a cache share. It has its own policies, so that one team's access
// pattern does not disturb the eviction order of another. It is guarded by the index's mu.
type share struct {
	id              uint64
	guaranteed, max float64 // fractions; a max of 0 means no limit
	listed          bool    // the current table has the share

	policies []*eviction.Planned[dfs.BlockID] // by tier
	usage    usage

	bytes               [numClasses]int64
	unreadBytes         int64
	extraBytes          int64 // a part of the evictable bytes
	speculativeBytes    int64 // of the speculative fetches in flight
	hitBytes, missBytes int64
}

func (sh *share) unpersisted() int64 { return sh.bytes[classUnpersisted] }
func (sh *share) held() int64        { return sh.bytes[classPinned] + sh.unpersisted() }
func (sh *share) used() int64        { return sh.bytes[classEvictable] + sh.held() }

// shareSet holds the shares of a store. It is guarded by the index's mu.
type shareSet struct {
	opened     time.Time
	version    uint64
	all        []*share // by ID, so the first one is unshared
	roots      map[storeDir]*share
	guaranteed float64 // the sum over all shares

	// While reassigning is set, the files from cursor on, and the packed files from packedCursor
	// on, may have the shares of an earlier table.
	reassigning  bool
	cursor       dfs.FileVersion
	packedCursor slots.Slot
	generation   uint64 // counts the calls of startReassigning
	// staleHeaders lists the files whose directory, share or extra copies have unsaved changes.
	staleHeaders []*file
}

// of returns the share with the nearest root at or above d.
func (s *shareSet) of(d storeDir) *share {
	for ; len(s.roots) > 0; d = d.parent() {
		if sh := s.roots[d]; sh != nil {
			return sh
		}
		if d.path == "" {
			break
		}
	}
	return s.all[unshared]
}

// covers reports whether sh has a root at or above d.
func (s *shareSet) covers(sh *share, d storeDir) bool {
	for s.roots[d] != sh && d.path != "" {
		d = d.parent()
	}
	return s.roots[d] == sh
}

// reassigned returns the share that the current table gives to a cached file of sh in d.
func (s *shareSet) reassigned(sh *share, d storeDir) *share {
	if sh.listed && !s.covers(sh, d) {
		return sh // The share's directory was renamed with the file.
	}
	return s.of(d)
}

func (s *shareSet) startReassigning() {
	s.reassigning = true
	s.cursor = dfs.FileVersion{}
	s.packedCursor = 1
	s.generation++
}

// shareByID returns a share, and creates it without limits if needed. The caller must hold mu.
func (ix *memIndex) shareByID(id uint64) *share {
	i, ok := slices.BinarySearchFunc(ix.shares.all, id, func(sh *share, id uint64) int {
		return cmp.Compare(sh.id, id)
	})
	if ok {
		return ix.shares.all[i]
	}

	sh := &share{id: id, usage: newUsage(&ix.usageNodes, ix.shares.opened, len(ix.tiers))}
	for range ix.tiers {
		sh.policies = append(sh.policies, eviction.NewPlanned(eviction.New(ix.config.Policy), ix.future.nextUse))
	}
	ix.shares.all = slices.Insert(ix.shares.all, i, sh)
	return sh
}

// SetShares replaces the cache shares, unless table is nil. The evictor applies them to the files
// that are already cached.
func (s *Store) SetShares(table *proto.ShareTable) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	set := &s.index.shares
	if table == nil || (table.Version == set.version && len(table.Entries) == len(set.all)-1) {
		return
	}

	for _, sh := range set.all {
		sh.guaranteed, sh.max = 0, 0
		sh.listed = false
	}

	set.version = table.Version
	set.roots = map[storeDir]*share{}
	set.guaranteed = 0
	for _, e := range table.Entries {
		sh := s.index.shareByID(e.Id)
		sh.guaranteed, sh.max = e.Guaranteed, e.Max
		sh.listed = true
		set.guaranteed += e.Guaranteed
		for _, root := range e.Roots {
			set.roots[storeDir{dfs.MountID(root.MountId), root.UfsPath}] = sh
		}
	}

	set.startReassigning()
	s.space.wakeEvictor.TrySend(struct{}{})
}

// Shares returns the usage of each share by ascending ID, and the version of the share table.
func (s *Store) Shares() (all []*proto.ShareUsage, version uint64) {
	ix := s.index
	ix.mu.Lock()
	defer ix.mu.Unlock()

	overcommitted := ix.overcommitted((*share).held)
	for _, sh := range ix.shares.all {
		guaranteed := ix.bytesOf(sh.guaranteed)
		held := sh.held()
		full := held > 0 && ix.exceedsMax(sh, held+min(held, dfs.PageSizeBytes))
		all = append(all, &proto.ShareUsage{
			Id: sh.id, GuaranteedBytes: guaranteed, MaxBytes: ix.bytesOf(sh.max), UsedBytes: sh.used(),
			PinnedBytes: sh.bytes[classPinned], UnpersistedBytes: sh.unpersisted(),
			HitBytes: sh.hitBytes, MissBytes: sh.missBytes, Exhausted: full || (overcommitted && held > guaranteed),
		})
	}
	return all, ix.shares.version
}

// CountRead adds a client's read to the statistics of the file's share.
func (s *Store) CountRead(ref *Ref, hitBytes, missBytes int64) {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	sh := s.index.shareOf(ref)
	sh.hitBytes += hitBytes
	sh.missBytes += missBytes
}

// shareOf returns the share of a file that need not be cached. The caller must hold mu.
func (ix *memIndex) shareOf(ref *Ref) *share {
	if p, ok := ix.packedFor(ref); ok {
		return p.share
	}
	if f, ok := ix.files.get(ref.File); ok {
		return f.share
	}
	return ix.shares.of(ref.dir())
}

// account adds bytes, which may be negative, to what f's share is charged. It must also be called
// when f's flags have changed. The caller must hold mu.
func (f *file) account(bytes int64) {
	f.chargeShare(-1)
	switch {
	case !f.persisted:
		f.class = classUnpersisted
	case f.pinned:
		f.class = classPinned
	default:
		f.class = classEvictable
	}

	f.charged += bytes
	f.chargeShare(1)
}

// chargeShare adds f to the totals of its share, or subtracts it if sign is -1.
func (f *file) chargeShare(sign int64) {
	f.share.bytes[f.class] += sign * (f.charged - f.extraBytes)
	f.share.bytes[classEvictable] += sign * f.extraBytes
	f.share.extraBytes += sign * f.extraBytes
}

// refund undoes spaceManager.admit for pages that never became visible.
func (ix *memIndex) refund(f *file, bytes int64) {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	f.account(-bytes)
}

// followRename moves f to the share of the directory that ref names. A block token for reading
// covers the path only if the file is persisted, so other references are ignored. The caller must
// hold mu.
func (ix *memIndex) followRename(ref *Ref, f *file) {
	if d := ref.dir(); ref.Persisted && d != f.dir.Value() {
		f.dir = unique.Make(d)
		ix.markHeaderStale(f)
		ix.assign(f, ix.shares.of(d))
	}
}

func (ix *memIndex) markHeaderStale(f *file) {
	if !f.staleHeader {
		f.staleHeader = true
		ix.shares.staleHeaders = append(ix.shares.staleHeaders, f)
	}
}

// assign moves f and its blocks to a share. The caller must hold mu.
func (ix *memIndex) assign(f *file, to *share) {
	from := f.share
	if from == to {
		return
	}

	f.chargeShare(-1)
	f.share = to
	f.chargeShare(1)
	ix.markHeaderStale(f)

	for _, index := range f.indexes() {
		b := f.blocks.get(index)
		from.usage.transfer(b.slot, &to.usage)
		from.unreadBytes -= b.unreadBytes
		to.unreadBytes += b.unreadBytes

		old := from.policies[b.tier]
		before := old.Len()
		old.Remove(b.id(f))
		if old.Len() < before { // Unread, extra and moving blocks may be in no policy.
			to.policies[b.tier].Add(b.id(f), b.used)
		}
	}
}

// shareBatch is the number of files or blocks that the evictor handles in one step of applying
// changed shares.
var shareBatch = host.NewLimit("blockstore.shareBatch", 256, 2)

// reassignFiles applies a new share table to the cached files. It releases mu between batches, and
// lets the evictor do its other work after shareBatch of them.
func (m *spaceManager) reassignFiles() {
	for range shareBatch.On(m.h) {
		more := m.index.reassignBatch()
		m.disk.flushSegments()
		if !more {
			return
		}
	}
	m.wakeEvictor.TrySend(struct{}{})
}

func (ix *memIndex) reassignBatch() (more bool) {
	ix.mu.Lock()
	defer ix.mu.Unlock()

	set := &ix.shares
	if !set.reassigning {
		return false
	}

	visited := 0
	ix.files.ascend(set.cursor, func(f *file) bool {
		ix.assign(f, set.reassigned(f.share, f.dir.Value()))
		set.cursor = f.id
		visited++
		return visited < shareBatch.On(ix.h)
	})

	for ; visited < shareBatch.On(ix.h) && set.packedCursor <= ix.entries.Last(); visited++ {
		if p, ok := ix.packedAt(set.packedCursor); ok {
			ix.reassignPacked(&p)
		}
		set.packedCursor++
	}

	if visited < shareBatch.On(ix.h) {
		set.reassigning = false
		set.all = slices.DeleteFunc(set.all, func(sh *share) bool { return !sh.listed && sh.id != unshared })
	}
	return set.reassigning
}

// takeBatch removes a batch from one of the evictor's queues, and wakes the evictor again if more
// remain. The caller must hold mu.
func (m *spaceManager) takeBatch(queue *[]*file) []*file {
	batch := (*queue)[:min(len(*queue), shareBatch.On(m.h))]
	*queue = (*queue)[len(batch):]
	if len(*queue) > 0 {
		m.wakeEvictor.TrySend(struct{}{})
	} else {
		*queue = nil
	}
	return batch
}

// rewriteStaleHeaders saves the directories and shares of a batch of files for the next start. It
// does not risk the header of an unpersisted file, which SetPersisted will rewrite.
func (m *spaceManager) rewriteStaleHeaders() {
	m.index.mu.Lock()
	batch := m.takeBatch(&m.index.shares.staleHeaders)

	var pairs []*filePair
	for _, f := range batch {
		f.staleHeader = false
		for _, pair := range f.pairs {
			if f.persisted && pair != nil && pair.refs > 0 && m.tiers[pair.tier].Accepting() == nil {
				m.index.retainPair(f, pair) // released by rewriteHeader
				pairs = append(pairs, pair)
			}
		}
	}
	m.index.mu.Unlock()

	for _, pair := range pairs {
		_ = m.disk.rewriteHeader(m.ctx, pair) // After a restart, the file's next read corrects its share.
	}
	for _, f := range batch {
		m.rewriteStaleRecords(f)
	}
}

// watermarks returns the sums of the watermarks of the tiers that have not failed.
func (ix *memIndex) watermarks() (low, high int64) {
	for _, t := range ix.tiers {
		if t.Failed() == nil {
			l, h := t.Watermarks()
			low, high = low+l, high+h
		}
	}
	return low, high
}

// bytesOf converts a limit of a share to bytes.
func (ix *memIndex) bytesOf(fraction float64) int64 {
	if fraction == 0 {
		return 0
	}
	low, _ := ix.watermarks()
	return int64(fraction * float64(low))
}

// exceedsMax reports whether bytes are more than sh may use. The caller must hold mu.
func (ix *memIndex) exceedsMax(sh *share, bytes int64) bool {
	return sh.max > 0 && bytes > ix.bytesOf(sh.max)
}

// overcommitted reports whether the given part of each share leaves too little space for the
// guarantees. The caller must hold mu.
func (ix *memIndex) overcommitted(part func(*share) int64) bool {
	if ix.shares.guaranteed == 0 {
		return false
	}

	low, left := ix.watermarks()
	left -= int64(ix.packed.segments.Len()) * segmentOverheadBytes
	for _, sh := range ix.shares.all {
		left -= max(part(sh), int64(sh.guaranteed*float64(low)))
	}
	return left < 0
}

// overGuarantee returns the shares that use more than their guarantees, by descending excess.
// Evicting in that order divides the remaining space evenly. The caller must hold mu.
func (ix *memIndex) overGuarantee() []*share {
	low, _ := ix.watermarks()
	excess := func(sh *share) int64 { return sh.used() - int64(sh.guaranteed*float64(low)) }
	shares := slices.DeleteFunc(slices.Clone(ix.shares.all), func(sh *share) bool { return excess(sh) <= 0 })
	slices.SortStableFunc(shares, func(a, b *share) int { return cmp.Compare(excess(b), excess(a)) })
	return shares
}

// heldOverGuarantee returns the shares whose pinned and unpersisted data alone exceeds their
// guarantees. The caller must hold mu.
func (ix *memIndex) heldOverGuarantee() []*share {
	return slices.DeleteFunc(ix.overGuarantee(), func(sh *share) bool { return sh.held() <= ix.bytesOf(sh.guaranteed) })
}

// passthroughLimit returns how much of a tier may be in passthrough after a grant for ref. Such
// files cannot be evicted. The caller must hold mu.
func (ix *memIndex) passthroughLimit(ref *Ref, tierIndex int) int64 {
	t := ix.tiers[tierIndex]
	sh := ix.shareOf(ref)
	if ix.shares.guaranteed == 0 || sh.used() <= ix.bytesOf(sh.guaranteed) {
		return t.Capacity() / 2
	}

	low, high := t.Watermarks()
	return min(t.Capacity()/2, high-int64((ix.shares.guaranteed-sh.guaranteed)*float64(low)))
}

// admit charges a page of the given block to f's share, and reports whether the share has room. At
// the share's maximum it evicts other blocks of the share. The caller must hold a reference to f.
func (m *spaceManager) admit(f *file, index uint32, bytes int64) bool {
	ix := m.index
	ix.mu.Lock()
	defer ix.mu.Unlock()

	if !m.makeRoom(func() *share { return f.share }, bytes, func() *block { return f.blocks.get(index) }) {
		return false
	}

	f.account(bytes)
	if !f.persisted && f.share.unpersisted() > ix.bytesOf(f.share.guaranteed) &&
		ix.overcommitted((*share).unpersisted) {
		f.account(-bytes)
		return false
	}
	return true
}

// makeRoom evicts blocks of a share, other than keep, until bytes more fit within its maximum, and
// reports whether they do. The caller must hold mu. makeRoom releases it meanwhile, and so asks
// again for the share and the block.
func (m *spaceManager) makeRoom(sh func() *share, bytes int64, keep func() *block) bool {
	ix := m.index
	for refreshed := false; ix.exceedsMax(sh(), sh().used()+bytes); ix.mu.Lock() {
		if key, ok := ix.ownVictim(sh(), keep()); ok {
			m.dropAndUnlock(key)
			continue
		}
		if refreshed {
			return false
		}

		ix.mu.Unlock()
		m.refreshAllPassthrough()
		refreshed = true
	}
	return true
}

// ownVictim returns the block that a share at its maximum gives up, from the slowest tier first, if
// any. It is never the block keep, which may be nil. The caller must hold mu.
func (ix *memIndex) ownVictim(sh *share, keep *block) (dfs.BlockID, bool) {
	if keep != nil {
		keep.refs++
		defer func() { keep.refs-- }()
	}

	for tierIndex, t := range slices.Backward(ix.tiers) {
		if t.Accepting() != nil {
			continue
		}

		key, ok := ix.victim([]*share{sh}, tierIndex, true)
		if !ok && ix.exceedsMax(sh, sh.held()) {
			key, ok = ix.pinnedVictim([]*share{sh}, tierIndex)
		}
		if ok {
			return key, true
		}
	}
	return dfs.BlockID{}, false
}

// refreshAllPassthrough finds the files that have left passthrough, at most once per evictInterval.
func (m *spaceManager) refreshAllPassthrough() {
	m.index.mu.Lock()
	due := m.h.Now().Sub(m.passthroughTrimmed).Abs() >= evictInterval
	if due {
		m.passthroughTrimmed = m.h.Now()
	}
	m.index.mu.Unlock()

	for tierIndex, t := range m.tiers {
		if due && t.Accepting() == nil {
			m.disk.refreshPassthrough(tierIndex)
		}
	}
}

// trimShares evicts from the shares that exceed their maximums, because those were lowered or files
// were moved in. It reports whether all shares are within their maximums.
func (m *spaceManager) trimShares() (done bool) {
	ix := m.index
	for range shareBatch.On(m.h) {
		var key dfs.BlockID
		found := false
		done = true
		ix.mu.Lock()
		for _, sh := range ix.shares.all {
			if !found && ix.exceedsMax(sh, sh.used()) {
				done = false
				key, found = ix.ownVictim(sh, nil)
			}
		}

		if !found {
			ix.mu.Unlock()
			if !done {
				m.refreshAllPassthrough()
			}
			return done
		}
		m.dropAndUnlock(key)
	}

	m.wakeEvictor.TrySend(struct{}{})
	return false
}
