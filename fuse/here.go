package fuse

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// This file reads small files of a data set from this machine's disk. To ask a worker where a file lies costs more than to read it, so that a question is for
// many files: the one that is wanted and those behind it, as lots have them (push.go). Behind a file that no listing has told of there are no nodes yet: for that one the
// client asks, by the statuses that it keeps. So it is when programs go by an index, and when the kernel is short of memory and forgets.

// elsewhere is for how long a file that is not on this machine is not asked for again.
const elsewhere = 10 * time.Second

// question asks where files lie on this machine.
type question struct{ told chan struct{} }

// readHere reads a small file that lies on this machine; false when the bytes have to come by a worker.
func (p *pusher) readHere(n *node, buffer []byte, offset int64) (int, bool) {
	if p == nil {
		return 0, false
	}
	s := n.content.fixed(Dataset)
	if !small(s) {
		return 0, false
	}
	if offset == 0 {
		alone := n.content.pages.got.Load() == 0 && !n.content.pages.listed.Load()
		if p.read(n); alone && p.f.c.ReadNearby(context.Background(), s, buffer, nil) {
			n.content.given.Store(true)
			return int(s.Length), true
		}
	}
	here := p.here(n)
	if here == nil {
		return 0, false
	}
	got, err := here.ReadAt(buffer, offset)
	if err != nil || offset+int64(got) == s.Length {
		n.content.pages.here.CompareAndSwap(here, nil)
	}
	if err == nil && !n.content.given.Load() {
		n.content.given.Store(true)
	}
	return got, err == nil
}

// here is where a file that is about to be read lies on this machine; nil when it does not.
func (p *pusher) here(n *node) *client.LocalFile {
	own := &n.content.pages
	if here := own.here.Load(); here != nil || p.pace.alone() {
		return here
	}
	nodes := append(make([]*node, 0, client.MaxLocalFiles), n)
	if own.asks.Load() == nil {
		p.f.tree.after(n.id, lotReach, func(n *node) bool {
			if pages := &n.content.pages; !p.has(n) && pages.here.Load() == nil && pages.asks.Load() == nil {
				nodes = append(nodes, n)
			}
			return len(nodes) < client.MaxLocalFiles
		})
	}
	p.find(context.Background(), nodes)
	return own.here.Load()
}

// find asks where files lie on this machine, unless that is known. What somebody else is asking is waited for.
func (p *pusher) find(ctx context.Context, nodes []*node) {
	own, others := &question{make(chan struct{})}, []*question(nil)
	var asked []*node
	var statuses []*dfs.FileStatus
	now := time.Now()
	for _, n := range nodes {
		pages := &n.content.pages
		s := n.content.fixed(Dataset)
		if !small(s) || pages.here.Load() != nil || pages.away.Load() > now.UnixNano() {
			continue
		}
		if pages.asks.CompareAndSwap(nil, own) {
			asked, statuses = append(asked, n), append(statuses, s)
		} else if other := pages.asks.Load(); other != nil {
			others = append(others, other)
		}
	}
	if len(asked) > 0 {
		p.ask(ctx, asked, statuses, now)
	}
	close(own.told)
	for _, o := range others { // they are answered before they wait for anybody
		<-o.told
	}
}

// ask asks for files of which nobody else does.
func (p *pusher) ask(ctx context.Context, nodes []*node, statuses []*dfs.FileStatus, now time.Time) {
	found := 0
	for i, here := range p.f.c.LocalFiles(ctx, statuses) {
		pages := &nodes[i].content.pages
		if here != nil {
			pages.here.Store(here)
			found++
		} else {
			pages.away.Store(now.Add(elsewhere).UnixNano())
		}
		pages.asks.Store(nil)
	}
	if found == 0 {
		p.pace.nothing()
	}
}
