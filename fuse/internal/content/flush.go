package content

import (
	"context"
	"errors"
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
	// maxFlushRounds limits how often one flush restarts because another client has preempted its
	// upload.
	maxFlushRounds = 32
	// takeoverDelay is how long a flush waits for another client's unfinished write of the same
	// file before it preempts that write. The wait is limited because the other client may be dead,
	// and its session takes minutes to expire. Preempting loses no acknowledged data, because the
	// preempted write fails. If that write came from a FUSE mount, that mount retries it.
	takeoverDelay = 5 * time.Second
	// maxSearchedEntries bounds the search of one directory for a file that another client renamed.
	maxSearchedEntries = 1 << 16
)

// conflictBackoff spaces the retries while another client is writing the file.
var conflictBackoff = flow.Backoff{Base: 2 * time.Millisecond, Max: 75 * time.Millisecond, Jitter: 0.66}

// Flush uploads unflushed changes as the file's next version, which appears atomically. Writers of
// the file block meanwhile, so a version never holds half of a write.
//
// A flush is an overwrite that is conditional on the version that the local copy was made from. If
// another client has written the file since, the flush starts an overwrite of the current version,
// which keeps other mounts waiting, and merges the local changes into that version. A flush never
// creates a file, and writes only to the inode that was opened.
//
// If this mount has removed the file, Flush does nothing. If another client has removed or replaced
// it, Flush returns Stale. After an error the changes remain unflushed, so the next call retries.
// The exceptions are a merge conflict and a lost lock, after which the local copy is set aside in
// the staging directory.
func (f *File) Flush() error {
	f.lock()
	defer f.unlock()
	return f.flushLocked()
}

func (f *File) flushLocked() error {
	if err := f.detectMappedWrites(); err != nil {
		return err
	}

	ctx := context.Background()
	streamed, release := f.takeStream(ctx)
	defer release()

	f.run = writeRun{}
	if streamed != nil {
		defer streamed.Abort()
	}
	if !f.state.unflushed() {
		return nil
	}
	if err := f.checkFlushable(); err != nil {
		return err
	}

	fl := &flush{file: f, env: f.env, takeoverDelay: takeoverDelay}
	if streamed != nil {
		// After an error, start again, unless the changes must not be flushed any more.
		if err := fl.finish(ctx, streamed); err == nil || f.state != Dirty {
			return err
		}
	}
	return fl.run(ctx)
}

// flush holds the state that one call of Flush keeps across its retries. File.changing is held
// throughout, and File.mu except in whileUploading.
type flush struct {
	file          *File
	env           *Env
	takeoverDelay time.Duration
	responded     bool // the master has responded at least once
	// concurrent is set if, at the master's first response, the cluster still had the version from
	// which the local copy was made. Any newer version was then written concurrently with this
	// flush.
	concurrent bool
	// behind means that the cluster may have a newer version than the one the local copy is based
	// on.
	behind      bool
	transferAll bool // see upload.transferAll
}

func (fl *flush) run(ctx context.Context) error {
	f := fl.file
	if f.changes.Attempt.Version != 0 {
		// An earlier upload ended with an unknown outcome. Any unfinished write of the file is
		// probably that upload, so preempt it without waiting.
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
		u := &upload{Writer: w, env: fl.env, path: path, transferAll: fl.transferAll}
		err = fl.finish(ctx, u)
		if errors.Is(err, merge.ErrConflict) {
			return dfs.Errorf(dfs.Stale, "write", string(path),
				"the changes conflict with another client's, and were preserved in the staging directory")
		}

		switch kind := dfs.KindOf(err); {
		case err == nil || round == maxFlushRounds:
			return err
		case kind == dfs.AlreadyExists && round <= 2:
			// The file is new, and something else took its path in the under store. The next round
			// finds that as a newer version, which must not be overwritten.
			fl.responded = true
			fl.concurrent = false
			f.changes.Rewritten = true
		case u.copied && (kind == dfs.UnderStore || kind == dfs.PermissionDenied || kind == dfs.UnsupportedFeature):
			fl.transferAll = true // The under store could not copy the unchanged ranges.
		case (kind == dfs.Conflict || kind == dfs.DataLost) && round <= 2:
			// A rename or a worker's failure got in the way.
		case kind != dfs.Stale && kind != dfs.NotFound:
			return err
		}

		// Another client may have preempted the upload. Before preempting in turn, wait longer than
		// an upload takes, or two mounts could preempt each other forever.
		fl.takeoverDelay = takeoverDelay + 2*time.Since(start)
		// Resync with the under store, in case the conflicting change was made there.
		_, _ = fl.env.Client.Stat(ctx, string(path), client.WithSyncInterval(0))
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
			w, err = fl.create(ctx, path, time.Now().Before(deadline))
			if err == nil {
				return w, path, nil
			}
		}

		switch {
		case dfs.IsKind(err, dfs.Incomplete):
			waits++
			f.whileUploading(func() { _ = conflictBackoff.Wait(ctx, fl.env.Host, waits) })
		case !dfs.IsKind(err, dfs.Stale):
			return nil, path, err
		case !fl.behind:
			fl.responded, fl.behind = true, true
		case inodes.SettledPath(f.node) != known || (known != "" && f.movedTo == "" && inodes.TryNextLink(f.node)):
			// Retry with the path from the inode table. Either this mount was renaming or removing
			// the file, or the file has another hard link to try.
			f.movedTo = ""
		default:
			searches++
			f.movedTo, err = fl.search(ctx)
			if err != nil {
				return nil, path, err
			}
			if f.movedTo == "" || searches > maxFlushRounds {
				return nil, path, dfs.Errorf(dfs.Stale, "write", f.status.Name,
					"another client has removed, replaced or moved the file")
			}
		}
	}
}

// create makes one attempt to start overwriting the file. If another client is writing the file,
// create preempts that write, or returns Incomplete if wait is set.
func (fl *flush) create(ctx context.Context, path dfs.Path, wait bool) (w *client.Writer, err error) {
	base := fl.file.status.File()
	if fl.behind {
		base.Version = 0 // any version of this inode
	}

	o := []client.CreateOption{client.WithIfVersion(base)}
	if wait {
		o = append(o, client.WithoutTakeover())
	}

	fl.file.whileUploading(func() { w, err = fl.env.Client.Create(ctx, string(path), o...) })
	if !fl.responded {
		fl.responded = true
		fl.concurrent = !dfs.IsKind(err, dfs.Stale)
	}
	return w, err
}

// finish merges if necessary, uploads the copy through w and closes w.
func (fl *flush) finish(ctx context.Context, w *upload) (err error) {
	f := fl.file
	if fl.behind {
		if err := fl.mergeCurrent(ctx, w.path); err != nil {
			return w.CloseWithError(err)
		}
	}

	earlier := f.changes.Attempt
	f.changes.Attempt = merge.Attempt{Version: w.Status().Version, Length: f.status.Length}
	w.SetBuffered(f.status.ModTime, f.changes.BaseModTime, f.changes.Written)
	l, length, mark := f.layout(), f.status.Length, f.extensionMark(w.Status().Version)
	w.SetContentXattrs(mark)

	// This also saves the attempt, so that a restarted daemon does not append the same bytes again.
	f.whileUploading(func() { err = w.send(ctx, l, length) })
	if err == nil {
		err = f.checkFlushable() // a lock may have been lost during the upload
	}

	aborted := err != nil
	f.whileUploading(func() { err = w.CloseWithError(err) })

	if err != nil {
		if aborted || dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.AlreadyExists) ||
			dfs.IsKind(err, dfs.DataLost) {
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
	f.status.Version = w.Status().Version
	f.status.Completed = true
	f.status.Xattr = withXattrs(f.status.Xattr, mark)
	f.closeReader() // The base has changed.
	if pagesCurrent {
		f.pages.version = f.status.File()
	}
	return nil
}

// mergeCurrent merges the local changes into the file's current version. On a conflict it sets the
// local copy aside in the staging directory, so that later opens see the cluster's version.
func (fl *flush) mergeCurrent(ctx context.Context, path dfs.Path) error {
	f := fl.file
	s, err := fl.env.Client.Stat(ctx, string(path))
	if dfs.IsKind(err, dfs.NotFound) || (err == nil && s.ID != f.status.ID) {
		return dfs.Errorf(dfs.Stale, "write", string(path), "the file was renamed or removed during the flush")
	}
	if err != nil || s.Version == f.status.Version {
		return err
	}

	if err = f.merge(s, fl.concurrent); errors.Is(err, merge.ErrConflict) {
		// If the rejected changes include a truncation, fail all writable handles, because any of
		// them may have requested it. For "> file", a shell ignores the error from close, and would
		// otherwise go on writing into a file that was not truncated.
		for _, h := range fl.env.handlesOf(f) {
			if h.writable && f.changes.Truncates() {
				h.markWritten()
			}
		}
		fl.env.Log.Error("the changes to a file conflict with another client's or program's", "file", path)
		f.quarantine()
		f.status = s
		f.markPagesStale()
	}
	return err
}

// search returns the new path of a file that another client has renamed, or "" if it finds none. It
// first asks the leader, which can resolve the inode IDs of directories and of recently renamed
// files. If that fails, as after a failover, it scans the file's former directory, which finds
// rotated logs.
func (fl *flush) search(ctx context.Context) (dfs.Path, error) {
	c := fl.env.Client
	inodes := fl.env.Inodes
	id := fl.file.status.ID
	s, err := fuseclient.For(c).StatInode(ctx, id)
	if err == nil {
		return s.Path, nil
	}

	parent, name := inodes.LastName(fl.file.node)
	dir, _ := inodes.Path(inodes.Get(inode.RootID)) // the root always has a path
	if dfs.IsKind(err, dfs.NotFound) && parent.ID != inode.RootID {
		s, err = fuseclient.For(c).StatInode(ctx, inodes.InodeOf(parent))
		if err != nil {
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
		seen++
		if err != nil || seen > maxSearchedEntries {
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

// merge replays the unflushed changes on s, a newer version of the file, and makes the result the
// local copy. Unless the local disk fails, an error leaves the copy as it was. mu is held.
func (f *File) merge(s *dfs.FileStatus, concurrent bool) error {
	ch, dir := &f.changes, f.env.Staging
	switch {
	case s.Version == ch.Attempt.Version:
		// Version s is this mount's own earlier upload, so the local copy already contains its
		// changes.
		ch.AttemptSucceeded()
		f.rebase(s, f.status.Length)
		return nil
	case concurrent && ch.DiscardsBase():
		// The local changes replace the whole content, so there is no need to fetch s.
		f.rebase(s, f.status.Length)
		return nil
	case s.Version < ch.Attempt.Version:
		// This mount's earlier upload, whose outcome was unknown, has a higher version number than
		// the current version s. So the upload never completed.
		ch.Attempt = merge.Attempt{}
	}

	remote := f.leavesRemote(s, s.Length) && !ch.ComparesContent() && ch.Spans() < maxGaps-1
	scratch, err := f.env.copyOf(s, remote)
	if err != nil {
		return err
	}
	defer func() { f.env.discard(scratch) }()

	ours := merge.Image{File: f.copy, Length: f.status.Length}
	length, remaining, err := ch.Apply(ours, scratch, concurrent)
	if err != nil {
		return err
	}

	// Skip the limit check: the growth is at most the size of the old copy, which is about to be
	// freed.
	dir.Adjust(length - scratch.Length)
	scratch.Length = length
	if f.backingState.isCopy() {
		return mergeIntoBacking(f, s, scratch, remaining)
	}

	ours.Length = f.stagedBytes()
	if f.pages.superseded.File == nil {
		f.pages.supersededGaps = f.gaps
	}

	f.gaps = nil
	f.copy = scratch.File
	f.changes = remaining
	scratch = merge.Image{}
	if remote {
		f.gaps = remaining.Gaps(length)
		dir.Adjust(-f.gaps.Bytes())
	}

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

// copyOf returns a staging file with the content of s, or only with its length if remote is set.
// The whole length counts as staging space.
func (e *Env) copyOf(s *dfs.FileStatus, remote bool) (merge.Image, error) {
	if remote {
		e.Staging.Adjust(s.Length)
	} else if err := e.Staging.Resize(0, s.Length); err != nil {
		return merge.Image{}, err
	}

	file, err := e.emptyCopy(s.Length)
	if err != nil {
		e.Staging.Adjust(-s.Length)
		return merge.Image{}, err
	}

	image := merge.Image{File: file, Length: s.Length}
	if !remote {
		if err := fetch(e.Client, s, file, s.Length); err != nil {
			e.discard(image)
			return merge.Image{}, err
		}
	}
	return image, nil
}

// rebase records that the unflushed copy, which has the given length, is based on s. mu is held.
func (f *File) rebase(s *dfs.FileStatus, length int64) {
	f.cancelStream()
	f.closeReader()
	f.changes.Rebased = true
	f.status = withAttributes(f.status, s)
	f.status.Version, f.status.Length = s.Version, length

	if !f.changes.ModTimeSet {
		// The merged content differs from s, so it needs a new mtime, or applications would miss
		// the change.
		f.status.ModTime = time.Now()
	}
	f.changes.BaseLength, f.changes.BaseModTime = s.Length, s.ModTime
}

// mergeEarly merges the unflushed changes with version s, if s is newer, without waiting for the
// next flush. An application that opens or locks the file then sees other clients' writes.
// mergeEarly reports whether it merged; conflicts and errors are left for the flush to report. mu
// is held.
func (f *File) mergeEarly(s *dfs.FileStatus) bool {
	return f.state == Dirty && f.backingState == NoBacking && f.lockLosses == filelock.For(f.env.Client).Losses() &&
		s.ID == f.status.ID && s.Version > f.status.Version && f.merge(s, false) == nil
}

// Publish uploads an O_TMPFILE file as a new file at path, acting as the user of c. After an error
// the file remains unlinked, and Publish can be called again.
func (f *File) Publish(c *client.Client, path dfs.Path, o ...client.CreateOption) error {
	ctx := context.Background()
	f.lock()
	defer f.unlock()

	if !f.state.hasCopy() {
		return dfs.Errorf(dfs.NotFound, "link", string(path), "the file was closed")
	}

	w, err := c.Create(ctx, string(path),
		append(o, client.WithMode(f.status.Mode), client.WithModTime(f.status.ModTime))...)
	if err != nil {
		return err
	}

	u := &upload{Writer: w, env: f.env}
	l := layout{copy: f.copy, gaps: f.gaps}
	length := f.status.Length
	f.whileUploading(func() { err = w.CloseWithError(u.send(ctx, l, length)) })
	if err != nil {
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
	if err := f.env.Client.SetAttr(ctx, string(path), a); err != nil {
		// The file is already linked, so only log the error.
		f.env.Log.Warn("linked a temporary file, but cannot set its owner and mode", "file", path, "error", err)
	}
	return nil
}
