package s3

import (
	"context"
	"maps"
	"net/http"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/ufs/objectstore"
)

// sourceCondition is the header that makes a copy depend on the ETag of its source.
const sourceCondition = "X-Amz-Copy-Source-If-Match"

// placementHeaders are the properties that a server resets on a copy unless the request repeats
// them.
var placementHeaders = []string{
	"X-Amz-Storage-Class",
	"X-Amz-Server-Side-Encryption",
	"X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id",
	"X-Amz-Server-Side-Encryption-Bucket-Key-Enabled",
	"X-Amz-Website-Redirect-Location",
}

// contentHeaders are the properties that a single-request copy inherits and a multipart copy does
// not.
var contentHeaders = []string{
	"Content-Type", "Content-Encoding", "Content-Language", "Content-Disposition", "Cache-Control",
}

// Copy keeps the object's encryption, storage class, content headers, user metadata and tags.
func (b *bucket) Copy(ctx context.Context, source objectstore.Object, to string, exclusive bool) error {
	if exclusive {
		err := b.copyObject(ctx, source, to, map[string]string{"If-None-Match": "*"})
		if minio.ToErrorResponse(err).Code != "NotImplemented" {
			return err
		}
	}
	return b.copyObject(ctx, source, to, nil)
}

// copyObject copies an object with one request, which has the given conditions on its target.
func (b *bucket) copyObject(
	ctx context.Context, source objectstore.Object, to string, conditions map[string]string,
) error {
	headers := headersOf(source.DriverMetadata.(minio.ObjectInfo), placementHeaders)
	headers[sourceCondition] = `"` + source.Version + `"`
	maps.Copy(headers, conditions)
	made, err := b.core.CopyObject(ctx, b.name, source.Key, b.name, to, headers, minio.CopySrcOptions{},
		minio.PutObjectOptions{})
	if err == nil && made.ETag == "" {
		return errCopyUnconfirmed
	}
	return err
}

// headersOf returns those of the named headers that the object has.
func headersOf(o minio.ObjectInfo, names []string) map[string]string {
	headers := map[string]string{}
	for _, name := range names {
		if value := o.Metadata.Get(name); value != "" {
			headers[name] = value
		}
	}
	return headers
}

// errCopyUnconfirmed reports a copy that failed after the server had sent status 200. The error is
// then in the body, which minio-go decodes as an empty result.
var errCopyUnconfirmed = minio.ErrorResponse{
	StatusCode: http.StatusInternalServerError, Code: "InternalError", Message: "the server did not confirm the copy",
}

var _ objectstore.MultipartCopier = (*bucket)(nil)

func (b *bucket) CopyPartBytes(sizeBytes int64) int64 {
	if sizeBytes <= b.copyLimitBytes {
		return 0
	}
	return min(objectstore.MaxCopyPartBytes, b.copyLimitBytes)
}

// NewCopy keeps the same properties as Copy.
func (b *bucket) NewCopy(
	ctx context.Context, source objectstore.Object, to string,
) (objectstore.Upload, error) {
	info := source.DriverMetadata.(minio.ObjectInfo)
	o := minio.PutObjectOptions{
		UserMetadata: headersOf(info, append(contentHeaders, placementHeaders...)), Expires: info.Expires,
	}
	for name, value := range info.UserMetadata {
		o.UserMetadata["X-Amz-Meta-"+name] = value
	}

	if info.UserTagCount > 0 {
		tags, err := b.core.GetObjectTagging(ctx, b.name, source.Key, minio.GetObjectTaggingOptions{})
		if err != nil {
			return nil, err
		}
		o.UserTags = tags.ToMap()
	}

	id, err := b.core.NewMultipartUpload(ctx, b.name, to, o)
	if err != nil {
		return nil, err
	}
	return upload{b, to, id}, nil
}
