package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"net/http"
	"slices"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

// Every byte is hashed once. A single PUT has Content-MD5, which all servers know, and which also
// gives the ETag in advance. A part has a CRC-32, as in Amazon's SDKs, which costs far less CPU. So
// has everything in a directory bucket.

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
	var sum string
	if b.provider.directory {
		o.UserMetadata[crcHeader] = crcOf(body.Data) // minio-go sends that name as it is.
	} else {
		sum = base64.StdEncoding.EncodeToString(body.MD5())
	}

	return b.conditionally(ctx, key, c, func(ctx context.Context) (string, error) {
		info, err := b.once.PutObject(ctx, b.name, key, bytes.NewReader(body.Data), int64(len(body.Data)), sum, "", o)
		return info.ETag, err
	})
}

const crcHeader = "X-Amz-Checksum-Crc32"

func crcOf(data []byte) string {
	return base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(data)))
}

// notApplied has the codes of the transient errors after which a request has had no effect.
var notApplied = []string{
	"SlowDown", "TooManyRequests", "KMS.ThrottlingException", "ConditionalRequestConflict", "OperationAborted",
	"RequestTimeout", "BadDigest",
}

// markNotApplied adds objectstore.ErrNotApplied to err if the server has not executed the request.
func markNotApplied(err error) error {
	r := minio.ToErrorResponse(err)
	if r.StatusCode == http.StatusTooManyRequests || slices.Contains(notApplied, r.Code) {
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

func (u upload) PutPart(ctx context.Context, number int, data *objectstore.PartData) (objectstore.Part, error) {
	send := func(o minio.PutObjectPartOptions) (objectstore.Part, error) {
		o.DisableContentSha256 = true
		core := objectstore.Latest(u.bucket).core
		part, err := core.PutObjectPart(ctx, u.name, u.key, u.id, number, data.Body(), data.Size(), o)
		return objectstore.Part{Number: number, ETag: part.ETag}, err
	}

	if !u.needsMD5.Load() {
		sum, err := data.CRC32()
		if err != nil {
			return objectstore.Part{}, err
		}

		header := http.Header{crcHeader: {base64.StdEncoding.EncodeToString(sum)}}
		part, err := send(minio.PutObjectPartOptions{CustomHeader: header})
		if !mayRejectCRC(err) {
			return part, err
		}
	}

	sum, err := data.Sum(md5.New())
	if err != nil {
		return objectstore.Part{}, err
	}

	part, err := send(minio.PutObjectPartOptions{Md5Base64: base64.StdEncoding.EncodeToString(sum)})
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
	headers := map[string]string{}
	if !u.provider.noPartConditions {
		headers[sourceCondition] = `"` + source.Version + `"`
	}

	if length == source.Size && length < objectstore.MinPartBytes {
		length = -1 // Amazon allows a range only in a larger object.
	}

	core := objectstore.Latest(u.bucket).core
	part, err := core.CopyObjectPart(ctx, u.name, source.Key, u.name, u.key, u.id, number, offset, length, headers)
	if r := minio.ToErrorResponse(err); r.Code == "NotImplemented" || r.StatusCode == http.StatusNotImplemented {
		err = errors.Join(err, objectstore.ErrNoPartCopies)
	} else if err == nil && part.ETag == "" {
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
	if u.provider.opaqueETags {
		return "", nil
	}
	return etagOf(parts), nil
}

func (u upload) Complete(ctx context.Context, parts []objectstore.Part, c ufs.Condition) (string, error) {
	listed := make([]minio.CompletePart, len(parts))
	for i, part := range parts {
		listed[i] = minio.CompletePart{PartNumber: part.Number, ETag: part.ETag}
	}

	b := objectstore.Latest(u.bucket)
	etag, err := b.conditionally(ctx, u.key, c, func(ctx context.Context) (string, error) {
		info, err := b.once.CompleteMultipartUpload(ctx, u.name, u.key, u.id, listed, minio.PutObjectOptions{})
		return info.ETag, err
	})
	return etag, explainVoidUpload(err)
}

// explainVoidUpload adds ufs.ErrCannotMove to the errors of Complete after which only a new upload
// can succeed. Amazon refuses any condition, even one that holds, if the key has been written or
// deleted since the upload began.
func explainVoidUpload(err error) error {
	var r minio.ErrorResponse
	errors.As(err, &r)

	var detail string
	switch r.Code {
	case "ConditionalRequestConflict":
		detail = "another program has changed the object during the upload"
	case "NoSuchUpload":
		detail = "the server has dropped the upload, after another program's write or by a lifecycle rule"
	case "InvalidPart":
		detail = "the server refuses the parts (" + r.Message + "); if it needs equal ones, set provider=r2"
		err = errors.Join(err, objectstore.ErrInvalidParts)
	default:
		return err
	}
	return &dfs.Error{Kind: dfs.Conflict, Detail: detail + ": write it again", Err: errors.Join(err, ufs.ErrCannotMove)}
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
