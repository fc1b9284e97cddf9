package ufs

import (
	"context"
	"errors"
)

// wrappedWriter passes the steps of a write through an interceptor. It does not embed Writer, so
// that a new method does not compile until it is described.
type wrappedWriter struct {
	inner       Writer
	interceptor interceptor

	// These are from the call of Create.
	ctx        context.Context
	path       string
	waitsAfter func(error) bool
}

// step describes a step that sends the given number of bytes. Steps are prepaid so that a finished
// write does not wait behind new ones.
func (w *wrappedWriter) step(bytes int) call {
	return call{
		op: OpWrite, name: "write", path: w.path, prepaid: true, bytes: bytes,
		buffered: true, waitsAfter: w.waitsAfter,
	}
}

func (w *wrappedWriter) Write(p []byte) (int, error) { return w.write(p, w.inner.Write) }

// WriteBorrowed implements Borrower.
func (w *wrappedWriter) WriteBorrowed(p []byte, file Lender) (int, error) {
	return w.write(p, func(p []byte) (int, error) { return WriteBorrowed(w.inner, p, file) })
}

// write continues each attempt with the unwritten part of p, and returns the total of all attempts.
func (w *wrappedWriter) write(p []byte, attempt func([]byte) (int, error)) (written int, err error) {
	err = intercept(w.ctx, w.interceptor, w.step(len(p)), func() error {
		n, err := attempt(p[written:])
		written += n
		return err
	})
	return written, err
}

// ReturnBorrowed implements Borrower.
func (w *wrappedWriter) ReturnBorrowed() error {
	return intercept(w.ctx, w.interceptor, w.step(0), func() error { return ReturnBorrowed(w.inner) })
}

// Splice costs a request, because no limit on bandwidth bounds the work that it gives the store.
func (w *wrappedWriter) Splice(e Extent) (spliced bool, err error) {
	c := w.step(0)
	c.prepaid = false

	err = intercept(w.ctx, w.interceptor, c, func() (err error) {
		spliced, err = w.inner.Splice(e)
		return err
	})
	return spliced, err
}

func (w *wrappedWriter) Rewrite(p []byte, offset int64) error {
	return intercept(w.ctx, w.interceptor, w.step(len(p)), func() error { return w.inner.Rewrite(p, offset) })
}

func (w *wrappedWriter) Prepare(ctx context.Context) (fingerprint string, err error) {
	err = intercept(ctx, w.interceptor, w.step(0), func() (err error) {
		fingerprint, err = w.inner.Prepare(ctx)
		return err
	})
	return fingerprint, err
}

// Commit returns the error of the last attempt, in which a driver accounts for the earlier ones. It
// waits for a store that is away only if the commit may have taken effect.
func (w *wrappedWriter) Commit(ctx context.Context, o CommitOptions) (e Entry, err error) {
	c := call{op: OpWrite, name: "commit", path: w.path, prepaid: true}
	c.waitsAfter = func(err error) bool { return errors.Is(err, ErrOutcomeUnknown) }

	err = intercept(ctx, w.interceptor, c, func() (err error) {
		e, err = w.inner.Commit(ctx, o)
		return err
	})
	return e, err
}

// Abort is not intercepted, because nothing may delay or refuse it.
func (w *wrappedWriter) Abort() { w.inner.Abort() }
