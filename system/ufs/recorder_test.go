package ufs_test

import (
	"context"
	"io"
	"iter"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// recorder is a driver with every optional interface that can send a request, and is its own
// writer. It stores nothing.
type recorder struct {
	calls    int
	failures int // the number of next calls that fail with Unavailable
}

func (r *recorder) record() error {
	r.calls++
	if r.failures == 0 {
		return nil
	}

	r.failures--
	return dfs.Errorf(dfs.Unavailable, "call", "o", "down")
}

func (r *recorder) Stat(context.Context, string) (ufs.Entry, error) { return ufs.Entry{}, r.record() }

func (r *recorder) StatAs(context.Context, string, bool) (ufs.Entry, error) {
	return ufs.Entry{}, r.record()
}

func (r *recorder) List(context.Context, string, string) iter.Seq2[ufs.Entry, error] {
	return func(yield func(ufs.Entry, error) bool) { yield(ufs.Entry{}, r.record()) }
}

func (r *recorder) ListKeys(context.Context, string, ufs.KeyRange) ([]ufs.Entry, bool, error) {
	return nil, false, r.record()
}

func (r *recorder) Open(context.Context, string, int64, int64) (io.ReadCloser, error) {
	if err := r.record(); err != nil {
		return nil, err
	}
	return io.NopCloser(strings.NewReader(strings.Repeat("x", 1000))), nil
}

func (r *recorder) OpenVersion(ctx context.Context, path, _ string, offset, length int64) (io.ReadCloser, error) {
	return r.Open(ctx, path, offset, length)
}

func (r *recorder) Create(context.Context, string, ufs.CreateOptions) (ufs.Writer, error) {
	if err := r.record(); err != nil {
		return nil, err
	}
	return r, nil
}

func (r *recorder) SetAttr(context.Context, string, *uint32, *string, *string, *time.Time) error {
	return r.record()
}

func (r *recorder) FindVersions(context.Context, []ufs.ObjectVersion) ([]ufs.ObjectVersion, error) {
	return nil, r.record()
}

func (r *recorder) VersionStorage(context.Context, string, string) (dfs.Storage, error) {
	return dfs.Storage{}, r.record()
}

func (r *recorder) BeginUpload(context.Context, string, dfs.Properties) (string, error) {
	return "", r.record()
}

func (r *recorder) PutPart(context.Context, ufs.Upload, ufs.Part, io.Reader) (string, error) {
	return "", r.record()
}

func (r *recorder) CopyPart(context.Context, ufs.Upload, int, ufs.Extent) (string, error) {
	return "", r.record()
}

func (r *recorder) AbortUpload(context.Context, ufs.Upload) error { return r.record() }

func (r *recorder) MeasureEnforcement(context.Context) (ufs.Enforcement, error) {
	return ufs.Enforcement{}, r.record()
}

func (r *recorder) Remove(context.Context, string) error             { return r.record() }
func (r *recorder) RemoveFiles(context.Context, []ufs.Removal) error { return r.record() }
func (r *recorder) Rename(context.Context, string, string, ufs.RenameOptions) error {
	return r.record()
}
func (r *recorder) Mkdir(context.Context, string, ufs.Attributes) error           { return r.record() }
func (r *recorder) Symlink(context.Context, string, string, ufs.Attributes) error { return r.record() }
func (r *recorder) Tags(context.Context, string) (map[string]string, error)       { return nil, r.record() }
func (r *recorder) SetTags(context.Context, string, map[string]string) error      { return r.record() }
func (r *recorder) KeepsVersions(context.Context) (bool, error)                   { return true, r.record() }
func (r *recorder) ID(context.Context) (string, error)                            { return "", r.record() }
func (r *recorder) Ancestors(context.Context) ([]ufs.Entry, error)                { return nil, r.record() }
func (r *recorder) CheckWrite(context.Context, string, []byte) error              { return r.record() }

func (r *recorder) HasWriter(context.Context, string) bool { return r.record() == nil }
func (r *recorder) Sweep(context.Context)                  { _ = r.record() }
func (r *recorder) SetUploader(string)                     {}
func (r *recorder) Close() error                           { return nil }

func (r *recorder) Write(p []byte) (int, error) {
	if err := r.record(); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (r *recorder) Commit(context.Context, ufs.CommitOptions) (ufs.Entry, error) {
	return ufs.Entry{}, r.record()
}

func (r *recorder) Splice(ufs.Extent) (bool, error)         { return true, r.record() }
func (r *recorder) Rewrite([]byte, int64) error             { return r.record() }
func (r *recorder) Prepare(context.Context) (string, error) { return "", r.record() }
func (r *recorder) Abort()                                  {}
