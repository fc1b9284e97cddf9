package fuse

import (
	"encoding/binary"
	"maps"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// trust lets the kernel believe names and attributes for as long as the leader has promised to tell
// of their changes, and passes that word on.
//
// The leader does not wait for the kernel, which may be waiting for the leader. So stat(2) can be a
// moment behind; openings ask the client, and never are.
//
// INV-10: a path is noted here before the client is asked for its promise: a recall finds it, or
// there is no promise any more.
//
// It takes a keeper: without a successor, a process that is killed while it waits in the kernel
// would hang with its mount (ErrStuck).
type trust struct {
	on atomic.Bool

	mu    sync.Mutex // taken under the client's
	given map[dfs.Path]belief

	// Apart, since a name waits for its directory's lock, and so for requests that may wait for a
	// master. Attributes wait for nobody.
	names, attributes doubts
}

// belief is what the kernel was told of a path.
type belief struct {
	node  *node
	at    place
	since time.Time
}

const (
	maxBeliefs = 1 << 18 // beyond it the kernel is told Options.valid, as without a promise
	maxTrust   = 30 * time.Second
	// Of recalls. Most are of this mount's own changes: by then the directory is free, and what was
	// removed forgotten.
	gathering = 10 * time.Millisecond
)

// startTrust works until the mount has ended.
func (f *fileSystem) startTrust(ended <-chan struct{}) {
	t, device := &f.trust, deviceOf(f.server)
	if f.o.Profile != General || f.server.KernelSettings().Flags64()&fuse.CAP_HAS_EXPIRE_ONLY == 0 {
		return
	}
	t.given = make(map[dfs.Path]belief)
	t.names.wake, t.attributes.wake = make(chan struct{}, 1), make(chan struct{}, 1)
	go t.names.work(ended, func(id uint64, at place) { f.expireNames(device, id, at) })
	go t.attributes.work(ended, func(id uint64, _ place) {
		if f.tree.get(id) != nil {
			f.forgetAttributes(id)
		}
	})
	go t.age(ended, fuseclient.For(f.c).OnInvalidate(t.recall))
	if f.o.Kept.Resumes() {
		f.doubtAll()
	}
	t.on.Store(true)
}

// doubtAll is for what was promised to the process before: nobody will tell of its changes.
func (f *fileSystem) doubtAll() {
	f.tree.mu.Lock()
	defer f.tree.mu.Unlock()
	for _, n := range f.tree.nodes {
		n.trusted.Store(true)
		f.trust.doubt(belief{node: n})
	}
}

// believable is for how long the kernel may believe that n is at path, and as s says. c has asked
// for s.
func (f *fileSystem) believable(c *client.Client, n *node, path dfs.Path, s *dfs.FileStatus) time.Duration {
	if s.Links > 1 && !s.IsDir() { // it can be changed by another path
		return f.o.valid
	}
	if at, known := f.tree.placeOf(n.id); !known || !f.trust.give(path, belief{n, at, time.Now()}) {
		return f.o.valid
	}
	return max(f.o.valid, min(fuseclient.For(c).LeaseRemaining(path, s), maxTrust)) // INV-10
}

// prolong has the kernel believe the answer to a lookup for longer, if it can.
func (f *fileSystem) prolong(c *client.Client, path dfs.Path, s *dfs.FileStatus, out *fuse.EntryOut) {
	if !f.trust.on.Load() {
		return
	}
	n := f.tree.get(out.NodeId)
	valid := f.believable(c, n, path, n.content.newest(s))
	if out.SetAttrTimeout(valid); out.EntryTimeout() > 0 {
		out.SetEntryTimeout(valid)
	}
}

// give notes a belief, if there is room.
func (t *trust) give(path dfs.Path, b belief) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	before, known := t.given[path]
	if !known && len(t.given) >= maxBeliefs || t.names.behind() {
		return false
	}
	if known && (before.node != b.node || before.at != b.at) {
		t.doubt(before) // no recall would find it any more
	}
	b.node.trusted.Store(true)
	t.given[path] = b
	return true
}

// recall is the client's word that a path may have changed, or all from there down.
func (t *trust) recall(path dfs.Path, below bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if b, known := t.given[path]; known {
		delete(t.given, path)
		t.doubt(b)
	}
	if !below {
		return
	}
	for p, b := range t.given {
		if path.Contains(p) {
			delete(t.given, p)
			t.doubt(b)
		}
	}
}

func (t *trust) doubt(b belief) {
	t.names.add(b.node.id, b.at)
	t.attributes.add(b.node.id, b.at)
}

// renamed is for a node that this mount has moved, or nil: the kernel takes its belief along to the
// new name, of which nothing was promised.
func (t *trust) renamed(n *node) {
	if n != nil && n.trusted.Load() {
		t.names.add(n.id, place{})
	}
}

// age makes room of what the kernel has long stopped believing, and calls end with the mount.
func (t *trust) age(ended <-chan struct{}, end func()) {
	defer end()
	ticker := time.NewTicker(maxTrust)
	defer ticker.Stop()
	for {
		select {
		case <-ended:
			return
		case now := <-ticker.C:
			t.sweep(now)
		}
	}
}

func (t *trust) sweep(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.given, func(_ dfs.Path, b belief) bool { return now.Sub(b.since) > 2*maxTrust })
}

// placeOf is where a node hangs, or did last; zero for the root. It is false for one that the
// kernel has forgotten.
func (t *tree) placeOf(id uint64) (place, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.nodes[id]
	if n == nil || n.parent == nil {
		return place{}, n != nil
	}
	return n.place(), true
}

// expireNames has the kernel ask again before it uses the name that a node had, or has now.
func (f *fileSystem) expireNames(device *os.File, id uint64, had place) {
	has, known := f.tree.placeOf(id)
	if !known {
		return
	}
	if expire(device, has); had != has {
		expire(device, had)
	}
}

// expire is not go-fuse's EntryNotify, which takes the name away: getcwd(3) would fail below a
// directory that has merely got another mode, and what is mounted there would go.
func expire(device *os.File, at place) {
	const expireOnly = 1 // FUSE_EXPIRE_ONLY
	if at.name == "" {
		return
	}
	body := binary.NativeEndian.AppendUint64(nil, at.parent)
	body = binary.NativeEndian.AppendUint32(body, uint32(len(at.name)))
	body = binary.NativeEndian.AppendUint32(body, expireOnly)
	// A name that it has forgotten is as good.
	_ = notify(device, fuse.NOTIFY_INVAL_ENTRY, append(body, at.name+"\x00"...))
}

// doubts are nodes that the kernel is to be told of, each once. None is ever dropped: while they
// are too many, no more are trusted.
type doubts struct {
	mu    sync.Mutex
	nodes map[uint64]place
	wake  chan struct{}
}

func (d *doubts) add(id uint64, at place) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.nodes == nil {
		d.nodes = make(map[uint64]place)
	}
	if d.nodes[id] == (place{}) {
		d.nodes[id] = at
	}
	select {
	case d.wake <- struct{}{}:
	default:
	}
}

func (d *doubts) behind() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.nodes) >= maxBeliefs
}

func (d *doubts) take() (nodes map[uint64]place) {
	d.mu.Lock()
	defer d.mu.Unlock()
	nodes, d.nodes = d.nodes, nil
	return nodes
}

// work tells the kernel, and holds no lock while it does. It tells once more after a second or two:
// an answer that was on its way makes the kernel believe again, and nothing says when it has
// arrived.
func (d *doubts) work(ended <-chan struct{}, tell func(uint64, place)) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	var batch, older map[uint64]place
	for told := make(map[uint64]place); ; {
		select {
		case <-ended:
			return
		case <-d.wake:
			time.Sleep(gathering)
			batch = d.take()
			maps.Copy(told, batch)
		case <-ticker.C:
			batch, older, told = older, told, make(map[uint64]place)
		}
		for id, at := range batch {
			tell(id, at)
		}
	}
}
