package ufs

import (
	"context"
	"errors"
	"io"
	"iter"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// Final wraps s to convert retryable errors to StoreUnavailable. It should wrap the result of
// Retry. Clients take Unavailable to mean that a Forebay server has failed.
func Final(s Store) Store { return final{s} }

// final implements Final.
type final struct{ Store }

// Unwrap returns the wrapped store, for As.
func (f final) Unwrap() Store { return f.Store }

// How long a client waits before it sends a failed call again.
const (
	OutagePause  = 2 * time.Second        // if the store is away
	failurePause = 200 * time.Millisecond // if only this call may have failed
)

// OutageError converts a retryable dfs.Error to StoreUnavailable, keeping its message and wrapping
// it. It returns any other error, including nil, unchanged.
func OutageError(err error) error {
	var e *dfs.Error
	if !errors.As(err, &e) || !e.Kind.Retryable() {
		return err
	}
	return &dfs.Error{
		Kind: dfs.StoreUnavailable, Op: e.Op, Path: e.Path, Detail: e.Detail, Err: err,
		RetryAfter: max(e.RetryAfter, failurePause),
	}
}

// FinalError is like OutageError, but converts to UnderStore, which nothing retries.
func FinalError(err error) error {
	var e *dfs.Error
	if !errors.As(err, &e) || !e.Kind.Retryable() {
		return err
	}
	return &dfs.Error{Kind: dfs.UnderStore, Op: e.Op, Path: e.Path, Detail: e.Detail, Err: err}
}

// IsOutage reports whether err is Unavailable or StoreUnavailable, or was before it was converted.
// The call that returned it may have taken effect.
func IsOutage(err error) bool {
	for ; err != nil; err = errors.Unwrap(err) {
		if dfs.IsKind(err, dfs.Unavailable) || dfs.IsKind(err, dfs.StoreUnavailable) {
			return true
		}
	}
	return false
}

func (f final) Stat(ctx context.Context, path string) (Entry, error) {
	e, err := f.Store.Stat(ctx, path)
	return e, OutageError(err)
}

// StatAs implements TypedStatter.
func (f final) StatAs(ctx context.Context, path string, dir bool) (Entry, error) {
	e, err := StatAs(ctx, f.Store, path, dir)
	return e, OutageError(err)
}

func (f final) List(ctx context.Context, dir, after string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		for e, err := range f.Store.List(ctx, dir, after) {
			if !yield(e, OutageError(err)) {
				return
			}
		}
	}
}

func (f final) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	return f.open(ctx, f.Store.Open, path, offset, length)
}

func (f final) open(ctx context.Context, inner openFunc, path string, offset, length int64) (io.ReadCloser, error) {
	r, err := inner(ctx, path, offset, length)
	if err != nil {
		return nil, OutageError(err)
	}
	return finalReader{r}, nil
}

func (f final) Create(ctx context.Context, path string, o CreateOptions) (Writer, error) {
	w, err := f.Store.Create(ctx, path, o)
	if err != nil {
		return nil, OutageError(err)
	}
	return finalWriter{w}, nil
}

func (f final) Remove(ctx context.Context, path string) error {
	return OutageError(f.Store.Remove(ctx, path))
}

func (f final) Rename(ctx context.Context, from, to string, o RenameOptions) error {
	return OutageError(f.Store.Rename(ctx, from, to, o))
}

func (f final) Mkdir(ctx context.Context, path string, a Attributes) error {
	return OutageError(f.Store.Mkdir(ctx, path, a))
}

// SetAttr implements AttrSetter. It returns UnsupportedFeature if the wrapped store does not.
func (f final) SetAttr(ctx context.Context, path string, mode *uint32, owner, group *string, modTime *time.Time) error {
	inner, ok := As[AttrSetter](f.Store)
	if !ok {
		return dfs.Errorf(dfs.UnsupportedFeature, "set attributes in the under store", path,
			"this under store does not keep attributes")
	}
	return OutageError(inner.SetAttr(ctx, path, mode, owner, group, modTime))
}

// finalReader applies OutageError to the errors of Read.
type finalReader struct{ io.ReadCloser }

func (r finalReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	return n, OutageError(err)
}

// Fingerprint implements Fingerprinted.
func (r finalReader) Fingerprint() string { return FingerprintOf(r.ReadCloser) }

// finalWriter applies OutageError to the errors of a Writer.
type finalWriter struct{ Writer }

func (w finalWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	return n, OutageError(err)
}

func (w finalWriter) Splice(e Extent) (bool, error) {
	spliced, err := w.Writer.Splice(e)
	return spliced, OutageError(err)
}

func (w finalWriter) Rewrite(p []byte, offset int64) error {
	return OutageError(w.Writer.Rewrite(p, offset))
}

func (w finalWriter) Prepare(ctx context.Context) (string, error) {
	fingerprint, err := w.Writer.Prepare(ctx)
	return fingerprint, OutageError(err)
}

func (w finalWriter) Commit(ctx context.Context, o CommitOptions) (Entry, error) {
	e, err := w.Writer.Commit(ctx, o)
	return e, OutageError(err)
}

// ListKeys implements KeyLister.
func (f final) ListKeys(ctx context.Context, dir string, keys KeyRange) (page []Entry, more bool, err error) {
	page, more, err = ListKeys(ctx, f.Store, dir, keys)
	return page, more, OutageError(err)
}
