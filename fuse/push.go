package fuse

import (
	"context"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// This file reads small files of a data set before programs do, and pushes their pages into the kernel's memory: a program then opens and reads
// them without a request to this mount.
//
// Nodes are numbered as the kernel is told of them, so that files which a listing told of follow each other. When a program reads one of them, the next
// ones that the kernel has nothing of are pushed: a lot. In each lot one file is left out. When the kernel asks for that one, the lot is in use, and the next one
// follows, twice as large. That is how Linux reads ahead within a file. It serves who reads in the order of the listing, and who reads all files in any other
// one: then each lot is as good as another. Who reads few files asks for few of those that were left out, and gets fewer lots (pace).
//
// The bytes are right since a node stands for one version for ever (dataset.go), and since each chunk is compared with its sum. All of a file is pushed or
// nothing: the kernel takes a last page that ends with the file as whole. A file that it has forgotten meanwhile is no error.
//
// Reads never wait for a push. The reverse happens: a page that the kernel waits for is locked until it has the answer. So nothing is locked here while
// the kernel takes pages.

const (
	pushers   = 2                    // tasks; more of them push more files, and get into each other's way and the readers'
	lotsAhead = 8                    // that wait for them; beyond it reads begin none
	firstLot  = 16                   // files that follow the first one that is read
	largeLot  = client.MaxLocalFiles // that a lot can grow to
	lotBytes  = 16 << 20             // of a lot, so that nobody waits long for the next one
	lotReach  = 2 * largeLot         // nodes that are looked at for a lot, since the kernel may have some; each look is a miss of the processor's caches
	together  = 4 * largeLot         // files that the kernel got one after the other go from its memory together
)

// pages is what is known of the kernel's pages of a small file, and of where its bytes are.
type pages struct {
	got  atomic.Uint64                    // the pusher's clock when the kernel got them, with one of the states below; 0: never
	next atomic.Pointer[lot]              // of a file that was left out: what follows when it is read
	here atomic.Pointer[client.LocalFile] // until it is read; nil: not known
	asks atomic.Pointer[question]         // that will tell here
	away atomic.Int64                     // until when it is not asked for again, in nanoseconds: it is not on this machine

	listed atomic.Bool // a listing has told the kernel of it
}

// What the kernel has of a file, in the lower bits of pages.got.
const (
	wasRead   = iota // it asked for it
	isChosen         // it is about to get it
	wasPushed        // it got it without asking
	stateBits = 2
	states    = 1<<stateBits - 1
)

// lot is files that are pushed together.
type lot struct {
	after uint64 // the node before the first
	size  int
	since uint64 // of files that the kernel has dropped: when it had got them, by the clock; 0: it never had
	bytes int64  // of the lot before, which this one follows
}

// pusher pushes files of one mount. A nil one does nothing.
type pusher struct {
	f     *fileSystem
	clock atomic.Uint64 // files that the kernel got
	floor atomic.Uint64 // the clock when the kernel was last seen to drop what it had got since the time before: what it got later it has
	lots  chan lot
	pace  pace
}

func newPusher(f *fileSystem) *pusher {
	return &pusher{f: f, lots: make(chan lot, lotsAhead), pace: pace{room: (&memory{}).room}}
}

// start works until the mount has ended.
func (p *pusher) start(ended <-chan struct{}) {
	if p == nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		<-ended
		cancel()
	}()
	for range pushers {
		go p.work(ctx)
	}
}

// work pushes one lot after the other. Its buffer is as large as the largest file that is pushed, and serves all of them.
func (p *pusher) work(ctx context.Context) {
	buffer := make([]byte, maxTransfer)
	for {
		select {
		case <-ctx.Done():
			return
		case l := <-p.lots:
			p.push(ctx, l, buffer)
		}
	}
}

// read notes that the kernel asks for a file from its beginning on: it has no pages of it.
func (p *pusher) read(n *node) {
	own, now := &n.content.pages, p.clock.Add(1)
	before := own.got.Swap(now<<stateBits + wasRead)
	when, state := before>>stateBits, before&states
	if state != isChosen && when > p.floor.Load() { // it is among the first to be dropped again
		p.floor.Store(now - 1)
	}
	next, size := own.next.Swap(nil), 0
	switch {
	case next != nil:
		size = p.pace.met(next.bytes, next.size)
	case state == wasPushed:
		size = p.pace.lost()
	default:
		size = p.pace.missed()
	}
	if size == 0 {
		return
	}
	if next == nil {
		next = &lot{after: n.id, since: when}
	}
	select {
	case p.lots <- lot{after: next.after, since: next.since, size: size}:
	default: // readers are faster, and will ask for more
	}
}

// forgotten notes that the kernel has forgotten a node, and its pages with it.
func (p *pusher) forgotten(n *node) {
	if next := n.content.pages.next.Swap(nil); p != nil && next != nil {
		p.pace.forgotten(next.bytes)
	}
}

// has tells whether the kernel should still have what it got of a file.
func (p *pusher) has(n *node) bool {
	got := n.content.pages.got.Load()
	return got&states != isChosen && got>>stateBits > p.floor.Load()
}

// upcoming is a file of a lot.
type upcoming struct {
	*node
	status *dfs.FileStatus
	got    uint64 // its pages.got, unless it is read meanwhile
}

// untouched tells whether nobody has read the file since it was chosen.
func (u *upcoming) untouched() bool { return u.content.pages.got.Load() == u.got }

// leave leaves a file to its readers.
func (u *upcoming) leave() { u.content.pages.got.CompareAndSwap(u.got, u.got&^states) }

// choose takes the files of a lot, and tells where the next one begins.
func (p *pusher) choose(l lot) (files []upcoming, next lot) {
	next = lot{since: l.since, size: l.size}
	next.after = p.f.tree.after(l.after, lotReach, func(n *node) bool {
		got := n.content.pages.got.Load()
		if when := got >> stateBits; got != 0 && (got&states == isChosen || p.has(n) || when+together < l.since || when > l.since+together) {
			return true
		}
		if chosen := got&^states | isChosen; n.content.pages.got.CompareAndSwap(got, chosen) {
			files = append(files, upcoming{node: n, got: chosen})
			next.since = got >> stateBits
		}
		return len(files) < l.size
	})
	fit := files[:0]
	for _, u := range files {
		u.status = u.content.fixed(Dataset)
		if !small(u.status) || next.bytes+u.status.Length > lotBytes {
			u.leave()
			continue
		}
		next.bytes += u.status.Length
		fit = append(fit, u)
	}
	return fit, next
}

// small tells whether a file is one that is pushed; nil is none.
func small(s *dfs.FileStatus) bool {
	return s != nil && s.Length > 0 && s.Length <= maxTransfer && s.Completed && !s.Unreadable && s.Symlink()+s.Special() == ""
}

// push pushes a lot, but for the file in its middle. What cannot be pushed is left to be read.
func (p *pusher) push(ctx context.Context, l lot, buffer []byte) {
	files, next := p.choose(l)
	nodes := make([]*node, len(files))
	for i := range files {
		nodes[i] = files[i].node
	}
	p.find(ctx, nodes)
	here := files[:0]
	for _, u := range files {
		if u.content.pages.here.Load() == nil {
			u.leave()
		} else if u.untouched() {
			here = append(here, u)
		}
	}
	if len(here) == 0 {
		return
	}
	middle := len(here) / 2
	p.pace.placed(next.bytes)
	here[middle].content.pages.next.Store(&next)
	if !here[middle].untouched() { // its reader came before what follows was there
		p.forgotten(here[middle].node)
	}
	for i, u := range here {
		if i != middle && u.untouched() && !p.store(u, buffer[:u.status.Length]) {
			u.leave()
		}
	}
}

// store reads a file and gives it to the kernel.
func (p *pusher) store(u upcoming, buffer []byte) bool {
	own := &u.content.pages
	here := own.here.Load()
	if here == nil { // a reader has found that it is not there any more
		return false
	}
	n, err := here.ReadAt(buffer, 0)
	own.here.CompareAndSwap(here, nil)
	if err != nil || n < len(buffer) {
		return false
	}
	switch p.f.server.InodeNotifyStoreCache(u.id, 0, buffer) {
	case fuse.OK:
		u.content.given.Store(true)
		own.got.CompareAndSwap(u.got, p.clock.Add(1)<<stateBits|wasPushed)
		return true
	case fuse.ENOENT: // the kernel has forgotten it
	default: // it has no memory, does not know of pushes, or the mount has ended
		p.pace.refused()
	}
	return false
}
