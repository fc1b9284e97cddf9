package fuse

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// A flush is a conditional overwrite of the version that the dirty copy was made from. If another
// client has written the file since, the flush opens a write of whichever version is current, which
// keeps other mounts waiting, merges its changes into that version and sends the result. It never
// creates a file, and writes only to the inode that the program opened.

const (
	// maxFlushRounds bounds how often one flush starts over because its write was taken over.
	maxFlushRounds = 32
	// writerPatience is how long a flush waits for another client's open write before taking it
	// over. That client may be dead, and its session lasts for minutes. A takeover loses nothing:
	// the other write fails, and a mount then starts over.
	writerPatience = 5 * time.Second
	maxFlushPause  = 50 * time.Millisecond
	// statPatience bounds lookups that an open file can do without while the masters are
	// unreachable.
	statPatience = 2 * time.Second
	// maxSearchedEntries bounds the search of one directory for a file that another client renamed.
	maxSearchedEntries = 1 << 16
)

// flush is the state of one flush across its rounds.
type flush struct {
	patience   time.Duration
	asked      bool // the master has answered once
	concurrent bool // the base was still current then, so any newer version overlaps this flush
	behind     bool // the base may not be current
}

// publishCopy sends the dirty copy as the file's next version. mu is held.
func (c *content) publishCopy(ctx context.Context, f *fileSystem, n *node) error {
	fl := flush{patience: writerPatience}
	if c.changes.attempt.version != 0 { // the open write is probably this mount's own
		fl.patience = 0
	}
	for round := 1; ; round++ {
		w, path, err := c.beginWrite(ctx, f, n, &fl)
		if w == nil {
			c.dirty = err != nil // without an error this mount has removed the file
			return err
		}
		began := time.Now()
		err = c.finishWrite(ctx, f, n, w, path, &fl)
		switch {
		case errors.Is(err, errConflict):
			return dfs.Errorf(dfs.Stale, "write", string(path),
				"another client changed the file, and the changes cannot be merged: these are kept in the "+
					"staging folder")
		case err == nil || round == maxFlushRounds:
			return err
		case dfs.IsKind(err, dfs.Stale):
			// Wait longer than an upload takes, or two mounts could take over from each other
			// forever.
			fl.patience = writerPatience + 2*time.Since(began)
			_, _ = f.c.Stat(ctx, string(path), client.WithSyncInterval(0)) // the change may be in the under store
		default:
			return err
		}
	}
}

// beginWrite opens a write of the file, wherever it is now. It returns no writer and no error if
// this mount has removed the file. mu is held.
func (c *content) beginWrite(ctx context.Context, f *fileSystem, n *node, fl *flush) (*client.Writer, dfs.Path, error) {
	deadline, pause := time.Now().Add(fl.patience), time.Millisecond
	for searches := 0; ; {
		known, err := f.tree.path(n)
		if dfs.IsKind(err, dfs.NotFound) {
			return nil, "", nil
		}
		path := known
		if c.movedTo != "" {
			path, err = c.movedTo, nil
		}
		if err == nil {
			var w *client.Writer
			if w, err = c.create(ctx, f, path, fl, time.Now().Before(deadline)); err == nil {
				return w, path, nil
			}
		}
		switch {
		case dfs.IsKind(err, dfs.Incomplete):
			time.Sleep(pause/2 + rand.N(pause))
			pause = min(pause+pause/2, maxFlushPause)
		case !dfs.IsKind(err, dfs.Stale):
			return nil, path, err
		case !fl.behind:
			fl.asked, fl.behind = true, true
		case f.settledPath(n) != known || known != "" && c.movedTo == "" && f.tree.next(n):
			c.movedTo = "" // this mount was renaming or removing it, or it has another name
		default:
			searches++
			if c.movedTo, err = f.search(ctx, n, c.status.ID); err != nil {
				return nil, path, err
			}
			if c.movedTo == "" || searches > maxFlushRounds {
				return nil, path, dfs.Errorf(dfs.Stale, "write", c.status.Name,
					"another client has removed, replaced or moved the file")
			}
		}
	}
}

// create is one attempt of beginWrite.
func (c *content) create(
	ctx context.Context, f *fileSystem, path dfs.Path, fl *flush, waits bool,
) (*client.Writer, error) {
	base := c.status.File()
	if fl.behind {
		base.Version = 0
	}
	o := []client.Option{client.WithIfVersion(base)}
	if waits {
		o = append(o, client.WithoutTakeover())
	}
	w, err := f.c.Create(ctx, string(path), o...)
	if !fl.asked {
		fl.asked, fl.concurrent = true, !dfs.IsKind(err, dfs.Stale)
	}
	return w, err
}

// finishWrite merges if necessary, sends the copy through w and closes w. mu is held.
func (c *content) finishWrite(
	ctx context.Context, f *fileSystem, n *node, w *client.Writer, path dfs.Path, fl *flush,
) error {
	if fl.behind {
		if err := c.mergeCurrent(ctx, f, path, fl.concurrent); err != nil {
			return w.CloseWithError(err)
		}
	}
	earlier := c.changes.attempt
	c.changes.attempt = attempt{w.Status().Version, c.status.Length}
	c.mu.note() // a successor of this process must not append the same bytes again
	w.SetBuffered(c.status.ModTime, c.changes.baseModTime, c.changes.written)
	_, err := w.ReadFrom(io.NewSectionReader(c.local, 0, c.status.Length))
	if err == nil {
		err = c.settle(ctx, f, n) // the locks may have been lost during the upload
	}
	unsent := err != nil
	if err := w.CloseWithError(err); err != nil {
		if unsent || dfs.IsKind(err, dfs.Stale) {
			c.changes.attempt = earlier
		}
		return err
	}
	c.changes = changes{}
	c.dirty, c.doubted = false, false
	c.copies.Add(1)
	// The kernel has applied the same writes to its page cache as to the copy. If that cache held
	// the base version, it now holds the new one.
	pages := c.cached == c.status.File() // otherwise the cached pages are older than the base
	c.status.Version, c.status.Completed = w.Status().Version, true
	if pages {
		c.cached = c.status.File()
	}
	return nil
}

// mergeCurrent merges the copy into the file's readable version. On a conflict it sets the copy
// aside, so that programs that open the file later do not inherit it. mu is held.
func (c *content) mergeCurrent(ctx context.Context, f *fileSystem, path dfs.Path, concurrent bool) error {
	s, err := f.c.Stat(ctx, string(path))
	if dfs.IsKind(err, dfs.NotFound) || err == nil && s.ID != c.status.ID {
		return dfs.Errorf(dfs.Stale, "write", string(path), "the file was renamed or removed during the flush")
	}
	if err != nil || s.Version == c.status.Version {
		return err
	}
	if err = c.merge(ctx, f, s, concurrent); errors.Is(err, errConflict) {
		// Any writer may be the one that truncated. A shell ignores the error of this close, and
		// would go on to write into a file that was not truncated.
		for _, h := range f.handles.files() {
			if &h.node.content == c && h.writes && (c.changes.cut >= 0 || c.changes.rewrite) {
				h.noteWrite()
			}
		}
		c.setAside(f)
		c.status = s
		c.outdatePages(f)
	}
	return err
}

// merge makes s, a newer version, the base of the dirty copy. Unless the staging folder's disk
// fails, an error leaves the copy as it was. mu is held.
func (c *content) merge(ctx context.Context, f *fileSystem, s *dfs.FileStatus, concurrent bool) error {
	ch := &c.changes
	switch {
	case s.Version == ch.attempt.version: // this mount's own, so the copy has all of it
		ch.landed()
		c.rebase(s, c.status.Length)
		return nil
	case concurrent && ch.cut == 0: // nothing of s would remain
		c.rebase(s, c.status.Length)
		return nil
	case s.Version < ch.attempt.version: // versions are not completed out of order
		ch.attempt = attempt{}
	}
	reserved := s.Length
	if err := f.staging.resize(0, reserved); err != nil {
		return err
	}
	merged, err := f.staging.create()
	defer func() {
		if merged != nil {
			f.staging.discard(merged)
		}
		_ = f.staging.resize(reserved, 0)
	}()
	if err == nil {
		err = fetch(ctx, f.c, s, merged, s.Length)
	}
	if err != nil {
		return err
	}
	length, after, err := ch.apply(image{c.local, c.status.Length}, image{merged, s.Length}, concurrent)
	if err != nil {
		return err
	}
	f.staging.used.Add(length - reserved) // at most the copy's length more, which is about to be freed
	reserved = length
	if c.loan != nil && c.loan.taken {
		return c.mergeInPlace(f, s, image{merged, length}, after)
	}
	old := image{c.local, c.status.Length}
	c.local, c.changes, merged, reserved = merged, after, nil, 0
	c.rebase(s, length)
	c.mu.note()
	if c.superseded.file == nil {
		c.superseded, old = old, image{}
	}
	f.discardImage(old)
	c.outdatePages(f)
	return nil
}

// mergeInPlace is the last step of merge for a passthrough file, which the kernel reads directly.
// The ledger marks the file as torn until its next update, so that a successor of this process does
// not flush a partial merge.
func (c *content) mergeInPlace(f *fileSystem, s *dfs.FileStatus, merged image, after changes) error {
	from := int64(0)
	if after.untracked { // apply found these bytes equal, and a program may be writing to them
		from = c.status.Length
		if c.changes.tail >= 0 {
			from = c.changes.tail
		}
	}
	c.loan.torn = true
	c.mu.note()
	c.loan.torn = false
	err := copyRange(c.local, from, merged.file, span{from, max(from, merged.length)})
	if err == nil {
		err = c.local.Truncate(merged.length)
	}
	if err != nil {
		c.setAside(f)
		return noSpace(err)
	}
	f.staging.used.Add(merged.length - c.status.Length)
	c.changes = after
	c.rebase(s, merged.length)
	c.outdatePages(f)
	return c.noteMapped(f)
}

// rebase records that the dirty copy, which has the given length, is based on s. mu is held.
func (c *content) rebase(s *dfs.FileStatus, length int64) {
	own := withAttributes(c.status, s)
	own.Version, own.Length = s.Version, length
	if !c.changes.timeSet { // it must differ from the time of s, or programs would miss the change
		own.ModTime = time.Now()
	}
	c.status = own
	c.changes.baseLength, c.changes.baseModTime = s.Length, s.ModTime
}

// mergeEarly merges a dirty copy into s if s is newer, so that a program that opens or locks the
// file sees what other clients have written. It reports whether it did; conflicts and errors are
// left for the flush. mu is held.
func (c *content) mergeEarly(f *fileSystem, s *dfs.FileStatus) bool {
	return c.dirty && c.loan == nil && !c.distrusted && !c.doubted && c.losses == filelock.For(f.c).Losses() &&
		s.ID == c.status.ID && s.Version > c.status.Version && c.merge(context.Background(), f, s, false) == nil
}

// track begins to record changes if the copy is clean. Call it before changing the copy. mu is
// held.
func (c *content) track() {
	if !c.dirty {
		c.changes = newChanges(c.status)
		c.changes.rewrite = c.emptied == c.status.File()
	}
}

// stageCurrent is track and stage. If the version that was open is gone because another client has
// overwritten it, it stages the current one instead. mu is held.
func (c *content) stageCurrent(ctx context.Context, f *fileSystem, keep int64) error {
	for round := 1; ; round++ {
		c.track()
		err := c.stage(ctx, f, keep)
		if !dfs.IsKind(err, dfs.Stale) || round == maxFlushRounds {
			return err
		}
		s := f.current(c.mu.node, client.WithSyncInterval(0))
		if s == nil || s.ID != c.status.ID {
			return err
		}
		if !c.newer(s) { // the under store has the next version a moment before the master does
			time.Sleep(min(time.Duration(round)*2*time.Millisecond, maxFlushPause))
		} else if err := c.advance(f, s); err != nil {
			return err
		}
	}
}

// advance makes s, a newer version, the one that is open. The content is clean, and mu is held.
func (c *content) advance(f *fileSystem, s *dfs.FileStatus) (err error) {
	if c.loan != nil {
		_, err = c.catchUp(f, s)
	} else {
		c.holdLocked(f, s)
		c.handles--
	}
	c.outdatePages(f)
	return err
}

// current returns the status at n's path, or nil if it is not available soon.
func (f *fileSystem) current(n *node, o ...client.Option) *dfs.FileStatus {
	path, err := f.tree.path(n)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), statPatience)
	defer cancel()
	s, _ := f.c.Stat(ctx, string(path), o...)
	return s
}

// writeMapped writes pages that a program has changed through a shared mapping. The kernel sends
// whole pages, so only the bytes that differ from what it was given count as written.
func (c *content) writeMapped(ctx context.Context, f *fileSystem, p []byte, offset int64) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.track()
	if err := c.stage(ctx, f, c.status.Length); err != nil { // only the mapped version shows which bytes changed
		return 0, err
	}
	now := make([]byte, len(p))
	err := readPadded(c.local, now, offset)
	given := now
	if err == nil && c.superseded.file != nil {
		given = make([]byte, len(p))
		err = readPadded(c.superseded.file, given, offset)
	}
	if err != nil {
		return 0, noSpace(err)
	}
	if bytes.Equal(p, given) {
		return len(p), nil
	}
	end := 0
	for i := 0; i < len(p); i++ {
		start := i
		for i < len(p) && p[i] != given[i] {
			i++
		}
		if i > start {
			copy(now[start:i], p[start:i])
			c.changes.wrote(offset+int64(start), offset+int64(i))
			end = i
		}
	}
	if _, err := c.writeCopy(f, now[:end], offset); err != nil {
		return 0, err
	}
	return len(p), nil
}

// outdatePages records that the kernel's cached pages and file length are stale, and invalidates
// them in the background, because the invalidation waits for requests that need mu. mu is held.
func (c *content) outdatePages(f *fileSystem) {
	c.cached = dfs.FileVersion{}
	if c.outdated.Add(1) == 1 && f.server != nil {
		go f.dropOutdated(c.mu.node)
	}
}

// dropOutdated returns when the kernel has dropped the pages that outdatePages was called for.
func (f *fileSystem) dropOutdated(n *node) {
	c := &n.content
	for c.outdated.Load() != 0 {
		c.dropping.Lock()
		seen := c.outdated.Load()
		if seen != 0 {
			f.dropPages(n)
			c.mu.Lock()
			if c.outdated.CompareAndSwap(seen, 0) {
				f.discardImage(c.superseded)
				c.superseded = image{}
			}
			c.mu.Unlock()
		}
		c.dropping.Unlock()
	}
}

// collectMapped makes the kernel write back the dirty mapped pages of an open file before the
// content advances to s. Afterwards they could not be distinguished from the other client's
// changes.
func (f *fileSystem) collectMapped(n *node, s *dfs.FileStatus) {
	c := &n.content
	c.mu.RLock()
	needed := c.writers > 0 && c.loan == nil && c.newer(s)
	c.mu.RUnlock()
	if needed {
		f.dropPages(n)
	}
}

func (f *fileSystem) discardImage(old image) {
	if old.file != nil {
		f.staging.discard(old.file)
		_ = f.staging.resize(old.length, 0)
	}
}

// settledPath returns n's path, or "", after this mount's renames and removals in flight have
// ended.
func (f *fileSystem) settledPath(n *node) dfs.Path {
	f.renames.Lock()
	defer f.renames.Unlock()
	path, _ := f.tree.path(n)
	return path
}

// search returns the path of a file that another client has renamed, or "" if it finds none. The
// leader knows where directories and recently renamed files are. After a failover, a file is still
// found if it has stayed in its directory, as a rotated log does.
func (f *fileSystem) search(ctx context.Context, n *node, inode dfs.InodeID) (dfs.Path, error) {
	s, err := fuseclient.For(f.c).StatInode(ctx, inode)
	if err == nil {
		return s.Path, nil
	}
	dir, last := f.tree.root, f.tree.lastHook(n)
	if dfs.IsKind(err, dfs.NotFound) && last.parent.id != rootNode {
		if s, err = fuseclient.For(f.c).StatInode(ctx, f.tree.inodeOf(last.parent)); err != nil {
			return "", unlessNotFound(err)
		}
		dir = s.Path
	}
	if err := unlessNotFound(err); err != nil {
		return "", err
	}
	if path := dir.Join(spelled(last.name)); f.lies(ctx, path, inode) != nil {
		return path, nil
	}
	seen := 0
	for s, err := range f.c.List(ctx, string(dir)) {
		if seen++; err != nil || seen > maxSearchedEntries {
			return "", unlessNotFound(err)
		}
		if s.ID == inode {
			return s.Path, nil
		}
	}
	return "", nil
}

func unlessNotFound(err error) error {
	if dfs.IsKind(err, dfs.NotFound) {
		return nil
	}
	return err
}

// lastHook returns the name that n has, or had last.
func (t *tree) lastHook(n *node) hook {
	t.mu.Lock()
	defer t.mu.Unlock()
	return n.now().hook
}
