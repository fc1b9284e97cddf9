package fuse

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// This file lends small files to the kernel (passthrough.go) once it has begun to drop their pages. While it keeps them nothing is cheaper. When they have to
// come back, each is copied twice and summed, and takes the machine's memory a second time.
//
// They are many, and to lend one costs as much as to read it. So these loans last from epoch to epoch, and are bare: the kernel alone has the worker's file
// open, and with it its lock. This process opens it again when it has to, by its handle, which works whatever has become of its name.
//
// The worker is not asked, and evicts such a file like any other. Its room is free when the loan ends, which it does as soon as the name is gone (removals.go).

const (
	minSmallBytes = 32 << 10         // less is copied about as fast as a lent file is opened
	maxSmallLoans = 1 << 18          // each takes about 2 KB of the kernel's memory
	dropsInEra    = 16               // files whose pages have to come back, after which those of all others are taken to be gone too
	idleSmall     = 15 * time.Minute // after which a loan ends: the worker's disk cannot be unmounted before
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
		f.loans.drops.Add(1)
	}
	known.heard.Store(time.Now().UnixNano())
}

// lendSmall lends a file whose pages are of an era before this one; else it is nil. The content's mu is held.
func (f *fileSystem) lendSmall(n *node, s *dfs.FileStatus) *loan {
	known := n.content.compared.Load()
	if known == nil || known.version != s.File() || known.era.Load() == f.loans.era() || !f.lendsSmall(s) {
		return nil
	}
	path, stamp, whole := known.checks.Whole()
	if !whole || !f.loans.removals.add(path, n) { // before it is opened, so that no removal is missed
		return nil
	}
	l := &loan{checks: &known.checks, bare: true, apart: true, origin: &origin{path: path, device: stamp.Device, inode: stamp.Inode}}
	lent := l.open(path, stamp, s.Length) && l.origin.learn(l.file) == nil && f.register(l)
	_ = l.file.Close()
	if l.file = nil; lent {
		return l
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
	if c.handles++; c.handles == 1 {
		c.status = s // its mode or owner may be others by now
	}
	out.OpenFlags, out.BackingID = out.OpenFlags|fuse.FOPEN_PASSTHROUGH, c.loan.id
	return true
}

// unchanged tells whether the file has a bare loan. The kernel knows its length then: it had that version open before, to get its pages.
func (c *content) unchanged() bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.bare()
}

// remind has the worker hear now and then that a small file is in use. It sees no read of it.
func (f *fileSystem) remind(c *content, s *dfs.FileStatus) {
	known, now := c.compared.Load(), time.Now().UnixNano()
	if known != nil && now-known.heard.Load() > int64(reminder) {
		known.heard.Store(now)
		f.c.NoteNearby(context.Background(), s)
	}
}

// origin finds a file that the kernel has open (open_by_handle_at(2)).
type origin struct {
	path          string // that it had
	kind          int32
	handle        string
	device, inode uint64
}

func (o *origin) learn(file *os.File) error {
	handle, _, err := unix.NameToHandleAt(int(file.Fd()), "", unix.AT_EMPTY_PATH)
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
	if err := o.learn(file); err != nil {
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
		f.o.Log.Error("a file that the kernel reads by itself cannot be written until nobody has it open", "file", n.name, "error", err)
		return unix.EIO
	}
	if l.learnFileSystem() != nil {
		l.timeless = true // which costs time, and misses nothing
	}
	_ = f.o.Kept.hold(l.id, l.file)
	l.bare = false
	f.loans.watch(n)
	return nil
}

// join has the kernel use the loan's own descriptor in place of the one that it has, which no lease would be granted beside. Nobody has the file open, and
// the content's mu is held.
//
// The file is without its lock for a moment. The worker changes no file of one block in place; another mount might begin a loan, and then this one is spoiled.
func (f *fileSystem) join(c *content) bool {
	l, before := c.loan, c.loan.id
	if !f.register(l) {
		l.id = before
		return false
	}
	c.mu.note()
	if !l.bare {
		f.o.Kept.drop(before)
	}
	f.server.UnregisterBackingFd(before)
	l.apart = l.bare // it is closed again
	if unix.Flock(int(l.file.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil && !l.taken {
		l.spoiled = true
	}
	return true
}

// recallSmall ends a bare loan, now or once nobody has the file open or mapped. With idle only if nobody has had it open since then.
func (f *fileSystem) recallSmall(n *node, idle time.Time) {
	c := &n.content
	due := func() bool {
		return c.loan != nil && c.loan.bare && (idle.IsZero() || c.handles == 0 && c.loan.recall.Before(idle))
	}
	c.mu.RLock()
	may := due()
	c.mu.RUnlock()
	if !may {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if due() && (c.handles > 0 || !f.recall(n)) {
		f.loans.watch(n)
	}
}

// recallSmallLoans works until the mount has ended.
func (f *fileSystem) recallSmallLoans(ended <-chan struct{}) {
	go f.loans.removals.hear(func(n *node) { f.recallSmall(n, time.Time{}) })
	defer f.loans.removals.close()
	ticker := time.NewTicker(time.Minute)
	defer ticker.Stop()
	for {
		select {
		case <-ended:
			return
		case now := <-ticker.C:
			for _, n := range f.loans.removals.nodes() {
				f.recallSmall(n, now.Add(-idleSmall))
			}
		}
	}
}
