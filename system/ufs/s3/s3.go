// Package s3 implements an under store on Amazon S3 or a compatible server, using minio-go. It
// provides the protocol for package objectstore. An object's ETag is its version.
package s3

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

const (
	maxParts     = 10_000  // S3's limit for an upload
	maxCopyBytes = 5 << 30 // S3's limit for a single copy request

	// attempts is the maximum number of times that minio-go sends a request. The second attempt
	// covers an idle connection that the server has closed; ufs.Retry handles everything else.
	attempts = 2
)

// bucket implements objectstore.Bucket.
type bucket struct {
	objectstore.Succession
	h         host.Host
	name      string
	endpoint  string
	options   minio.Options
	transport *http.Transport
	core      *minio.Core
	once      *minio.Core // sends each request only once
	storage   dfs.Storage // the defaults for new objects
	// copyLimitBytes is the size above which an object is copied in parts. Tests lower it.
	copyLimitBytes int64
	versioned      atomic.Pointer[bool] // caches the result of isVersioned
	sawVersionID   atomic.Bool          // a response has shown that the bucket keeps versions
	needsMD5       atomic.Bool          // the server has rejected a part with a CRC, and accepted it with Content-MD5
}

// Open opens the store at s3://name/prefix, with the options that docs/guide/stores/s3.md lists.
func Open(ctx context.Context, h host.Host, name, prefix string, mountOptions map[string]string) (ufs.Store, error) {
	o, err := parseOptions(mountOptions)
	if err != nil {
		return nil, err
	}

	b := &bucket{h: h, name: name, copyLimitBytes: maxCopyBytes}
	if err := b.connect(ctx, o); err != nil {
		return nil, err
	}

	return objectstore.Open(ctx, h, b, objectstore.Config{
		URI: "s3://" + name, Prefix: prefix, PartBytes: o.PartBytes, MaxParts: maxParts, CopiesParts: true,
		ReplacesParts: true,
		Storage:       b.storage, FlatListing: true, MD5Versions: o.encryption != "aws:kms" && o.kmsKey == "",
	})
}

// connect creates the client and determines the bucket's region, so that later requests need not
// look it up.
func (b *bucket) connect(ctx context.Context, o options) (err error) {
	const op = "open under store"
	b.transport, err = o.Transport()
	if err != nil {
		return err
	}

	b.storage, err = o.storage()
	if err != nil {
		return err
	}

	b.options = minio.Options{Region: o.region, Transport: b.transport, MaxRetries: attempts}
	b.endpoint, b.options.Secure, err = o.parseEndpoint()
	if err != nil {
		return err
	}

	b.storage.Service = objectstore.ServiceName(objectstore.ServiceS3, b.endpoint)
	b.storage.Bucket = b.name

	b.options.Creds, err = o.credentials(ctx, objectstore.SameOrigin{Transport: b.transport})
	if err != nil {
		return err
	}

	if o.requesterPays {
		b.options.Transport = requesterPays{b.transport, b.options.Creds}
	}
	b.options.Transport = conditionTransport{b.options.Transport, b}
	if o.pathStyle {
		b.options.BucketLookup = minio.BucketLookupPath
	}
	if o.region == "" && o.endpoint != "" {
		b.options.Region = defaultRegion
	}

	for {
		b.core, err = minio.NewCore(b.endpoint, &b.options)
		if err != nil {
			return dfs.Errorf(dfs.InvalidArgument, op, b.endpoint, "%v: correct the endpoint", err)
		} else if b.options.Region != "" {
			once := b.options
			once.MaxRetries = 1
			b.once, err = minio.NewCore(b.endpoint, &once)
			return err
		}

		b.options.Region, err = b.core.GetBucketLocation(ctx, b.name)
		if err != nil {
			kind, detail := objectstore.Classify(b, err)
			return dfs.Errorf(kind, op, "s3://"+b.name, "%s", detail)
		}
	}
}

func (b *bucket) Close() { b.transport.CloseIdleConnections() }

func objectOf(key string, info minio.ObjectInfo) objectstore.Object {
	return objectstore.Object{
		Key: key, Size: info.Size, ModTime: info.LastModified, Version: objectstore.Unquote(info.ETag),
		StorageClass: classOf(info),
		Backdated:    strings.Contains(info.ETag, "-"), // A multipart object has the time at which its upload began.
	}
}

func (b *bucket) Head(ctx context.Context, key string) (objectstore.Object, error) {
	info, err := b.core.StatObject(ctx, b.name, key, minio.StatObjectOptions{})
	o := objectOf(key, info)
	o.DriverMetadata = info
	o.Properties = b.propertiesOf(info)
	o.TagCount = info.UserTagCount
	return o, err
}

func (b *bucket) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, string, error) {
	return b.get(ctx, key, "", offset, length)
}

// get reads the version with the given ID, or the current version if id is empty.
func (b *bucket) get(ctx context.Context, key, id string, offset, length int64) (io.ReadCloser, string, error) {
	o := minio.GetObjectOptions{VersionID: id}
	o.Set("Range", objectstore.RangeHeader(offset, length)) // SetRange treats the range 0-0 as the whole object.

	body, info, header, err := b.core.GetObject(ctx, b.name, key, o)
	if minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable {
		return nil, "", objectstore.ErrRange
	} else if err != nil {
		return nil, "", err
	}

	if id != "" && cmp.Or(info.VersionID, nullVersion) != id { // The server has ignored the ID.
		return nil, "", errors.Join(ufs.ErrVersionGone(key, id), body.Close())
	}
	if err := objectstore.CheckRange(header.Get("Content-Range"), info.Size, offset); err != nil {
		return nil, "", errors.Join(err, body.Close())
	}
	return body, objectstore.Unquote(info.ETag), nil
}
