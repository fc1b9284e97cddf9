package s3api

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

// headerFields maps the fields of inputs and outputs to the content headers.
var headerFields = map[string]string{
	"ContentType": dfs.HeaderContentType, "ContentEncoding": dfs.HeaderContentEncoding,
	"ContentDisposition": dfs.HeaderContentDisposition, "ContentLanguage": dfs.HeaderContentLanguage,
	"CacheControl": dfs.HeaderCacheControl, "Expires": dfs.HeaderExpires,
	"WebsiteRedirectLocation": dfs.HeaderWebsiteRedirect,
}

// The headers that say how an object is stored. versitygw does not pass them on.
const (
	classHeader      = "x-amz-storage-class"
	encryptionHeader = "x-amz-server-side-encryption"
	keyHeader        = "x-amz-server-side-encryption-aws-kms-key-id"
	bucketKeyHeader  = "x-amz-server-side-encryption-bucket-key-enabled"
)

var storageHeaders = []string{classHeader, encryptionHeader, keyHeader, bucketKeyHeader}

const standardClass = string(types.StorageClassStandard)

// takeEncryptionHeader hides the header from versitygw, which would refuse every method. The header
// is signed, so this must follow the check of the signature, as GetBucketAcl does.
func takeEncryptionHeader(ctx context.Context) {
	request, ok := ctx.(*fasthttp.RequestCtx)
	if method := header(ctx, encryptionHeader); ok && method != nil && !request.IsGet() && !request.IsHead() {
		request.SetUserValue(encryptionHeader, *method)
		request.Request.Header.Del(encryptionHeader)
	}
}

// requestedEncryption returns the value that takeEncryptionHeader has saved, or "".
func requestedEncryption(ctx context.Context) string {
	method, _ := ctx.Value(encryptionHeader).(string)
	return method
}

// newProperties returns the properties that a request gives to a new object at p.
func (r *request) newProperties(
	ctx context.Context, p dfs.Path, input any, user map[string]string,
) (properties dfs.Properties, err error) {
	properties = dfs.Properties{Headers: map[string]string{}, Metadata: user}
	for field, name := range headerFields {
		if value := getField(input, field); value != "" {
			properties.Headers[name] = value
		}
	}

	properties.Tags, err = backend.ParseObjectTags(getField(input, "Tagging"))
	if err != nil {
		return properties, err
	}

	properties.Storage, err = r.requestedStorage(ctx, p)
	return properties, err
}

// requestedStorage returns the storage class and the encryption that a request asks for. It refuses
// them unless p is in an S3 under store, which can provide them.
func (r *request) requestedStorage(ctx context.Context, p dfs.Path) (dfs.Storage, error) {
	s := dfs.Storage{
		Class: text(header(ctx, classHeader)), Encryption: requestedEncryption(ctx),
		Key: text(header(ctx, keyHeader)), BucketKey: text(header(ctx, bucketKeyHeader)) == "true",
	}
	if s.Class == standardClass {
		s.Class = ""
	}

	// An asynchronous write would otherwise be acknowledged, and then never be persisted.
	knownClass := s.Class == "" || slices.Contains(types.StorageClassStandard.Values(), types.StorageClass(s.Class))
	usesKMS := s.Encryption == "aws:kms" || s.Encryption == "aws:kms:dsse"
	switch {
	case s == dfs.Storage{}:
		return s, nil
	case !knownClass:
		return s, apiError(http.StatusBadRequest, "InvalidStorageClass", "The storage class is not valid.")
	case !usesKMS && (s.Key != "" || s.BucketKey || (s.Encryption != "" && s.Encryption != "AES256")):
		return s, invalidArgument("The encryption must be AES256, or aws:kms or aws:kms:dsse with an optional key.")
	}

	for dir := p.Parent(); ; dir = dir.Parent() {
		found, err := r.c.Stat(r.ctx, string(dir), client.AsBulkWork())
		switch {
		case object.IsAbsent(err) && !dir.IsRoot():
		case err != nil:
			return s, err
		case found.ObjectStore != "s3":
			return s, notImplemented("storage classes or encryption outside an S3 under store")
		default:
			return s, nil
		}
	}
}

// propertiesOfCopy returns the properties that a CopyObject request gives to the copy of source at
// target. As in S3, the copy does not get the source's storage class. Unlike there, it gets the
// source's encryption if the request names none.
func (r *request) propertiesOfCopy(
	ctx context.Context, source *dfs.FileStatus, target dfs.Path, in s3response.CopyObjectInput,
) (dfs.Properties, error) {
	given, err := r.newProperties(ctx, target, in, in.Metadata)
	if err != nil {
		return given, err
	}

	replaces := in.MetadataDirective == types.MetadataDirectiveReplace
	changesStorage := header(ctx, classHeader) != nil || given.Storage != dfs.Storage{}
	if source.Path == target && !replaces && !changesStorage {
		return given, s3err.GetAPIError(s3err.ErrInvalidCopyDest)
	}

	p, err := r.properties(source, client.WithSyncInterval(0))
	if err != nil {
		return p, err
	}

	if replaces {
		p.Headers = given.Headers
		p.Metadata = given.Metadata
	} else {
		headers := map[string]string{}
		maps.Copy(headers, p.Headers)
		delete(headers, dfs.HeaderWebsiteRedirect) // S3 never copies this one.
		if location := given.Headers[dfs.HeaderWebsiteRedirect]; location != "" {
			headers[dfs.HeaderWebsiteRedirect] = location
		}
		p.Headers = headers
	}

	if in.TaggingDirective == types.TaggingDirectiveReplace {
		p.Tags = given.Tags
	}

	p.Storage.Class = given.Storage.Class
	if given.Storage.Encryption != "" || (given.Storage.Class != "" && p.Storage.Encryption == "") {
		p.Storage = given.Storage
	}
	return p, nil
}

// properties calls client.Client.Properties. If the under store has another version, it syncs the
// path, so that the next lookup finds that version.
func (r *request) properties(s *dfs.FileStatus, opts ...client.SyncOption) (dfs.Properties, error) {
	p, err := r.c.Properties(r.ctx, s, opts...)
	if dfs.IsKind(err, dfs.Stale) {
		_, _ = r.c.Stat(r.ctx, string(s.Path), client.WithSyncInterval(0)) // The caller reports the first error.
	}
	return p, err
}

// setProperties sets the content headers of the file s in the output of a GET or HEAD.
func setProperties(output any, s *dfs.FileStatus, p dfs.Properties) {
	for field, name := range headerFields {
		setField(output, field, p.Headers[name])
	}
	setField(output, "ExpiresString", p.Headers[dfs.HeaderExpires])

	setField(output, "ContentType", cmp.Or(p.Headers[dfs.HeaderContentType], dfs.GuessContentType(s.Name)))
	if s.IsDir() {
		setField(output, "ContentType", backend.DirContentType)
	}
}

// classOf returns the storage class of the file s. The classes of other stores are not S3's.
func classOf(s *dfs.FileStatus, p dfs.Properties) types.StorageClass {
	if s.ObjectStore != "s3" {
		return types.StorageClassStandard
	}
	return types.StorageClass(cmp.Or(s.StorageClass, p.Storage.Class, standardClass))
}

// reportEncryption adds the encryption of an object in an S3 under store to the response.
func reportEncryption(ctx context.Context, s dfs.Storage) {
	if s.Encryption == "" {
		return
	}

	setHeader(ctx, encryptionHeader, s.Encryption)
	setHeader(ctx, keyHeader, s.Key)
	if s.BucketKey {
		setHeader(ctx, bucketKeyHeader, "true")
	}
}

// removeXattr removes an extended attribute, if p has it.
func (r *request) removeXattr(p dfs.Path, name string) error {
	if err := r.c.RemoveXattr(r.ctx, string(p), name); !dfs.IsKind(err, dfs.NotFound) {
		return err
	}
	return nil
}

// GetObjectTagging returns the tags of an object. It always asks the under store, because nothing
// else shows that they have changed there.
func (b *store) GetObjectTagging(ctx context.Context, bucket, key, version string) (map[string]string, error) {
	return serve(ctx, b, &bucket, func(r *request) (map[string]string, error) {
		return untilCurrent(func() (map[string]string, error) {
			s, err := r.find(r.bucket, key, version)
			if err != nil {
				return nil, err
			}

			p := s.KnownProperties()
			if s.Snapshot == nil || s.Unreadable { // The tags in a dataset snapshot need no object.
				p, err = r.properties(s, client.WithSyncInterval(0))
			}
			setDocument(ctx, tagging(p.Tags))
			return p.Tags, err
		})
	})
}

// PutObjectTagging replaces the tags of an object.
func (b *store) PutObjectTagging(ctx context.Context, bucket, key, version string, tags map[string]string) error {
	return serveVoid(ctx, b, bucket, func(r *request) error {
		s, err := r.find(r.bucket, key, version)
		if err != nil {
			return err
		}
		return admin.For(r.c.Client).SetTags(r.ctx, s.Path, tags)
	})
}

// DeleteObjectTagging removes the tags of an object.
func (b *store) DeleteObjectTagging(ctx context.Context, bucket, key, version string) error {
	return b.PutObjectTagging(ctx, bucket, key, version, nil)
}
