package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/ufs/objectstore"
)

// hashOf returns the hash with which a body is signed. Without one, minio-go signs a body over
// plain HTTP in chunks, which costs both sides more CPU. Some servers also close the connection
// without reading an empty body in chunks, which made about one request in 750 fail with a broken
// pipe. Over HTTPS, TLS already protects the body.
func (b *bucket) hashOf(data []byte) string {
	if b.options.Secure && len(data) > 0 {
		return ""
	}
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

func (b *bucket) Put(ctx context.Context, key string, data []byte, exclusive bool) (etag string, err error) {
	err = conditionally(exclusive, func(exclusive bool) error {
		o := withCondition(b.put, exclusive)
		sum := b.hashOf(data)
		info, err := b.core.PutObject(ctx, b.name, key, bytes.NewReader(data), int64(len(data)), "", sum, o)
		etag = objectstore.Unquote(info.ETag)
		return err
	})
	return etag, err
}

func withCondition(o minio.PutObjectOptions, exclusive bool) minio.PutObjectOptions {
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

// upload is a multipart upload.
type upload struct {
	*bucket
	key, id   string
	exclusive bool
}

func (b *bucket) NewUpload(ctx context.Context, key string, exclusive bool) (objectstore.Upload, error) {
	id, err := b.core.NewMultipartUpload(ctx, b.name, key, b.put)
	return upload{b, key, id, exclusive}, err
}

func (u upload) PutPart(ctx context.Context, number int, data []byte) (objectstore.Part, error) {
	part, err := u.core.PutObjectPart(ctx, u.name, u.key, u.id, number, bytes.NewReader(data), int64(len(data)),
		minio.PutObjectPartOptions{DisableContentSha256: true, Sha256Hex: u.hashOf(data)})
	return objectstore.Part{Number: number, ETag: part.ETag}, err
}

func (u upload) CopyPart(
	ctx context.Context, number int, source objectstore.Object, offset, length int64,
) (objectstore.Part, error) {
	part, err := u.core.CopyObjectPart(ctx, u.name, source.Key, u.name, u.key, u.id, number, offset, length,
		map[string]string{sourceCondition: `"` + source.Version + `"`})
	if err == nil && part.ETag == "" {
		err = errCopyUnconfirmed
	}
	return objectstore.Part{Number: number, ETag: part.ETag}, err
}

// Complete may be refused because an earlier request has completed the upload and its reply was
// lost. It then succeeds if the object has the ETag that follows from the parts.
func (u upload) Complete(ctx context.Context, parts []objectstore.Part) (etag string, err error) {
	listed := make([]minio.CompletePart, len(parts))
	sum := md5.New()
	for i, part := range parts {
		listed[i] = minio.CompletePart{PartNumber: part.Number, ETag: part.ETag}
		// If a part's ETag is not hexadecimal, the result simply matches no object.
		digest, _ := hex.DecodeString(objectstore.Unquote(part.ETag))
		sum.Write(digest)
	}

	err = conditionally(u.exclusive, func(exclusive bool) error {
		info, err := u.core.CompleteMultipartUpload(ctx, u.name, u.key, u.id, listed,
			withCondition(minio.PutObjectOptions{}, exclusive))
		etag = objectstore.Unquote(info.ETag)
		return err
	})

	if r := minio.ToErrorResponse(err); r.Code != "NoSuchUpload" && r.StatusCode != http.StatusPreconditionFailed {
		return etag, err
	}

	o, headErr := u.Head(ctx, u.key)
	if headErr == nil && o.Version == fmt.Sprintf("%x-%d", sum.Sum(nil), len(parts)) {
		return o.Version, nil
	} else if objectstore.IsTransient(u, headErr) {
		return "", headErr
	}
	return "", err
}

func (u upload) ID() string { return u.id }

func (u upload) Abort(ctx context.Context) error { return u.AbortUpload(ctx, u.key, u.id) }

func (b *bucket) AbortUpload(ctx context.Context, key, id string) error {
	err := b.core.AbortMultipartUpload(ctx, b.name, key, id)
	if minio.ToErrorResponse(err).Code == "NoSuchUpload" {
		return nil
	}
	return err
}
