package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
)

// Pauses between the attempts to verify a mount.
const (
	backoffMin = time.Second
	backoffMax = 5 * time.Minute
)

var errMoved = errors.New("directories were renamed meanwhile")

// Verifier compares what the namespace knows about each unverified mount with its under store, and
// then marks the mount as verified. It lists the directories that were listed before, and in an
// object store all restored ones, which finds every entry that must be held. A new leader starts
// again.
type Verifier struct {
	*leadership.Epoch
	stores *understore.Manager
	review *Review

	sawRollback atomic.Bool

	mu       sync.Mutex
	failures map[dfs.MountID]error
}

// NewVerifier returns the Verifier of a leadership epoch.
func NewVerifier(epoch *leadership.Epoch, stores *understore.Manager, review *Review) *Verifier {
	return &Verifier{Epoch: epoch, stores: stores, review: review, failures: map[dfs.MountID]error{}}
}

// Start verifies each mount in its own goroutine, so that a hung store delays no other.
func (v *Verifier) Start() {
	for _, mount := range v.State.Mounts().All() {
		if mount.Unverified {
			v.Go("verify-mount", func() { v.run(mount.ID) })
		}
	}
}

// NoteRollback treats the mounts as restored, because their metadata has turned out to be an older
// copy. Otherwise they would show newer private entries to all, and a later recovery would not know
// which. Only the first successful call has an effect.
func (v *Verifier) NoteRollback(ctx context.Context) error {
	if v.sawRollback.Swap(true) {
		return nil
	}

	for _, mount := range v.State.Mounts().All() {
		if mount.Unverified {
			continue
		}
		if err := v.Evaluator.MarkRestored(ctx, mount); err != nil {
			v.sawRollback.Store(false)
			return err
		}
		v.Go("verify-mount", func() { v.run(mount.ID) })
	}
	return nil
}

func (v *Verifier) run(id dfs.MountID) {
	for pause := backoffMin; ; pause = min(2*pause, backoffMax) {
		err := v.verifyMount(id)

		v.mu.Lock()
		v.failures[id] = err
		v.mu.Unlock()

		if err == nil || v.Host.Sleep(v.Ctx, pause) != nil {
			return
		}
	}
}

func (v *Verifier) verifyMount(id dfs.MountID) error {
	moves := v.Evaluator.OldMoves()
	if err := v.Evaluator.AwaitApplied(v.Ctx); err != nil {
		return err
	}
	mount := v.State.Mounts().ByID(id)
	if mount == nil {
		return nil
	}

	root, _, _, err := v.State.Peek(mount.Path)
	if err != nil || root == nil {
		return cmp.Or(err, errMoved)
	}
	if err := v.verifyTree(mount.Hold, mount.Path, root); err != nil {
		return err
	}
	if v.Evaluator.OldMoves() != moves { // The walk may have missed them.
		return errMoved
	}

	verified := *mount
	verified.Unverified = false
	verified.Hold = mounttable.Hold{}
	_, err = v.Evaluator.UpdateMount(v.Ctx, namespace.Request{}, mount, &verified)
	return err
}

// verifyTree compares n, which is at p, and its descendants in the same mount. It continues after
// a descendant to which the store denies access, which may last forever, and then returns that.
func (v *Verifier) verifyTree(hold mounttable.Hold, p dfs.Path, n *inodestore.Inode) error {
	if err := v.sync(p, false); err != nil || !n.IsDir() {
		return err
	}

	listed := n.Loaded || hold.Covers(n.ID)
	if listed {
		if err := v.sync(p, true); err != nil {
			return err
		}
	}

	var denied error
	for after := ""; v.Ctx.Err() == nil; {
		var page []*inodestore.Inode
		err := v.State.Store().List(n.ID, after, func(child *inodestore.Inode) bool {
			page = append(page, child)
			return len(page) < pageSize.On(v.Host)
		})
		if err != nil || len(page) == 0 {
			return cmp.Or(err, denied)
		}

		for _, child := range page {
			after = child.Name
			err := v.verifyChild(hold, p, listed, child)
			if dfs.IsKind(err, dfs.PermissionDenied) {
				denied = cmp.Or(denied, err)
			} else if err != nil {
				return err
			}
		}
	}
	return v.Ctx.Err()
}

// verifyChild compares an entry of dir, as far as a listing of dir has not covered it.
func (v *Verifier) verifyChild(hold mounttable.Hold, dir dfs.Path, listed bool, child *inodestore.Inode) error {
	switch {
	case namespace.Protected(child):
		return v.verifyUnpersisted(dir.Join(child.Name), child)
	case v.predatesHold(hold, child):
		defer v.review.searchAgain()
		return v.Evaluator.HoldAccess(v.Ctx, namespace.File{Path: dir.Join(child.Name), Inode: child})
	case listed && !child.IsDir():
		return nil
	}
	return v.verifyTree(hold, dir.Join(child.Name), child)
}

// predatesHold reports whether this leader may have loaded n, or its content, before it learned of
// a rollback. Its IDs and versions start at hold.LastVersion.
func (v *Verifier) predatesHold(hold mounttable.Hold, n *inodestore.Inode) bool {
	return v.sawRollback.Load() && hold.Covers(n.ID) && max(uint64(n.ID), n.Version) >= hold.LastVersion
}

// verifyUnpersisted holds n for review if it was unpersisted in the backup, and has been stored
// or replaced since. No sync changes such a file, so it would hide the newer object forever.
func (v *Verifier) verifyUnpersisted(p dfs.Path, n *inodestore.Inode) error {
	if n.Type != dfs.TypeFile || n.Persist == dfs.Persisted || !v.State.FromBackup(n) {
		return nil
	}

	ctx, cancel := v.Host.WithTimeout(v.Ctx, understore.OperationTimeout)
	defer cancel()

	at, err := v.stores.Locate(ctx, p)
	if err != nil || at.Store == nil {
		return err
	}

	entry, err := at.Store.Stat(ctx, at.Rel)
	if understore.IsAbsent(err) {
		return nil
	}
	if err != nil || !v.State.Outdated(n, p, entry) {
		return err
	}

	defer v.review.searchAgain()
	return v.Evaluator.HoldOutdated(ctx, n)
}

// sync compares p or its children with the under store, unless this leader has done so.
func (v *Verifier) sync(p dfs.Path, children bool) error {
	if !v.stores.Unverified(p, children) {
		return nil
	}

	ctx, cancel := v.Host.WithTimeout(v.Ctx, understore.OperationTimeout)
	defer cancel()
	defer v.Pause(v.Host.Now())

	sync := v.stores.Syncer.Path
	if children {
		sync = v.stores.SyncChildren
	}
	if err := sync(ctx, p); !understore.IsAbsent(err) {
		return err
	}
	return nil
}

// Problems describes the mounts whose verification fails.
func (v *Verifier) Problems() (problems []string) {
	v.mu.Lock()
	defer v.mu.Unlock()

	for _, mount := range v.State.Mounts().All() {
		if err := v.failures[mount.ID]; err != nil {
			problems = append(problems, fmt.Sprintf("the restored metadata of %s has not been compared with its "+
				"under store yet, and the leader will try again: %v", mount.Path, err))
		}
	}
	return problems
}
