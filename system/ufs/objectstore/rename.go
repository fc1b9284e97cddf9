package objectstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

const (
	opRename = "rename"
	// renameMark is the name of the object with which a directory rename claims its target, so that
	// no other rename fills the same directory. See directoryRename.mark.
	renameMark = ufs.TempPrefix + "rename"
	// renameParallelism is the number of objects that one rename copies at a time.
	renameParallelism = 32
	// maxRenameObjects bounds a directory rename, which keeps about 40 bytes per object in memory.
	maxRenameObjects = 10_000_000
	// maxSourceChanges is how often the rename of an object starts again because that has changed.
	maxSourceChanges = 8
)

// phase is the state of a directory rename's claim.
type phase string

const (
	notStarted phase = ""
	claimed    phase = "claimed" // the target has not been checked since the claim
	copying    phase = "copying" // the target was empty after the claim
)

// Rename implements ufs.Store. It copies every object, calls o.Commit, and then deletes the sources
// that still have the versions that it copied. Objects that another program adds to the source or
// changes there meanwhile stay at the source. A single object is moved instead, if the server can.
//
// The copies of a directory replace nothing. If one fails for good, Rename removes the others.
// After a transient error, a call with the same paths and ID and with o.Resume continues the
// rename.
func (s *Store) Rename(ctx context.Context, from, to string, o ufs.RenameOptions) error {
	if err := ufs.CheckRename(from, to); err != nil {
		return err
	}

	for _, path := range []string{from, to} {
		if err := s.begin(ctx, opRename, path); err != nil {
			return err
		}
	}

	if o.Progress == nil {
		o.Progress = &ufs.RenameProgress{}
	}
	o.Progress.Started = o.Progress.Started || o.Resume

	r := &directoryRename{s: s, from: from, to: to, o: o}
	if source := o.Progress.Committed; source != nil && source.Dir {
		return dfs.Wrap(r.deleteSources(ctx), opRename, from)
	} else if source != nil {
		return s.deleteRenamed(ctx, from, to, o)
	} else if o.Progress.Moving != "" {
		return dfs.Wrap(s.moveObject(ctx, from, to, o), opRename, from)
	}

	if o.Source.Fingerprint != "" && from != to {
		// A known object is renamed without a Stat, unless it turns out to be gone.
		if err := s.renameObject(ctx, o.Source.Size, from, to, o); !dfs.IsKind(err, dfs.NotFound) {
			return dfs.Wrap(err, opRename, from)
		}
	}

	source, err := s.Stat(ctx, from)
	switch {
	case from == to:
	case err == nil && !source.Dir:
		err = s.renameObject(ctx, source.Size, from, to, o)
	case err == nil, o.Resume && o.Source.Fingerprint == "" && dfs.IsKind(err, dfs.NotFound):
		err = r.run(ctx, err)
	}
	return dfs.Wrap(err, opRename, from)
}

// commitRename calls o.Commit, and records its success.
func commitRename(o ufs.RenameOptions, source ufs.Entry) error {
	if o.Commit != nil {
		if err := o.Commit(source); err != nil {
			return err
		}
	}

	o.Progress.Committed = &source
	return nil
}

// withCause returns err, with its kind and text, such that errors.Is also matches cause.
func withCause(err, cause error) error {
	var e *dfs.Error
	if !errors.As(err, &e) {
		e = &dfs.Error{Kind: dfs.KindOf(err), Op: opRename, Detail: err.Error()}
	}
	return &dfs.Error{Kind: e.Kind, Op: e.Op, Path: e.Path, Detail: e.Detail, Err: errors.Join(err, cause)}
}

// renameObject copies one object, which is expected to have the given size, and deletes the source
// unless that has changed since.
func (s *Store) renameObject(ctx context.Context, sizeBytes int64, from, to string, o ufs.RenameOptions) error {
	if !o.Checked {
		below, err := s.firstKeys(ctx, s.dirKey(to), 1)
		switch {
		case err != nil:
			return err
		case len(below) > 0 && o.NoReplace:
			return ufs.ErrExists(opRename, to)
		case len(below) > 0:
			return ufs.CheckReplace(false, true, false, to)
		}
	}

	if moves, err := s.moves(ctx); err != nil {
		return err
	} else if moves {
		return s.moveObject(ctx, from, to, o)
	}

	how := copyOptions{
		condition: o.Condition(), resume: o.Resume, sizeBytes: sizeBytes, started: &o.Progress.Started,
		atMostOnce: o.AtMostOnce,
	}
	if o.Replaces != "" && !o.NoReplace { // Editors save a file like this, and must not decrypt it.
		target, _, err := s.find(ctx, opRename, s.key(to))
		if err != nil {
			return err
		} else if target.Properties != nil {
			how.replaces = target.Properties.Storage
		}
	}

	how.known = s.knownSource(ctx, from, o)
	source, version, err := s.copy(ctx, s.key(from), s.key(to), how)
	how.known = nil
	for i := 0; i < maxSourceChanges && dfs.IsKind(err, dfs.Conflict); i++ { // Nothing was copied.
		source, version, err = s.copy(ctx, s.key(from), s.key(to), how)
	}

	if err != nil {
		if !o.Resume && (ufs.IsRenameRefusal(err) || dfs.IsKind(err, dfs.PermissionDenied)) {
			o.Progress.Started = false
		}
		return err
	}
	if o.Copied != nil && version != source.Version {
		o.Copied(from, source.Version, version)
	}

	err = commitRename(o, ufs.Entry{Size: source.Size, ModTime: source.ModTime, Fingerprint: source.Version})
	if err != nil {
		return err
	}
	return s.deleteRenamed(ctx, from, to, o)
}

// knownSource returns what a Head of the source of a rename would, or nil if that must be asked. A
// server that ignores the condition of a delete needs the exact time.
func (s *Store) knownSource(ctx context.Context, from string, o ufs.RenameOptions) *Object {
	_, plain := s.bucket().(Rewriter) // Other drivers copy with Object.DriverMetadata.
	if !o.JustWritten || o.Resume || !plain || !s.enforced(ctx, checksPerMeasurement).Source {
		return nil
	}
	return &Object{
		Key: s.key(from), Size: o.Source.Size, ModTime: s.h.Now(), Version: o.Source.Fingerprint,
		Properties: &dfs.Properties{Storage: s.cfg.Storage},
	}
}

// deleteRenamed deletes the source of a file's committed rename, unless it has changed.
func (s *Store) deleteRenamed(ctx context.Context, from, to string, o ufs.RenameOptions) error {
	copied := o.Progress.Committed
	if o.Resume || !s.enforced(ctx, checksPerMeasurement).Source {
		// In S3 and Swift, a newer object with the same bytes differs only in its time.
		now, exists, err := s.find(ctx, opRename, s.key(from))
		if !exists || now.Version != copied.Fingerprint || now.ModTime.Unix() > copied.ModTime.Unix() {
			return err
		}
	}

	err := s.deleteVersion(ctx, opRename, s.key(from), copied.Fingerprint)
	if err != nil && !transient(err) {
		return dfs.Errorf(dfs.KindOf(err), opRename, from,
			"it was copied to %q, but remains at its old name too (%v): allow deletes, or remove it in the store",
			to, err)
	}
	return err
}

// directoryRename is one attempt to rename a directory.
type directoryRename struct {
	s        *Store
	from, to string
	o        ufs.RenameOptions
	phase    phase

	remaining    int   // the number of objects that the store has refused to delete
	remainingErr error // the error for the first of them
}

func isMarker(o Object) bool { return strings.HasSuffix(o.Key, "/") && o.Size == 0 }

// transient reports whether repeating the failed request may succeed.
func transient(err error) bool {
	k := dfs.KindOf(err)
	return k == dfs.Unavailable || k == dfs.Canceled || k == dfs.DeadlineExceeded
}

func (r *directoryRename) markKey() string { return r.s.dirKey(r.to) + renameMark }

// mark returns the content of the claim in phase p.
func (r *directoryRename) mark(p phase) []byte {
	return fmt.Appendf(nil, "%s %016x %s", p, r.o.ID, r.from)
}

// start claims the target, and enters the copying phase.
func (r *directoryRename) start(ctx context.Context) error {
	if r.phase == notStarted {
		err := r.claim(ctx)
		if err != nil && r.o.Resume {
			// The obstacle may be an earlier attempt's claim, which has reached the store late.
			if err := r.readMark(ctx); err != nil {
				return err
			}
		}
		if r.phase != claimed {
			return err
		}
	}

	// Another rename may have filled the target and released it just before the claim.
	if err := r.checkEmpty(ctx, r.markKey()); err != nil {
		return err
	}
	return r.enter(ctx, copying)
}

// releaseClaim deletes the claim of a rename that has no copies and has failed with cause, unless
// another attempt is to follow. It returns the rename's error.
func (r *directoryRename) releaseClaim(ctx context.Context, cause error) error {
	if transient(cause) {
		return cause
	}

	if r.phase != notStarted {
		if err := r.s.deleteHidden(ctx, r.markKey()); transient(err) {
			return err
		}
	}

	r.o.Progress.Started = false
	return cause
}

// checkTarget applies the rules of rename(2) and NoReplace to whatever is at the target.
func (r *directoryRename) checkTarget(ctx context.Context) error {
	target, err := r.s.Stat(ctx, r.to)
	switch {
	case dfs.IsKind(err, dfs.NotFound):
		return nil
	case err != nil:
		return err
	case r.o.NoReplace || !target.Dir:
		return r.errTaken(target.Dir)
	}
	return r.checkEmpty(ctx, "")
}

// checkEmpty returns an error if the target directory has a key other than own. Its marker counts
// only for NoReplace.
func (r *directoryRename) checkEmpty(ctx context.Context, own string) error {
	marker := r.s.dirKey(r.to)
	keys, err := r.s.firstKeys(ctx, marker, 3)
	keys = slices.DeleteFunc(keys, func(key string) bool { return key == own || (key == marker && !r.o.NoReplace) })

	switch {
	case len(keys) == 0:
		return err
	case len(keys) == 1 && keys[0] == r.markKey(): // Listings show an empty directory.
		return dfs.Errorf(dfs.NotEmpty, opRename, r.to,
			"another rename has claimed it: if that one was abandoned, remove the directory first")
	}
	return r.errTaken(true)
}

// errTaken returns the error for a target that is a file or a directory with entries.
func (r *directoryRename) errTaken(isDir bool) error {
	if r.o.NoReplace {
		return ufs.ErrExists(opRename, r.to)
	}
	return ufs.CheckReplace(true, isDir, isDir, r.to)
}

// claim checks the target and creates renameMark if there is none, so that only one of
// several renames to the same target proceeds.
func (r *directoryRename) claim(ctx context.Context) error {
	if err := r.checkTarget(ctx); err != nil {
		return err
	}
	if len(r.markKey()) > maxKeyBytes {
		return dfs.Errorf(dfs.NameTooLong, opRename, r.to, "keys have at most %d bytes: shorten the path", maxKeyBytes)
	}

	r.o.Progress.Started = true
	c := r.s.putCommit(&Body{Data: r.mark(claimed)})
	c.key = r.markKey()
	if _, err := c.attempt(ctx, ufs.Condition{Absent: true}); dfs.IsKind(err, dfs.AlreadyExists) {
		return r.errTaken(true)
	} else if err != nil {
		return err
	}

	r.phase = claimed
	return nil
}

// readMark sets r.phase from the claim that an earlier attempt left in the target directory. It
// ignores the claim of any other rename.
func (r *directoryRename) readMark(ctx context.Context) error {
	if len(r.markKey()) > maxKeyBytes {
		return nil
	}

	body, _, err := r.s.bucket().Get(ctx, r.markKey(), 0, 2*maxKeyBytes)
	err = r.s.convertForRead(ctx, err, opRename, r.markKey())
	if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
		return nil
	} else if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()

	content, err := io.ReadAll(io.LimitReader(body, 2*maxKeyBytes))
	for _, p := range []phase{claimed, copying} {
		if bytes.Equal(content, r.mark(p)) {
			r.phase = p
		}
	}
	return r.s.convert(err, opRename, r.markKey())
}

// enter records that the rename has reached phase p.
func (r *directoryRename) enter(ctx context.Context, p phase) error {
	_, err := r.s.bucket().Put(ctx, r.markKey(), &Body{Data: r.mark(p)}, ufs.Condition{})
	if err == nil {
		r.phase = p
	}
	return r.s.convertForBucket(err, opRename, r.markKey())
}

// run makes or continues a rename that is not committed. missing is the error for a source that no
// longer exists, or nil.
func (r *directoryRename) run(ctx context.Context, missing error) error {
	if r.o.Resume {
		if err := r.readMark(ctx); err != nil {
			return err
		}
	}

	switch {
	case missing != nil && r.phase == copying:
		return r.rollBack(ctx, ufs.ErrRenameOvertaken(r.from, r.to))
	case missing != nil:
		return r.releaseClaim(ctx, missing)
	case r.phase != copying:
		if err := r.start(ctx); err != nil {
			return r.releaseClaim(ctx, err)
		}
	}

	err := r.copyAll(ctx)
	if err == nil {
		// Write the target's directory marker, so that an empty directory survives the rename.
		err = r.s.putMarker(ctx, opRename, r.to)
	}
	if transient(err) {
		return err
	} else if err != nil {
		return r.rollBack(ctx, err)
	}

	if err := commitRename(r.o, ufs.Entry{Dir: true}); err != nil {
		return err
	}
	return r.deleteSources(ctx)
}

// copyAll copies the source's objects in the order of their ranks, so that a _SUCCESS file does not
// appear before its data. It lists the source again for each further rank that it meets, which
// needs no memory.
func (r *directoryRename) copyAll(ctx context.Context) error {
	var met [ufs.RankDirectory]atomic.Bool
	for rank := ufs.RankData; rank < ufs.RankDirectory; rank++ {
		if rank != ufs.RankData && !met[rank].Load() {
			continue
		}

		err := r.each(ctx, r.s.keys(ctx, r.s.dirKey(r.from), pageKeys), func(o Object) error {
			if strings.Contains(o.Key, "/"+ufs.SnapshotDescriptors+"/") && !isMarker(o) {
				return dfs.Errorf(dfs.NotEmpty, opRename, r.from, "it has the dataset snapshot %s, which names "+
					"objects where they are now: remove that with 'forebay snapshot rm' first", o.Key)
			}
			if other := rankOf(o); other != rank {
				met[other].Store(true)
				return nil
			}
			return r.copy(ctx, o)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// rankOf returns the rank of an object. Directory markers count as data.
func rankOf(o Object) ufs.Rank {
	if isMarker(o) {
		return ufs.RankData
	}
	_, name := ufs.Split(o.Key)
	return ufs.RankOf(name, o.Size)
}

// deleteSources ends a committed rename. It deletes the claim last, so a rename without one is
// over.
func (r *directoryRename) deleteSources(ctx context.Context) error {
	if r.phase == notStarted {
		if err := r.readMark(ctx); err != nil || r.phase == notStarted {
			return err
		}
	}

	if r.o.Resume { // Compare concurrently. deleteAll then finds the duplicates recorded.
		err := r.each(ctx, r.s.keys(ctx, r.s.dirKey(r.from), pageKeys), func(o Object) error {
			_, err := r.isDuplicate(ctx, o, r.from, r.to)
			return err
		})
		if err != nil {
			return err
		}
	}

	err := r.deleteAll(ctx, r.from, true, func(o Object) (bool, error) {
		if isBookkeeping(o, r.s.dirKey(r.from)) {
			return true, nil
		}
		return r.isDuplicate(ctx, o, r.from, r.to)
	})
	if err == nil && r.remaining == 0 {
		err = r.s.deleteForeignMarker(ctx, opRename, r.from)
	}
	if err != nil {
		return err
	}

	// If the store refuses deletes, the claim can stay, because listings hide it.
	err = r.s.deleteHidden(ctx, r.markKey())
	if r.remaining > 0 && !transient(err) {
		return dfs.Errorf(dfs.UnderStore, opRename, r.from,
			"the directory was copied to its new name, but %d objects remain at the old one: %v",
			r.remaining, r.remainingErr)
	}
	return err
}

// rollBack deletes the copies of a rename that has failed with cause, and returns its error.
func (r *directoryRename) rollBack(ctx context.Context, cause error) error {
	unexplained := false
	err := r.deleteAll(ctx, r.to, true, func(o Object) (bool, error) {
		if isBookkeeping(o, r.s.dirKey(r.to)) {
			return false, nil
		}

		own, err := r.isDuplicate(ctx, o, r.to, r.from)
		unexplained = unexplained || !own
		return own, err
	})
	if transient(err) {
		return err
	}

	if err := cmp.Or(err, r.remainingErr); err != nil {
		return dfs.Errorf(dfs.KindOf(cause), opRename, r.from,
			"%v; the source is intact, but the copies at %q could not be removed: %v", cause, r.to, err)
	}

	err = r.releaseClaim(ctx, dfs.Errorf(dfs.KindOf(cause), opRename, r.from, "nothing was renamed: %v", cause))
	if unexplained && r.o.Resume {
		r.o.Progress.Started = true // That may be a copy whose source has changed since.
	}
	return err
}

// each calls do concurrently for the objects, and returns the first error.
func (r *directoryRename) each(
	ctx context.Context, objects iter.Seq2[Object, error], do func(Object) error,
) error {
	// A failure stops new calls but does not cancel running ones: the server could complete a
	// canceled copy after the rollback.
	var mu sync.Mutex
	var first error
	note := func(err error) error {
		mu.Lock()
		defer mu.Unlock()
		if first == nil {
			first = err
		}
		return first
	}

	group := host.NewGroup(r.s.h, renameParallelism)
	for o, err := range objects {
		if err == nil {
			err = group.Go(ctx, "objectstore-rename", func() error { return note(do(o)) })
		}
		if note(err) != nil {
			break
		}
	}

	_ = group.Wait(context.WithoutCancel(ctx)) // The note function has already recorded any errors.
	return dfs.Wrap(first, opRename, r.from)
}

// isBookkeeping reports whether o is the marker of the directory with the key dir, or a claim on
// it.
func isBookkeeping(o Object, dir string) bool {
	return (o.Key == dir && o.Size == 0) || o.Key == dir+renameMark
}

// copy copies the source object o to the target, unless an earlier attempt has done so.
func (r *directoryRename) copy(ctx context.Context, o Object) error {
	rest := strings.TrimPrefix(o.Key, r.s.dirKey(r.from))
	target := Object{Key: r.s.dirKey(r.to) + rest}
	path := r.s.path(o.Key)
	switch {
	case isBookkeeping(o, r.s.dirKey(r.from)):
		return nil
	case len(target.Key) > maxKeyBytes:
		return dfs.Errorf(dfs.NameTooLong, "copy", path, "its new key would have more than %d bytes", maxKeyBytes)
	case slices.ContainsFunc(strings.Split(rest, "/"), func(name string) bool { return name == "." || name == ".." }):
		// A proxy that normalizes URLs would redirect the request to another object.
		return dfs.Errorf(dfs.UnsupportedFeature, "copy", path,
			`the key has a "." or ".." component: rename it with the store's own tools first`)
	}

	if copied, err := r.isDuplicate(ctx, o, r.from, r.to); copied || err != nil {
		return err
	}

	source := o
	var err error
	if isMarker(o) {
		err = r.s.putMarker(ctx, "copy", strings.TrimSuffix(r.s.path(target.Key), "/"))
	} else {
		how := copyOptions{condition: ufs.Condition{Absent: true}, resume: r.o.Resume, sizeBytes: o.Size}
		source, target.Version, err = r.s.copy(ctx, o.Key, target.Key, how)
	}

	switch {
	case err == nil:
		return r.recordCopy(source, target)
	case dfs.IsKind(err, dfs.AlreadyExists):
		return dfs.Errorf(dfs.Conflict, "copy", path, "another program has written %q", r.s.path(target.Key))
	case !dfs.IsKind(err, dfs.NotFound):
		return err
	}

	listed, err := r.s.isListed(ctx, o.Key)
	if listed {
		return dfs.Errorf(dfs.UnderStore, "copy", path,
			"it is listed but cannot be read, as a broken link is: remove it with the store's own tools first")
	}
	return err // Another program has removed it.
}

// recordCopy records that target is a copy of source.
func (r *directoryRename) recordCopy(source, target Object) error {
	if isMarker(source) {
		source.Version, target.Version = "", ""
	}
	if r.o.Copied != nil && source.Version != target.Version {
		r.o.Copied(r.s.path(source.Key), source.Version, target.Version)
	}

	r.o.Progress.AddDuplicate(source.Key, source.Version)
	if r.o.Progress.AddDuplicate(target.Key, target.Version) > 2*maxRenameObjects && r.o.Progress.Committed == nil {
		return dfs.Errorf(dfs.InvalidArgument, opRename, r.from, "it has more than %d objects: use a move job",
			maxRenameObjects)
	}
	return nil
}

// isDuplicate reports whether the directory other has the content of o, an object below dir, under
// the same name. It asks the store only in a resumed rename, which may have lost track of copies.
func (r *directoryRename) isDuplicate(ctx context.Context, o Object, dir, other string) (bool, error) {
	if isMarker(o) {
		o.Version = ""
	}
	if known := r.o.Progress.HasDuplicate(o.Key, o.Version); known || !r.o.Resume {
		return known, nil
	}

	key := r.s.dirKey(other) + strings.TrimPrefix(o.Key, r.s.dirKey(dir))
	if len(key) > maxKeyBytes {
		return false, nil
	} else if isMarker(o) {
		return r.s.isListed(ctx, key) // A server that stores keys as files may refuse a HEAD.
	}

	twin, exists, err := r.s.find(ctx, opRename, key)
	if !exists {
		return false, err
	}

	same, err := r.s.sameContent(ctx, o, twin)
	if err = r.s.convert(err, opRename, key); dfs.IsKind(err, dfs.NotFound) {
		return false, nil
	} else if same && dir == r.from {
		return true, r.recordCopy(o, twin)
	}
	return same, err
}

// deleteAll deletes the objects below dir that match, right after listing them. Objects that the
// store refuses to delete are counted in r.remaining.
//
// A batch has no conditions. So if spareChanged is set, deleteAll uses batches only on a server
// that would ignore the condition of a single delete too.
func (r *directoryRename) deleteAll(
	ctx context.Context, dir string, spareChanged bool, match func(Object) (bool, error),
) error {
	remove := func(objects []Object) error {
		batch := !spareChanged
		if _, ok := r.s.bucket().(BatchDeleter); ok && spareChanged && len(objects) > deleteParallelism {
			e, err := r.s.measure(ctx, false)
			batch = err == nil && !e.Source
		}

		for _, err := range r.s.deleteObjects(ctx, "delete", objects, batch) {
			if transient(err) {
				return err
			} else if err != nil && !dfs.IsKind(err, dfs.NotEmpty) {
				r.remaining++
				r.remainingErr = cmp.Or(r.remainingErr, err)
			}
		}
		return nil
	}

	var objects, markers []Object
	listed := 0
	for o, err := range r.s.keys(ctx, r.s.dirKey(dir), pageKeys) {
		matches := false
		if err == nil {
			matches, err = match(o)
		}

		switch {
		case err != nil:
			return err
		case !matches:
		case isMarker(o):
			markers = append(markers, Object{Key: o.Key})
		default:
			objects = append(objects, Object{Key: o.Key, Version: o.Version})
		}

		listed++
		if listed%pageKeys == 0 {
			if err := remove(objects); err != nil {
				return err
			}
			objects = objects[:0]
		}
	}

	if err := remove(objects); err != nil {
		return err
	}

	// Delete directory markers last: servers that store keys as files can remove a marker only once
	// its directory is empty.
	for _, marker := range slices.Backward(markers) {
		if err := remove([]Object{marker}); err != nil {
			return err
		}
	}
	return nil
}
