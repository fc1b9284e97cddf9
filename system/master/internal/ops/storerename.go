package ops

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// A rename that changes an under store takes these steps, under a lock on both paths:
//
//  1. The leader logs a record of the rename.
//  2. An object store copies the source. A file system renames it, as a directory bucket does a file.
//  3. The leader commits the rename: one journal entry moves the inode.
//  4. An object store deletes the versions that it has copied, and the leader deletes the record.
//
// Once the store may have changed, the leader keeps the lock until the store has finished or
// refused the rename, whatever happens to the client. A new leader takes the lock before it serves
// requests, and repeats step 2 or step 4. So no sync sees a rename half done, and a source that is
// copied is intact until the journal says that it has moved.

var (
	probeRenameRedone    = host.NewProbe("a new leader continues a rename before its commit")
	probeRenameCommitted = host.NewProbe("a new leader deletes the source of a committed rename")
)

// Pauses between the attempts to continue an interrupted rename.
const (
	renameBackoffMin = 200 * time.Millisecond
	renameBackoffMax = 10 * time.Second
)

// removalTimeout limits the removals of one attempt.
const removalTimeout = 20 * time.Second

// maxCopiedFiles bounds storeRename.copies. Further files lose their cached data at the next sync.
const maxCopiedFiles = 1 << 20

// storeRename is a logged rename. r holds the lock on its paths.
type storeRename struct {
	c        *call
	r        namespace.Request
	record   namespace.Rename
	progress ufs.RenameProgress
	result   *proto.Result // set by the commit
	// inherited is set if an earlier leader began the rename. Its copy is repeated on any mount,
	// because a failover must not fail the rename.
	inherited bool
	// unchanged is set if the source is a file that had its known change stamp just before.
	unchanged bool
	renamed   *ufs.Entry // that file after the rename, which has changed its stamp; may be nil
	// justWritten is ufs.RenameOptions.JustWritten.
	justWritten bool

	mu     sync.Mutex
	copies []namespace.FingerprintChange // of the files that the namespace has
}

// run takes the remaining steps. Only the end of the leadership epoch or a forced unmount
// interrupts it. The result is nil if an earlier leader has committed the rename.
func (s *storeRename) run() (*proto.Result, error) {
	c := s.c
	resumed, err := s.changeStore()
	if c.Ctx.Err() != nil {
		return nil, c.Ctx.Err()
	}

	if err == nil && s.progress.Committed == nil {
		err = s.commit(nil)
	}
	s.replaceFingerprints()

	interrupted := err != nil && s.progress.Started
	if interrupted {
		c.Log.Warn("a rename has failed midway; check both paths in the under store",
			"from", s.record.From, "to", s.record.To, "error", err)
		err = errors.Join(err, s.protectDuplicates())
	}
	if interrupted || resumed {
		c.Stores.Resync(c.Ctx, s.r.Lock, s.record.From, s.record.To)
	}

	switch {
	case interrupted:
		err = errors.Join(err, c.Evaluator.AbortRename(c.Ctx, s.r.Lock, s.record))
	case err != nil || s.record.Committed != nil:
		err = errors.Join(err, c.Evaluator.EndRename(c.Ctx, s.r.Lock, s.record))
	}
	return s.result, err
}

// changeStore repeats attempt while the store is unavailable in the middle of the rename. resumed
// reports whether the last attempt has continued an earlier one.
func (s *storeRename) changeStore() (resumed bool, err error) {
	c := s.c
	defer c.renames.setError(s.record.From, nil)

	mount, _ := c.State.Mounts().Resolve(s.record.From)
	if mount != nil && !mount.POSIX {
		c.setAdvancing(s.r, true)
		s.r.Lock.MarkRenaming()
	}

	for pause := renameBackoffMin; ; pause = min(2*pause, renameBackoffMax) {
		if err := s.r.Lock.Err(); err != nil {
			return false, err
		}

		resumed = s.progress.Started
		err = s.attempt(c.Ctx)
		unanswered := ufs.IsOutage(err) || dfs.IsKind(err, dfs.DeadlineExceeded) || errors.Is(err, errNoStore)
		if !unanswered || !s.progress.Started {
			return resumed, err
		}

		c.renames.setError(s.record.From, err)
		c.setAdvancing(s.r, false)
		if err := c.Host.Sleep(c.Ctx, pause); err != nil {
			return resumed, err
		}
		c.Log.Warn("continuing an interrupted rename", "from", s.record.From, "to", s.record.To, "error", err)
	}
}

// errNoStore is wrapped by the error of an attempt that cannot open the under store.
var errNoStore = errors.New("the under store cannot be opened")

// attempt makes or continues the rename in the under store.
func (s *storeRename) attempt(ctx context.Context) error {
	const op = "rename in the under store"
	from := s.record.From
	at, err := s.c.Stores.Locate(ctx, from)
	if err != nil {
		return withCause(err, op, from, errNoStore)
	} else if at.Store == nil {
		return dfs.Errorf(dfs.UnderStore, op, string(from), "the store was unmounted: check both paths in it")
	}

	_, target := s.c.State.Mounts().Resolve(s.record.To)
	noReplace := s.record.NoReplace || s.record.SparesStore
	o := ufs.RenameOptions{
		ID: s.record.ID, NoReplace: noReplace, Resume: s.progress.Started,
		Replaces: s.record.Replaces, IfReplaces: s.record.IfReplaces, JustWritten: s.justWritten,
		Checked:    !noReplace && !s.c.exists(s.record.To),   // See renameThrough.
		AtMostOnce: at.Mount.Interval() == 0 && !s.inherited, // See completeLocked.
		Copied:     s.noteCopy, Progress: &s.progress,
		Commit: func(source ufs.Entry) error { return s.commit(&source) },
	}

	if stored := s.record.Stored.Entry(); stored != nil {
		o.Source = *stored
		err = s.move(ctx, at, target, o)
	} else {
		err = s.moveUnpersisted(ctx, at, target, o)
	}

	if ufs.IsRenameRefusal(err) {
		return withCause(err, op, from, errStoreDiffers)
	}
	return dfs.Wrap(err, op, string(from))
}

// withCause returns an error with the kind and the detail of err, which also matches cause.
func withCause(err error, op string, p dfs.Path, cause error) error {
	return &dfs.Error{
		Kind: dfs.KindOf(err), Op: op, Path: string(p), Detail: dfs.DetailOf(err), Err: errors.Join(err, cause),
	}
}

// move renames the entry at a location of the under store to the path target in that store.
func (s *storeRename) move(ctx context.Context, at understore.Location, target string, o ufs.RenameOptions) error {
	o.Source.DirectoryID = s.record.DirectoryID
	if !at.Mount.POSIX || s.progress.Started {
		return at.Store.Rename(ctx, at.Rel, target, o)
	}

	s.progress.Started = true // A file system does not report its progress.
	err := at.Store.Rename(ctx, at.Rel, target, o)
	if ufs.IsRenameRefusal(err) || dfs.IsKind(err, dfs.PermissionDenied) {
		s.progress.Started = false
	}

	if err == nil && s.unchanged {
		if e, err := at.Store.Stat(ctx, target); err == nil { // Otherwise the file is fetched again.
			s.renamed = &e
		}
	}
	return err
}

// moveUnpersisted renames a source that the under store may not have. It removes the store's
// target, and any older version at the source, so that a sync cannot restore them.
//
// For a directory, removing the target is the first step, because a store may refuse to rename onto
// it. For a file, removing the target is the last step, so that a failed rename leaves the target
// in place.
func (s *storeRename) moveUnpersisted(
	ctx context.Context, at understore.Location, target string, o ufs.RenameOptions,
) error {
	if s.progress.Committed != nil {
		return s.move(ctx, at, target, o)
	}

	source, _, _, err := s.c.State.Peek(s.record.From)
	if err != nil {
		return err
	} else if source == nil {
		return dfs.Errorf(dfs.NotFound, "rename", string(s.record.From), "its write was abandoned")
	}

	// A removal would wait for a store that is away, without the reports and checks of changeStore.
	removing, cancel := s.c.Host.WithTimeout(ctx, removalTimeout)
	defer cancel()

	if !source.IsDir() && namespace.MayBeInStore(source) {
		var attempted time.Time
		if o.Resume {
			attempted = s.record.Began
		}
		err := removeFile(removing, at, s.record.From, source, attempted)
		if err != nil && !understore.IsAbsent(err) {
			return err
		}
	}

	if !o.NoReplace && !s.record.Overwrites {
		if err := s.removeReplaced(removing, at.Store, target, source.IsDir()); err != nil {
			return err
		}
	}
	if !source.IsDir() {
		return nil
	}

	// An unpersisted directory may still exist in the store and contain persisted files.
	o.Source.Dir = true
	if err := s.move(ctx, at, target, o); !understore.IsAbsent(err) {
		return err
	}
	return nil
}

// removeReplaced removes the target of an unpersisted file or directory from the store.
func (s *storeRename) removeReplaced(ctx context.Context, store ufs.Store, target string, dir bool) error {
	there, err := store.Stat(ctx, target)
	if understore.IsAbsent(err) {
		return nil
	} else if err != nil {
		return err
	}

	resumed := s.progress.Started
	if resumed && (there.Dir != dir || there.Fingerprint != s.record.Replaces) {
		return ufs.ErrRenameOvertaken(string(s.record.From), string(s.record.To))
	}

	s.progress.Started = true
	err = understore.RemoveIfExists(ctx, store, target)
	if err == nil || (resumed && dir && dfs.IsKind(err, dfs.NotEmpty)) { // An earlier attempt has filled it.
		return nil
	}

	// A removal that returns an error may have been applied nevertheless.
	if _, statErr := store.Stat(ctx, target); understore.IsAbsent(statErr) {
		return nil
	} else if statErr != nil {
		return statErr
	}
	s.progress.Started = resumed
	return err
}

// commit moves the inode, and waits until that is applied. copied is the source that the store has
// yet to delete, or nil.
func (s *storeRename) commit(copied *ufs.Entry) error {
	c := s.c
	r := s.r
	record := s.record
	if copied != nil {
		record.Committed = &namespace.RenamedObject{
			Dir: copied.Dir, Size: copied.Size, ModTime: copied.ModTime, Fingerprint: copied.Fingerprint,
		}
	}
	r.Rename = &record

	source, _, _, err := c.State.Peek(record.From)
	if err != nil {
		return err
	}

	if source != nil && source.IsDir() {
		c.Stores.Syncer.MarkMoved(record.To)
	} else if source != nil && s.renamed != nil && s.renamed.Fingerprint == source.Fingerprint {
		r.Stored = s.renamed
	} else if changes := s.takeCopies(); source != nil && len(changes) > 0 {
		if last := changes[len(changes)-1]; last.Before == source.Fingerprint {
			r.Stored = &ufs.Entry{Fingerprint: last.After}
		}
	}

	op := &proto.Rename{Source: string(record.From), Target: string(record.To), NoReplace: record.NoReplace}
	out, err := c.Evaluator.Rename(c.Ctx, r, record.From, record.To, op, c.Blocks.FreeFile)
	if err != nil && r.Session != 0 {
		// The client's session may have ended, or may no longer wait for this request. The store
		// has changed nevertheless.
		r.Session, r.Sequence = 0, 0
		out, err = c.Evaluator.Rename(c.Ctx, r, record.From, record.To, op, c.Blocks.FreeFile)
	}

	if err == nil {
		err = out.Proposal.Wait(c.Ctx)
	}
	if err != nil {
		return err
	}

	s.record = record
	s.result = c.statusReply(out, op.Target)(out.Proposal)
	s.result.Position = out.Proposal.Position()
	s.replaceFingerprints()
	return nil
}

// noteCopy is ufs.RenameOptions.Copied.
func (s *storeRename) noteCopy(rel, before, after string) {
	_, dir := s.c.State.Mounts().Resolve(s.record.From)
	below := strings.TrimPrefix(rel, dir)
	from, fromErr := dfs.ParsePath(string(s.record.From) + below)
	to, toErr := dfs.ParsePath(string(s.record.To) + below)
	if fromErr != nil || toErr != nil || !(s.c.exists(from) || s.c.exists(to)) {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.copies) < maxCopiedFiles {
		s.copies = append(s.copies, namespace.FingerprintChange{Path: to, Before: before, After: after})
	}
}

func (s *storeRename) takeCopies() []namespace.FingerprintChange {
	s.mu.Lock()
	defer s.mu.Unlock()

	copies := s.copies
	s.copies = nil
	return copies
}

// replaceFingerprints gives the files of a committed rename the fingerprints of their copies, so
// that they keep their cached data.
func (s *storeRename) replaceFingerprints() {
	if s.record.Committed == nil {
		return
	}
	if err := s.c.Evaluator.ReplaceFingerprints(s.c.Ctx, s.r.Lock, s.takeCopies()); err != nil {
		s.c.Log.Warn("files in a renamed directory will be cached again", "path", s.record.To, "error", err)
	}
}

// protectDuplicates keeps private what an unfinished rename may have left in an object store: the
// copies before its commit, and the sources afterwards. It does not need the store.
func (s *storeRename) protectDuplicates() error {
	c, record := s.c, s.record
	original, duplicate := record.From, record.To
	if record.Committed != nil {
		original, duplicate = duplicate, original
	}

	mount, _ := c.State.Mounts().Resolve(original)
	n, _, _, err := c.State.Peek(original)
	if err != nil || n == nil || mount == nil || mount.POSIX {
		return err
	}

	expect := func(size int64, written time.Time) error {
		return c.Evaluator.ExpectObject(c.Ctx, s.r.Lock, duplicate, n, size, written)
	}
	switch {
	case n.IsDir():
		return s.protectDirectory(original, duplicate)
	case record.Committed != nil:
		return expect(record.Committed.Size, record.Committed.ModTime)
	case record.Stored != nil: // The two records merge into one for the whole period.
		since := record.Began
		if s.progress.Moving != "" { // A moved object keeps its time, which the inode may not have.
			since = time.Unix(0, 0)
		}
		return errors.Join(expect(record.Stored.Size, since), expect(record.Stored.Size, c.Host.Now()))
	}
	return nil
}

// protectDirectory closes the directory duplicate, if original has entries that not all may read.
func (s *storeRename) protectDirectory(original, duplicate dfs.Path) error {
	c := s.c
	mount, _ := c.State.Mounts().Resolve(original)
	private, err := anyEntry(c.Ctx, c, original, func(parent, n *inodestore.Inode) (bool, error) {
		return namespace.IsPrivate(n) || namespace.HasLocalSettings(mount, parent, n, &namespace.Usage{}), nil
	})
	if err == nil && !private {
		return nil
	}
	return c.Evaluator.ProtectRemains(c.Ctx, s.r.Lock, duplicate)
}

// resumeRenames locks the paths of the renames that an earlier leader left unfinished, and
// continues each in a goroutine. The client's retry joins that goroutine or gets the recorded
// result.
func (x *Executor) resumeRenames(ctx context.Context) error {
	unfinished, err := x.State.Renames()
	if err != nil {
		return err
	}

	for _, record := range unfinished {
		s := &storeRename{c: x.background(), record: record, inherited: true}
		s.progress.Started = true
		s.progress.Committed = record.Committed.Entry()
		s.r = namespace.Request{
			Identity: record.Identity, Superuser: x.Superuser, Session: record.Session, Sequence: record.Sequence,
		}

		s.r.Lock, err = x.Evaluator.LockVia(ctx, record.Via, record.From, record.To)
		if err != nil {
			return err
		}

		if record.Stopped {
			x.Go("stop-rename", s.stop)
			continue
		}

		run, _ := x.enter(s.r)
		x.Go("resume-rename", func() {
			res := s.resume()
			s.r.Lock.Unlock()
			x.leave(s.r, run, res)
		})
	}
	return nil
}

// resume runs the rename for an earlier leader, and returns the result for its client.
func (s *storeRename) resume() *proto.Result {
	c := s.c
	if s.record.Committed == nil {
		probeRenameRedone.Reached(c.Host)
	} else {
		probeRenameCommitted.Reached(c.Host)
	}

	res, err := s.run()
	if err == nil && res == nil {
		op := &proto.Operation{Kind: &proto.Operation_Rename{Rename: &proto.Rename{
			Source: string(s.record.From), Target: string(s.record.To),
		}}}
		res, err = c.replay(c.Ctx, s.r, specOf(op), op)
	}

	switch {
	case err != nil:
		return c.failure(c.Ctx, err)
	case res == nil:
		return &proto.Result{}
	}
	return res
}

// stop ends a rename that must not continue, as after a restore. Syncs then load whatever the store
// has at both paths.
func (s *storeRename) stop() {
	defer s.r.Lock.Unlock()

	err := errors.Join(s.protectDuplicates(), s.c.Evaluator.AbortRename(s.c.Ctx, s.r.Lock, s.record))
	if err != nil && s.c.Ctx.Err() == nil {
		s.c.Log.Warn("cannot end a stopped rename", "from", s.record.From, "to", s.record.To, "error", err)
	}
}

// renameErrors holds the last error of each interrupted rename by its source, so that 'forebay
// admin doctor' can report it.
type renameErrors struct {
	mu     sync.Mutex
	errors map[dfs.Path]error
}

func (r *renameErrors) setError(from dfs.Path, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.errors == nil {
		r.errors = map[dfs.Path]error{}
	}
	r.errors[from] = err
	if err == nil {
		delete(r.errors, from)
	}
}

// slowRename is the age at which a rename without an error is worth reporting.
const slowRename = time.Minute

// RenameProblems describes the renames that are interrupted or slow.
func (x *Executor) RenameProblems() (problems []string) {
	unfinished, err := x.State.Renames()
	if err != nil {
		return []string{"cannot read the unfinished renames: " + err.Error()}
	}

	x.renames.mu.Lock()
	defer x.renames.mu.Unlock()

	for _, rename := range unfinished {
		state := "the under store is still working on it: wait for it"
		if err := x.renames.errors[rename.From]; err != nil {
			state = fmt.Sprintf("it will continue once this error is fixed: %v; "+
				"if the store is gone for good, unmount it with --force", err)
		} else if x.Host.Now().Sub(rename.Began) < slowRename {
			continue
		}

		problems = append(problems,
			fmt.Sprintf("the rename of %s to %s, begun at %s, is unfinished and blocks changes to both; %s",
				rename.From, rename.To, rename.Began.Format(time.RFC3339), state))
	}
	return problems
}
