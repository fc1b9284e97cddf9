// Package kernel models the FUSE client of Linux 6.9, so that the file system of a FUSE mount can
// run in the simulator. It offers system calls to simulated processes, sends FUSE requests to a
// daemon, and keeps the caches that lie between the two: names, attributes and pages.
//
// The model follows fs/fuse with the options that Forebay negotiates: auto_inval_data,
// default_permissions and parallel directory operations, without the writeback cache and without
// atomic O_TRUNC. Comments name the corresponding kernel functions. Caches are evicted at random.
//
// Paths are relative to the root and clean, such as "a/b". Symbolic links are never followed. All
// processes run as root, and signals are not modeled.
//
// # Crashes
//
// The kernel outlives its daemon. Requests wait while no daemon is attached, and Attach resends
// those that the previous daemon had received but not answered. The kernel's own work never runs in
// a goroutine of the daemon, so a crash cannot leave a page or a directory locked.
//
// The simulator runs one goroutine at a time, so the state needs no mutex. The locks here are those
// that Linux holds while it waits for a reply.
package kernel

import (
	"context"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/host"
)

const (
	resentBit = 1 << 63 // FUSE_UNIQUE_RESEND

	// maxTransit bounds the time that a request or a reply takes to reach the other side.
	maxTransit = 100 * time.Microsecond

	// firstPID exceeds every real process ID, so that the daemon finds no such process in /proc.
	firstPID = 1 << 23
)

// Kernel is the kernel's side of one FUSE mount. System calls block, cannot be canceled, and return
// errors of type syscall.Errno.
type Kernel struct {
	// Violated is called when the daemon breaks a rule of the protocol. It must be set.
	Violated func(format string, args ...any)
	// Dispatched, if not nil, is called by the daemon's goroutine before it handles a request.
	Dispatched func()
	// Handled, if not nil, is called by the daemon's goroutine before it replies. It may block.
	Handled func()

	machine host.Host
	daemon  host.Host          // nil while no daemon is attached
	fs      fuse.RawFileSystem // nil while no daemon is attached
	pending []*request         // in the order of submission
	unique  uint64
	pids    uint32

	noOpen, noFlush bool // the daemon has replied ENOSYS to such a request

	root        *inode
	renames     *host.Mutex // s_vfs_rename_mutex
	inodes      map[uint64]*inode
	attrVersion uint64

	backings   map[int32]*Backing
	backingIDs int32

	keepsCaches bool // disables random evictions; for tests
}

// New returns a kernel without a daemon. Its background work runs on machine, which must not crash.
func New(machine host.Host) *Kernel {
	k := &Kernel{
		machine: machine, renames: host.NewMutex(machine), inodes: map[uint64]*inode{}, backings: map[int32]*Backing{},
	}
	k.root = k.newInode(fuse.FUSE_ROOT_ID, syscall.S_IFDIR)
	k.root.refs = 1
	return k
}

// A handler calls one method of the file system. It runs again if the request is resent.
type handler func(fs fuse.RawFileSystem, header fuse.InHeader) fuse.Status

type request struct {
	name     string
	header   fuse.InHeader
	handle   handler
	received bool // a daemon has read the request
	status   fuse.Status
	answered host.Event
}

// Attach connects a daemon, and sends it all unanswered requests. Handlers run on daemon.
func (k *Kernel) Attach(daemon host.Host, fs fuse.RawFileSystem) {
	k.daemon, k.fs = daemon, fs

	// A FORGET has no reply, so the kernel does not keep it once a daemon has read it.
	k.pending = slices.DeleteFunc(k.pending, func(r *request) bool { return r.received && r.name == "FORGET" })
	for _, r := range k.pending {
		if r.received {
			r.header.Unique |= resentBit
		}
		k.dispatch(r)
	}
}

// Detach disconnects the daemon. The caller must kill the daemon's goroutines.
func (k *Kernel) Detach() { k.daemon, k.fs = nil, nil }

// submit queues a request without waiting for the reply.
func (k *Kernel) submit(name string, node uint64, pid uint32, handle handler) *request {
	k.unique += 2
	r := &request{name: name, handle: handle, answered: k.machine.NewEvent()}
	r.header = fuse.InHeader{Unique: k.unique, NodeId: node, Caller: fuse.Caller{Pid: pid}}
	k.pending = append(k.pending, r)
	if k.daemon != nil {
		k.dispatch(r)
	}
	return r
}

// call sends a request and waits for the reply.
func (k *Kernel) call(name string, node uint64, pid uint32, handle handler) error {
	r := k.submit(name, node, pid, handle)
	wait(r.answered)
	k.transit(k.machine)
	if r.status != fuse.OK {
		return syscall.Errno(r.status)
	}
	return nil
}

func (k *Kernel) dispatch(r *request) {
	daemon, fs := k.daemon, k.fs
	daemon.Go(r.name, func() {
		k.transit(daemon)
		r.received = true
		if k.Dispatched != nil {
			k.Dispatched()
		}

		r.status = r.handle(fs, r.header)
		if k.Handled != nil {
			k.Handled()
		}

		k.pending = slices.DeleteFunc(k.pending, func(other *request) bool { return other == r })
		r.answered.Set()
	})
}

// transit sleeps briefly, so that requests, replies and notifications can overtake each other.
func (k *Kernel) transit(h host.Host) {
	_ = h.Sleep(context.Background(), time.Duration(k.machine.Rand().Int64N(int64(maxTransit))))
}

// InvalidateAttributes handles FUSE_NOTIFY_INVAL_INODE with a negative offset. It never blocks.
func (k *Kernel) InvalidateAttributes(node uint64) {
	if n := k.inodes[node]; n != nil {
		n.bumpVersion()
		n.validUntil = time.Time{}
	}
}

// InvalidatePages handles FUSE_NOTIFY_INVAL_INODE. It invalidates the attributes, and then writes
// back and drops the pages from the one that contains offset on. It waits for locked pages.
func (k *Kernel) InvalidatePages(node uint64, offset int64) {
	k.InvalidateAttributes(node)
	if n := k.inodes[node]; n != nil && offset >= 0 {
		n.refs++
		k.await("invalidate-pages", func() {
			n.invalidatePages(offset)
			n.put()
		})
	}
}

// ExtendLength handles a FUSE_NOTIFY_STORE of the last byte whose copy fails. It extends the size
// first, and then waits for the page, which it leaves unchanged.
func (k *Kernel) ExtendLength(node uint64, length int64) {
	n := k.inodes[node]
	if n == nil || length == 0 {
		return
	}
	if length > n.size {
		n.wrote(length)
	}

	n.refs++
	k.await("extend-length", func() {
		n.unlockedPage((length - 1) / PageBytes)
		n.put()
	})
}

// DropEntry handles FUSE_NOTIFY_INVAL_ENTRY. It waits for the directory's lock.
func (k *Kernel) DropEntry(parent uint64, name string) {
	k.changeEntries(parent, func(dir *inode) { dir.dropDentry(name) })
}

// ExpireEntry is like DropEntry with FUSE_EXPIRE_ONLY, which only ends the name's timeout.
func (k *Kernel) ExpireEntry(parent uint64, name string) {
	k.changeEntries(parent, func(dir *inode) {
		if d := dir.dentries[name]; d != nil {
			d.validUntil = time.Time{}
			dir.statStale = true
		}
	})
}

func (k *Kernel) changeEntries(parent uint64, change func(dir *inode)) {
	dir := k.inodes[parent]
	if dir == nil {
		return
	}

	dir.refs++
	k.await("invalidate-entry", func() {
		defer dir.put()
		defer dir.acquire()()
		change(dir)
	})
}

// await runs work to its end, even if the caller is killed while it waits.
func (k *Kernel) await(name string, work func()) {
	done := k.machine.NewEvent()
	k.machine.Go(name, func() {
		work()
		done.Set()
	})
	wait(done)
}

func (k *Kernel) newPID() uint32 {
	k.pids++
	return firstPID + k.pids
}

// evicts returns true once in n calls, on average.
func (k *Kernel) evicts(n int) bool { return !k.keepsCaches && k.machine.Rand().IntN(n) == 0 }

func wait(e host.Event) { _ = e.Wait(context.Background()) }
