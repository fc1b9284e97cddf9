package fuse

import (
	"context"
	"os"

	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// This file makes a mount's memory anew from the ledger. Nobody is answered meanwhile, so that
// nothing needs a lock.

// restoring is what was read of a ledger, and has not found its place yet.
type restoring struct {
	f        *fileSystem
	found    map[recordKind][]cell
	bad      bool
	copies   map[uint64]*stagedFile // by use; what no content claims is removed
	lent     map[int32]*os.File     // by the kernel's names; likewise
	contents []*node                // each is held once, until finish
	lost     map[*node]bool         // whose copies are gone
	failed   map[*node]bool         // with handles that must not read on from the kernel's pages
}

// keepIn has everything written down from now on.
//
// Each number that was given to a node, a handle or a copy has cost a change of the ledger, so that
// none is given twice in the life of a mount.
func (f *fileSystem) keepIn(l *ledger) {
	f.ledger, f.tree.ledger, f.handles.ledger, f.staging.ledger = l, l, l, l
	f.tree.noteContent = f.noteContent
	f.staging.noted = make(map[*os.File]*stagedFile)
	last := l.head.changes.Load()
	f.tree.last, f.handles.last, f.staging.uses = rootNode+last, last, last
	// A successor must not use the kernel's nodes and the staged files with a cluster that replaced
	// this one.
	pin, recorded := fuseclient.For(f.c).ClusterPin(), dfs.Cluster{
		ID: dfs.ClusterID(l.head.cluster.Load()), Generation: l.head.generation.Load(),
	}
	if pin.Cluster().ID != recorded.ID && pin.Observe(recorded) != nil {
		l.head.format.Store(0)
	}
	pin.Notify(func(c dfs.Cluster) {
		l.head.generation.Store(c.Generation)
		l.head.cluster.Store(uint64(c.ID))
	})
	l.full = func() {
		f.o.Log.Warn("the mount cannot note all that the kernel knows of it: if its process dies, programs have to " +
			"open their files anew")
	}
}

// restore reads the ledger. It asks the cluster nothing, which may be away. lent are the files that
// the keeper has held.
func (f *fileSystem) restore(lent map[int32]*os.File) (*restoring, error) {
	found, err := f.ledger.recover()
	if err != nil {
		return nil, err
	}
	r := &restoring{
		f: f, found: found, lent: lent, copies: make(map[uint64]*stagedFile), lost: make(map[*node]bool),
		failed: make(map[*node]bool),
	}
	f.handles.open, f.inherited = make(map[uint64]opened), make(map[uint64][]uint64)
	r.nodes()
	r.each(ofCopy, r.copy)
	r.each(ofContent, r.content)
	r.each(ofHandle, r.handle)
	r.each(ofListing, r.listing)
	if r.bad {
		return nil, errLedger
	}
	for _, s := range r.copies { // spare, or half fetched
		_ = os.Remove(s.name)
		f.ledger.drop(&s.cell)
	}
	return r, nil
}

func (r *restoring) each(kind recordKind, read func(cell, *fields)) {
	for _, c := range r.found[kind] {
		if r.bad {
			return
		}
		in := r.f.ledger.read(c)
		read(c, in)
		r.bad = in.bad || len(in.bytes) > 0
	}
}

// nodes come in no order, so that all are there before the first is hung.
func (r *restoring) nodes() {
	t := r.f.tree
	all := make([]nodeRecord, 0, len(r.found[ofNode]))
	r.each(ofNode, func(c cell, in *fields) {
		record := nodeRecord{node: &node{cell: c}}
		record.layout(in)
		t.addLocked(record.node)
		all = append(all, record)
	})
	for _, record := range all {
		if record.id != rootNode {
			t.rehang(record)
		}
	}
}

// rehang gives a node its names, but for those in directories that the kernel has forgotten. With
// none left it is Stale.
func (t *tree) rehang(r nodeRecord) {
	n := r.node
	var hooks []hook
	for _, at := range r.places {
		if parent := t.nodes[at.parent]; parent != nil {
			hooks = append(hooks, hook{parent, at.name})
		}
	}
	if len(hooks) == 0 {
		hooks = []hook{{parent: t.nodes[rootNode]}}
		n.gone, n.lost = true, n.lost || !n.gone
	}
	n.hook, n.also, n.heir = hooks[0], hooks[1:], t.nodes[n.holds]
	if r.linked {
		t.linked[n.inode] = n
	}
	if !n.gone && n.heir == nil {
		for _, h := range hooks {
			t.places[h.place()] = n
		}
	}
}

func (r *restoring) copy(c cell, in *fields) {
	s := &stagedFile{cell: c}
	s.layout(in)
	r.copies[s.use] = s
}

func (r *restoring) content(at cell, in *fields) {
	f, id := r.f, uint64(0)
	integer(in, &id)
	n := f.tree.nodes[id]
	if n == nil { // it was being forgotten; what it has not sent is left for people
		n = &node{hook: hook{parent: f.tree.nodes[rootNode]}, id: id, gone: true, lost: true}
		n.content.mu.node, n.content.mu.changed = n, f.noteContent
		defer f.forgetContent(n)
	}
	c := &n.content
	record := contentRecord{content: c}
	record.layout(in)
	if c.mu.cell = at; in.bad || f.o.Profile == Dataset {
		return
	}
	c.handles, c.losses = 1, filelock.For(f.c).Losses()
	c.given.Store(true) // nobody knows (INV-5)
	r.contents = append(r.contents, n)
	r.loan(n)
	if err := r.local(c, record.copy); err != nil {
		f.o.Log.Error("the copy of a file that was open is gone: it answers EIO until it is opened again", "file",
			n.name, "error", err)
		c.local, r.lost[n] = nil, true
	}
	if c.local == nil && c.dirty { // or it was being set aside, or sent by its last handle
		c.dirty, c.distrusted, r.lost[n] = false, false, true
	}
	if c.dirty && c.loan != nil && c.loan.torn { // a merge was cut off, and its changes are gone
		c.dirty, r.lost[n] = false, true
	}
	if record.locked {
		n.lockAs(c.status.ID)
		c.doubted = c.dirty
	}
}

// loan goes on with a file that the kernel reads by itself: it still knows it by the same name.
func (r *restoring) loan(n *node) {
	l := n.content.loan
	if l == nil {
		return
	}
	if l.file = r.lent[l.id]; l.file == nil { // it was being given back
		r.lent[l.id], n.content.loan = nil, nil
		return
	}
	delete(r.lent, l.id)
	l.learnFileSystem()
	r.f.loans.keep(n)
	if l.taken {
		n.content.local = l.file
	}
}

// local opens a content's copy, if it has one. Another length than was noted is the work of a
// request that comes again: what that has added is taken back, since it may append, and what it has
// cut off is gone. What the kernel has written by itself stays.
func (r *restoring) local(c *content, use uint64) (err error) {
	if s := r.copies[use]; s != nil {
		delete(r.copies, use)
		if c.local, err = r.f.staging.reopen(s); err != nil {
			return err
		}
	}
	if c.local == nil {
		return nil
	}
	info, err := c.local.Stat()
	switch {
	case err != nil, c.loan != nil && c.loan.torn:
	case info.Size() > c.status.Length:
		err = c.local.Truncate(c.status.Length)
	case info.Size() != c.status.Length:
		c.track()
		c.changes.truncated(info.Size())
		c.resized(r.f, info.Size())
	}
	if err == nil {
		r.f.staging.used.Add(c.status.Length)
	}
	return err
}

func (r *restoring) handle(at cell, in *fields) {
	h := &handle{opening: opening{cell: at}}
	h.layout(in)
	if h.node = r.open(h); h.node == nil {
		return
	}
	c := &h.node.content
	c.handles++
	if h.writes {
		c.writers++
	}
	if h.writes && c.dirty {
		h.noteWrite() // it may have
	}
	if h.locks {
		r.f.o.Log.Error("a lock has ended with the mount's process: the file answers EIO until it is opened again",
			"file", h.node.name)
		h.node.lockAs(h.node.inode)
		c.distrusted = c.dirty
	}
	if h.locks || r.lost[h.node] {
		h.locks, r.failed[h.node] = false, true
		r.f.handles.fail(h)
	}
}

func (r *restoring) listing(at cell, in *fields) {
	l := &listing{opening: opening{cell: at}}
	l.layout(in)
	l.node, l.c = r.open(l), r.f.as(l.caller)
}

// open gives an opening its number back, and tells its node; nil: the kernel has neither.
func (r *restoring) open(what opened) *node {
	o := what.common()
	n := r.f.tree.nodes[o.nodeID]
	if n == nil {
		r.f.ledger.drop(&o.cell)
		return nil
	}
	r.f.handles.open[o.id] = what
	r.f.inherited[o.request] = append(r.f.inherited[o.request], o.id)
	return n
}

// mend does what needs the cluster, and cannot wait until requests come.
func (r *restoring) mend() {
	for _, n := range r.contents {
		c := &n.content
		c.mu.Lock()
		if c.loan != nil && c.loan.torn {
			r.replaceAgain(n)
		}
		c.mu.Unlock()
	}
}

// replaceAgain is for a lent file that has some of two versions.
func (r *restoring) replaceAgain(n *node) {
	c := &n.content
	err := c.replace(context.Background(), r.f, c.status)
	if err == nil {
		return
	}
	r.f.o.Log.Error(
		"a file was being written over with another mount's version, and has some of both until it is opened again",
		"file", n.name, "error", err)
	if c.loan.taken {
		_ = r.f.staging.resize(c.status.Length, 0)
	}
	c.local, c.loan.taken, c.loan.spoiled, c.loan.torn = nil, false, true, false
}

// finish lets go of the contents, which ends those whose last handle was being released. Requests
// are answered by now: to drop pages waits for reads.
func (r *restoring) finish() {
	for _, n := range r.contents {
		if r.failed[n] {
			r.f.lostLocks(n)
		}
		n.content.release(context.Background(), r.f, n)
	}
}
