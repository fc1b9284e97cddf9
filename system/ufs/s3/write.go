package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"net/http"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

// Every byte is hashed once. A single PUT has Content-MD5, which all servers know, and which also
// gives the ETag in advance. A part has a CRC-32, as in Amazon's SDKs, which costs far less CPU.

func (b *bucket) Put(ctx context.Context, key string, body *objectstore.Body, c ufs.Condition) (string, error) {
	o, err := b.putOptions(body.Properties)
	if err != nil {
		return "", err
	}
	return b.putObject(ctx, key, body, o, c)
}

// putObject writes an object with the properties in o.
func (b *bucket) putObject(
	ctx context.Context, key string, body *objectstore.Body, o minio.PutObjectOptions, c ufs.Condition,
) (string, error) {
	sum := base64.StdEncoding.EncodeToString(body.MD5())
	return conditionally(o, c, func(o minio.PutObjectOptions) (minio.UploadInfo, error) {
		return b.once.PutObject(ctx, b.name, key, bytes.NewReader(body.Data), int64(len(body.Data)), sum, "", o)
	})
}

// conditionally calls send with the headers of c added to o, and returns the new ETag. If the
// server does not implement the condition, it sends the request without it. Package objectstore
// checks the key first on such a server.
func conditionally(
	o minio.PutObjectOptions, c ufs.Condition, send func(minio.PutObjectOptions) (minio.UploadInfo, error),
) (etag string, err error) {
	conditional := o
	if c.Absent {
		conditional.SetMatchETagExcept("*")
	} else if c.Fingerprint != "" {
		conditional.SetMatchETag(c.Fingerprint)
	}

	info, err := send(conditional)
	if c != (ufs.Condition{}) && minio.ToErrorResponse(err).Code == "NotImplemented" {
		info, err = send(o)
	}

	return objectstore.Unquote(info.ETag), markNotApplied(err)
}

// markNotApplied adds objectstore.ErrNotApplied to err if the server has not executed the request.
func markNotApplied(err error) error {
	switch minio.ToErrorResponse(err).Code {
	case "SlowDown", "TooManyRequests", "ConditionalRequestConflict", "OperationAborted", "RequestTimeout", "BadDigest":
		return errors.Join(err, objectstore.ErrNotApplied)
	}
	return err
}

// upload is a multipart upload.
type upload struct {
	*bucket
	key, id string
}

func (b *bucket) NewUpload(ctx context.Context, key string, p dfs.Properties) (objectstore.Upload, error) {
	o, err := b.putOptions(p)
	if err != nil {
		return nil, err
	}

	id, err := b.core.NewMultipartUpload(ctx, b.name, key, o)
	return upload{b, key, id}, err
}

func (u upload) PutPart(ctx context.Context, number int, data []byte) (objectstore.Part, error) {
	send := func(o minio.PutObjectPartOptions) (objectstore.Part, error) {
		o.DisableContentSha256 = true
		core := objectstore.Latest(u.bucket).core
		part, err := core.PutObjectPart(ctx, u.name, u.key, u.id, number, bytes.NewReader(data), int64(len(data)), o)
		return objectstore.Part{Number: number, ETag: part.ETag}, err
	}

	if !u.needsMD5.Load() {
		crc := crc32.NewIEEE()
		_, _ = crc.Write(data) // It never fails.
		header := http.Header{"X-Amz-Checksum-Crc32": {base64.StdEncoding.EncodeToString(crc.Sum(nil))}}
		part, err := send(minio.PutObjectPartOptions{CustomHeader: header})
		if !mayRejectCRC(err) {
			return part, err
		}
	}

	sum := md5.Sum(data)
	part, err := send(minio.PutObjectPartOptions{Md5Base64: base64.StdEncoding.EncodeToString(sum[:])})
	if err == nil {
		u.needsMD5.Store(true)
	}
	return part, err
}

// mayRejectCRC reports whether err may mean that the server does not accept a part's CRC header.
func mayRejectCRC(err error) bool {
	switch minio.ToErrorResponse(err).Code {
	case "InvalidRequest", "InvalidArgument", "NotImplemented", "MissingContentMD5":
		return true
	}
	return false
}

func (u upload) CopyPart(
	ctx context.Context, number int, source objectstore.Object, offset, length int64,
) (objectstore.Part, error) {
	core := objectstore.Latest(u.bucket).core
	part, err := core.CopyObjectPart(ctx, u.name, source.Key, u.name, u.key, u.id, number, offset, length,
		map[string]string{sourceCondition: `"` + source.Version + `"`})
	if err == nil && part.ETag == "" {
		err = errCopyUnconfirmed
	}
	return objectstore.Part{Number: number, ETag: part.ETag}, err
}

// etagOf returns the ETag of an object that consists of the parts, or "" if their ETags are not MD5
// hashes.
func etagOf(parts []objectstore.Part) string {
	sum := md5.New()
	for _, part := range parts {
		digest, err := hex.DecodeString(objectstore.Unquote(part.ETag))
		if err != nil || len(digest) != md5.Size {
			return ""
		}
		sum.Write(digest)
	}
	return fmt.Sprintf("%x-%d", sum.Sum(nil), len(parts))
}

func (u upload) Prepare(_ context.Context, parts []objectstore.Part) (string, error) {
	return etagOf(parts), nil
}

func (u upload) Complete(ctx context.Context, parts []objectstore.Part, c ufs.Condition) (string, error) {
	listed := make([]minio.CompletePart, len(parts))
	for i, part := range parts {
		listed[i] = minio.CompletePart{PartNumber: part.Number, ETag: part.ETag}
	}

	return conditionally(minio.PutObjectOptions{}, c, func(o minio.PutObjectOptions) (minio.UploadInfo, error) {
		return objectstore.Latest(u.bucket).once.CompleteMultipartUpload(ctx, u.name, u.key, u.id, listed, o)
	})
}

func (u upload) IsPublishedAs(_ context.Context, parts []objectstore.Part, o objectstore.Object) (bool, error) {
	return o.Version == etagOf(parts), nil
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
