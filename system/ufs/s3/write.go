package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// abortTimeout bounds the background request that aborts a multipart upload.
const abortTimeout = 15 * time.Second

// Create implements ufs.Store. The store keeps no modes or owners.
//
// An exclusive write checks that the path is free and then commits with If-None-Match. The check is
// needed because the header does not detect a directory of that name, and some servers ignore it.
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
	upload string // the multipart upload ID, or "" before the first part
	parts  []minio.CompletePart
	size   int64
	done   bool

	exclusive bool
	puts      atomic.Int32 // number of PutObject requests sent, including retries
}

// partBytes returns the size of the part that is being filled.
func (w *writer) partBytes() int64 {
	if len(w.parts) >= growAfterParts {
		return 10 * w.s.partBytes
	}
	return w.s.partBytes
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

// flush uploads the buffer as the next part, starting the multipart upload if necessary. It can be
// repeated after an error.
func (w *writer) flush(ctx context.Context) error {
	if w.upload == "" {
		id, err := w.s.core.NewMultipartUpload(ctx, w.s.bucket, w.s.key(w.path), minio.PutObjectOptions{})
		if err != nil {
			return w.s.convert(err, "write", w.path)
		}
		w.upload = id
	}
	number := len(w.parts) + 1
	part, err := w.s.core.PutObjectPart(ctx, w.s.bucket, w.s.key(w.path), w.upload, number,
		bytes.NewReader(w.buffer), int64(len(w.buffer)), minio.PutObjectPartOptions{})
	if err != nil {
		return w.s.convert(err, "write", w.path)
	}
	w.parts = append(w.parts, minio.CompletePart{PartNumber: number, ETag: part.ETag})
	w.buffer = w.buffer[:0]
	return nil
}

// Commit implements ufs.Writer. If the server rejects a request that may be a retry, Commit
// succeeds only if the object has the ETag of this writer's content. The entry's ModTime comes from
// the local clock, to save a request.
func (w *writer) Commit(ctx context.Context) (ufs.Entry, error) {
	if w.done {
		return ufs.Entry{}, dfs.Errorf(dfs.InvalidArgument, "commit", w.path,
			"the writer is already committed or aborted")
	}
	etag, err := w.publish(ctx)
	if err != nil {
		return ufs.Entry{}, err
	}
	w.done, w.buffer = true, nil
	_, name := ufs.Split(w.path)
	return ufs.Entry{Name: name, Size: w.size, ModTime: w.s.h.Now(), Fingerprint: fingerprint(etag)}, nil
}

// publish sends the final request and returns the object's ETag. After an error the uploaded parts
// remain for a repetition.
func (w *writer) publish(ctx context.Context) (etag string, err error) {
	key := w.s.key(w.path)
	if w.upload == "" {
		etag, err = w.put(ctx, key)
	} else {
		if len(w.buffer) > 0 {
			if err := w.flush(ctx); err != nil {
				return "", err
			}
		}
		etag, err = w.s.completeUpload(ctx, key, w.upload, w.parts, w.exclusive)
	}
	if w.exclusive && isPreconditionFailed(err) {
		return "", ufs.ErrExists("commit", w.path)
	}
	return etag, w.s.convert(err, "commit", w.path)
}

// put writes the buffer as a whole object.
func (w *writer) put(ctx context.Context, key string) (etag string, err error) {
	err = conditionally(w.exclusive, func(exclusive bool) error {
		info, err := w.s.core.PutObject(countRequests(ctx, &w.puts), w.s.bucket, key, bytes.NewReader(w.buffer),
			int64(len(w.buffer)), "", "", putOptions(exclusive))
		etag = info.ETag
		return err
	})
	if isPreconditionFailed(err) && w.puts.Load() > 1 {
		return w.s.confirmOwn(ctx, key, fmt.Sprintf("%x", md5.Sum(w.buffer)), err)
	}
	return etag, err
}

// countRequests returns a context that adds each HTTP request sent with it to n, including the
// repetitions that minio-go makes.
func countRequests(ctx context.Context, n *atomic.Int32) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { n.Add(1) }})
}

// completeUpload completes a multipart upload and returns the object's ETag.
func (s *Store) completeUpload(
	ctx context.Context, key, upload string, parts []minio.CompletePart, exclusive bool,
) (etag string, err error) {
	err = conditionally(exclusive, func(exclusive bool) error {
		info, err := s.core.CompleteMultipartUpload(ctx, s.bucket, key, upload, parts, putOptions(exclusive))
		etag = info.ETag
		return err
	})
	// Either the upload was aborted, or an earlier request completed it and the reply was lost.
	if minio.ToErrorResponse(err).Code == "NoSuchUpload" || isPreconditionFailed(err) {
		return s.confirmOwn(ctx, key, multipartETag(parts), err)
	}
	return etag, err
}

// confirmOwn checks whether a rejected upload had in fact succeeded in an earlier attempt. It
// returns etag if the object at key has that ETag. Otherwise it returns the argument refusal, which
// is the error with which the upload was rejected.
func (s *Store) confirmOwn(ctx context.Context, key, etag string, refusal error) (string, error) {
	info, err := s.core.StatObject(ctx, s.bucket, key, minio.StatObjectOptions{})
	if err == nil && unquote(info.ETag) == etag {
		return etag, nil
	}
	if transient(s.convert(err, "commit", "")) {
		return "", err
	}
	return "", refusal
}

// multipartETag computes the ETag that S3 gives to an object made of parts: the MD5 of the parts'
// binary ETags, a hyphen, and the number of parts.
func multipartETag(parts []minio.CompletePart) string {
	sum := md5.New()
	for _, part := range parts {
		// If a part's ETag is not hexadecimal, the result simply matches no object.
		digest, _ := hex.DecodeString(unquote(part.ETag))
		sum.Write(digest)
	}
	return fmt.Sprintf("%x-%d", sum.Sum(nil), len(parts))
}

func putOptions(exclusive bool) (o minio.PutObjectOptions) {
	if exclusive {
		o.SetMatchETagExcept("*")
	}
	return o
}

// conditionally calls send(exclusive). If the server does not implement conditional writes
// (If-None-Match), it falls back to send(false). Callers have already checked that the target does
// not exist.
func conditionally(exclusive bool, send func(exclusive bool) error) error {
	err := send(exclusive)
	if exclusive && minio.ToErrorResponse(err).Code == "NotImplemented" {
		return send(false)
	}
	return err
}

func isPreconditionFailed(err error) bool {
	return minio.ToErrorResponse(err).StatusCode == http.StatusPreconditionFailed
}

// Abort implements ufs.Writer. It aborts a multipart upload in the background, and ignores errors.
func (w *writer) Abort() {
	if w.done {
		return
	}
	w.done, w.buffer = true, nil
	if w.upload != "" {
		w.s.abortUpload(w.ctx, w.s.key(w.path), w.upload)
	}
}

// abortUpload aborts a multipart upload in the background, even if ctx has ended.
func (s *Store) abortUpload(ctx context.Context, key, upload string) {
	s.h.Go("s3-abort-upload", func() {
		ctx, cancel := s.h.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		// If this fails, the bucket's lifecycle rule removes the parts.
		_ = s.core.AbortMultipartUpload(ctx, s.bucket, key, upload)
	})
}
