package content

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/merge"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
)

const (
	// maxFlushRounds bounds how often one flush starts over because its write was taken over.
	maxFlushRounds = 32
	// takeoverDelay is how long a flush waits for another client's open write before taking it
	// over. That client may be dead, and its session lasts for minutes. A takeover loses nothing:
	// the other write fails, and a mount then starts over.
	takeoverDelay = 5 * time.Second
	// maxSearchedEntries bounds the search of one directory for a file that another client renamed.
	maxSearchedEntries = 1 << 16
)

// conflictBackoff spaces the retries while another client is writing the file.
var conflictBackoff = flow.Backoff{Base: 2 * time.Millisecond, Max: 75 * time.Millisecond, Jitter: 0.66}

// Flush uploads unflushed changes as the file's next version, which appears atomically. Writers of
// the file block meanwhile, so a version never holds half of a write.
//
// A flush is a conditional overwrite of the copy's base version. If another client has written the
// file since, the flush opens a write of the current version, which keeps other mounts waiting, and
// merges its changes into that version. It never creates a file, and writes only to the inode that
// was opened.
//
// If this mount has removed the file, Flush does nothing. If another client has removed or replaced
// it, Flush returns Stale. After an error the changes remain unflushed, so the next call retries.
// The exceptions are a merge conflict and a lost lock, which quarantine the copy.
func (f *File) Flush() error {
	f.mu.Lock()
	defer f.unlock()
	return f.flushLocked()
}

func (f *File) flushLocked() error {
	if err := f.detectMappedWrites(); err != nil {
		return err
	}
	if !f.state.unflushed() {
		return nil
	}
	if err := f.checkFlushable(); err != nil {
		return err
	}
	return (&flush{file: f, env: f.env, takeoverDelay: takeoverDelay}).run(context.Background())
}

// flush is the state of one flush across its rounds. The file's mutex is held.
type flush struct {
	file          *File
	env           *Env
	takeoverDelay time.Duration
	responded     bool // the master has responded at least once
	concurrent    bool // the base was still current then, so any newer version overlaps this flush
	behind        bool // the base may not be current
}

func (fl *flush) run(ctx context.Context) error {
	f := fl.file
	if f.changes.Attempt.Version != 0 { // the open write is probably this mount's own
		fl.takeoverDelay = 0
	}
	for round := 1; ; round++ {
		w, path, err := fl.begin(ctx)
		if err != nil {
			return err
		}
		if w == nil {
			f.state.set(Clean)
			return nil
		}
		start := time.Now()
		err = fl.finish(ctx, w, path)
		if errors.Is(err, merge.ErrConflict) {
			return dfs.Errorf(dfs.Stale, "write", string(path),
				"the changes conflict with another client's, and were preserved in the staging directory")
		}
		if !dfs.IsKind(err, dfs.Stale) || round == maxFlushRounds {
			return err
		}
		// Wait longer than an upload takes, or two mounts could take over from each other forever.
		fl.takeoverDelay = takeoverDelay + 2*time.Since(start)
		_, _ = fl.env.Client.Stat(ctx, string(path), client.WithSyncInterval(0)) // the change may be in the under store
	}
}

// begin opens a write of the file at its current path. It returns no writer and no error if this
// mount has removed the file.
func (fl *flush) begin(ctx context.Context) (*client.Writer, dfs.Path, error) {
	f, inodes := fl.file, fl.env.Inodes
	deadline := time.Now().Add(fl.takeoverDelay)
	for waits, searches := 0, 0; ; {
		known, err := inodes.Path(f.node)
		if dfs.IsKind(err, dfs.NotFound) {
			return nil, "", nil
		}
		path := known
		if f.movedTo != "" {
			path, err = f.movedTo, nil
		}
		if err == nil {
			var w *client.Writer
			if w, err = fl.create(ctx, path, time.Now().Before(deadline)); err == nil {
				return w, path, nil
			}
		}
		switch {
		case dfs.IsKind(err, dfs.Incomplete):
			waits++
			_ = conflictBackoff.Wait(ctx, fl.env.Host, waits)
		case !dfs.IsKind(err, dfs.Stale):
			return nil, path, err
		case !fl.behind:
			fl.responded, fl.behind = true, true
		case inodes.SettledPath(f.node) != known || known != "" && f.movedTo == "" && inodes.TryNextLink(f.node):
			f.movedTo = "" // this mount was renaming or removing it, or it has another link
		default:
			searches++
			if f.movedTo, err = fl.search(ctx); err != nil {
				return nil, path, err
			}
			if f.movedTo == "" || searches > maxFlushRounds {
				return nil, path, dfs.Errorf(dfs.Stale, "write", f.status.Name,
					"another client has removed, replaced or moved the file")
			}
		}
	}
}

// create makes one attempt to open the write. With wait set, it does not take over another write.
func (fl *flush) create(ctx context.Context, path dfs.Path, wait bool) (*client.Writer, error) {
	base := fl.file.status.File()
	if fl.behind {
		base.Version = 0 // any version of this inode
	}
	o := []client.Option{client.WithIfVersion(base)}
	if wait {
		o = append(o, client.WithoutTakeover())
	}
	w, err := fl.env.Client.Create(ctx, string(path), o...)
	if !fl.responded {
		fl.responded, fl.concurrent = true, !dfs.IsKind(err, dfs.Stale)
	}
	return w, err
}

// finish merges if necessary, uploads the copy through w and closes w.
func (fl *flush) finish(ctx context.Context, w *client.Writer, path dfs.Path) error {
	f := fl.file
	if fl.behind {
		if err := fl.mergeCurrent(ctx, path); err != nil {
			return w.CloseWithError(err)
		}
	}
	earlier := f.changes.Attempt
	f.changes.Attempt = merge.Attempt{Version: w.Status().Version, Length: f.status.Length}
	f.save() // a restarted daemon must not append the same bytes again
	w.SetBuffered(f.status.ModTime, f.changes.BaseModTime, f.changes.Written)
	_, err := w.ReadFrom(io.NewSectionReader(f.copy, 0, f.status.Length))
	if err == nil {
		err = f.checkFlushable() // a lock may have been lost during the upload
	}
	aborted := err != nil
	if err := w.CloseWithError(err); err != nil {
		if aborted || dfs.IsKind(err, dfs.Stale) {
			f.changes.Attempt = earlier
		}
		return err
	}
	f.changes = merge.Changes{}
	f.state.set(Clean)
	f.epoch.Add(1)
	// The kernel has applied the same writes to its page cache as to the copy. If that cache held
	// the base version, it now holds the new one.
	pagesCurrent := f.pages.version == f.status.File()
	f.status.Version, f.status.Completed = w.Status().Version, true
	if pagesCurrent {
		f.pages.version = f.status.File()
	}
	return nil
}

// mergeCurrent merges the copy into the file's current version. On a conflict it quarantines the
// copy, so that later opens do not inherit it.
func (fl *flush) mergeCurrent(ctx context.Context, path dfs.Path) error {
	f := fl.file
	s, err := fl.env.Client.Stat(ctx, string(path))
	if dfs.IsKind(err, dfs.NotFound) || err == nil && s.ID != f.status.ID {
		return dfs.Errorf(dfs.Stale, "write", string(path), "the file was renamed or removed during the flush")
	}
	if err != nil || s.Version == f.status.Version {
		return err
	}
	if err = f.merge(s, fl.concurrent); errors.Is(err, merge.ErrConflict) {
		// Any writer may be the one that truncated. A shell ignores the error of this close, and
		// would go on to write into a file that was not truncated.
		for _, h := range fl.env.handlesOf(f) {
			if h.writable && f.changes.Truncates() {
				h.markWritten()
			}
		}
		f.quarantine()
		f.status = s
		f.markPagesStale()
	}
	return err
}

// search returns the path of a file that another client has renamed, or "" if it finds none. The
// leader can locate directories and recently renamed files. After a failover, a file is still found
// if it has stayed in its directory, as a rotated log does.
func (fl *flush) search(ctx context.Context) (dfs.Path, error) {
	c, inodes, id := fl.env.Client, fl.env.Inodes, fl.file.status.ID
	s, err := fuseclient.For(c).StatInode(ctx, id)
	if err == nil {
		return s.Path, nil
	}
	parent, name := inodes.LastName(fl.file.node)
	dir, _ := inodes.Path(inodes.Get(inode.RootID)) // the root always has a path
	if dfs.IsKind(err, dfs.NotFound) && parent.ID != inode.RootID {
		if s, err = fuseclient.For(c).StatInode(ctx, inodes.InodeOf(parent)); err != nil {
			return "", ignoreNotFound(err)
		}
		dir = s.Path
	}
	if err := ignoreNotFound(err); err != nil {
		return "", err
	}
	path := dir.Join(inode.Escape(name))
	if s, err := c.Stat(ctx, string(path)); err == nil && s.ID == id {
		return path, nil
	}
	seen := 0
	for s, err := range c.List(ctx, string(dir)) {
		if seen++; err != nil || seen > maxSearchedEntries {
			return "", ignoreNotFound(err)
		}
		if s.ID == id {
			return s.Path, nil
		}
	}
	return "", nil
}

func ignoreNotFound(err error) error {
	if dfs.IsKind(err, dfs.NotFound) {
		return nil
	}
	return err
}

// merge makes s, a newer version, the base of the unflushed copy. Unless the local disk fails, an
// error leaves the copy as it was. mu is held.
func (f *File) merge(s *dfs.FileStatus, concurrent bool) error {
	ch, dir := &f.changes, f.env.Staging
	switch {
	case s.Version == ch.Attempt.Version: // this mount's own, so the copy has all of it
		ch.AttemptSucceeded()
		f.rebase(s, f.status.Length)
		return nil
	case concurrent && ch.DiscardsBase(): // nothing of s would remain
		f.rebase(s, f.status.Length)
		return nil
	case s.Version < ch.Attempt.Version: // versions are not completed out of order
		ch.Attempt = merge.Attempt{}
	}
	if err := dir.Resize(0, s.Length); err != nil {
		return err
	}
	file, err := dir.Create()
	if err != nil {
		dir.Adjust(-s.Length)
		return err
	}
	scratch := merge.Image{File: file, Length: s.Length}
	defer func() { f.env.discard(scratch) }()
	if err := fetch(f.env.Client, s, file, s.Length); err != nil {
		return err
	}
	ours := merge.Image{File: f.copy, Length: f.status.Length}
	length, remaining, err := ch.Apply(ours, scratch, concurrent)
	if err != nil {
		return err
	}
	dir.Adjust(length - scratch.Length) // grows by at most the old copy, which is about to be freed
	scratch.Length = length
	if f.backingState.isCopy() {
		return mergeIntoBacking(f, s, scratch, remaining)
	}
	f.copy, f.changes, scratch = file, remaining, merge.Image{}
	f.rebase(s, length)
	f.save()
	if f.pages.superseded.File == nil {
		f.pages.superseded = ours
	} else {
		f.env.discard(ours)
	}
	f.markPagesStale()
	return nil
}

// rebase records that the unflushed copy, which has the given length, is based on s. mu is held.
func (f *File) rebase(s *dfs.FileStatus, length int64) {
	f.status = withAttributes(f.status, s)
	f.status.Version, f.status.Length = s.Version, length
	if !f.changes.ModTimeSet { // it must differ from the mtime of s, or applications would miss the change
		f.status.ModTime = time.Now()
	}
	f.changes.BaseLength, f.changes.BaseModTime = s.Length, s.ModTime
}

// mergeEarly merges a dirty copy into s if s is newer, so that an application that opens or locks
// the file sees other clients' writes. It reports whether it did; conflicts and errors are left for
// the flush. mu is held.
func (f *File) mergeEarly(s *dfs.FileStatus) bool {
	return f.state == Dirty && f.backingState == NoBacking && f.lockLosses == filelock.For(f.env.Client).Losses() &&
		s.ID == f.status.ID && s.Version > f.status.Version && f.merge(s, false) == nil
}

// Publish uploads an O_TMPFILE file as a new file at path, acting as the user of c. After an error
// the file remains unlinked, and Publish can be called again.
func (f *File) Publish(c *client.Client, path dfs.Path, o ...client.Option) error {
	ctx := context.Background()
	f.mu.Lock()
	defer f.unlock()
	if !f.state.hasCopy() {
		return dfs.Errorf(dfs.NotFound, "link", string(path), "the file was closed")
	}
	w, err := c.Create(ctx, string(path),
		append(o, client.WithMode(f.status.Mode), client.WithModTime(f.status.ModTime))...)
	if err != nil {
		return err
	}
	_, err = w.ReadFrom(io.NewSectionReader(f.copy, 0, f.status.Length))
	if err := w.CloseWithError(err); err != nil {
		return err
	}
	created := w.Status()
	f.status.ID, f.status.Version = created.ID, created.Version
	f.state.set(Clean)
	f.pages.version = f.status.File()

	a := client.Attributes{Mode: new(f.status.PlainMode())}
	if created.Owner != f.status.Owner {
		a.Owner = &f.status.Owner
	}
	if created.Group != f.status.Group {
		a.Group = &f.status.Group
	}
	if a.Owner == nil && a.Group == nil {
		return nil
	}
	if err := f.env.Client.SetAttr(ctx, string(path), a); err != nil { // the data is safe, so the link succeeds
		f.env.Log.Warn("linked a temporary file, but cannot set its owner and mode", "file", path, "error", err)
	}
	return nil
}
