package fuse

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// This file lends small files to the kernel (passthrough.go) once it has begun to drop their pages. While it keeps them nothing is cheaper. When they have to
// come back, each is copied twice and summed, and takes the machine's memory a second time. Those that were compared with their sums as programs read them
// are lent when they are opened next. Others are compared then, since a kernel that is short of memory forgets nodes too, and all that is known with them.
//
// They are many, and to lend one costs as much as to read it. So these loans last from epoch to epoch, and are bare: the kernel alone has the worker's file
// open, and with it its lock. This process opens it again when it has to, by its handle, which works whatever has become of its name.
//
// The lock is taken exclusively, as by everybody, and then held shared: so this process can have it by a second descriptor before the first one ends (join).
//
// The worker is not asked, and evicts such a file like any other. Its room is free when the loan ends, which it does as soon as the name is gone (removals.go).

const (
	minSmallBytes = 32 << 10         // few pages are soon copied, and most files that programs change are of these
	maxSmallLoans = 1 << 18          // each keeps a file and its inode in the kernel's memory
	dropsInEra    = 16               // files whose pages have to come back, after which those of all others are taken to be gone too
	maxEnding     = 512              // loans that are to end and cannot, since programs have the files open or mapped. Beyond it none begins: each may keep room that a worker counts as free
	maxReminders  = 1 << 12          // that wait to be told
	idleSmall     = 15 * time.Minute // after which a loan ends: the worker's disk cannot be unmounted before
	scarce        = time.Hour        // for so long after an era has begun, files are lent that the kernel has no pages of yet
	reminder      = time.Minute      // after which the worker hears again that a file is in use, and keeps it longer
)

// compared is what is known of a small file that the kernel was given pages of.
type compared struct {
	version dfs.FileVersion
	checks  client.Checks
	era     atomic.Uint64 // in which it got them last
	heard   atomic.Int64  // when the worker heard of it last, in nanoseconds since 1970
}

// era counts from 1 how often the kernel was seen to drop the pages of small files.
func (l *loans) era() uint64 { return l.drops.Load()/dropsInEra + 1 }

// lendsSmall tells whether a file is of a kind that is lent bare.
func (f *fileSystem) lendsSmall(s *dfs.FileStatus) bool {
	return f.loans.on.Load() && s.Persist == dfs.Persisted && !s.Unreadable && s.Length >= f.o.minSmall && s.Length < f.o.minLent && s.Length <= s.BlockSize
}

// comparedOf is nil for a file that is not lent in this way. The content's mu is held, for reading at least.
func (f *fileSystem) comparedOf(c *content, s *dfs.FileStatus) *compared {
	for f.lendsSmall(s) {
		known := c.compared.Load()
		if known != nil && known.version == s.File() {
			return known
		}
		c.compared.CompareAndSwap(known, &compared{version: s.File()})
	}
	return nil
}

// paged notes that the kernel has got the first pages of a file. kept: it was told to keep those that it had.
func (f *fileSystem) paged(c *content, kept bool) {
	known, era := c.compared.Load(), f.loans.era()
	if known == nil {
		return
	}
	if known.era.Swap(era) == era && kept {
		f.loans.noteDrop()
	}
	known.heard.Store(time.Now().UnixNano())
}

// noteDrop is for a file of which the kernel has dropped the pages that it got in this era, or the loan.
func (l *loans) noteDrop() {
	if l.drops.Add(1)%dropsInEra == 0 {
		l.scarce.Store(time.Now().Add(scarce).UnixNano())
	}
}

// forgotten is for a node that the kernel has forgotten. If it still has its name, that was for the memory.
func (f *fileSystem) forgotten(n *node) {
	if known := n.content.compared.Load(); known != nil && !n.old.Load() && f.tree.hangs(n) && (known.era.Load() == f.loans.era() || n.content.unchanged()) {
		f.loans.noteDrop()
	}
	f.endLoan(n) // if it has a bare one, of which there may be very many
}

// compare reads a file for its sums alone, while memory is scarce. That is for programs that read many (client.ReadNearby). The content's mu is held.
func (f *fileSystem) compare(c *content, s *dfs.FileStatus) *compared {
	now := time.Now().UnixNano()
	if now > f.loans.scarce.Load() || now < f.loans.failed.Load() || s.Length > maxTransfer {
		return nil
	}
	known := &compared{version: s.File()}
	buffer, pool := payloadBuffer(int(s.Length))
	defer pool.Put(buffer)
	if !f.c.ReadNearby(context.Background(), s, *buffer, &known.checks) {
		return nil
	}
	known.heard.Store(now)
	c.compared.Store(known)
	return known
}

// lendSmall lends a file, unless the kernel has got its pages in this era; else it is nil. The content's mu is held.
func (f *fileSystem) lendSmall(n *node, s *dfs.FileStatus) *loan {
	c := &n.content
	if !f.lendsSmall(s) {
		return nil
	}
	var l *loan
	if known := c.compared.Load(); known != nil && known.version == s.File() {
		if known.era.Load() == f.loans.era() {
			return nil
		}
		l = f.lendBare(n, &known.checks, s.Length)
	} else if known = f.compare(c, s); known != nil {
		if l = f.lendBare(n, &known.checks, s.Length); l == nil {
			f.loans.failed.Store(time.Now().Add(time.Second).UnixNano())
		}
	}
	if l != nil && c.cached != s.File() { // else the kernel knows its length
		f.forgetAttributes(n.id)
	}
	return l
}

// lendBare lends what was compared, if it is still there and nobody else has it.
func (f *fileSystem) lendBare(n *node, checks *client.Checks, length int64) *loan {
	path, stamp, whole := checks.Whole()
	if !whole || f.loans.behind() || !f.loans.removals.add(path, n) { // before it is opened, so that no removal is missed
		return nil
	}
	l := &loan{checks: checks, bare: true, apart: true, origin: &origin{path: path, device: stamp.Device, inode: stamp.Inode}}
	if fd, ok := openCompared(path, stamp, length); ok {
		defer unix.Close(fd)
		if unix.Flock(fd, unix.LOCK_SH|unix.LOCK_NB) == nil && l.origin.learn(fd) == nil && f.register(l, fd) {
			return l
		}
	}
	f.loans.removals.remove(path, n)
	return nil
}

// openBare opens a file to read that has a bare loan of the version that s tells of. There is nothing new to write down for it.
func (c *content) openBare(s *dfs.FileStatus, out *fuse.OpenOut) bool {
	c.mu.Lock()
	defer c.mu.RWMutex.Unlock()
	if !c.bare() || c.loan.spoiled || c.status.File() != s.File() {
		return false
	}
	c.handles++
	c.takeAttributes(s)
	out.OpenFlags, out.BackingID = out.OpenFlags|fuse.FOPEN_PASSTHROUGH, c.loan.id
	return true
}

// unchanged tells whether the file has a bare loan. The kernel has been asking for that version's length since it began.
func (c *content) unchanged() bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.bare()
}

// remind has the worker hear now and then that a small file is in use. It sees no read of it.
func (f *fileSystem) remind(c *content, s *dfs.FileStatus) {
	known, now := c.compared.Load(), time.Now().UnixNano()
	if known == nil || now-known.heard.Load() < int64(reminder) {
		return
	}
	select {
	case f.loans.reminders <- s:
		known.heard.Store(now)
	default: // with its next opening
	}
}

// remindWorkers works until ctx ends.
func (f *fileSystem) remindWorkers(ctx context.Context) {
	for waiting := f.loans.reminders; ; {
		var files []*dfs.FileStatus
		select {
		case <-ctx.Done():
			return
		case s := <-waiting:
			files = append(files, s)
		}
		if len(waiting) < client.MaxLocalFiles {
			time.Sleep(50 * time.Millisecond) // who opens one file opens others
		}
		for len(waiting) > 0 && len(files) < client.MaxLocalFiles {
			files = append(files, <-waiting)
		}
		f.c.NoteLocalUse(ctx, files)
	}
}

// origin finds a file that the kernel has open (open_by_handle_at(2)).
type origin struct {
	path          string // that it had
	kind          int32
	handle        string
	device, inode uint64
}

func (o *origin) learn(fd int) error {
	handle, _, err := unix.NameToHandleAt(fd, "", unix.AT_EMPTY_PATH)
	if err == nil {
		o.kind, o.handle = handle.Type(), string(handle.Bytes())
	}
	return err
}

// open opens the file. That takes any directory of its file system: the nearest one that is still there.
func (o *origin) open(flags int) (*os.File, error) {
	dir, err := os.Open(filepath.Dir(o.path))
	for above := filepath.Dir(o.path); errors.Is(err, os.ErrNotExist) && above != filepath.Dir(above); {
		above = filepath.Dir(above)
		dir, err = os.Open(above)
	}
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	fd, err := unix.OpenByHandleAt(int(dir.Fd()), unix.NewFileHandle(o.kind, []byte(o.handle)), flags|unix.O_CLOEXEC)
	if err != nil {
		return nil, &os.PathError{Op: "open by its handle", Path: o.path, Err: err}
	}
	file := os.NewFile(uintptr(fd), o.path)
	if stamp, _, ok := host.StampAt(fd); !ok || stamp.Device != o.device || stamp.Inode != o.inode {
		return nil, errors.Join(&os.PathError{Op: "open by its handle", Path: o.path, Err: unix.ESTALE}, file.Close())
	}
	return file, nil
}

// findable tells whether this process can open files by their handles where path lies. It takes a right of its own, and not every file system has them.
func findable(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	stamp, _, _ := host.StampAt(int(file.Fd()))
	o := origin{path: filepath.Join(path, "any"), device: stamp.Device, inode: stamp.Inode}
	if err := o.learn(int(file.Fd())); err != nil {
		return err
	}
	again, err := o.open(unix.O_RDONLY)
	_ = again.Close()
	return err
}

// clothe makes a bare loan one like all others: somebody is about to write to the file. The content's mu is held.
func (f *fileSystem) clothe(n *node) (err error) {
	l := n.content.loan
	if !l.bare {
		return nil
	}
	if l.file, err = l.origin.open(unix.O_RDWR); err != nil {
		f.o.Log.Warn("a worker's file cannot be written to: who has it open or mapped through this mount does not see what is written now", "file", n.name, "error", err)
		l.spoiled = true
		return dfs.Errorf(dfs.Stale, "write", n.name, "the worker's copy cannot be opened") // the kernel looks the name up again, and gets another node
	}
	l.learnFileSystem()
	_ = f.o.Kept.hold(l.id, l.file)
	l.bare = false
	f.loans.keep(n)
	return nil
}

// join has the kernel use the loan's own descriptor in place of the one that it has, which no lease would be granted beside. Nobody has the file open, and
// the content's mu is held. The file is locked throughout: somebody may have it mapped, and the worker punches out what it evicts.
func (f *fileSystem) join(c *content) bool {
	l, before, fd := c.loan, c.loan.id, int(c.loan.file.Fd())
	if unix.Flock(fd, unix.LOCK_SH|unix.LOCK_NB) != nil || !f.register(l, fd) {
		return false
	}
	l.apart = l.bare // such a one is closed again
	c.mu.note()
	if !l.bare {
		f.o.Kept.drop(before)
	}
	f.server.UnregisterBackingFd(before)
	return true
}

// end has a node's bare loan end as soon as it can. It waits for nobody.
func (l *loans) end(n *node) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ending[n] = true
	select {
	case l.ends <- struct{}{}:
	default:
	}
}

// behind tells whether too many loans are waiting to end.
func (l *loans) behind() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.ending) >= maxEnding
}

// recallEnding ends the bare loans that are to, as far as they can. It is apart from recallLoans, for which writers through maps wait: these can be very many.
func (f *fileSystem) recallEnding(now time.Time) {
	f.loans.mu.Lock()
	nodes := slices.Collect(maps.Keys(f.loans.ending))
	f.loans.mu.Unlock()
	for _, n := range nodes {
		if f.isEnding(n) {
			f.recallLoan(n, now)
		}
	}
}

// isEnding tells whether a node's loan is still to end, and takes it off the list if not. One that was idle and could not end is in use after all.
func (f *fileSystem) isEnding(n *node) bool {
	c := &n.content
	c.mu.Lock()
	defer c.mu.RWMutex.Unlock() // none of this is written down
	f.loans.mu.Lock()
	defer f.loans.mu.Unlock()
	switch l := c.loan; {
	case l == nil || !l.bare:
	case !l.ending:
		l.ending, l.recall = true, time.Time{}
		return true
	case !f.loans.removals.follows(l.origin.path, n):
		return true
	default:
		l.ending = false
		l.rest()
	}
	delete(f.loans.ending, n)
	return false
}

// endIdle is for the bare loans of files that nobody has had open since a time.
func (f *fileSystem) endIdle(since time.Time) {
	for _, n := range f.loans.removals.nodes() {
		c := &n.content
		c.mu.RLock()
		if c.bare() && c.handles == 0 && c.loan.recall.Add(-idleLoan).Before(since) {
			f.loans.end(n)
		}
		c.mu.RUnlock()
	}
}

// tendSmall works until the mount has ended.
func (f *fileSystem) tendSmall(ended <-chan struct{}) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go f.remindWorkers(ctx)
	if err := f.loans.removals.open(f.o.Log); err != nil {
		f.o.Log.Warn("small files are read by way of this process, and not by the kernel itself: raise fs.inotify.max_user_instances", "error", err)
	} else {
		go f.loans.removals.hear(f.loans.end)
		defer f.loans.removals.close()
	}
	seconds, minutes := time.NewTicker(time.Second), time.NewTicker(time.Minute)
	defer seconds.Stop()
	defer minutes.Stop()
	for {
		select {
		case <-ended:
			return
		case <-f.loans.ends:
		case <-seconds.C:
		case now := <-minutes.C:
			f.endIdle(now.Add(-idleSmall))
		}
		f.recallEnding(time.Now())
	}
}
