package target

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go"

	"github.com/forebay/forebay/system/dfs"
)

// Bucket is a prefix of an S3 bucket, on any server or on a Forebay gateway.
type Bucket struct {
	client *s3.Client
	cfg    BucketConfig
}

// BucketConfig configures a Bucket.
type BucketConfig struct {
	AWS          aws.Config // the endpoint, region and credentials
	Name, Prefix string
	Multipart    bool // write each object as a multipart upload
}

// NewBucket returns a Bucket without contacting the server.
func NewBucket(cfg BucketConfig) *Bucket {
	cfg.AWS.Region = cmp.Or(cfg.AWS.Region, "us-east-1")
	return &Bucket{cfg: cfg, client: s3.NewFromConfig(cfg.AWS, func(o *s3.Options) {
		o.UsePathStyle = o.BaseEndpoint != nil
		o.Retryer = aws.NopRetryer{}
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
		o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
	})}
}

// openBucket finds the credentials, the region and the default endpoint as the AWS CLI does.
func openBucket(ctx context.Context, name, prefix string, o *options) (Files, error) {
	loaded, err := config.LoadDefaultConfig(ctx, config.WithSharedConfigProfile(o.text("profile")))
	if err != nil {
		return nil, err
	}
	if endpoint := o.text("endpoint"); endpoint != "" {
		loaded.BaseEndpoint = &endpoint
	}
	return NewBucket(BucketConfig{AWS: loaded, Name: name, Prefix: prefix, Multipart: o.flag("multipart")}), nil
}

// Endpoint returns the URL of the server, or "" for AWS.
func (b *Bucket) Endpoint() string { return aws.ToString(b.client.Options().BaseEndpoint) }

// Mount returns the URI and the options with which a cluster mounts the same prefix.
func (b *Bucket) Mount(ctx context.Context) (uri string, options map[string]string, err error) {
	key, err := b.cfg.AWS.Credentials.Retrieve(ctx)
	if err != nil {
		return "", nil, fmt.Errorf("find the credentials for the bucket %s: %w", b.cfg.Name, err)
	}

	options = map[string]string{
		"region": b.cfg.AWS.Region, "access_key": key.AccessKeyID, "secret_key": key.SecretAccessKey,
	}
	if key.SessionToken != "" {
		options["session_token"] = key.SessionToken
	}
	if endpoint := b.Endpoint(); endpoint != "" {
		options["endpoint"] = endpoint
		options["path_style"] = "true"
	}
	return "s3://" + path.Join(b.cfg.Name, b.cfg.Prefix), options, nil
}

// FromMount returns the files that a cluster would mount. uri and options are the results of
// Bucket.Mount, or uri is a directory.
func FromMount(uri string, options map[string]string) Files {
	location, isBucket := strings.CutPrefix(uri, "s3://")
	if !isBucket {
		return &Path{Dir: uri}
	}

	cfg := BucketConfig{AWS: aws.Config{
		Region: options["region"],
		Credentials: credentials.NewStaticCredentialsProvider(
			options["access_key"], options["secret_key"], options["session_token"]),
	}}
	cfg.Name, cfg.Prefix, _ = strings.Cut(location, "/")
	if endpoint := options["endpoint"]; endpoint != "" {
		cfg.AWS.BaseEndpoint = &endpoint
	}
	return NewBucket(cfg)
}

func (b *Bucket) key(name string) *string { return new(path.Join(b.cfg.Prefix, name)) }

// Mkdir implements Files. A bucket needs no directories.
func (b *Bucket) Mkdir(context.Context, string) error { return nil }

// RemoveAll implements Files.
func (b *Bucket) RemoveAll(ctx context.Context, name string) error {
	pages := s3.NewListObjectsV2Paginator(b.client,
		&s3.ListObjectsV2Input{Bucket: &b.cfg.Name, Prefix: new(*b.key(name) + "/")})
	var keys []*string
	for pages.HasMorePages() {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return err
		}
		for _, object := range page.Contents {
			keys = append(keys, object.Key)
		}
	}

	// Some servers refuse to delete the marker of a directory that is not empty.
	for _, key := range slices.Backward(keys) {
		if _, err := b.client.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &b.cfg.Name, Key: key}); err != nil {
			return err
		}
	}
	return nil
}

// List returns the names of the files in a directory.
func (b *Bucket) List(ctx context.Context, dir string) (names []string, err error) {
	pages := s3.NewListObjectsV2Paginator(b.client,
		&s3.ListObjectsV2Input{Bucket: &b.cfg.Name, Prefix: new(*b.key(dir) + "/"), Delimiter: new("/")})
	for pages.HasMorePages() {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return nil, err
		}

		for _, object := range page.Contents {
			if _, name := path.Split(*object.Key); name != "" { // The directory's marker has none.
				names = append(names, name)
			}
		}
	}
	return names, nil
}

// Read implements Files. The version is the ETag.
func (b *Bucket) Read(ctx context.Context, name string) ([]byte, Version, error) {
	object, err := b.client.GetObject(ctx, &s3.GetObjectInput{Bucket: &b.cfg.Name, Key: b.key(name)})
	if err != nil {
		return nil, nil, classify(err, dfs.Stale)
	}
	defer object.Body.Close()

	data, err := io.ReadAll(object.Body)
	return data, aws.ToString(object.ETag), err
}

// Put implements Files.
func (b *Bucket) Put(ctx context.Context, name string, data []byte, exclusive bool) error {
	if exclusive {
		return classify(b.write(ctx, name, data, nil, new("*")), dfs.AlreadyExists)
	}
	return classify(b.write(ctx, name, data, nil, nil), dfs.Stale)
}

// Swap implements Swapper.
func (b *Bucket) Swap(ctx context.Context, name string, old Version, data []byte) error {
	return classify(b.write(ctx, name, data, new(old.(string)), nil), dfs.Stale)
}

// Append implements Files, as a read and a compare-and-swap.
func (b *Bucket) Append(ctx context.Context, name string, data []byte) error {
	old, version, err := b.Read(ctx, name)
	switch {
	case dfs.IsKind(err, dfs.NotFound):
		return err
	case err != nil:
		return dfs.Errorf(dfs.Stale, "append", name, "%v", err) // Nothing has been written.
	}
	return b.Swap(ctx, name, version, append(old, data...))
}

func (b *Bucket) write(ctx context.Context, name string, data []byte, ifMatch, ifNoneMatch *string) error {
	bucket, key := &b.cfg.Name, b.key(name)
	if !b.cfg.Multipart {
		_, err := b.client.PutObject(ctx, &s3.PutObjectInput{
			Bucket: bucket, Key: key, Body: bytes.NewReader(data), IfMatch: ifMatch, IfNoneMatch: ifNoneMatch,
		})
		return err
	}

	upload, err := b.client.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{Bucket: bucket, Key: key})
	if err != nil {
		return err
	}

	first := new(int32(1))
	part, err := b.client.UploadPart(ctx, &s3.UploadPartInput{
		Bucket: bucket, Key: key, UploadId: upload.UploadId, PartNumber: first, Body: bytes.NewReader(data),
	})
	if err == nil {
		parts := []types.CompletedPart{{PartNumber: first, ETag: part.ETag}}
		_, err = b.client.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{
			Bucket: bucket, Key: key, UploadId: upload.UploadId, IfMatch: ifMatch, IfNoneMatch: ifNoneMatch,
			MultipartUpload: &types.CompletedMultipartUpload{Parts: parts},
		})
	}

	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		// If this fails too, the upload is left to the bucket's lifecycle rules.
		_, _ = b.client.AbortMultipartUpload(ctx,
			&s3.AbortMultipartUploadInput{Bucket: bucket, Key: key, UploadId: upload.UploadId})
	}
	return err
}

const abortTimeout = 5 * time.Second

// Remove implements Files. It also succeeds if the object is absent.
func (b *Bucket) Remove(ctx context.Context, name string) error {
	_, err := b.client.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &b.cfg.Name, Key: b.key(name)})
	return classify(err, dfs.Stale)
}

// Close implements Files.
func (b *Bucket) Close() error { return nil }

// classify gives an error its kind, if it shows that a request had no effect. unmet is the kind for
// a failed precondition.
func classify(err error, unmet dfs.Kind) error {
	var response smithy.APIError
	if !errors.As(err, &response) {
		return err
	}

	kind := dfs.Unknown
	switch response.ErrorCode() {
	case "NoSuchKey":
		kind = dfs.NotFound
	case "PreconditionFailed":
		kind = unmet
	case "ConditionalRequestConflict", "OperationAborted":
		kind = dfs.Stale
	}
	return dfs.Errorf(kind, "", "", "%s: %s", response.ErrorCode(), response.ErrorMessage())
}
