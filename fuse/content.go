package fuse

import (
	"context"
	"errors"
	"io"
	"math"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// content is what all handles of one file share.
//
// INV-1: with a local copy, that is the file for this mount; status tells its length and time.
// INV-2: dirty is only set with a local copy, and cleared once the cluster has it. INV-3: without
// handles there is neither a copy nor an open version, but for what the kernel may still read by
// itself (passthrough.go). INV-4: status never goes back to an older version: answers of the master
// overtake each other, and a copy made from an old one would undo what was written since. INV-5: a
// program that has bytes of a version gets none of another one's, until it opens the file again or
// somebody else does, or a lock is taken for which others had to give theirs back (locks.go), or a
// write is merged into a newer version (flush.go).
type content struct {
	appended appended // so that a request which comes again is known (resent.go)

	mu      contentLock // held for writing by whoever changes a field or the copy's length, also while bytes move
	status  *dfs.FileStatus
	remote  *client.File // opened by the first read
	local   *os.File     // the staging copy; nil: none
	dirty   bool
	handles int
	writers int             // of the handles, those that may write
	cached  dfs.FileVersion // what the kernel has pages of, and of nothing else
	given   atomic.Bool     // bytes of status's version went to the kernel
	checked time.Time       // when status last got the cluster's attributes

	changes    changes         // of a dirty copy
	emptied    dfs.FileVersion // the empty version that an open with O_CREAT and O_TRUNC made
	movedTo    dfs.Path        // where the last flush found the file after another client's rename
	outdated   atomic.Uint64   // calls of outdatePages since the kernel last dropped its pages
	superseded image           // the copy before a merge, for as long as the kernel may have its pages
	dropping   sync.Mutex      // held by dropOutdated; taken before mu

	// Of a file that was locked here (lostlocks.go). distrusted: the copy was written under a lock
	// that is lost, and is not sent. doubted: a lock was passed on before what was written under it
	// could be sent.
	distrusted, doubted bool
	losses              int           // how often this mount had lost its locks when the copy was made dirty
	copies              atomic.Uint64 // that were sent or set aside
	loan                *loan
	listed              atomic.Bool
}

// open notes a handle that the kernel will read through. keep says whether the pages that it has
// are right; else it drops them while it makes the handle, and dropped must be called when it has.
// Until then others who open the file may not keep them either.
//
// A copy means that pages are dropped each time: its bytes change and its version does not, so that
// the version does not say which bytes the pages have.
func (c *content) open(f *fileSystem, status *dfs.FileStatus) (opened dfs.FileVersion, keep bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.openLocked(f, status)
}

// openLocked tells which version is opened, and whether the kernel may keep its pages: they are of
// that version, and nobody writes here.
func (c *content) openLocked(f *fileSystem, status *dfs.FileStatus) (opened dfs.FileVersion, keep bool) {
	c.holdLocked(f, status)
	c.mergeEarly(f, status)
	opened = c.status.File()
	return opened, c.local == nil && c.cached == opened
}

// dropped notes that the kernel has no pages any more which are older than version.
func (c *content) dropped(version dfs.FileVersion) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.status.File() == version { // else somebody has opened a newer one since
		c.cached = version
	}
}

// hold notes a handle of the mount's own, which says nothing of the kernel's pages.
func (c *content) hold(f *fileSystem, status *dfs.FileStatus) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.holdLocked(f, status)
}

// holdLocked notes a handle, of the version that status tells of unless a copy is there.
//
// A copy that was sent and is still the cluster's version stays: it saves the next writer from
// fetching the file again. One that others have written over goes, and with it the right to the old
// bytes (INV-5: somebody has opened the file again). A dirty one stays, to be merged with what the
// cluster has.
func (c *content) holdLocked(f *fileSystem, status *dfs.FileStatus) {
	c.handles++
	c.checked = time.Now()
	if c.local != nil && c.status.ID == status.ID {
		c.status = withAttributes(c.status, status)
	}
	if c.loan != nil {
		c.takeAttributes(status)
		return // it stays with its version (passthrough.go)
	}
	if c.status != nil && status.Version < c.status.Version {
		// INV-4: asked for before this mount sent the version that it has.
		status = c.status
	}
	if c.distrusted && status != c.status {
		c.setAside(f)
		c.status = status
	}
	if c.local != nil && !c.dirty && c.status.File() != status.File() { // another mount wrote since the copy was sent
		f.staging.discard(c.local)
		_ = f.staging.resize(c.status.Length, 0)
		c.local = nil
	}
	if c.local == nil {
		if c.status != nil && c.status.File() != status.File() {
			c.closeRemote()
			c.given.Store(false)
		}
		c.status = status
	}
}

// withAttributes returns a copy of own with the attributes of s that do not describe the content.
func withAttributes(own, s *dfs.FileStatus) *dfs.FileStatus {
	both := *own
	both.Mode, both.Owner, both.Group, both.Xattr, both.Links, both.ChangeTime = s.Mode, s.Owner, s.Group, s.Xattr,
		s.Links, s.ChangeTime
	return &both
}

func (c *content) closeRemote() {
	if c.remote != nil {
		_ = c.remote.Close() // its error is that of a wait without end
		c.remote = nil
	}
}

// shown returns the status of a dirty copy and the age of its attributes. It returns nil if the
// copy is clean or distrusted.
func (c *content) shown() (*dfs.FileStatus, time.Duration) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if !c.dirty || c.distrusted {
		return nil, 0
	}
	s := *c.status
	return &s, time.Since(c.checked)
}

// newest is what to tell of a file of which the cluster said s: what this mount has not sent yet,
// or has sent since it asked. An answer that was overtaken by a version of this mount's own would
// have the kernel cut the file to its former length.
func (c *content) newest(s *dfs.FileStatus) *dfs.FileStatus {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.distrusted || !c.dirty && (c.status == nil || c.status.ID != s.ID || c.status.Version <= s.Version) {
		return s
	}
	if c.dirty && c.status.ID == s.ID {
		return withAttributes(c.status, s)
	}
	own := *c.status
	return &own
}

// last is what was known of a file that has no path any more; nil when nobody ever opened it.
//
// It stays after the last handle is gone, since the kernel may ask for a node's attributes for as
// long as it knows the node.
func (c *content) last() *dfs.FileStatus {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.status == nil {
		return nil
	}
	s := *c.status // writers change it
	return &s
}

// held is last while there are handles.
func (c *content) held() *dfs.FileStatus {
	c.mu.RLock()
	open := c.handles > 0
	c.mu.RUnlock()
	if !open {
		return nil
	}
	return c.last()
}

// read fills p from offset on. It returns less than that only at the end of the file.
//
// The kernel asks for whole pages, also beyond the end. A short answer is the end of the file to
// it, and it fills the page with zeros: nothing but the end may ever be short.
func (c *content) read(ctx context.Context, f *fileSystem, node *node, p []byte, offset int64) (int, error) {
	const renewals = 5 // of a file that others replace all the time
	for again := 0; ; again++ {
		n, version, err := c.readVersion(ctx, f, p, offset)
		if !dfs.IsKind(err, dfs.Stale) || again == renewals || !c.renew(ctx, f, node, version) {
			return n, err
		}
	}
}

// readVersion is read of what is readable now, and tells which version that was.
func (c *content) readVersion(
	ctx context.Context, f *fileSystem, p []byte, offset int64,
) (int, dfs.FileVersion, error) {
	c.mu.RLock()
	if c.local == nil && c.remote == nil && c.handles > 0 && c.status.Length < f.o.minLent && offset == 0 &&
		fuseclient.For(f.c).ReadSmallFile(ctx, c.status, p, nil) {
		defer c.mu.RUnlock()
		c.given.Store(true)
		return int(c.status.Length), c.status.File(), nil
	}
	for c.local == nil && c.remote == nil { // again when somebody opens a newer version between the two locks
		c.mu.RUnlock()
		if err := c.openRemote(ctx, f); err != nil {
			return 0, dfs.FileVersion{}, err
		}
		c.mu.RLock()
	}
	defer c.mu.RUnlock()
	var from io.ReaderAt = c.local
	if c.local == nil {
		from = within{ctx, c.remote}
	}
	n, err := from.ReadAt(p, offset)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	// Looked at before it is set: all readers of the file have this word, and writing it each time
	// would take it from the others' caches.
	if err == nil && !c.given.Load() {
		c.given.Store(true)
	}
	return n, c.status.File(), err
}

// renew puts the version that is there now in the place of one that another client replaced before
// anybody here had a byte of it (INV-5). It is false when there is none, or when it is another file
// with other rights, which the openers may not have.
func (c *content) renew(ctx context.Context, f *fileSystem, n *node, stale dfs.FileVersion) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.handles == 0 || c.local != nil || c.status.File() != stale {
		return c.handles > 0 // somebody else did it
	}
	path, err := f.tree.path(n)
	if err != nil || c.given.Load() {
		return false
	}
	s, err := f.c.Stat(ctx, string(path), client.WithSyncInterval(0))
	if err != nil || s.File() == stale || s.IsDir() || !s.Completed || s.Symlink()+s.Special() != "" {
		return false
	}
	if s.ID != c.status.ID && !s.SamePermissions(c.status) {
		return false
	}
	c.closeRemote()
	c.status = s
	f.tree.adopt(n, s.ID)
	f.forgetAttributes(n.id) // the kernel reads no further than the length that it knows
	return true
}

// within reads an open version with a context. The context ends the wait of one reader. The version
// that is open belongs to all readers of the file, and outlives it.
type within struct {
	ctx  context.Context
	file *client.File
}

func (w within) ReadAt(p []byte, offset int64) (int, error) {
	return w.file.ReadRange(w.ctx, p, offset)
}

// No request's context ends it: who opened first may be gone while others read.
func (c *content) openRemote(ctx context.Context, f *fileSystem) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.remote != nil || c.local != nil {
		return nil
	}
	if c.handles == 0 { // INV-3
		return dfs.Errorf(dfs.Stale, "read", "", "the file is not open")
	}
	var err error
	c.remote, err = f.c.OpenStatus(context.WithoutCancel(ctx), c.status, client.WithThisVersion(),
		fuseclient.WithVerifiedSet(f.checksOf(c.status)))
	return err
}

// stage makes the local copy, of the first keep bytes, if there is none. mu is held. Whoever writes
// needs all bytes that it does not replace, since the cluster takes whole versions only (contract
// C4). A truncation to nothing needs none, which makes the most frequent way to write a file free.
// Room is asked for before anything is fetched: a copy that does not fit is refused at once, and
// not after minutes.
func (c *content) stage(ctx context.Context, f *fileSystem, keep int64) error {
	if c.local != nil {
		return nil
	}
	keep = min(keep, c.status.Length)
	if c.loan != nil && !c.loan.spoiled {
		return c.takeOver(ctx, f, keep)
	}
	if err := f.staging.resize(0, keep); err != nil {
		return err
	}
	local, err := f.staging.create()
	if err == nil && keep > 0 {
		err = fetch(ctx, f.c, c.status, local, keep)
	}
	if err != nil {
		if local != nil {
			f.staging.discard(local)
		}
		_ = f.staging.resize(keep, 0)
		return err
	}
	// A status may be in others' hands, and resized changes its own in place.
	s := *c.status
	s.Length = keep
	c.local, c.status = local, &s
	// Who writes into the copy has seen this version: no other one may take its place (INV-5).
	c.given.Store(true)
	c.closeRemote()
	return nil
}

// fetch copies the first n bytes of the version that status describes. It reads by a handle of its
// own: the shared one may be in the middle of other reads, and its read-ahead would mix with
// theirs.
func fetch(ctx context.Context, cl *client.Client, status *dfs.FileStatus, to io.Writer, n int64) error {
	s := *status
	if s.Unreadable { // to who writes it; the mount itself may have the right, and the kernel lets him read nothing
		own, err := cl.Stat(ctx, string(s.Path))
		s.Unreadable = err != nil || own.ID != s.ID || own.Unreadable
	}
	from, err := cl.OpenStatus(ctx, &s, client.WithThisVersion())
	if err != nil {
		return err
	}
	defer from.Close()
	_, err = io.CopyN(to, from, n)
	if errors.Is(err, io.EOF) {
		return dfs.Errorf(dfs.Stale, "copy", s.Name,
			"the file changed while it was being copied for writing: open it again")
	}
	return err
}

// resized notes a new length of the copy, after the staging folder has agreed to it. mu is held.
func (c *content) resized(f *fileSystem, length int64) {
	if !c.dirty {
		c.losses = filelock.For(f.c).Losses()
	}
	c.status.Length, c.status.ModTime, c.dirty = length, time.Now(), true
	c.changes.written, c.changes.timeSet = c.status.ModTime, false
}

// write puts p at offset; a negative one means the end.
//
// Room is taken for all of p before anything is written, and given back for what the disk did not
// take: two files that grow at once cannot both have the last of it. What was written before an
// error stays, and is told as a short write.
func (c *content) write(ctx context.Context, f *fileSystem, p []byte, offset int64) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.writeLocked(ctx, f, p, offset)
}

// writeLocked is write for who holds mu.
func (c *content) writeLocked(ctx context.Context, f *fileSystem, p []byte, offset int64) (int, error) {
	if err := c.stageCurrent(ctx, f, math.MaxInt64); err != nil {
		return 0, err
	}
	appends := offset < 0
	if appends {
		offset = c.status.Length
	}
	n, err := c.writeCopy(f, p, offset)
	if n > 0 && appends {
		c.changes.appended(offset)
	} else if n > 0 {
		c.changes.wrote(offset, offset+int64(n))
	}
	return n, err
}

// writeCopy writes to the copy. The caller holds mu, and records the change.
func (c *content) writeCopy(f *fileSystem, p []byte, offset int64) (int, error) {
	length := max(c.status.Length, offset+int64(len(p)))
	if err := f.staging.resize(c.status.Length, length); err != nil {
		return 0, err
	}
	n, err := c.local.WriteAt(p, offset)
	written := max(c.status.Length, offset+int64(n))
	_ = f.staging.resize(length, written)
	if n > 0 {
		c.resized(f, written)
	}
	return n, noSpace(err)
}

// noSpace gives errors of the staging folder's disk the kind that programs expect; nil stays nil.
func noSpace(err error) error {
	if err == nil {
		return nil
	}
	return dfs.Errorf(dfs.NoSpace, "stage", "", "%v", err)
}

// truncate cuts the file, or lengthens it with zeros.
//
// A length beyond the end takes no space on the disk, and counts all the same: what counts is what
// the cluster will be sent.
//
// current is the file's status in the cluster, or nil. Versions up to that one come before the
// truncation, and so do not conflict with it.
func (c *content) truncate(ctx context.Context, f *fileSystem, length int64, current *dfs.FileStatus) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if current != nil && length > 0 && !c.mergeEarly(f, current) && c.newer(current) {
		if err := c.advance(f, current); err != nil {
			return err
		}
	}
	if err := c.stageCurrent(ctx, f, length); err != nil {
		return err
	}
	if err := f.staging.resize(c.status.Length, length); err != nil {
		return err
	}
	if err := c.local.Truncate(length); err != nil {
		_ = f.staging.resize(length, c.status.Length)
		return noSpace(err)
	}
	c.resized(f, length)
	if length == 0 && current != nil && current.ID == c.status.ID && current.Version > c.status.Version && !c.doubted {
		c.rebase(current, 0)
	}
	c.changes.truncated(length)
	return nil
}

// send brings the copy to the cluster as the file's next version, if it has changed. The copy
// stays, for handles that go on. If this mount has removed the file, nothing is sent, and the copy
// is discarded with its last handle. If another client has removed or replaced it, send returns
// Stale and keeps the copy. See flush.go.
//
// The lock is held while the bytes travel. Writers of the same file wait, as they would for a disk
// that syncs; without it the version could hold half of a write. Others read meanwhile from what
// the kernel has, or wait as well.
//
// A crash on the way leaves the version before: a new one is there when it is whole.
//
// After an error the copy is as dirty as before, so that the next close or fsync tries again. The
// exception is a conflict with another client's changes, which sets the copy aside.
func (c *content) send(ctx context.Context, f *fileSystem, n *node) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sendLocked(ctx, f, n)
}

// sendLocked is send for who holds mu.
func (c *content) sendLocked(ctx context.Context, f *fileSystem, n *node) error {
	if err := c.noteMapped(f); err != nil {
		return err
	}
	if !c.dirty {
		return nil
	}
	if err := c.settle(ctx, f, n); err != nil {
		return err
	}
	return c.publishCopy(ctx, f, n)
}

// own restores the owner, group and mode of an O_TMPFILE file that has just been linked.
//
// An error is no reason to fail the close: the bytes are safe, and the log says whose rights to
// look at.
func (c *content) own(ctx context.Context, f *fileSystem, path dfs.Path, made *dfs.FileStatus) {
	a := client.Attributes{Mode: new(c.status.PlainMode())}
	if made.Owner != c.status.Owner {
		a.Owner = &c.status.Owner
	}
	if made.Group != c.status.Group {
		a.Group = &c.status.Group
	}
	if err := f.c.SetAttr(ctx, string(path), a); err != nil {
		f.o.Log.Warn("a temporary file got its name, but not its owner and mode", "file", path, "error", err)
	}
}

// releaseWriter is release of a handle that could write.
func (c *content) releaseWriter(ctx context.Context, f *fileSystem, n *node) {
	c.mu.Lock()
	c.writers--
	c.mu.Unlock()
	c.release(ctx, f, n)
}

// release ends a handle. With the last one the copy goes; a copy that the cluster still does not
// have is kept for people.
//
// What others are writing by now is theirs to send: the kernel tells of a close long after the next
// program has opened the file, and may have cut it. Nobody can be told of an error here, as
// close(2) has returned; the log has it.
func (c *content) release(ctx context.Context, f *fileSystem, n *node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.writers == 0 {
		if err := c.sendLocked(ctx, f, n); err != nil {
			f.o.Log.Warn("a file was closed and could not be sent", "file", n.name, "error", err)
		}
	}
	c.handles--
	if c.handles > 0 {
		return
	}
	c.closeRemote()
	f.discardImage(c.superseded)
	c.superseded, c.movedTo = image{}, ""
	if c.loan != nil {
		c.loan.rest()
	}
	if c.local == nil {
		return
	}
	if c.dirty {
		c.leave(f, n.name)
		return
	}
	if c.loan != nil && c.loan.taken { // somebody may have it mapped
		return
	}
	f.staging.discard(c.local)
	_ = f.staging.resize(c.status.Length, 0)
	c.local = nil
}

// preserve makes a file that is open independent of the cluster, which is about to forget it.
//
// Readers keep a version that is open, but not beyond its file: when that goes, workers drop its
// pages, and a part that was never read could be read no more. It costs a whole copy, of files
// alone that are removed or replaced while they are open.
func (c *content) preserve(ctx context.Context, f *fileSystem) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.handles == 0 || c.loan != nil && !c.loan.spoiled { // who reads what is lent keeps it
		return nil
	}
	err := c.stage(ctx, f, c.status.Length)
	if dfs.IsKind(err, dfs.Stale) {
		return nil // another client was faster: there is nothing left to keep
	}
	return err
}

// allocate is fallocate(2) on the local copy, whose folder's file system says what it can.
// It counts as a write: a hole changes bytes, and room changes the length, unless that was to stay.
func (c *content) allocate(ctx context.Context, f *fileSystem, mode uint32, offset, n int64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.stageCurrent(ctx, f, math.MaxInt64); err != nil {
		return err
	}
	length := max(c.status.Length, offset+n)
	if mode&unix.FALLOC_FL_KEEP_SIZE != 0 {
		length = c.status.Length
	}
	if err := f.staging.resize(c.status.Length, length); err != nil {
		return err
	}
	if err := unix.Fallocate(int(c.local.Fd()), mode, offset, n); err != nil {
		_ = f.staging.resize(length, c.status.Length)
		return err
	}
	if mode&(unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_ZERO_RANGE) != 0 {
		c.changes.wrote(offset, min(offset+n, length))
	}
	if length > c.status.Length {
		c.changes.truncated(length)
	}
	c.resized(f, length)
	return nil
}

// alone tells whether there is one handle.
//
// It is for truncate(2), which holds the file itself: with one handle nobody else would ever send
// the new length.
func (c *content) alone() bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.handles == 1
}

// createdEmpty records that an open with O_TRUNC has created the file.
func (c *content) createdEmpty(s *dfs.FileStatus) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.emptied = s.File()
}

// postponeTime sets the modification time of a dirty copy, to be sent with it. It reports whether
// there is such a copy.
func (c *content) postponeTime(t time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dirty {
		s := *c.status
		s.ModTime = t
		c.status, c.changes.written, c.changes.timeSet = &s, time.Now(), true
	}
	return c.dirty
}

// setAttributes records attributes that this mount has changed.
func (c *content) setAttributes(a client.Attributes) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.status == nil {
		return
	}
	s := *c.status // also without a copy: one that is made later begins with it
	c.status = &s
	set(&s.Mode, a.Mode)
	set(&s.Owner, a.Owner)
	set(&s.Group, a.Group)
	if c.dirty {
		c.changes.written = time.Now() // or the new change time would pass for another client's utimes
	} else {
		set(&s.ModTime, a.ModTime)
	}
}

func set[T any](to, from *T) {
	if from != nil {
		*to = *from
	}
}
