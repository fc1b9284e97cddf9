package s3

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/ufs"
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

// Copy keeps the object's encryption, storage class, content headers, user metadata and tags.
func (b *bucket) Copy(ctx context.Context, source objectstore.Object, to string, _ ufs.Condition) (string, error) {
	info := source.DriverMetadata.(minio.ObjectInfo)
	headers := headersOf(info, placementHeaders)
	own := b.propertiesOf(info).Storage
	if kept := objectstore.KeepEncryption(own, source.Replaces); kept != own {
		headers["X-Amz-Server-Side-Encryption"] = kept.Encryption
		if kept.Key != "" {
			headers["X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id"] = kept.Key
		}
	}

	headers[sourceCondition] = `"` + source.Version + `"`
	made, err := b.once.CopyObject(ctx, b.name, source.Key, b.name, to, headers, minio.CopySrcOptions{},
		minio.PutObjectOptions{})
	if err == nil && made.ETag == "" {
		return "", errCopyUnconfirmed
	}
	return objectstore.Unquote(made.ETag), err
}

var _ objectstore.Rewriter = (*bucket)(nil)

func (b *bucket) Read(ctx context.Context, key string) (objectstore.Object, io.ReadCloser, error) {
	body, info, _, err := b.core.GetObject(ctx, b.name, key, minio.GetObjectOptions{})
	if err == nil && info.Size < 0 { // A proxy has hidden the length.
		_ = body.Close()
		return objectstore.Object{}, nil, errors.New("the server does not report the object's length")
	}

	o := objectOf(key, info)
	o.DriverMetadata = info
	return o, body, err
}

// PutCopy keeps the same properties as Copy.
func (b *bucket) PutCopy(
	ctx context.Context, source objectstore.Object, to string, body *objectstore.Body, c ufs.Condition,
) (string, error) {
	o, err := b.optionsOfCopy(ctx, source)
	if err != nil {
		return "", errors.Join(err, objectstore.ErrNotApplied)
	}
	return b.putObject(ctx, to, body, o, c)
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

// optionsOfCopy returns the options that give a new object the properties of source.
func (b *bucket) optionsOfCopy(ctx context.Context, source objectstore.Object) (minio.PutObjectOptions, error) {
	info := source.DriverMetadata.(minio.ObjectInfo)
	p := *b.propertiesOf(info)
	p.Storage = objectstore.KeepEncryption(p.Storage, source.Replaces)

	if info.UserTagCount > 0 {
		var err error
		p.Tags, err = b.Tags(ctx, source.Key)
		if err != nil {
			return minio.PutObjectOptions{}, err
		}
	}
	return optionsFor(p)
}

// NewCopy keeps the same properties as Copy.
func (b *bucket) NewCopy(ctx context.Context, source objectstore.Object, to string) (objectstore.Upload, error) {
	o, err := b.optionsOfCopy(ctx, source)
	if err != nil {
		return nil, err
	}

	id, err := b.core.NewMultipartUpload(ctx, b.name, to, o)
	if err != nil {
		return nil, err
	}
	return upload{b, to, id}, nil
}
