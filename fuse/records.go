package fuse

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// This file is what a mount notes for the process that follows it (resume.go). Who changes a layout
// raises ledgerFormat.
//
// INV-9: what an answer tells the kernel is in the ledger before the answer is sent. So a successor
// may know more than the kernel, and never less.

// recordKind says what a record is of.
type recordKind uint8

const (
	ofKernel recordKind = iota
	ofNode
	ofContent
	ofCopy
	ofHandle
	ofListing
)

// nodeRecord is a node, with numbers where that has pointers.
type nodeRecord struct {
	*node
	places []place
	linked bool
}

func (r *nodeRecord) layout(f *fields) {
	integer(f, &r.id)
	integer(f, &r.inode)
	integer(f, &r.lookups)
	integer(f, &r.holds)
	f.text((*string)(&r.left))
	f.flags(&r.gone, &r.lost, &r.linked)
	f.shared(&r.dir)
	f.shared(&r.old)
	if n := f.count(len(r.places)); f.reads {
		r.places = make([]place, n)
	}
	for i := range r.places {
		integer(f, &r.places[i].parent)
		f.text(&r.places[i].name)
	}
	if present(f, &r.times) {
		f.time(&r.times.access)
		f.time(&r.times.change)
	}
}

// addLocked makes a node one that the kernel knows.
func (t *tree) addLocked(n *node) {
	t.nodes[n.id] = n
	n.content.mu.node, n.content.mu.changed = n, t.noteContent
}

// noteLocked has a node written down as it is when the tree is unlocked.
func (t *tree) noteLocked(n *node) {
	if t.ledger != nil && !slices.Contains(t.unnoted, n) {
		t.unnoted = append(t.unnoted, n)
	}
}

// note writes a node down that was changed without the tree's lock.
func (t *tree) note(n *node) {
	t.mu.Lock()
	defer t.unlock()
	t.noteLocked(n)
}

// unlock ends a change of the tree. It is one of the ledger, so that no successor finds two nodes
// at one name.
func (t *tree) unlock() {
	defer t.mu.Unlock()
	if len(t.unnoted) == 0 {
		return
	}
	t.ledger.begin()
	defer t.ledger.commit()
	for _, n := range t.unnoted {
		if t.nodes[n.id] != n {
			t.ledger.end(&n.cell)
			continue
		}
		r := t.recordLocked(n)
		r.layout(t.ledger.blank())
		t.ledger.put(&n.cell, ofNode)
	}
	t.unnoted = t.unnoted[:0]
}

// recordLocked is good until the next call.
func (t *tree) recordLocked(n *node) nodeRecord {
	t.scratch = t.scratch[:0]
	if n.parent != nil {
		t.scratch = append(t.scratch, n.place())
	}
	for _, h := range n.also {
		t.scratch = append(t.scratch, h.place())
	}
	return nodeRecord{n, t.scratch, t.linked[n.inode] == n}
}

// contentLock has a content written down whenever somebody has had it to change it. So no change
// can be forgotten, and a successor finds it as it was between two of them. The bytes of its copy
// may be ahead of that by one request, which the kernel sends again.
type contentLock struct {
	sync.RWMutex
	node    *node
	changed func(*node) // nil: nothing is written down
	cell    cell
}

// Unlock ends a change.
func (l *contentLock) Unlock() {
	l.note()
	l.RWMutex.Unlock()
}

// note is for who holds the lock, and is about to do what cannot simply be done again.
func (l *contentLock) note() {
	if l.changed != nil {
		l.changed(l.node)
	}
}

// contentRecord is a content. In the ledger its node's number comes before it.
type contentRecord struct {
	*content
	copy   uint64 // see stagedFile.use
	locked bool
}

func (r *contentRecord) layout(f *fields) {
	integer(f, &r.copy)
	integer(f, &r.appended.request)
	integer(f, &r.appended.bytes)
	f.flags(&r.dirty, &r.distrusted, &r.locked)
	f.status(&r.status)
	if r.dirty {
		r.changes.layout(f)
	}
	if present(f, &r.loan) {
		l := r.loan
		integer(f, &l.id)
		integer(f, &l.sent.at)
		integer(f, &l.sent.sum)
		f.flags(&l.taken, &l.spoiled, &l.mapped, &l.torn)
		holder := l.checks.Holder()
		if f.text(&holder); f.reads {
			l.checks = fuseclient.HeldBy(holder)
		}
	}
}

// noteContent writes down what the cluster cannot tell again: the version that somebody has open,
// or may have without a word (Dataset), and what a directory was that is removed. The content's mu
// is held.
func (f *fileSystem) noteContent(n *node) {
	c := &n.content
	if c.status == nil || c.handles == 0 && c.loan == nil && f.o.Profile == General && !c.status.IsDir() {
		f.ledger.drop(&c.mu.cell)
		return
	}
	r := contentRecord{c, f.staging.useOf(c.local), n.lockedAs() != nil}
	f.ledger.begin()
	defer f.ledger.commit()
	out := f.ledger.blank()
	integer(out, &n.id)
	r.layout(out)
	f.ledger.put(&c.mu.cell, ofContent)
}

// forgetContent ends a record that no release ends, of a node that the kernel has forgotten.
func (f *fileSystem) forgetContent(n *node) {
	if f.ledger == nil || f.o.Profile == General && !n.dir.Load() {
		return
	}
	n.content.mu.Lock()
	defer n.content.mu.Unlock()
	n.content.mu.changed = nil
	f.ledger.drop(&n.content.mu.cell)
}

// opening is what open files and directories have in common. The lock of handles guards cell.
type opening struct {
	id      uint64
	nodeID  uint64
	request uint64 // that opened it
	cell    cell
}

func openingOf(h *fuse.InHeader, n *node) opening {
	return opening{nodeID: n.id, request: requestOf(h)}
}

func (o *opening) common() *opening { return o }

func (o *opening) layout(f *fields) {
	integer(f, &o.id)
	integer(f, &o.nodeID)
	integer(f, &o.request)
}

// opened is a *handle or a *listing.
type opened interface {
	common() *opening
	layout(*fields) recordKind
}

func (h *handle) layout(f *fields) recordKind {
	h.opening.layout(f)
	f.flags(&h.writes, &h.locks)
	f.shared(&h.failed)
	return ofHandle
}

func (l *listing) layout(f *fields) recordKind {
	l.opening.layout(f)
	integer(f, &l.caller.Uid)
	integer(f, &l.caller.Gid)
	integer(f, &l.caller.Pid)
	for _, b := range []*bookmark{&l.began, &l.reached} {
		integer(f, &b.entries)
		f.text(&b.name)
	}
	return ofListing
}

// note writes down what is open, unless it was released meanwhile.
func (h *handles) note(what opened) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.noteLocked(what)
}

func (h *handles) noteLocked(what opened) {
	if h.ledger == nil || h.open[what.common().id] != what {
		return
	}
	h.ledger.begin()
	defer h.ledger.commit()
	h.ledger.put(&what.common().cell, what.layout(h.ledger.blank()))
}

// fail has an opening answer EIO from now on.
func (h *handles) fail(file *handle) {
	file.failed.Store(true)
	h.note(file)
}

// lockOwner is who has locks of one kind.
type lockOwner struct {
	id    uint64
	flock bool
}

// noteLocks notes that somebody has a lock by an opening, or surely has none any more. Locks end
// with this process, and who counts on one must hear of that.
func (f *fileSystem) noteLocks(h *handle, who lockOwner, has bool) {
	if by := h.locker.Load(); f.ledger == nil || by == nil || !has && filelock.For(f.c).Lost(by) {
		return
	}
	f.handles.mu.Lock()
	defer f.handles.mu.Unlock()
	h.owners = slices.DeleteFunc(h.owners, func(o lockOwner) bool { return o == who })
	if has {
		h.owners = append(h.owners, who)
	}
	h.locks = len(h.owners) > 0
	f.handles.noteLocked(h)
}

func (f *fields) shared(flag *atomic.Bool) {
	set := flag.Load()
	if f.flags(&set); f.reads {
		flag.Store(set)
	}
}

// time has seconds apart, since programs set times that nanoseconds cannot count.
func (f *fields) time(t *time.Time) {
	seconds, nanos := t.Unix(), int64(t.Nanosecond())
	integer(f, &seconds)
	if integer(f, &nanos); f.reads {
		*t = time.Unix(seconds, nanos)
	}
}

// status is kept as masters send it, so that what is added to it is kept too. Attributes that
// programs have set are left out: they can be large, and are asked for each time.
func (f *fields) status(s **dfs.FileStatus) {
	if f.reads {
		m, n := &pb.FileStatus{}, f.count(0)
		f.bad = m.UnmarshalVT(f.bytes[:n]) != nil || f.bad
		*s, f.bytes = rpc.StatusFromProto(m), f.bytes[n:]
	} else {
		m := rpc.StatusToProto(*s)
		m.Xattr = maps.Clone(m.Xattr)
		maps.DeleteFunc(m.Xattr, func(name string, _ []byte) bool { return !strings.HasPrefix(name, "forebay.") })
		n := f.count(m.SizeVT())
		f.bytes = append(f.bytes, make([]byte, n)...)
		_, _ = m.MarshalToSizedBufferVT(f.bytes) // it fills the end, and has the room that it asked for
	}
	integer(f, &(*s).Links)
}
