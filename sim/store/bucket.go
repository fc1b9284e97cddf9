package store

import (
	"context"
	"errors"
	"io"
	"net/http/httptrace"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

// MakeBucket makes a new store behave like a bucket: it has no owners or modes, a symbolic link is
// an object, and a directory vanishes with its last entry unless Mkdir has created it.
func (s *Store) MakeBucket() {
	s.files.bucket = true
	s.files.root.mode = 0
}

// RenewCopies makes a bucket give each copy a new fingerprint, as GCS and Azure do.
func (s *Store) RenewCopies() { s.renewsCopies = true }

// OmitSymlinks makes a new store one that has no symbolic links, nor any other optional feature.
func (s *Store) OmitSymlinks() { s.noSymlinks = true }

// bucketHandle hides the optional interfaces of a handle, and adds ufs.Versioner.
type bucketHandle struct {
	ufs.Store
	h *handle
}

// WritesSymlinks implements ufs.SymlinkWriter.
func (bucketHandle) WritesSymlinks() {}

// CanSplice implements ufs.Splicer.
func (bucketHandle) CanSplice() bool { return true }

// symlinkObject returns a symbolic link in a bucket. Unlike one in a file system, it has content.
func symlinkObject(target string) *node {
	data := make([]byte, ufs.SymlinkObjectBytes)
	copy(data, target)
	return &node{symlink: target, data: data, size: int64(len(data))}
}

// Rename implements ufs.Store with the production code for object stores, so each copy and each
// delete is a request of its own.
func (b bucketHandle) Rename(ctx context.Context, from, to string, o ufs.RenameOptions) error {
	return b.production().Rename(ctx, from, to, o)
}

// Remove implements ufs.Store. Only the production code knows the mark that an interrupted rename
// leaves in a directory.
func (b bucketHandle) Remove(ctx context.Context, path string) error {
	if err := b.Store.Remove(ctx, path); !dfs.IsKind(err, dfs.NotEmpty) {
		return err
	}
	return b.production().Remove(ctx, path)
}

func (b bucketHandle) production() *objectstore.Store {
	config := objectstore.Config{URI: b.h.s.name, FlatListing: true, EarlyConditions: true} // Skip measuring.
	return objectstore.New(b.h.n, objects{b.h}, config)
}

// objects presents a bucket's tree as keys, with as much of objectstore.Bucket as a rename needs.
type objects struct{ h *handle }

// request is handle.request. It also tells the caller's HTTP trace whether the request has reached
// the store and was answered, which decides whether its outcome is unknown.
func (b objects) request(ctx context.Context, kind Request, key string, do func() error) error {
	trace := httptrace.ContextClientTrace(ctx)
	arrived := false
	err := b.h.request(ctx, kind, strings.TrimSuffix(key, "/"), func() error {
		arrived = true
		return do()
	})

	if arrived && trace != nil {
		trace.GotConn(httptrace.GotConnInfo{})
		if !dfs.IsKind(err, dfs.Unavailable) && ctx.Err() == nil {
			trace.GotFirstResponseByte()
		}
	}
	return err
}

// lookup returns the object with the given key.
func (b objects) lookup(op, key string) (*node, error) {
	path, marker := strings.CutSuffix(key, "/")
	n := b.h.s.files.get(path)
	if n == nil || n.dir != marker || (marker && !n.marker) {
		return nil, dfs.Errorf(dfs.NotFound, op, key, "no such object in the store")
	}
	return n, nil
}

func (n *node) object(key string) objectstore.Object {
	return objectstore.Object{Key: key, Size: n.size, ModTime: n.modTime, Version: n.entry("").Fingerprint}
}

// collect appends the objects at and below path.
func (b objects) collect(all []objectstore.Object, path string, n *node) []objectstore.Object {
	if !n.dir {
		return append(all, n.object(path))
	}

	if n.marker {
		all = append(all, n.object(path+"/"))
	}
	b.h.s.files.children(n, path, "", func(name string, child *node) bool {
		all = b.collect(all, ufs.Join(path, name), child)
		return true
	})
	return all
}

// List supports only flat listings whose prefix is a whole name.
func (b objects) List(ctx context.Context, q objectstore.Query) (page objectstore.Page, err error) {
	path := strings.TrimSuffix(q.Prefix, "/")
	err = b.request(ctx, List, path, func() error {
		if n := b.h.s.files.get(path); n != nil {
			page.Objects = b.collect(nil, path, n)
		}
		return nil
	})

	page.Objects = slices.DeleteFunc(page.Objects, func(o objectstore.Object) bool {
		return !strings.HasPrefix(o.Key, q.Prefix) || o.Key <= q.Token
	})
	slices.SortFunc(page.Objects, func(a, b objectstore.Object) int { return strings.Compare(a.Key, b.Key) })
	if limit := min(q.Limit, b.h.pageEntries()); len(page.Objects) > limit {
		page.Objects = page.Objects[:limit]
		page.Next = page.Objects[limit-1].Key
	}
	return page, err
}

func (b objects) Head(ctx context.Context, key string) (o objectstore.Object, err error) {
	err = b.request(ctx, Stat, key, func() error {
		n, err := b.lookup("stat", key)
		if err == nil {
			o = n.object(key)
		}
		return err
	})
	return o, err
}

func (b objects) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, string, error) {
	r, err := b.h.open(ctx, key, offset, length, b.lookup)
	return r, ufs.FingerprintOf(r), err
}

// write stores n under key if c holds, and returns its version.
func (b objects) write(key string, n *node, c ufs.Condition) (string, error) {
	files := &b.h.s.files
	if err := files.check(key, c); err != nil {
		return "", dfs.Errorf(dfs.Conflict, "put", key, "%s", dfs.DetailOf(err))
	}

	n.modTime = b.h.s.clock()
	err := files.put("put", key, n)
	return n.fingerprint(), err
}

func (b objects) Put(
	ctx context.Context, key string, body *objectstore.Body, c ufs.Condition,
) (version string, err error) {
	err = b.request(ctx, Commit, key, func() error {
		dir, marker := strings.CutSuffix(key, "/")
		if !marker {
			version, err = b.write(key, &node{data: body.Data, size: int64(len(body.Data))}, c)
			return err
		}

		files := &b.h.s.files
		if err := files.mkdir("put", dir, 0, b.h.s.clock()); err != nil {
			return err
		}

		n := files.get(dir)
		n.marker = true
		files.set(dir, n)
		return nil
	})
	return version, err
}

func (b objects) Copy(
	ctx context.Context, source objectstore.Object, to string, c ufs.Condition,
) (version string, err error) {
	err = b.request(ctx, Rename, source.Key, func() error {
		n, err := b.lookup("copy", source.Key)
		if err != nil {
			return err
		} else if n.fingerprint() != source.Version {
			return dfs.Errorf(dfs.Conflict, "copy", source.Key, "the object has changed")
		}

		copied := *n
		if b.h.s.renewsCopies {
			copied.fingerprintID = 0
		}
		version, err = b.write(to, &copied, c)
		return err
	})
	return version, err
}

func (b objects) Delete(ctx context.Context, key, version string) error {
	return b.request(ctx, Remove, key, func() error {
		n, err := b.lookup("remove", key)
		if err != nil {
			return err
		} else if version != "" && n.fingerprint() != version {
			return dfs.Errorf(dfs.Conflict, "remove", key, "the object has changed")
		}

		path := strings.TrimSuffix(key, "/")
		if n.dir && !b.h.s.files.isEmpty(n, path) {
			n.marker = false
			return nil
		}
		return b.h.s.files.remove(path)
	})
}

func (objects) NewUpload(context.Context, string, dfs.Properties) (objectstore.Upload, error) {
	return nil, errors.ErrUnsupported
}

func (objects) Classify(error) (dfs.Kind, string, bool) { return 0, "", false }

func (objects) Close() {}

// prunePrefixes removes the directories above path that a bucket no longer has.
func (t *tree) prunePrefixes(path string) {
	for dir, _ := ufs.Split(path); t.bucket && dir != ""; dir, _ = ufs.Split(dir) {
		if n := t.get(dir); n.marker || !t.isEmpty(n, dir) {
			return
		}
		t.detach(dir)
	}
}
