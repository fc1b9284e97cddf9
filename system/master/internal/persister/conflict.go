package persister

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// rivalError is the error of a file at whose path another program has put an entry. It has the kind
// AlreadyExists.
type rivalError struct {
	path        dfs.Path
	fingerprint string // of that entry
}

func (e *rivalError) Error() string { return e.Unwrap().Error() }

func (e *rivalError) Unwrap() error {
	return dfs.Errorf(dfs.AlreadyExists, "persist", string(e.path),
		"another program created or changed this path in the under store: "+
			"keep both by renaming this file with 'forebay fs mv', or discard it with 'forebay fs rm'")
}

// isInTheWay reports whether e, a result of find for path, is an entry that n may not replace.
func (p *Persister) isInTheWay(e ufs.Entry, n *inodestore.Inode, path dfs.Path) bool {
	return e.Name != "" && (n.Unpublished || e.Dir || e.Symlink != "" || p.State.Outdated(n, path, e))
}

// conflict handles an unpersisted file at whose under-store path another program has put rival. An
// empty file is replaced in the namespace by the store's entry, which loses no data. Any other file
// stays in the persist queue, and the returned error is shown to the operator.
func (p *Persister) conflict(
	lock *namespace.PathLock, at understore.Location, n *inodestore.Inode, rival ufs.Entry,
) error {
	if n.Length > 0 || n.Writing {
		return &rivalError{path: at.Path(), fingerprint: rival.Fingerprint}
	}
	return p.stores.LoadStoredContent(p.Ctx, lock, at, n)
}

// recheckRival takes the place of an upload of n that would fail like the last one. It looks at the
// store in the background, and allows an upload once the rival has changed or gone. mu is held.
func (p *Persister) recheckRival(n *inodestore.Inode, state *attempt) {
	rival, mount := state.rival, state.mount
	if p.pendingResults[mount] >= MaxInFlight.On(p.Host) { // Leave room for the results of uploads.
		return
	}

	p.pendingResults[mount]++
	state.until = p.Host.Now().Add(Lease)

	p.Host.Go("persist-recheck", func() {
		defer p.removePending(mount)

		if p.results.Acquire(p.Ctx, mount, 1) != nil {
			return
		}
		defer p.results.Release(mount, 1)

		if p.isStillInTheWay(rival, n) {
			res := &proto.PersistResult{Inode: uint64(n.ID), Version: n.Version, UfsPath: string(rival.path)}
			p.endAttempt(res, rival)
			return
		}

		p.mu.Lock()
		defer p.mu.Unlock()
		state.forgetRival(rival)
	})
}

// isStillInTheWay reports whether the store still has rival, and n may not replace it.
func (p *Persister) isStillInTheWay(rival *rivalError, n *inodestore.Inode) bool {
	ctx, cancel := p.Host.WithTimeout(p.Ctx, understore.OperationTimeout)
	defer cancel()

	at, err := p.stores.Locate(ctx, rival.path)
	if err != nil || at.Store == nil {
		return false
	}

	e, err := find(ctx, at)
	return err == nil && e.Fingerprint == rival.fingerprint && p.isInTheWay(*e, n, rival.path)
}

// forgetRival makes the next upload due at once, if rival is what holds it back.
func (a *attempt) forgetRival(rival *rivalError) {
	if a.rival == rival {
		a.rival = nil
		a.until = time.Time{}
	}
}
