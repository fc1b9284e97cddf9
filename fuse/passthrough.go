package fuse

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// This file lends the files of workers on this machine to the kernel, which then reads them without
// a word to anybody (FUSE passthrough): at the speed of the local disk, and past all checksums. So
// only what was compared with them is lent, and only while nobody changes it (client.Checks, and
// INV-8 of package blockstore).
//
// # What the kernel asks for
//
// While it reads one opening of a node by itself, it must for all, from the same file. And a map of
// such a file is one of the worker's file: the kernel tells of the end of its opening, and nothing
// of the map. Hence
//
// INV-6: a loan lasts until nobody has the worker's file open or mapped, or the kernel has
// forgotten the node, which it does not while there are maps. Every opening until then is of the
// loan.
//
// Who opens a file to write has it taken over (takeover.go). Small files are lent by other rules
// (small.go).
//
// # Other mounts
//
// A version that another mount has written is another node, which the kernel finds when it looks
// the name up again, with the same inode number. Who has the old one open keeps it. Only where
// programs write or lock the file is the new version written over the old one, for all to see
// (replace).
type loans struct {
	on atomic.Bool

	mu      sync.Mutex
	checks  map[dfs.FileVersion]*fuseclient.VerifiedSet
	refused map[dfs.FileVersion]time.Time // until when not to ask again
	lent    map[*node]bool                // with a descriptor
}

// Bounds of what is lent.
const (
	minLentBytes = 4 << 20 // smaller files are read in a few requests, which cost less than to ask the worker
	maxLentBytes = 1 << 40 // what was compared takes a bit for each 64 KiB
	maxLoans     = 512     // each has a descriptor
	maxChecks    = 1 << 16 // files of which is known what was compared; beyond it all is forgotten
)

// When loans that nobody has open are looked at. The worker cannot evict them, and what was written
// through a map is not sent until then.
const (
	idleLoan       = 10 * time.Second
	idleMapped     = time.Second
	maxRecallPause = time.Minute
)

// loan is a worker's file that the kernel reads by itself. The content's mu guards it.
type loan struct {
	file     *os.File // locked: for as long as this or the kernel has it open
	id       int32    // the kernel's name for it
	checks   *fuseclient.VerifiedSet
	taken    bool      // it is the content's copy, and the worker's no more
	spoiled  bool      // it is of no version: nobody may open it any more
	torn     bool      // another version is being written over it
	mapped   bool      // somebody may write to it through a map
	sent     mark      // of what was sent last, or of something before it
	timeless bool      // its file system does not date what is written through maps
	recall   time.Time // when to look whether it can end, if nobody has it open
	pause    time.Duration
}

// rest notes that nobody has the file open any more. Somebody may have it mapped.
func (l *loan) rest() {
	l.pause, l.recall = 0, time.Now().Add(idleLoan)
	if l.mapped {
		l.recall = time.Now().Add(idleMapped)
	}
}

// lendable looks whether the kernel can read files by itself, and lets this process say which.
func (f *fileSystem) lendable() error {
	switch {
	case f.o.Profile == Dataset:
		return fmt.Errorf("the profile %s has the kernel open files by itself", Dataset)
	case f.o.NoPassthrough:
		return fmt.Errorf("it was told not to")
	case f.server.KernelSettings().Flags64()&fuse.CAP_PASSTHROUGH == 0:
		return fmt.Errorf("it takes Linux 6.9")
	}
	file, err := f.staging.create()
	if err != nil {
		return err
	}
	defer f.staging.discard(file)
	id, no := f.server.RegisterBackingFd(&fuse.BackingMap{Fd: int32(file.Fd())})
	switch no {
	case 0:
		f.server.UnregisterBackingFd(id)
	case syscall.EPERM:
		return fmt.Errorf("it takes root")
	case syscall.ELOOP: // the staging folder lies on a file system above another one; the worker's files may not
	default:
		return no
	}
	return nil
}

// checksOf notes what of a version is compared; nil: it is not to be lent.
func (f *fileSystem) checksOf(s *dfs.FileStatus) *fuseclient.VerifiedSet {
	if !f.loans.on.Load() || s.Persist != dfs.Persisted || s.Unreadable || s.Length < f.o.minLent ||
		s.Length > maxLentBytes {
		return nil
	}
	f.loans.mu.Lock()
	defer f.loans.mu.Unlock()
	checks := f.loans.checks[s.File()]
	if checks == nil {
		if len(f.loans.checks) >= maxChecks {
			clear(f.loans.checks)
			clear(f.loans.refused)
		}
		checks = &fuseclient.VerifiedSet{}
		f.loans.checks[s.File()] = checks
	}
	return checks
}

// lend lends the kernel what the content's version is, if all of it lies in one file here and was
// compared; else nil. The content's mu is held.
func (f *fileSystem) lend(n *node, s *dfs.FileStatus) *loan {
	if f.o.prepare != nil {
		f.o.prepare(f, n, s)
	}
	checks := f.checksOf(s)
	if checks == nil {
		return nil
	}
	path, stamp, whole := checks.Whole()
	if !whole || !f.loans.add(n, s.File()) {
		return nil
	}
	if fd, ok := openCompared(path, stamp, s.Length); ok {
		l := &loan{checks: checks, file: os.NewFile(uintptr(fd), path)}
		if l.learnFileSystem(); fuseclient.For(f.c).AcquireBackingFile(context.Background(), s, checks) &&
			f.register(l, fd) {
			return l
		}
		_ = l.file.Close()
	}
	f.loans.refuse(n, s.File())
	return nil
}

// register gives the kernel a loan's file by its descriptor, and the keeper unless the loan is
// bare.
func (f *fileSystem) register(l *loan, fd int) bool {
	id, no := f.server.RegisterBackingFd(&fuse.BackingMap{Fd: int32(fd)})
	if no != 0 {
		f.o.Log.Debug("the kernel does not take a file for passthrough", "error", no)
		return false
	}
	l.id = id
	_ = f.o.Kept.hold(l.id, l.file) // else nobody goes on after this process, and the log says so
	return true
}

// learnFileSystem takes one that does not tell for timeless, which costs time and misses nothing.
func (l *loan) learnFileSystem() {
	var fs unix.Statfs_t
	err := unix.Fstatfs(int(l.file.Fd()), &fs)
	l.timeless = err != nil || fs.Type == unix.TMPFS_MAGIC || fs.Type == unix.RAMFS_MAGIC
}

// beginLoan makes the loan of a file that nobody has open, if its first opening can have one. The
// content's mu is held.
func (f *fileSystem) beginLoan(n *node, s *dfs.FileStatus, flags uint32) {
	c := &n.content
	if c.status != nil && s.Version < c.status.Version { // INV-4
		s = c.status
	}
	// Who writes and reads is mostly a database, which must hear of lost locks at once.
	if !writing(flags) {
		if c.loan = f.lend(n, s); c.loan != nil {
			c.status = s
		}
	}
}

// openCompared opens a worker's file and takes its lock, if it is what it was when its bytes were
// compared.
func openCompared(path string, stamp host.FileStamp, length int64) (fd int, ok bool) {
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, false
	}
	if unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB) == nil {
		if now, size, ok := host.StampAt(fd); ok && now == stamp && size == length {
			return fd, true
		}
	}
	_ = unix.Close(fd)
	return 0, false
}

// add notes a loan, if there may be one more, and it was not refused a moment ago.
func (l *loans) add(n *node, version dfs.FileVersion) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.lent) >= maxLoans || time.Now().Before(l.refused[version]) {
		return false
	}
	delete(l.refused, version)
	l.lent[n] = true
	return true
}

// keep notes a loan that is there already, however many there are: one of the process before, or a
// bare one that a writer needs a descriptor of.
func (l *loans) keep(n *node) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lent[n] = true
}

// refuse ends what add has begun, for a while: another mount may have the file, or the worker has
// lent enough.
func (l *loans) refuse(n *node, version dfs.FileVersion) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.lent, n)
	l.refused[version] = time.Now().Add(idleLoan)
}

// has tells whether a node has a loan that is not bare.
func (l *loans) has(n *node) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lent[n]
}

func (l *loans) remove(n *node) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.lent, n)
}

// nodes are those with a loan that is not bare. It is a copy, since each is looked at under its
// content's lock, which comes before this one.
func (l *loans) nodes() []*node {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.lent))
}

// openLent opens a file that the kernel reads by itself, or can from now on. It is false for all
// others. The content's mu is held.
func (f *fileSystem) openLent(n *node, s *dfs.FileStatus, flags uint32, out *fuse.OpenOut) (bool, error) {
	c, writes := &n.content, writing(flags)
	// With nobody at it the loan can end. Who writes does better with the kernel's pages, needs no
	// room for what he cuts off, and a newer version can be lent in the place of this one, in place
	// of being written over it.
	if c.loan != nil && c.handles == 0 && (writes || c.newer(s)) {
		f.recall(n)
	}
	if c.loan == nil && c.handles == 0 {
		f.beginLoan(n, s, flags)
	}
	if c.loan == nil {
		return false, nil
	}
	c.cached = dfs.FileVersion{}
	c.given.Store(true) // nobody hears of it
	if c.loan.spoiled {
		return false, dfs.Errorf(dfs.Stale, "open", n.name, "what was written to it could not be sent")
	}
	c.takeAttributes(s)
	if _, err := c.catchUp(f, s); err != nil {
		return false, err
	}
	// A map needs the copy now. Who only writes cannot have one that writes, and may cut the file
	// before he writes to it.
	if flags&syscall.O_ACCMODE == syscall.O_RDWR {
		err := c.stage(context.Background(), f, c.status.Length)
		if err == nil && !c.loan.mapped {
			c.loan.mapped = true
			c.loan.sent, err = c.changed() // what came before was written by this process, which knows of it
		}
		if err != nil {
			return false, err
		}
	}
	if writes {
		out.OpenFlags |= fuse.FOPEN_DIRECT_IO // of reads and writes; maps are of the file all the same
	}
	c.handles++
	out.OpenFlags |= fuse.FOPEN_PASSTHROUGH
	out.BackingID = c.loan.id
	return true, nil
}

// writing tells whether a file is opened to change it.
func writing(flags uint32) bool {
	return flags&(syscall.O_ACCMODE|syscall.O_TRUNC) != syscall.O_RDONLY
}

// takeAttributes is for a loan, which outlasts modes and owners. mu is held.
func (c *content) takeAttributes(s *dfs.FileStatus) {
	if c.local == nil && c.status.File() == s.File() {
		c.status = s
	}
}

// newer tells whether s is of a version that others have put in the place of the content's. mu is
// held.
func (c *content) newer(s *dfs.FileStatus) bool {
	return !c.dirty && s.ID == c.status.ID && s.Version > c.status.Version
}

// outgrown tells whether a node stands for a version that is not the file's any more, since the
// kernel has it lent: then another node is to stand for the file. Not where programs write to it or
// lock it, who go on with the file as it is (replace).
func (f *fileSystem) outgrown(n *node, s *dfs.FileStatus) bool {
	c := &n.content
	c.mu.RLock()
	spoiled, newer := c.loan != nil && c.loan.spoiled, c.loan != nil && c.newer(s)
	c.mu.RUnlock()
	if newer && !spoiled && n.lockedAs() == nil {
		spoiled = !slices.ContainsFunc(f.handles.files(), func(h *handle) bool { return h.node == n && h.writes })
	}
	if spoiled {
		n.old.Store(true)
	}
	return spoiled
}

// lookAgain has the kernel look up which node stands for the file now, before it opens or cuts a
// former version. A thread that comes back with the same node did not come by a name, but by what a
// program has open (/proc/self/fd), and gets that.
func (f *fileSystem) lookAgain(caller fuse.Caller, n *node) error {
	// Programs outside of the mount's PID namespace all have the number 0: none of them can be told
	// from another, and so they are always sent to look again.
	if !n.old.Load() || caller.Pid != 0 && n.refused.CompareAndSwap(caller.Pid, 0) {
		return nil
	}
	n.refused.Store(caller.Pid)
	return dfs.Errorf(dfs.Stale, "open", n.name, "another client has written to it")
}

// unmapped tells whether nobody has the file open but this loan: no program has it mapped. mu is
// held.
//
// The kernel grants a lease for writing only to who is alone with a file. The worker may be the
// other one, and is asked to close it.
func (c *content) unmapped(f *fileSystem) bool {
	l := c.loan
	if l.unshared() {
		return true
	}
	if l.taken {
		return false
	}
	fuseclient.For(f.c).CloseBackingFile(context.Background(), c.status, l.checks)
	return l.unshared()
}

func (l *loan) unshared() bool {
	if _, err := unix.FcntlInt(l.file.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		return false
	}
	_, err := unix.FcntlInt(l.file.Fd(), unix.F_SETLEASE, unix.F_UNLCK)
	return err == nil
}

// endLoan ends the loan of a node that the kernel has forgotten, or that is forgotten with the
// mount.
func (f *fileSystem) endLoan(n *node) {
	c := &n.content
	c.mu.RLock()
	lent := c.loan != nil
	c.mu.RUnlock()
	if !lent {
		return
	}
	err := c.send(context.Background(), f, n) // what was written through maps
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil && c.dirty {
		c.leave(f, n.name)
	}
	f.giveBack(n)
}

// recall ends a loan that nobody has open or mapped, unless something has to be sent before. The
// content's mu is held.
func (f *fileSystem) recall(n *node) bool {
	c := &n.content
	if c.dirty || !c.unmapped(f) || c.noteMapped(f) != nil || c.dirty {
		return false
	}
	f.giveBack(n)
	return true
}

// giveBack ends a loan, if there is one. Its copy is sent. The content's mu is held.
func (f *fileSystem) giveBack(n *node) {
	c := &n.content
	if c.loan == nil {
		return
	}
	if c.loan.taken {
		_ = f.staging.resize(c.status.Length, 0)
		c.local = nil
	}
	l := c.loan
	c.loan = nil
	f.o.Kept.drop(l.id)
	f.server.UnregisterBackingFd(l.id)
	_ = l.file.Close()
	f.loans.remove(n)
}

// endLoans is for the end of the mount.
func (f *fileSystem) endLoans() {
	f.loans.on.Store(false)
	for _, n := range f.loans.nodes() {
		f.endLoan(n)
	}
}

// recallLoans ends loans of files that nobody has open, so that workers may evict them.
func (f *fileSystem) recallLoans(ended <-chan struct{}) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ended:
			return
		case now := <-ticker.C:
			for _, n := range f.loans.nodes() {
				f.recallLoan(n, now)
			}
		}
	}
}

// recallLoan looks at a file less and less often while somebody has it mapped. What he writes is
// sent each time.
func (f *fileSystem) recallLoan(n *node, now time.Time) {
	c := &n.content
	c.mu.RLock()
	due := c.loan != nil && c.handles == 0 && !now.Before(c.loan.recall)
	c.mu.RUnlock()
	if !due {
		return
	}
	if err := c.send(context.Background(), f, n); err != nil {
		f.o.Log.Warn("what was written to a file through a map cannot be sent yet", "file", n.name, "error", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.loan != nil && c.handles == 0 && !f.recall(n) {
		c.loan.pause = min(max(2*c.loan.pause, time.Second), maxRecallPause)
		c.loan.recall = now.Add(c.loan.pause)
	}
}
