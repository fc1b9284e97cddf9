package s3

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

// contextTransport attaches a context to requests, for minio-go calls that take none
// (Core.ListObjectsV2).
type contextTransport struct {
	ctx  context.Context
	base http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t contextTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	return t.base.RoundTrip(r.WithContext(t.ctx))
}

// List sends one ListObjectsV2 request. It creates a client for the request, which is cheap because
// the connections are shared.
func (b *bucket) List(ctx context.Context, q objectstore.Query) (page objectstore.Page, err error) {
	options, delimiter := b.options, ""
	options.Transport = contextTransport{ctx, options.Transport}
	core, err := minio.NewCore(b.endpoint, &options)
	if err != nil {
		return page, err
	}

	if q.Delimited {
		delimiter = "/"
	}
	if q.Token != "" {
		q.StartAfter = ""
	}

	result, err := core.ListObjectsV2(b.name, q.Prefix, q.StartAfter, q.Token, delimiter, q.Limit)
	if minio.ToErrorResponse(err).Code == "NoSuchBucket" {
		return page, dfs.Errorf(dfs.NotFound, "", "", "%v", err)
	} else if err != nil {
		return page, cmp.Or(ctx.Err(), err)
	}

	if result.IsTruncated {
		page.Next = result.NextContinuationToken
	}

	for _, o := range result.Contents {
		page.Objects = append(page.Objects, objectOf(o.Key, o))
	}

	for _, p := range result.CommonPrefixes {
		page.Prefixes = append(page.Prefixes, p.Prefix)
	}

	page.Prefixes, err = b.livePrefixes(ctx, page.Prefixes)
	return page, err
}

// prefixParallelism is the number of prefixes that livePrefixes checks at a time.
const prefixParallelism = 16

// livePrefixes filters out the common prefixes that hold only delete markers. MinIO and some other
// servers keep listing such prefixes in a versioned bucket, so a removed directory would otherwise
// reappear at every metadata sync.
func (b *bucket) livePrefixes(ctx context.Context, prefixes []string) ([]string, error) {
	if len(prefixes) == 0 || !b.isVersioned(ctx) {
		return prefixes, nil
	}

	group := host.NewGroup(b.h, prefixParallelism)
	var err error
	for i := 0; i < len(prefixes) && err == nil; i++ {
		err = group.Go(ctx, "s3-check-prefix", func() error {
			for q := (objectstore.Query{Prefix: prefixes[i], Limit: 1}); ; q.Limit = 1000 {
				page, err := b.List(ctx, q)
				if err != nil || len(page.Objects) > 0 {
					return err
				}
				q.Token = page.Next
				if q.Token == "" {
					prefixes[i] = ""
					return nil
				}
			}
		})
	}

	if err := cmp.Or(group.Wait(context.WithoutCancel(ctx)), err); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(prefixes, func(p string) bool { return p == "" }), nil
}

// isVersioned reports whether the bucket has, or once had, versioning enabled. It caches the
// result, and returns false if the request fails.
func (b *bucket) isVersioned(ctx context.Context) bool {
	if known := b.versioned.Load(); known != nil {
		return *known
	}
	config, err := b.core.GetBucketVersioning(ctx, b.name)
	versioned := err == nil && config.Status != ""
	if !objectstore.IsTransient(b, err) {
		b.versioned.Store(&versioned)
	}
	return versioned
}
