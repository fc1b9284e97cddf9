package ops

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// An object store renames a directory by copying and deleting each object, which can take long and
// can be interrupted. The leader logs such a rename before it starts and keeps both paths locked
// until the store has either finished or undone it, whatever happens to the client. A new leader
// reacquires the locks before it serves requests.

// Pauses between the attempts to continue an interrupted rename.
const (
	renameBackoffMin = 200 * time.Millisecond
	renameBackoffMax = 10 * time.Second
)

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

// renameDirectory renames source in an object store and then in the namespace. The caller has
// checked the rename and holds r.Lock on both paths.
func renameDirectory(
	ctx context.Context, c *call, r namespace.Request, source *inodestore.Inode, rename namespace.Rename,
) (*proto.Result, error) {
	// Check that the store is reachable before logging the rename. Once it is logged, the path
	// locks stay held until the store recovers.
	at, err := c.Stores.Locate(ctx, rename.From)
	if err != nil {
		return nil, err
	}

	if _, err := at.Store.Stat(ctx, at.Rel); err != nil && !understore.IsAbsent(err) {
		return nil, dfs.Wrap(err, "rename in the under store", string(rename.From))
	}

	rename.ID = c.Host.Rand().Uint64()
	rename.Source = source.ID
	rename.Began = c.Host.Now().UTC()
	rename.Session, rename.Sequence = r.Session, r.Sequence
	resume := r.HasIntent
	if err := c.Evaluator.LogIntent(ctx, &r, nil); err != nil {
		return nil, err
	}
	if err := c.Evaluator.BeginRename(c.Ctx, r.Lock, rename); err != nil {
		return nil, err
	}
	return finishRename(c, r, source, rename, resume)
}

// maxCopiedFiles bounds copiedFiles. Further files lose their cached data at the next sync.
const maxCopiedFiles = 1 << 20

// copiedFiles collects the fingerprints that a directory rename changes, for the files that the
// namespace has.
type copiedFiles struct {
	c      *call
	rename namespace.Rename

	mu      sync.Mutex
	changes []namespace.FingerprintChange
}

// add is ufs.RenameOptions.Copied.
func (f *copiedFiles) add(rel, before, after string) {
	_, dir := f.c.State.Mounts().Resolve(f.rename.From)
	below := strings.TrimPrefix(rel, dir)
	from, err := dfs.ParsePath(string(f.rename.From) + below)
	if err != nil || !f.c.exists(from) {
		return
	}

	to, err := dfs.ParsePath(string(f.rename.To) + below)
	f.mu.Lock()
	defer f.mu.Unlock()
	if err == nil && len(f.changes) < maxCopiedFiles {
		f.changes = append(f.changes, namespace.FingerprintChange{Path: to, Before: before, After: after})
	}
}

// finishRename drives a logged rename to completion. Only the end of the leadership epoch
// interrupts it.
func finishRename(
	c *call, r namespace.Request, source *inodestore.Inode, rename namespace.Rename, resume bool,
) (*proto.Result, error) {
	defer c.renames.setError(rename.From, nil)
	copies := &copiedFiles{c: c, rename: rename}
	presumed := false
	var storeErr error
	for pause := renameBackoffMin; ; pause = min(2*pause, renameBackoffMax) {
		_, storeErr = c.Stores.Locate(c.Ctx, rename.From)
		if storeErr == nil {
			storeErr = moveInStore(c.Ctx, c, source, rename.From, rename.To, ufs.RenameOptions{
				ID: rename.ID, NoReplace: rename.NoReplace, Resume: resume, Copied: copies.add, Presumed: &presumed,
			})

			// An attempt that has not reached the store has not undone the earlier ones.
			unfinished := errors.Is(storeErr, ufs.ErrRenameUnfinished) || (resume && ufs.IsOutage(storeErr))
			if !unfinished && c.Ctx.Err() == nil {
				break
			}
		}

		c.renames.setError(rename.From, storeErr)
		r.Lock.MarkSlow()
		if err := c.Host.Sleep(c.Ctx, pause); err != nil {
			return nil, err
		}

		c.Log.Warn("continuing an interrupted directory rename", "from", rename.From, "to", rename.To,
			"error", storeErr)
		resume = true
	}

	if resume && errors.Is(storeErr, errStoreDiffers) {
		storeErr = classifyRefusal(c, r.Lock, rename, storeErr)
	}
	if resume && presumed && storeErr == nil && len(copies.changes) == 0 {
		storeErr = quarantineUnlessProven(c, r.Lock, rename)
	}
	if err := c.Ctx.Err(); err != nil {
		return nil, err
	}

	if storeErr != nil && !errors.Is(storeErr, ufs.ErrSourceRemains) {
		return nil, errors.Join(storeErr, abandonRename(c, r, rename, storeErr))
	}

	c.Stores.Syncer.MarkMoved(rename.To)
	op := &proto.Rename{Source: string(rename.From), Target: string(rename.To), NoReplace: rename.NoReplace}
	out, err := c.Evaluator.Rename(c.Ctx, r, rename.From, rename.To, op, c.Blocks.FreeFile)
	if err != nil && r.Session != 0 {
		// The rename can no longer be logged under the client's session, which has ended or no
		// longer waits for this request. The store has changed nevertheless, so log the rename as
		// the leader's own mutation.
		own := c.SystemRequest()
		own.Lock = r.Lock
		out, err = c.Evaluator.Rename(c.Ctx, own, rename.From, rename.To, op, c.Blocks.FreeFile)
	}

	if err != nil {
		return nil, errors.Join(err, c.Evaluator.EndRename(c.Ctx, r.Lock, rename))
	}

	res, err := c.reply(c.Ctx, op.Target)(out, nil)
	if err == nil {
		if err := c.Evaluator.ReplaceFingerprints(c.Ctx, r.Lock, copies.changes); err != nil {
			c.Log.Warn("files in a renamed directory will be cached again", "path", rename.To, "error", err)
		}
	}
	if storeErr == nil || err != nil {
		return res, err
	}

	c.Log.Warn("a directory rename left objects at its source", "from", rename.From, "to", rename.To, "error", storeErr)
	if private, err := holdsLocalSettings(c.Ctx, c, rename.To); private || err != nil {
		return nil, errors.Join(storeErr, c.Evaluator.ProtectRemains(c.Ctx, r.Lock, rename.From))
	}

	remains := []namespace.SyncEntry{{Entry: ufs.Entry{Name: rename.From.Name(), Dir: true}}}
	_, err = c.Evaluator.SyncChildren(c.Ctx, r.Lock, rename.From.Parent(), remains, false, c.Blocks.FreeFile)
	return nil, errors.Join(storeErr, err)
}

// quarantineUnlessProven examines a resumed rename whose source is gone, and of which the store has
// no record. Either an earlier attempt has finished it, or the target is another program's.
func quarantineUnlessProven(c *call, lock *namespace.PathLock, rename namespace.Rename) error {
	if !needsProof(c, rename) {
		return nil
	}

	found, err := inspectRename(c, lock, rename)
	if err == nil && (found.proven || !found.targetExists || holdsNoFiles(c, rename.To)) {
		return nil
	}
	if err := c.Ctx.Err(); err != nil {
		return err // The next leader looks again.
	}
	return quarantine(c, lock, rename)
}

// classifyRefusal returns the error for a resumed rename that the store has refused. A store that
// no longer has a record of the rename takes the copies of earlier attempts for another program's.
func classifyRefusal(c *call, lock *namespace.PathLock, rename namespace.Rename, refusal error) error {
	rename.Stopped = true // allows a forced unmount
	if err := c.Evaluator.BeginRename(c.Ctx, lock, rename); err != nil {
		return err
	}

	found, err := inspectRename(c, lock, rename)
	if err == nil && found.renamed() && !found.proven {
		err = quarantine(c, lock, rename)
	}

	switch {
	case err == nil && found.renamed():
		return &dfs.Error{
			Kind: dfs.Unknown, Op: "rename", Path: string(rename.From), Err: ufs.ErrSourceRemains,
			Detail: "an earlier attempt seems to have moved its files: check both paths in the under store",
		}
	case err != nil || found.mayHaveCopies():
		return errors.Join(refusal, ufs.ErrCopiesRemain)
	}
	return refusal
}

// abandonRename ends a directory rename that has failed with storeErr, and keeps private the copies
// that it has left.
func abandonRename(c *call, r namespace.Request, rename namespace.Rename, storeErr error) (err error) {
	if errors.Is(storeErr, ufs.ErrCopiesRemain) {
		err = protectCopies(c, r.Lock, rename.From, rename.To, rename.Began)
	}

	c.Evaluator.DropIntent(c.Ctx, r)
	return errors.Join(err, c.Evaluator.EndRename(c.Ctx, r.Lock, rename))
}

// resumeRenames locks the paths of the renames that an earlier leader left unfinished, and
// continues each in a goroutine. The client's retry joins that goroutine or gets the recorded
// result. A stopped rename is only reconciled.
func (x *Executor) resumeRenames(ctx context.Context) error {
	unfinished, err := x.State.Renames()
	if err != nil {
		return err
	}

	for _, rename := range unfinished {
		source, _, _, _ := x.State.Peek(rename.From)
		if source == nil || source.ID != rename.Source {
			if err := x.Evaluator.EndRename(ctx, nil, rename); err != nil {
				return err
			}
			continue
		}

		r := x.SystemRequest()
		r.Lock, err = x.Evaluator.LockPaths(ctx, rename.From, rename.To)
		if err != nil {
			return err
		}

		if rename.Stopped {
			x.reconcileInBackground(r, rename.From, func(c *call) error {
				return reconcileRename(c, r, source, rename)
			})
			continue
		}

		r.Session, r.Sequence, r.HasIntent = rename.Session, rename.Sequence, rename.Session != 0
		run, _ := x.enter(r)
		x.Go("resume-rename", func() {
			res, err := finishRename(x.background(), r, source, rename, true)
			if x.Ctx.Err() != nil {
				res = errorResult(x.NotLeader("rename"))
			} else if err != nil {
				x.Log.Warn("a resumed directory rename failed", "from", rename.From, "to", rename.To, "error", err)
				res = errorResult(err)
			}
			r.Lock.Unlock()
			x.leave(r, run, res)
		})
	}
	return nil
}

// RenameProblems describes the unfinished renames.
func (x *Executor) RenameProblems() (problems []string) {
	unfinished, err := x.State.Renames()
	if err != nil {
		return []string{"cannot read the unfinished renames: " + err.Error()}
	}

	x.renames.mu.Lock()
	defer x.renames.mu.Unlock()

	for _, rename := range unfinished {
		state := "it is still copying or deleting objects: wait for it"
		if err := x.renames.errors[rename.From]; rename.Stopped {
			state = describeLookup(err)
		} else if err != nil {
			state = "it will continue once this error is fixed: " + err.Error()
		}
		problems = append(problems,
			fmt.Sprintf("the rename of %s to %s, begun at %s, is unfinished and blocks changes to both; %s",
				rename.From, rename.To, rename.Began.Format(time.RFC3339), state))
	}
	return problems
}

// describeLookup describes the state of a stopped rename. err is its last error, or nil.
func describeLookup(err error) string {
	const state = "it will not continue, but the leader must look up both paths"
	if err == nil {
		return state + ": wait for it"
	}
	return fmt.Sprintf("%s (%v): repair the under store, or unmount it with --force", state, err)
}
