package master

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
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

// renameErrors holds the last error of each interrupted rename, for doctor.
type renames struct {
	mu     sync.Mutex
	errors map[dfs.InodeID]error
}

func (r *renames) setError(id dfs.InodeID, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.errors == nil {
		r.errors = map[dfs.InodeID]error{}
	}
	if r.errors[id] = err; err == nil {
		delete(r.errors, id)
	}
}

// renameDirectory renames source in an object store and then in the namespace. The caller has
// checked the rename and holds r.Lock on both paths.
func (l *leadership) renameDirectory(ctx context.Context, r namespace.Request, source *inodestore.Inode, rename namespace.Rename) (*proto.Result, error) {
	// During an outage, fail now instead of holding the locks until it ends.
	at, err := l.placeOf(ctx, rename.From)
	if err != nil {
		return nil, err
	}
	if _, err := at.store.Stat(ctx, at.rel); err != nil && !absentInStore(err) {
		return nil, dfs.Wrap(err, "rename in the under store", string(rename.From))
	}
	rename.Directory, rename.Began = source.ID, l.m.h.Now().UTC()
	rename.Session, rename.Sequence = r.Session, r.Sequence
	resume := r.HasIntent
	if err := l.e.LogIntent(ctx, &r, nil); err != nil {
		return nil, err
	}
	if err := l.e.BeginRename(l.ctx, r.Lock, rename); err != nil {
		return nil, err
	}
	return l.finishRename(r, source, rename, resume)
}

// finishRename drives a logged rename to completion. Only the end of the epoch interrupts it.
func (l *leadership) finishRename(r namespace.Request, source *inodestore.Inode, rename namespace.Rename, resume bool) (*proto.Result, error) {
	defer l.renames.setError(rename.Directory, nil)
	var storeErr error
	for pause := renameBackoffMin; ; pause = min(2*pause, renameBackoffMax) {
		if _, storeErr = l.placeOf(l.ctx, rename.From); storeErr == nil {
			storeErr = l.moveInStore(l.ctx, source, rename.From, rename.To, ufs.RenameOptions{NoReplace: rename.NoReplace, Resume: resume})
			if !errors.Is(storeErr, ufs.ErrRenameUnfinished) && l.ctx.Err() == nil {
				break
			}
		}
		l.renames.setError(rename.Directory, storeErr)
		if err := l.m.h.Sleep(l.ctx, pause); err != nil {
			return nil, err
		}
		l.m.log.Warn("continuing an interrupted directory rename", "from", rename.From, "to", rename.To, "error", storeErr)
		resume = true
	}
	if storeErr != nil && !errors.Is(storeErr, ufs.ErrSourceRemains) {
		l.e.DropIntent(l.ctx, r)
		return nil, errors.Join(storeErr, l.e.CancelRename(l.ctx, r.Lock, rename))
	}

	op := &proto.Rename{Source: string(rename.From), Target: string(rename.To), NoReplace: rename.NoReplace}
	out, err := l.e.Rename(l.ctx, r, rename.From, rename.To, op, l.forget)
	if err != nil && r.Session != 0 { // The client has given up or is gone, but the store has changed.
		own := l.own()
		own.Lock = r.Lock
		out, err = l.e.Rename(l.ctx, own, rename.From, rename.To, op, l.forget)
	}
	if err != nil {
		return nil, errors.Join(err, l.e.CancelRename(l.ctx, r.Lock, rename))
	}
	res, err := l.finish(l.ctx, op.Target)(out, nil)
	if storeErr == nil || err != nil {
		return res, err
	}
	l.m.log.Warn("a directory rename left objects at its source", "from", rename.From, "to", rename.To, "error", storeErr)
	remains := []namespace.SyncEntry{{Entry: ufs.Entry{Name: rename.From.Name(), Dir: true}}}
	_, err = l.e.SyncChildren(l.ctx, r.Lock, rename.From.Parent(), remains, false, l.forget)
	return nil, errors.Join(storeErr, err)
}

// resumeRenames locks the paths of the renames that an earlier leader left unfinished, and
// continues each in a goroutine. The client's retry joins that goroutine or gets the recorded
// result.
func (l *leadership) resumeRenames(ctx context.Context) error {
	unfinished, err := l.m.machine.Renames()
	if err != nil {
		return err
	}
	for _, rename := range unfinished {
		source, _, _, _ := l.m.machine.Peek(rename.From)
		// A rename from a backup ended long ago, and its paths may hold other data by now.
		fromBackup := l.m.journal.Status().Restored && rename.Began.Before(l.m.started)
		if source == nil || source.ID != rename.Directory || fromBackup {
			if err := l.e.CancelRename(ctx, nil, rename); err != nil {
				return err
			}
			continue
		}
		r := l.own()
		if r.Lock, err = l.e.LockPaths(ctx, rename.From, rename.To); err != nil {
			return err
		}
		r.Session, r.Sequence, r.HasIntent = rename.Session, rename.Sequence, rename.Session != 0
		run, _ := l.enter(r)
		l.task("resume-rename", func() {
			res, err := l.finishRename(r, source, rename, true)
			if l.ctx.Err() != nil {
				res = errorResult(l.m.notLeader("rename"))
			} else if err != nil {
				l.m.log.Warn("a resumed directory rename failed", "from", rename.From, "to", rename.To, "error", err)
				res = errorResult(err)
			}
			r.Lock.Unlock()
			l.leave(r, run, res)
		})
	}
	return nil
}

// RenameProblems describes the unfinished directory renames.
func (l *leadership) renameProblems() (problems []string) {
	unfinished, err := l.m.machine.Renames()
	if err != nil {
		return []string{"cannot read the unfinished renames: " + err.Error()}
	}
	l.renames.mu.Lock()
	defer l.renames.mu.Unlock()
	for _, rename := range unfinished {
		state := "it is still copying or deleting objects: wait for it"
		if err := l.renames.errors[rename.Directory]; err != nil {
			state = "it will continue once this error is fixed: " + err.Error()
		}
		problems = append(problems, fmt.Sprintf("the rename of %s to %s, begun at %s, is unfinished and blocks changes to both; %s",
			rename.From, rename.To, rename.Began.Format(time.RFC3339), state))
	}
	return problems
}
