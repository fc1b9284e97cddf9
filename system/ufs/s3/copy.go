package s3

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

// sourceCondition is the header that makes a copy depend on the ETag of its source.
const sourceCondition = "X-Amz-Copy-Source-If-Match"

// Copy keeps the object's encryption, storage class, content headers, user metadata and tags.
func (b *bucket) Copy(ctx context.Context, source objectstore.Object, to string, c ufs.Condition) (string, error) {
	// A server resets these properties unless the request repeats them.
	placement := http.Header{}
	storage := b.storageOfCopy(source)
	if storage.Encryption != "" {
		encryption(storage).Marshal(placement)
	}
	placement.Set(classHeader, storage.Class)
	placement.Set(dfs.HeaderWebsiteRedirect, source.Properties.Headers[dfs.HeaderWebsiteRedirect])

	return b.copy(ctx, source, to, placement, c)
}

var _ objectstore.PropertyCopier = (*bucket)(nil)

func (b *bucket) CopyAs(
	ctx context.Context, source objectstore.Object, to string, p dfs.Properties, c ufs.Condition,
) (string, error) {
	o, err := b.putOptions(p)
	if err != nil {
		return "", err
	}

	header := o.Header()
	header.Set("X-Amz-Metadata-Directive", "REPLACE")
	if source.TagCount > 0 || len(o.UserTags) > 0 { // A server without tags may refuse the header.
		header.Set("X-Amz-Tagging-Directive", "REPLACE")
	}
	return b.copy(ctx, source, to, header, c)
}

// copy sends the request for a copy, with those of the given headers that have a value.
func (b *bucket) copy(
	ctx context.Context, source objectstore.Object, to string, given http.Header, c ufs.Condition,
) (string, error) {
	headers := map[string]string{sourceCondition: `"` + source.Version + `"`}
	for name := range given {
		if value := given.Get(name); value != "" {
			headers[name] = value
		}
	}

	return b.conditionally(ctx, to, c, func(ctx context.Context) (string, error) {
		made, err := b.once.CopyObject(ctx, b.name, source.Key, b.name, to, headers, minio.CopySrcOptions{},
			minio.PutObjectOptions{})
		if err == nil && made.ETag == "" {
			return "", errCopyUnconfirmed
		}
		return made.ETag, err
	})
}

// storageOfCopy returns how source is stored, but with the encryption of the mount or of the object
// that the copy replaces, if that restricts access further.
func (b *bucket) storageOfCopy(source objectstore.Object) dfs.Storage {
	return objectstore.KeepEncryption(objectstore.KeepEncryption(source.Properties.Storage, source.Replaces), b.storage)
}

var _ objectstore.Rewriter = (*bucket)(nil)

func (b *bucket) Read(ctx context.Context, key string) (objectstore.Object, io.ReadCloser, error) {
	body, info, _, err := b.core.GetObject(ctx, b.name, key, minio.GetObjectOptions{})
	return b.describe(key, info), body, err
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
	p := *source.Properties
	p.Storage = b.storageOfCopy(source)

	if source.TagCount > 0 {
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
