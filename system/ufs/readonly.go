package ufs

import (
	"context"
	"io"
	"iter"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// ReadOnly wraps s to reject all modifications. It should be the outermost wrapper, so that a
// rejected call sends no request. The local driver still removes abandoned temporary files during
// listings.
func ReadOnly(s Store) Store { return readOnly{s} }

// Writable removes a ReadOnly wrapper from s, if it has one. It is used to finish writes that were
// accepted before the under-store mount became read-only.
func Writable(s Store) Store {
	if r, ok := s.(readOnly); ok {
		return r.s
	}
	return s
}

// readOnly does not embed Store, so that a new Store method does not compile until it is classified
// as a read or a write.
type readOnly struct{ s Store }

func (r readOnly) Unwrap() Store { return r.s }

// errReadOnly returns the error for a rejected modification.
func errReadOnly(op, path string) error {
	return dfs.Errorf(dfs.ReadOnly, op, path,
		"the mount is read-only: make it writable with 'forebay fs mount update --read-only=false'")
}

func (r readOnly) Stat(ctx context.Context, path string) (Entry, error) { return r.s.Stat(ctx, path) }

func (r readOnly) List(ctx context.Context, dir, after string) iter.Seq2[Entry, error] {
	return r.s.List(ctx, dir, after)
}

func (r readOnly) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	return r.s.Open(ctx, path, offset, length)
}

func (r readOnly) Create(_ context.Context, path string, _ CreateOptions) (Writer, error) {
	return nil, errReadOnly("create", path)
}

func (r readOnly) Remove(_ context.Context, path string) error { return errReadOnly("remove", path) }

func (r readOnly) Rename(_ context.Context, from, _ string, _ RenameOptions) error {
	return errReadOnly("rename", from)
}

func (r readOnly) Mkdir(_ context.Context, path string, _ Attributes) error {
	return errReadOnly("mkdir", path)
}

// SetAttr implements AttrSetter, so that As finds this wrapper rather than the driver.
func (r readOnly) SetAttr(_ context.Context, path string, _ *uint32, _, _ *string, _ *time.Time) error {
	return errReadOnly("set attributes", path)
}

// Close closes the wrapped store.
func (r readOnly) Close() error { return r.s.Close() }
