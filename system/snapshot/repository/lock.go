package repository

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"regexp"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// Creations exclude sweeps, also those of other clusters. Each side writes its lock and then lists
// the others, so at least one of them sees the other. Ages are differences between modification
// times in the store, so the clocks of the servers need not agree.
const (
	// LockLifetime is how long a lock that is not renewed excludes the other side.
	LockLifetime = 5 * time.Minute
	// A holder regards its lock as lost after lockTrust, well before others ignore it.
	lockTrust      = 4 * time.Minute
	renewInterval  = time.Minute
	releaseTimeout = 10 * time.Second

	locksDir     = "locks"
	creationLock = "create"
	sweepLock    = "sweep"
)

var lockName = regexp.MustCompile(`^(create|sweep)-[0-9a-f]{16}$`)

// LockState lets another process continue to hold a lock. The zero value is a lock not yet taken.
type LockState struct {
	Token   []byte    // the content of the lock's object, which differs if it was created again
	Stored  time.Time // the last renewal, by the store's clock
	Renewed time.Time // the last renewal, by the holder's clock
	// Lost is set if the lock has had a gap, in which the other side may have run.
	Lost bool
}

// Lock is a lock on a repository. It is safe for concurrent use.
type Lock struct {
	r     *Repository
	kind  string
	name  string
	busy  *host.Mutex // guards state
	state *LockState
}

// CreationLock returns the lock for creating the snapshot with an ID. Its methods update state.
func (r *Repository) CreationLock(id uint64, state *LockState) *Lock {
	return r.newLock(creationLock, id, state)
}

func (r *Repository) newLock(kind string, id uint64, state *LockState) *Lock {
	name := fmt.Sprintf("%s/%s-%016x", locksDir, kind, id)
	return &Lock{r: r, kind: kind, name: name, busy: host.NewMutex(r.Host), state: state}
}

// Renew takes or renews the lock. If it then has not been Lost, it has been held since it was
// taken.
func (l *Lock) Renew(ctx context.Context) error {
	_, err := l.renewAfter(ctx, 0)
	return err
}

// renewAfter renews the lock if it has the given age.
func (l *Lock) renewAfter(ctx context.Context, age time.Duration) (lost bool, err error) {
	if err := l.busy.Lock(ctx); err != nil {
		return false, err
	}
	defer l.busy.Unlock()

	if l.r.Host.Now().Sub(l.state.Renewed).Abs() >= age {
		err = l.write(ctx)
	}
	if dfs.IsKind(err, dfs.NotFound) { // A sweep may have just removed the empty repository.
		err = dfs.Errorf(dfs.Unavailable, "lock", l.r.Dir, "%v: retry", err)
	}
	return l.state.Lost, err
}

func (l *Lock) write(ctx context.Context) error {
	r, state := l.r, l.state
	began := r.Host.Now()
	const maxTokenBytes = 16
	token, err := r.read(ctx, l.name, maxTokenBytes)
	if IsMissing(err) {
		token = fmt.Appendf(nil, "%016x", r.Host.Rand().Uint64())
		err = r.makeDirectory(ctx)
	}
	if err != nil {
		return err
	}

	if err := r.write(ctx, l.name, token, ufs.Condition{}); err != nil {
		return err
	}
	e, err := ufs.StatAs(ctx, r.Store, r.path(l.name), false)
	if err != nil {
		return err
	}

	if l.kind == creationLock {
		if err := r.checkPrivate(ctx, e); err != nil {
			return err
		}
	}

	gap := !state.Renewed.IsZero() && (!bytes.Equal(state.Token, token) || e.ModTime.Sub(state.Stored) > lockTrust)
	*state = LockState{Token: token, Stored: e.ModTime, Renewed: began, Lost: state.Lost || gap}
	return nil
}

// makeDirectory creates the repository in a file system, but not the user's directories above it.
func (r *Repository) makeDirectory(ctx context.Context) error {
	if !ufs.IsPOSIX(r.Store) {
		return nil
	}

	parent, _ := ufs.Split(r.Dir)
	if _, err := r.Store.Stat(ctx, parent); err != nil {
		return err
	}
	return r.Store.Mkdir(ctx, r.Dir, ufs.Attributes{Mode: 0o700})
}

// Contended reports whether the other side holds a lock. The caller must have taken l, and must not
// be in Hold.
func (l *Lock) Contended(ctx context.Context) (bool, error) {
	for e, err := range l.r.Store.List(ctx, l.r.path(locksDir), "") {
		if err != nil {
			return false, err
		}

		match := lockName.FindStringSubmatch(e.Name)
		if match == nil || e.Dir {
			continue
		}

		if l.state.Stored.Sub(e.ModTime) > LockLifetime {
			// If its holder returns, it notices the gap.
			if err := l.r.remove(ctx, locksDir+"/"+e.Name); err != nil {
				return false, err
			}
		} else if match[1] != l.kind {
			return true, nil
		}
	}
	return false, nil
}

// Hold renews the lock as needed while work runs, which must not use the LockState.
func (l *Lock) Hold(ctx context.Context, work func() error) error {
	if _, err := l.renewAfter(ctx, renewInterval); err != nil {
		return err
	}

	h := l.r.Host
	working, stop := h.WithCancel(ctx)
	renewing := host.NewGroup(h, 0)
	_ = renewing.Go(ctx, "renew-repository-lock", func() error { // The group has no limit.
		for h.Sleep(working, renewInterval/4) == nil {
			_, _ = l.renewAfter(ctx, renewInterval) // A later renewal detects the gap, if there is one.
		}
		return nil
	})

	err := work()
	stop()
	return cmp.Or(err, renewing.Wait(context.WithoutCancel(ctx)))
}

// Release removes the lock, even if ctx has ended. If that fails, the lock expires.
func (l *Lock) Release(ctx context.Context) {
	ctx, cancel := l.r.Host.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	_ = l.r.remove(ctx, l.name)
}
