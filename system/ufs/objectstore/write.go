package objectstore

import (
	"bytes"
	"context"
	"io"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// abortTimeout bounds the background requests that abort an upload.
const abortTimeout = time.Minute

// Create implements ufs.Store. The store keeps no modes or owners.
//
// An exclusive write checks that the path is free and then commits with a condition. The check is
// needed because the condition does not detect a directory of that name, and some servers ignore
// it.
func (s *Store) Create(ctx context.Context, path string, o ufs.CreateOptions) (ufs.Writer, error) {
	const op = "create"
	if err := s.begin(ctx, op, path); err != nil {
		return nil, err
	}
	if path == "" {
		return nil, dfs.Errorf(dfs.IsDirectory, op, path, "the root is a directory: give a path below it")
	}
	if o.Exclusive {
		if _, err := s.Stat(ctx, path); err == nil {
			return nil, ufs.ErrExists(op, path)
		} else if !dfs.IsKind(err, dfs.NotFound) {
			return nil, dfs.Wrap(err, op, path)
		}
	}
	w := &writer{s: s, ctx: ctx, path: path, exclusive: o.Exclusive}
	if err := w.copySources(o.Sources); err != nil {
		w.Abort()
		return nil, err
	}
	return w, nil
}

// writer uploads an object, buffering at most one part. A part that fails to upload stays in the
// buffer, and the next call retries it. ctx applies to Write; Commit has its own.
type writer struct {
	s      *Store
	ctx    context.Context
	path   string
	buffer []byte
	upload Upload // nil before the first part
	parts  []Part
	size   int64
	done   bool

	exclusive bool
	puts      atomic.Int32 // number of requests that Bucket.Put has sent, including retries
}

// partBytes returns the size of the part that is being filled. It grows tenfold once half of the
// allowed parts are used, so that 10,000 parts allow about 880 GB at the default size.
func (w *writer) partBytes() int64 {
	if len(w.parts) >= w.s.cfg.MaxParts/2 {
		return 10 * w.s.cfg.PartBytes
	}
	return w.s.cfg.PartBytes
}

// Write implements io.Writer. It uploads a full part only when more data follows, so an object of
// exactly one part takes a single PUT.
func (w *writer) Write(p []byte) (int, error) {
	if w.done {
		return 0, dfs.Errorf(dfs.InvalidArgument, "write", w.path, "the writer is already committed or aborted")
	}
	taken := 0
	for len(p) > 0 {
		free := w.partBytes() - int64(len(w.buffer))
		if free <= 0 {
			if err := w.flush(w.ctx); err != nil {
				return taken, err
			}
			continue
		}
		n := int(min(free, int64(len(p))))
		w.grow(n)
		w.buffer = append(w.buffer, p[:n]...)
		w.size += int64(n)
		p, taken = p[n:], taken+n
	}
	return taken, nil
}

// grow makes space for n more bytes by doubling the buffer, up to the part size. Small objects
// therefore do not allocate a whole part.
func (w *writer) grow(n int) {
	need := int64(len(w.buffer) + n)
	if need <= int64(cap(w.buffer)) {
		return
	}
	bigger := make([]byte, len(w.buffer), min(w.partBytes(), max(need, 2*int64(cap(w.buffer)))))
	copy(bigger, w.buffer)
	w.buffer = bigger
}

// startUpload starts the upload in parts, unless it has been started.
func (w *writer) startUpload(ctx context.Context) error {
	if w.upload != nil {
		return nil
	}
	upload, err := w.s.bucket.NewUpload(ctx, w.s.key(w.path), w.exclusive)
	if err == nil {
		w.upload = upload
	}
	return w.s.convertForBucket(err, "write", w.s.key(w.path))
}

// flush uploads the buffer as the next part. It can be repeated after an error.
func (w *writer) flush(ctx context.Context) error {
	if len(w.parts) == w.s.cfg.MaxParts {
		return dfs.Errorf(dfs.NoSpace, "write", w.path, "the store allows only %d parts: raise the mount's part_size",
			len(w.parts))
	}
	if err := w.startUpload(ctx); err != nil {
		return err
	}
	part, err := w.upload.PutPart(ctx, len(w.parts)+1, w.buffer)
	if err = w.s.convertForBucket(err, "write", w.s.key(w.path)); w.exclusive && dfs.IsKind(err, dfs.Conflict) {
		return ufs.ErrExists("write", w.path)
	} else if err != nil {
		return err
	}
	w.parts, w.buffer = append(w.parts, part), w.buffer[:0]
	return nil
}

// Commit implements ufs.Writer. If the server rejects a request that may be a retry, Commit
// succeeds only if the object has this writer's content. The entry's ModTime comes from
// the local clock, to save a request.
func (w *writer) Commit(ctx context.Context) (ufs.Entry, error) {
	if w.done {
		return ufs.Entry{}, dfs.Errorf(dfs.InvalidArgument, "commit", w.path,
			"the writer is already committed or aborted")
	}
	version, err := w.publish(ctx)
	if err != nil {
		return ufs.Entry{}, err
	}
	w.done, w.buffer = true, nil
	_, name := ufs.Split(w.path)
	return ufs.Entry{Name: name, Size: w.size, ModTime: w.s.h.Now(), Fingerprint: fingerprint(version)}, nil
}

// publish sends the final request and returns the object's version. After an error the uploaded
// parts remain for a repetition.
func (w *writer) publish(ctx context.Context) (version string, err error) {
	const op = "commit"
	key := w.s.key(w.path)
	if w.upload == nil {
		version, err = w.s.bucket.Put(countRequests(ctx, &w.puts), key, w.buffer, w.exclusive)
	} else {
		if len(w.buffer) > 0 {
			if err := w.flush(ctx); err != nil {
				return "", err
			}
		}
		version, err = w.upload.Complete(ctx, w.parts)
	}
	if err = w.s.convertForBucket(err, op, key); !w.exclusive || !dfs.IsKind(err, dfs.Conflict) {
		return version, err
	}
	if w.upload == nil && w.puts.Load() > 1 {
		if version, err = w.findOwn(ctx, key); version != "" || transient(err) {
			return version, err
		}
	}
	return "", ufs.ErrExists(op, w.path)
}

// findOwn returns the version of the object at key if it has the content of the buffer, and
// otherwise "".
func (w *writer) findOwn(ctx context.Context, key string) (string, error) {
	r, err := w.s.bucket.Head(ctx, key)
	if err != nil || r.Size != w.size {
		return "", w.s.convert(err, "commit", key)
	} else if w.size == 0 {
		return r.Version, nil
	}
	body, version, err := w.s.bucket.Get(ctx, key, 0, w.size+1)
	if err != nil {
		return "", w.s.convert(err, "commit", key)
	}
	defer func() { _ = body.Close() }()
	content, err := io.ReadAll(io.LimitReader(body, w.size+1))
	if err != nil || !bytes.Equal(content, w.buffer) {
		return "", w.s.convert(err, "commit", key)
	}
	return version, nil
}

// countRequests returns a context that adds each HTTP request sent with it to n, including the
// repetitions that a library makes.
func countRequests(ctx context.Context, n *atomic.Int32) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { n.Add(1) }})
}

// Abort implements ufs.Writer. It aborts an upload in the background, and ignores errors.
func (w *writer) Abort() {
	if w.done {
		return
	}
	w.done, w.buffer = true, nil
	if w.upload != nil {
		abort(w.ctx, w.s.h, w.upload)
	}
}

// abort aborts an upload in the background, even if ctx has ended. If that fails, the parts remain
// until the store expires them.
func abort(ctx context.Context, h host.Host, u Upload) {
	h.Go("objectstore-abort-upload", func() {
		ctx, cancel := h.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		_ = u.Abort(ctx)
	})
}
