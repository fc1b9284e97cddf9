package ufs

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
)

// RetryOptions configure Retry. Zero fields take their defaults.
type RetryOptions struct {
	Attempts int           // Attempts is the maximum number of consecutive attempts per call. The default is 5.
	Base     time.Duration // Base is the first backoff, which doubles with each attempt. The default is 50 ms.
	Max      time.Duration // Max is the longest backoff. The default is 2 s.
	// Budget is the size of the retry budget that all calls share. Each failure costs 1 and each
	// success refunds 0.1. Retries stop while at most half of the budget remains, which protects a
	// store that is down. The default is 50.
	Budget float64
	// ProbeInterval is the time between the probes of a store that is away; see outage.go. If it is
	// 0, nothing is probed, and no call waits beyond its attempts.
	ProbeInterval time.Duration
}

// Retry wraps s to retry calls that fail with Unavailable, allowing for attempts that took effect
// although their reply was lost. A listing resumes after the last name, and a read at the byte
// where it failed.
func Retry(h host.Host, s Store, o RetryOptions) Store {
	if o.Attempts == 0 {
		o.Attempts = 5
	}
	if o.Base == 0 {
		o.Base = 50 * time.Millisecond
	}
	if o.Max == 0 {
		o.Max = 2 * time.Second
	}
	if o.Budget == 0 {
		o.Budget = 50
	}

	r := &retry{h: h, o: o, budget: o.Budget}
	r.wrapper = wrap(s, r)
	if o.ProbeInterval > 0 {
		r.breaker = newBreaker(h, s, o.ProbeInterval)
	}
	return r
}

// retry implements Retry. It is safe for concurrent use. budget stays between 0 and o.Budget.
//
// List, Remove, RemoveFiles, Rename and Mkdir cannot just be repeated, so it overrides them.
type retry struct {
	*wrapper
	h       host.Host
	o       RetryOptions
	breaker *breaker

	mu     sync.Mutex
	budget float64
}

// Close implements Store.
func (r *retry) Close() error {
	if r.breaker != nil {
		r.breaker.cancel()
	}
	return r.inner().Close()
}

// spend charges a failure to the budget and reports whether it may be retried. It charges even when
// it refuses, so that the end of an outage is not followed by a wave of retries.
func (r *retry) spend() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.budget = max(r.budget-1, 0)
	return r.budget > r.o.Budget/2
}

// earn credits a success to the budget. Ten successes pay for one failure.
func (r *retry) earn() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.budget = min(r.budget+0.1, r.o.Budget)
}

// backoff reports whether to retry after the given attempt, counted from 1, returned err. Before
// returning true it sleeps, with exponential backoff and jitter. It returns false if ctx ends, so
// that the caller returns the store's error rather than the context's.
func (r *retry) backoff(ctx context.Context, attempt int, err error) bool {
	if !dfs.IsKind(err, dfs.Unavailable) {
		if err == nil {
			r.earn()
		}
		return false
	}

	if !r.spend() || attempt >= r.o.Attempts || r.breaker.cause() != nil {
		r.breaker.failed(err)
		return false
	}
	return flow.Backoff{Base: r.o.Base, Max: r.o.Max, Jitter: .5}.Wait(ctx, r.h, attempt) == nil
}

func (r *retry) intercept(ctx context.Context, c call, next func() error) error {
	if !c.buffered {
		if err := r.breaker.admit(ctx); err != nil {
			return err
		}
	}

	if c.once {
		err := next()
		r.backoff(ctx, r.o.Attempts, err) // The budget and the breaker see a last attempt.
		return err
	}
	return r.repeat(ctx, next, c.waitsAfter)
}

// do calls f until it succeeds or may not be retried, and returns the last error. While the store
// is away, it does not call f.
func (r *retry) do(ctx context.Context, f func() error) error { return r.intercept(ctx, call{}, f) }

// change is like do, but once it has called f, it waits for a store that is away. Only a later
// attempt can find out what the first one has done. It stops when the store is closed.
func (r *retry) change(ctx context.Context, f func() error) (attempts int, err error) {
	c := call{waitsAfter: func(error) bool { return r.breaker.ctx.Err() == nil }}
	err = r.intercept(ctx, c, func() error {
		attempts++
		return f()
	})
	return attempts, err
}

// repeat calls f until it succeeds or may not be retried. If wait is not nil and returns true for
// the error of an outage, only the end of ctx stops the retries.
func (r *retry) repeat(ctx context.Context, f func() error, wait func(error) bool) error {
	for attempt := 1; ; attempt++ {
		err := f()
		if r.backoff(ctx, attempt, err) {
			continue
		}

		if r.breaker == nil || !dfs.IsKind(err, dfs.Unavailable) || wait == nil || !wait(err) {
			return err
		}
		if ended := r.breaker.await(ctx, err); ended != nil {
			return ended
		}
	}
}

// List resumes after the last yielded name, so no entry is repeated or skipped. o.Attempts bounds
// only consecutive failures without progress.
func (r *retry) List(ctx context.Context, dir, after string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		if err := r.breaker.admit(ctx); err != nil {
			yield(Entry{}, err)
			return
		}

		last, stopped := after, false
		attempt := 0
		once := func() (err error) {
			var e Entry
			for e, err = range r.inner().List(ctx, dir, last) {
				if err != nil {
					return err
				}
				if e.Unmappable == "" {
					last, attempt = e.Name, 0 // Progress resets the attempt count.
				}
				if !yield(e, nil) {
					stopped = true
					return nil
				}
			}
			return nil
		}

		for {
			err := once()
			attempt++
			if stopped || err == nil {
				r.earn()
				return
			}
			if !r.backoff(ctx, attempt, err) {
				yield(Entry{}, err)
				return
			}
		}
	}
}

// Remove treats NotFound on a retry as success, because the failed attempt may have been applied.
// Another program may also have recreated the path since then, and Remove then returns Unknown
// instead of retrying. It knows a new file by the store's clock, or by comparing it with the old
// one if the store's error wraps a RemovalError.
func (r *retry) Remove(ctx context.Context, path string) error {
	began := r.h.Now()
	first, wasDown := true, false
	var tried *RemovalError
	attempts, err := r.change(ctx, func() error {
		if !first {
			e, err := r.inner().Stat(ctx, path)
			if err != nil {
				wasDown = true
				return err
			}

			if !e.Dir && (e.ModTime.After(began) || (tried != nil && !tried.remains(e, began, wasDown))) {
				return ErrUnconfirmed("remove", path)
			}
		}

		first = false
		err := r.inner().Remove(ctx, path)
		errors.As(err, &tried)
		return err
	})
	if attempts > 1 && dfs.IsKind(err, dfs.NotFound) {
		return nil // An earlier attempt removed it, but its reply was lost.
	}
	return err
}

// ErrUnconfirmed returns the error for a retry that finds something else at path than its first
// attempt did. The store cannot show whether that attempt took effect before the other write.
func ErrUnconfirmed(op, path string) error {
	return dfs.Errorf(dfs.Unknown, op, path,
		"an earlier attempt may have taken effect, and the path may have been written since: check what is there")
}

// Rename retries the rename. An attempt that follows an unknown outcome replaces no other file than
// o.Replaces, because another program may have overwritten the result of the earlier attempt.
func (r *retry) Rename(ctx context.Context, from, to string, o RenameOptions) error {
	if o.Progress == nil {
		o.Progress = &RenameProgress{}
	}

	atomic := IsPOSIX(r.inner())
	err := r.do(ctx, func() (err error) {
		switch {
		case !o.Resume:
			err = r.inner().Rename(ctx, from, to, o)
		case atomic:
			err = r.resumeAtomicRename(ctx, from, to, o)
		default:
			err = r.repeatRename(ctx, from, to, o)
		}

		o.Resume = o.Resume || o.Progress.Started || atomic
		return err
	})

	if atomic && dfs.IsKind(err, dfs.UnderStore) {
		// A file system can report an I/O error for a rename that it has made.
		if _, gone := r.Stat(ctx, from); dfs.IsKind(gone, dfs.NotFound) && r.checkRenamed(ctx, from, to, o) == nil {
			return nil
		}
	}
	return err
}

// repeatRename repeats a rename whose source is intact, or whose store has called o.Commit.
func (r *retry) repeatRename(ctx context.Context, from, to string, o RenameOptions) error {
	if o.Source.Fingerprint == "" {
		return r.inner().Rename(ctx, from, to, o)
	}

	o.NoReplace = o.NoReplace || o.Replaces == ""
	o.IfReplaces = !o.NoReplace
	err := r.inner().Rename(ctx, from, to, o)
	if IsRenameRefusal(err) {
		// The caller has not asked for the condition, and other programs may have seen a copy.
		return ErrRenameOvertaken(from, to)
	}
	return err
}

// resumeAtomicRename repeats a rename in a file system, unless the source has left its path.
func (r *retry) resumeAtomicRename(ctx context.Context, from, to string, o RenameOptions) error {
	source, err := r.inner().Stat(ctx, from)
	otherFile := o.Source.Fingerprint != "" && source.Fingerprint != o.Source.Fingerprint
	if err == nil && (otherFile || source.OtherDirectory(o.Source.DirectoryID)) {
		return r.checkRenamed(ctx, from, to, o)
	}

	if err == nil {
		err = r.repeatRename(ctx, from, to, o)
	}
	if dfs.IsKind(err, dfs.NotFound) {
		return r.checkRenamed(ctx, from, to, o)
	}
	return err
}

// checkRenamed returns nil if the target is the result of an atomic rename whose source is gone. A
// file keeps its fingerprint, and a directory its ID. If the source has neither, any new entry
// counts. It returns NotFound if the target is as before, and Unknown if another program has
// changed it.
func (r *retry) checkRenamed(ctx context.Context, from, to string, o RenameOptions) error {
	target, err := r.inner().Stat(ctx, to)
	if err != nil && !dfs.IsKind(err, dfs.NotFound) && !dfs.IsKind(err, dfs.NotDirectory) {
		return err
	}

	exists := err == nil
	unchanged := exists && o.Replaces != "" && target.Fingerprint == o.Replaces
	if o.Source.Fingerprint == "" {
		other := (o.Source.Dir && !target.Dir) || target.OtherDirectory(o.Source.DirectoryID)
		if exists && !unchanged && !other {
			return nil
		}
	} else if exists && target.Fingerprint == o.Source.Fingerprint {
		return nil
	} else if !unchanged {
		return ErrUnconfirmed("rename", from)
	}
	return dfs.Errorf(dfs.NotFound, "rename", from, "another program has removed or replaced it")
}

// Mkdir is repeated. An exclusive one accepts a directory that an earlier attempt may have created.
func (r *retry) Mkdir(ctx context.Context, path string, a Attributes) error {
	began := r.h.Now()
	attempts, err := r.change(ctx, func() error { return r.inner().Mkdir(ctx, path, a) })
	if attempts == 1 || !a.Exclusive || !dfs.IsKind(err, dfs.AlreadyExists) {
		return err
	}

	e, statErr := r.Stat(ctx, path)
	switch {
	case statErr != nil:
		return statErr
	case !e.Dir || e.Mode&^a.Mode&0o077 != 0:
		return err
	case e.Owner == a.Owner:
		return nil
	case e.ModTime.Before(began.Add(-maxClockSkew)):
		return err
	}

	// The store may have been unable to assign the owner. A new directory is at least empty.
	for _, listErr := range r.List(ctx, path, "") {
		return cmp.Or(listErr, err)
	}
	return nil
}

// maxClockSkew is how far a store's clock is assumed to lag at most.
const maxClockSkew = time.Minute

// open records the object's fingerprint, and keeps ctx so that Read can reopen the object.
func (r *retry) open(ctx context.Context, inner opener, path string, offset, length int64) (io.ReadCloser, error) {
	rr := &retryReader{r: r, inner: inner, ctx: ctx, path: path, offset: offset, left: length}
	if err := r.do(ctx, rr.reopen); err != nil {
		return nil, err
	}
	rr.fingerprint = FingerprintOf(rr.body)
	return rr, nil
}

// retryReader reads a range of an object, and reopens it after a failure if its fingerprint is
// unchanged. The unread range is [offset, offset+left). It is not safe for concurrent use.
type retryReader struct {
	r            *retry
	inner        opener
	ctx          context.Context
	path         string
	offset, left int64
	body         io.ReadCloser // nil between a failure and the next attempt
	fingerprint  string
	attempt      int
}

// reopen opens the unread range. It returns Stale, which is not retried, if the object has changed.
func (rr *retryReader) reopen() (err error) {
	rr.body, err = rr.inner.open(rr.ctx, rr.path, rr.offset, rr.left)
	if err != nil {
		rr.body = nil
		return err
	}

	if fingerprint := FingerprintOf(rr.body); rr.fingerprint != "" && fingerprint != rr.fingerprint {
		rr.closeBody() // Never return bytes of a different version.
		return dfs.Errorf(dfs.Stale, "read", rr.path,
			"the content changed in the under store while it was read: read it again")
	}
	return nil
}

// Fingerprint implements Fingerprinted.
func (rr *retryReader) Fingerprint() string { return rr.fingerprint }

// Read implements io.Reader. If bytes arrive together with an Unavailable error, it returns the
// bytes and reopens the object on the next call. Progress resets the attempt count.
func (rr *retryReader) Read(p []byte) (int, error) {
	for {
		n, err := 0, error(nil)
		if rr.body == nil {
			err = rr.reopen()
		}
		if err == nil {
			n, err = rr.body.Read(p)
			rr.offset, rr.left = rr.offset+int64(n), rr.left-int64(n)
		}
		if n > 0 {
			rr.attempt = 0
		}

		if err == nil || err == io.EOF || (n > 0 && dfs.IsKind(err, dfs.Unavailable)) {
			if err != io.EOF && err != nil {
				// Drop the error. If the failure persists, the next Read reports it.
				rr.closeBody()
				err = nil
			}
			return n, err
		}

		rr.attempt++
		if !rr.r.backoff(rr.ctx, rr.attempt, err) {
			return n, err
		}
		rr.closeBody()
	}
}

func (rr *retryReader) closeBody() {
	if rr.body != nil {
		_ = rr.body.Close()
		rr.body = nil
	}
}

// Close implements io.Closer.
func (rr *retryReader) Close() error {
	rr.closeBody()
	return nil
}
