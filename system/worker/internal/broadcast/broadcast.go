// Package broadcast holds what a worker knows as the root of blocks, which are those for which it
// ranks first. It finds the blocks that are hot, chooses a relay for each of their readers, and
// arranges the relays in a tree. Package peers moves the data along that tree.
//
// All of this state is a hint. If it is lost, or two workers act as the root of one block, a second
// tree forms, and the reads remain correct.
package broadcast

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// Limits of a Root's memory. Beyond each, the oldest entries are forgotten.
const (
	maxPages       = 1 << 15
	maxBlocks      = 512
	maxAssignments = 1 << 17
)

const (
	// hotFor is how long a page or block stays hot after its demand has ended.
	hotFor = 30 * time.Second
	// blockLifetime is how long the tree and the assignments of a block outlast their last use.
	blockLifetime = time.Minute
	// joinRingWait is how long Join waits for a new list of workers. It can do without.
	joinRingWait = 10 * time.Millisecond

	// A relay gets as many readers from other machines as would read relayBytes of the block
	// together, and at most maxRelayReaders.
	relayBytes      = 4 << 20
	maxRelayReaders = 16
)

var (
	probeLocalRelay  = host.NewProbe("a reader is sent to the worker on its machine")
	probeRemoteRelay = host.NewProbe("a reader is sent to a relay on another machine")
	buggifyHot       = host.NewBuggify("a block is hot without demand")
)

// Config describes the worker that a Root belongs to.
type Config struct {
	Address, Machine, Zone string
	// Ring returns the live workers, or nil if they are unknown.
	Ring func(context.Context) *placement.Ring
}

// Root tracks the demand for one worker's blocks. It is safe for concurrent use.
type Root struct {
	h host.Host
	c Config

	// Referrals counts the reads that were answered with a relay.
	Referrals atomic.Int64

	mu     sync.Mutex
	demand demand
	blocks flow.RecentMap[dfs.BlockID, *block]
	// turns numbers the readers of a block that have no worker on their machine, from 1 in each
	// zone.
	turns flow.RecentMap[assignment, int]
}

// block is the state of a block that is hot or has a tree.
type block struct {
	usedAt, hotAt time.Time
	tree          *tree

	ring   *placement.Ring
	relays map[string]*relayList // computed from ring; by zone, and under "" for all zones
}

// relayList holds the workers that may relay a block, in the order of its ranking.
type relayList struct {
	workers []*placement.Worker
	readers int
}

type assignment struct {
	block  dfs.BlockID
	reader uint64
}

// New returns a Root for which nothing is hot.
func New(h host.Host, c Config) *Root {
	r := &Root{h: h, c: c}
	r.demand.pages.Limit = maxPages
	r.blocks.Limit = maxBlocks
	r.turns.Limit = maxAssignments
	return r
}

// Read is the part of a client's read that lies within one page.
type Read struct {
	Reader        *proto.Reader // may be nil
	File          *blockstore.Ref
	Offset, Bytes int64
	// Short reads are relayed only if their own page is hot, because a relay fetches whole pages.
	Short bool
}

// Refer counts a read toward the demand for its page. It returns the relay that should serve the
// read, or nil if this worker should.
func (r *Root) Refer(ctx context.Context, read Read) *proto.Relay {
	reader := read.Reader
	if reader == nil || !read.File.Persisted {
		return nil
	}

	// A reader on this machine adds no load to the network. It is referred only so that it gets the
	// file's other blocks through its local worker, which is usually this one.
	sameMachine := reader.Machine != "" && reader.Machine == r.c.Machine
	if sameMachine && read.File.Length <= read.File.BlockSize {
		return nil
	}
	if hot := r.observe(read, !sameMachine); !hot {
		return nil
	}

	ring := r.c.Ring(ctx)
	if ring == nil {
		return nil
	}

	w := ring.OnMachine(reader.Machine, read.File.File)
	local := w != nil && !slices.Contains(reader.FailedRelays, w.Address)
	if !local && !sameMachine {
		w = r.assign(ring, read)
	}

	switch {
	case local:
		probeLocalRelay.Reached(r.h)
	case sameMachine || w == nil || w.Address == r.c.Address:
		return nil
	default:
		probeRemoteRelay.Reached(r.h)
	}

	r.Referrals.Add(1)
	return &proto.Relay{Id: string(w.ID), Address: w.Address, Local: local}
}

// observe adds a read to the demand if count is set, and reports whether it should be relayed.
func (r *Root) observe(read Read, count bool) (hot bool) {
	now := r.h.Now()
	id := read.File.BlockAt(read.Offset)
	forced := buggifyHot.Taken(r.h)

	r.mu.Lock()
	defer r.mu.Unlock()

	var hotAt time.Time
	if count {
		hotAt = r.demand.add(now, read)
	}
	if hotAt.Equal(now) || forced {
		r.use(id, now).hotAt = now
		return true
	}

	if b := r.blocks.Get(id); b != nil && !read.Short {
		hotAt = b.hotAt
	}
	return now.Sub(hotAt).Abs() < hotFor
}

// use returns the state of a block, which it creates if necessary. The caller must hold mu.
func (r *Root) use(id dfs.BlockID, now time.Time) *block {
	b := r.blocks.Get(id)
	if b == nil || now.Sub(b.usedAt).Abs() > blockLifetime {
		b = &block{}
	}

	b.usedAt = now
	r.blocks.Put(id, b)
	return b
}

// assign returns the relay of a reader that cannot use a worker on its own machine, or nil. Readers
// fill the workers in the order of the block's ranking, so the copies grow with the demand.
func (r *Root) assign(ring *placement.Ring, read Read) *placement.Worker {
	id := read.File.BlockAt(read.Offset)

	r.mu.Lock()
	defer r.mu.Unlock()

	list := r.use(id, r.h.Now()).relaysIn(ring, id, read.Reader.Zone)
	key := assignment{id, read.Reader.Id}
	turn := r.turns.Get(key)
	if turn == 0 || turn > list.readers { // The latter was given out for an earlier list.
		list.readers++
		turn = list.readers
		r.turns.Put(key, turn)
	}

	blockBytes := min(read.File.Length, read.File.BlockSize)
	readersPerRelay := int(min(max(relayBytes/blockBytes, 1), maxRelayReaders))
	first := (turn - 1) / readersPerRelay
	for i := range list.workers {
		w := list.workers[(first+i)%len(list.workers)]
		if !slices.Contains(read.Reader.FailedRelays, w.Address) {
			return w
		}
	}
	return nil
}

// relaysIn returns the possible relays in a zone, or those of all zones if it has none.
func (b *block) relaysIn(ring *placement.Ring, id dfs.BlockID, zone string) *relayList {
	if b.ring != ring {
		b.rank(ring, id)
	}
	if list := b.relays[zone]; list != nil {
		return list
	}
	return b.relays[""]
}

// rank computes the lists of relays again, and keeps their counts of readers.
func (b *block) rank(ring *placement.Ring, id dfs.BlockID) {
	lists := map[string]*relayList{"": {}}
	for _, w := range ring.Rank(id, len(ring.Workers())) {
		if !w.InService() {
			continue
		}

		for _, zone := range slices.Compact([]string{"", w.Zone}) {
			if lists[zone] == nil {
				lists[zone] = &relayList{}
			}
			lists[zone].workers = append(lists[zone].workers, w)
		}
	}

	for zone, old := range b.relays {
		if list := lists[zone]; list != nil {
			list.readers = old.readers
		}
	}
	b.ring, b.relays = ring, lists
}

// Join adds the worker at address to the tree of the block at offset, and returns its ancestors,
// the parent first. It returns ResourceExhausted if the tree is full.
func (r *Root) Join(ctx context.Context, file *blockstore.Ref, offset int64, address, zone string) ([]string, error) {
	ctx, cancel := r.h.WithTimeout(ctx, joinRingWait)
	defer cancel()

	ring := r.c.Ring(ctx)
	now := r.h.Now()

	r.mu.Lock()
	defer r.mu.Unlock()

	b := r.use(file.BlockAt(offset), now)
	if b.tree == nil || b.tree.hasLostMember(ring) {
		b.tree = newTree(r.c.Address, r.c.Zone, file.Length)
	}
	b.tree.ring = ring

	position, ok := b.tree.join(address, zone)
	if !ok {
		return nil, dfs.Errorf(dfs.ResourceExhausted, "join broadcast", file.Name,
			"the tree has %d workers, the limit: use the next worker as the root", maxMembers)
	}

	// Readers that stay with their local relay from block to block are seen only here.
	start, end := file.PageSpan(offset)
	read := Read{Reader: &proto.Reader{Id: uint64(position)}, File: file, Offset: start, Bytes: end - start}
	if r.demand.add(now, read).Equal(now) {
		b.hotAt = now
	}
	return b.tree.ancestors(position), nil
}
