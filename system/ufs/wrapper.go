package ufs

import (
	"context"
	"io"
	"iter"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// wrapper passes every call of a store through an interceptor. It implements Store, and each
// optional interface that can send a request; As hides those that the driver lacks.
//
// An interceptor that needs more than the description of a call, such as the entries of a listing,
// embeds the wrapper and overrides that method.
type wrapper struct {
	inner       func() Store // returns the wrapped store, which only Follow replaces
	interceptor interceptor
}

func wrap(s Store, i interceptor) *wrapper {
	return &wrapper{inner: func() Store { return s }, interceptor: i}
}

// Unwrap returns the wrapped store, for As.
func (w *wrapper) Unwrap() Store { return w.inner() }

// Close closes the wrapped store.
func (w *wrapper) Close() error { return w.inner().Close() }

// send passes c through w's interceptor to f, which gets the wrapped store's interface S.
func send[S any](ctx context.Context, w *wrapper, c call, f func(S) error) error {
	return intercept(ctx, w.interceptor, c, func() error {
		s, ok := As[S](w.inner())
		if !ok {
			return dfs.Errorf(dfs.UnsupportedFeature, c.name, c.path, "this under store cannot do that")
		}
		return f(s)
	})
}

// ask is like send, for a call with a result.
func ask[S, R any](ctx context.Context, w *wrapper, c call, f func(S) (R, error)) (result R, err error) {
	err = send(ctx, w, c, func(s S) (err error) {
		result, err = f(s)
		return err
	})
	return result, err
}

// Stat implements Store.
func (w *wrapper) Stat(ctx context.Context, path string) (Entry, error) {
	c := call{op: OpStat, name: "stat", path: path}
	return ask(ctx, w, c, func(s Store) (Entry, error) { return s.Stat(ctx, path) })
}

// StatAs implements TypedStatter.
func (w *wrapper) StatAs(ctx context.Context, path string, dir bool) (Entry, error) {
	c := call{op: OpStat, name: "stat", path: path}
	return ask(ctx, w, c, func(s TypedStatter) (Entry, error) { return s.StatAs(ctx, path, dir) })
}

// List implements Store. The whole listing is one call, including the time that the caller spends
// between entries.
func (w *wrapper) List(ctx context.Context, dir, after string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		c := call{op: OpList, name: "list", path: dir, once: true}
		err := send(ctx, w, c, func(s Store) error {
			for e, err := range s.List(ctx, dir, after) {
				if err != nil || !yield(e, nil) {
					return err
				}
			}
			return nil
		})
		if err != nil {
			yield(Entry{}, err)
		}
	}
}

// ListKeys implements KeyLister.
func (w *wrapper) ListKeys(ctx context.Context, dir string, r KeyRange) (page []Entry, more bool, err error) {
	c := call{op: OpList, name: "list", path: dir}
	err = send(ctx, w, c, func(s KeyLister) (err error) {
		page, more, err = s.ListKeys(ctx, dir, r)
		return err
	})
	return page, more, err
}

// Open implements Store.
func (w *wrapper) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	return w.read(ctx, path, nil, offset, length)
}

// OpenVersion implements Versioner.
func (w *wrapper) OpenVersion(ctx context.Context, path, id string, offset, length int64) (io.ReadCloser, error) {
	return w.read(ctx, path, &id, offset, length)
}

// read opens the given version of an object, or its current content if version is nil.
func (w *wrapper) read(ctx context.Context, path string, version *string, offset, length int64) (io.ReadCloser, error) {
	if i, ok := w.interceptor.(readInterceptor); ok {
		return i.open(ctx, opener{w.inner(), version}, path, offset, length)
	}

	c := call{op: OpRead, name: "open", path: path}
	return ask(ctx, w, c, func(s Store) (io.ReadCloser, error) {
		return opener{s, version}.open(ctx, path, offset, length)
	})
}

// Create implements Store. Retry may abandon a writer when a reply is lost. That leaves at most a
// temporary file, which a later listing removes.
func (w *wrapper) Create(ctx context.Context, path string, o CreateOptions) (Writer, error) {
	c := call{op: OpWrite, name: "create", path: path, buffered: true}
	if o.WaitForStore {
		c.waitsAfter = func(error) bool { return true }
	}

	inner, err := ask(ctx, w, c, func(s Store) (Writer, error) { return s.Create(ctx, path, o) })
	if err != nil {
		return nil, err
	}
	return &wrappedWriter{inner: inner, interceptor: w.interceptor, ctx: ctx, path: path, waitsAfter: c.waitsAfter}, nil
}

// Remove implements Store.
func (w *wrapper) Remove(ctx context.Context, path string) error {
	c := call{op: OpRemove, name: "remove", path: path, once: true}
	return send(ctx, w, c, func(s Store) error { return s.Remove(ctx, path) })
}

// RemoveFiles implements BatchRemover. It costs one request for each file, as in S3's limits.
func (w *wrapper) RemoveFiles(ctx context.Context, files []Removal) error {
	c := call{op: OpRemove, name: "remove", path: files[0].Path, extraRequests: len(files) - 1, once: true}
	return send(ctx, w, c, func(s BatchRemover) error { return s.RemoveFiles(ctx, files) })
}

// Rename implements Store.
func (w *wrapper) Rename(ctx context.Context, from, to string, o RenameOptions) error {
	c := call{op: OpRename, name: "rename", path: from, once: true}
	return send(ctx, w, c, func(s Store) error { return s.Rename(ctx, from, to, o) })
}

// Mkdir implements Store.
func (w *wrapper) Mkdir(ctx context.Context, path string, a Attributes) error {
	c := call{op: OpMkdir, name: "mkdir", path: path, once: true}
	return send(ctx, w, c, func(s Store) error { return s.Mkdir(ctx, path, a) })
}

// Symlink implements Symlinker. A second attempt would take the first one's link for a conflict.
func (w *wrapper) Symlink(ctx context.Context, path, target string, a Attributes) error {
	c := call{op: OpWrite, name: "symlink", path: path, once: true}
	return send(ctx, w, c, func(s Symlinker) error { return s.Symlink(ctx, path, target, a) })
}

// SetAttr implements AttrSetter.
func (w *wrapper) SetAttr(
	ctx context.Context, path string, mode *uint32, owner, group *string, modTime *time.Time,
) error {
	c := call{op: OpWrite, name: "set attributes", path: path}
	return send(ctx, w, c, func(s AttrSetter) error { return s.SetAttr(ctx, path, mode, owner, group, modTime) })
}

// Tags implements Tagger.
func (w *wrapper) Tags(ctx context.Context, path string) (map[string]string, error) {
	c := call{op: OpStat, name: "read tags", path: path, permanent: true}
	return ask(ctx, w, c, func(s Tagger) (map[string]string, error) { return s.Tags(ctx, path) })
}

// SetTags implements Tagger.
func (w *wrapper) SetTags(ctx context.Context, path string, tags map[string]string) error {
	c := call{op: OpWrite, name: "set tags", path: path, permanent: true}
	return send(ctx, w, c, func(s Tagger) error { return s.SetTags(ctx, path, tags) })
}

// KeepsVersions implements Versioner.
func (w *wrapper) KeepsVersions(ctx context.Context) (bool, error) {
	c := call{op: OpStat, name: "check versioning", permanent: true}
	return ask(ctx, w, c, func(s Versioner) (bool, error) { return s.KeepsVersions(ctx) })
}

// FindVersions implements Versioner.
func (w *wrapper) FindVersions(ctx context.Context, objects []ObjectVersion) ([]ObjectVersion, error) {
	c := call{op: OpList, name: "list versions", path: objects[0].Path, permanent: true}
	c.extraRequests = (len(objects) - 1) / listPageEntries
	return ask(ctx, w, c, func(s Versioner) ([]ObjectVersion, error) { return s.FindVersions(ctx, objects) })
}

// VersionStorage implements Versioner.
func (w *wrapper) VersionStorage(ctx context.Context, path, id string) (dfs.Storage, error) {
	c := call{op: OpStat, name: "stat", path: path, permanent: true}
	return ask(ctx, w, c, func(s Versioner) (dfs.Storage, error) { return s.VersionStorage(ctx, path, id) })
}

// ID implements Identifier.
func (w *wrapper) ID(ctx context.Context) (string, error) {
	c := call{op: OpStat, name: "identify under store"}
	return ask(ctx, w, c, func(s Identifier) (string, error) { return s.ID(ctx) })
}

// Ancestors implements Nested.
func (w *wrapper) Ancestors(ctx context.Context) ([]Entry, error) {
	c := call{op: OpStat, name: "stat"}
	return ask(ctx, w, c, func(s Nested) ([]Entry, error) { return s.Ancestors(ctx) })
}

// HasWriter implements WriterDetector. It asks the store even if the interceptor fails the call,
// because it cannot return that error, and a wrong answer would lose another program's data.
func (w *wrapper) HasWriter(ctx context.Context, path string) bool {
	c := call{op: OpStat, name: "look for writers of", path: path}
	found, err := ask(ctx, w, c, func(s WriterDetector) (bool, error) { return s.HasWriter(ctx, path), nil })
	if err != nil {
		s, ok := As[WriterDetector](w.inner())
		return ok && s.HasWriter(ctx, path)
	}
	return found
}

// CheckWrite implements WriteChecker.
func (w *wrapper) CheckWrite(ctx context.Context, dir string, data []byte) error {
	c := call{op: OpWrite, name: "test write access", path: dir}
	return send(ctx, w, c, func(s WriteChecker) error { return s.CheckWrite(ctx, dir, data) })
}

// MeasureEnforcement implements Enforcer.
func (w *wrapper) MeasureEnforcement(ctx context.Context) (Enforcement, error) {
	c := call{op: OpWrite, name: "test conditions", permanent: true}
	return ask(ctx, w, c, func(s Enforcer) (Enforcement, error) { return s.MeasureEnforcement(ctx) })
}

// SetUploader implements Sweeper. It sends no request.
func (w *wrapper) SetUploader(id string) {
	if s, ok := As[Sweeper](w.inner()); ok {
		s.SetUploader(id)
	}
}

// Sweep implements Sweeper. If the interceptor fails the call, the uploads remain for a later one.
func (w *wrapper) Sweep(ctx context.Context) {
	c := call{op: OpRemove, name: "abort old uploads"}
	_ = send(ctx, w, c, func(s Sweeper) error {
		s.Sweep(ctx)
		return nil
	})
}
