package s3api

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"

	"github.com/valyala/fasthttp"
	vauth "github.com/versity/versitygw/auth"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3api/utils"
	"github.com/versity/versitygw/s3err"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/gateway/internal/connlimit"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

// store implements backend.Backend. The embedded BackendUnsupported answers NotImplemented to the
// rest.
//
// The context that versitygw passes to each method is used only to read the request. It is reused
// for later requests, as are the strings in the inputs, so neither may be retained.
type store struct {
	backend.BackendUnsupported
	Config
	ctx     context.Context // ends when the server stops
	uploads admin.Records
	// passedParts has the records of the parts that under stores have, and passed sends those.
	passedParts admin.Records
	passed      admin.Uploads
	// statTopLevel looks up a name in the root directory. versitygw needs that before it has
	// authenticated a request.
	statTopLevel func(name string) (*dfs.FileStatus, error)
	// inSnapshot reports whether a path is in a dataset snapshot. That proves, usually without a
	// master, that its bucket exists.
	inSnapshot func(dfs.Path) bool
}

// request is one S3 request, with its caller and its bucket.
type request struct {
	*store
	ctx    context.Context // the store's context, with the span of the request
	c      auth.Caller
	bucket dfs.Path
	// private is set if what the request creates must be accessible to the caller alone.
	private bool
}

// serve calls handle for a request on the named bucket, and converts its error.
func serve[T any](
	ctx context.Context, b *store, bucket *string, handle func(*request) (T, error),
) (result T, err error) {
	r := &request{store: b, ctx: b.requestContext(ctx)}
	if account, signed := ctx.Value(string(utils.ContextKeyAccount)).(vauth.Account); signed && account.Access != "" &&
		ctx.Value(string(utils.ContextKeyPublicBucket)) == nil {
		_, r.c, err = b.Auth.Lookup(b.ctx, auth.Key, account.Access)
	} else {
		r.c, err = b.Auth.AsAnonymous(b.ctx)
	}

	if err == nil && bucket != nil {
		r.bucket, err = bucketPath(*bucket)
	}
	if err != nil {
		return result, b.convert(err)
	}

	if request, ok := ctx.(*fasthttp.RequestCtx); ok {
		r.private = wantsPrivate(&request.Request)
	}

	admission := b.ctx
	if request, ok := ctx.(interface{ Conn() net.Conn }); ok {
		admission = connlimit.WithConn(admission, request.Conn())
	}

	done, err := b.Auth.Admit(admission, r.c, string(r.bucket))
	if err == nil {
		defer done()
		result, err = handle(r)
	}
	return result, b.convert(err)
}

// serveVoid is serve for a request without a result.
func serveVoid(ctx context.Context, b *store, bucket string, handle func(*request) error) error {
	_, err := serve(ctx, b, &bucket, func(r *request) (any, error) { return nil, handle(r) })
	return err
}

// header returns a header of the request that versitygw does not pass on, or nil.
func header(ctx context.Context, name string) *string {
	if request, ok := ctx.(*fasthttp.RequestCtx); ok {
		return optional(strings.Trim(string(request.Request.Header.Peek(name)), `"`))
	}
	return nil
}

// parameter returns a query parameter of the request, which may be empty, or nil if it is absent.
func parameter(ctx context.Context, name string) *string {
	if request, ok := ctx.(*fasthttp.RequestCtx); ok && request.QueryArgs().Has(name) {
		return new(string(request.QueryArgs().Peek(name)))
	}
	return nil
}

// text returns *s, or "" if s is nil.
func text(s *string) string { return backend.GetStringFromPtr(s) }

// optional returns &s, or nil if s is empty.
func optional(s string) *string { return backend.GetPtrFromString(s) }

func bucketPath(name string) (dfs.Path, error) {
	if dfs.CheckName(name) != nil {
		return "", s3err.GetBucketErr(s3err.ErrInvalidBucketName, name)
	}
	return dfs.Root.Join(name), nil
}

// maxKeyBytes is the limit of S3 on the length of a key.
const maxKeyBytes = 1024

// pathOf returns the path of a key. A key that ends with a slash stands for a directory.
func pathOf(bucket dfs.Path, key string) (p dfs.Path, isDir bool, err error) {
	if len(key) > maxKeyBytes {
		return "", false, s3err.GetKeyTooLongErr(int64(len(key)), maxKeyBytes)
	}

	key, isDir = strings.CutSuffix(key, "/")
	for name := range strings.SplitSeq(key, "/") {
		if err := dfs.CheckName(name); err != nil {
			return "", false, dfs.Errorf(dfs.KindOf(err), "use the key", key, "it is not a valid path: %s",
				dfs.DetailOf(err))
		} else if isReserved(name) {
			return "", false, dfs.Errorf(dfs.InvalidArgument, "use the key", key, "the name %q is reserved", name)
		}
	}
	return bucket + "/" + dfs.Path(key), isDir, nil
}

// missing returns the error for a key that does not exist, which depends on whether its bucket
// does.
func (r *request) missing(bucket dfs.Path) error {
	if _, err := r.statBucket(bucket); err != nil {
		return err
	}
	return s3err.GetAPIError(s3err.ErrNoSuchKey)
}

// statBucket returns the directory of a bucket.
func (b *store) statBucket(bucket dfs.Path) (*dfs.FileStatus, error) {
	s, err := b.statTopLevel(bucket.Name())
	if object.IsAbsent(err) || (err == nil && !s.IsDir()) {
		return nil, s3err.GetBucketErr(s3err.ErrNoSuchBucket, bucket.Name())
	}
	return s, err
}

// prune removes dir and its ancestors below the bucket as long as they are empty, because an S3
// prefix exists only while it has keys. The master refuses that for a directory that anyone has
// created or changed on purpose. prune stops at the first error and does not report it.
func (r *request) prune(dir dfs.Path) {
	for ; dir.Depth() > 1; dir = dir.Parent() {
		// A removal would wait for all other requests in the directory, so look first.
		u, err := admin.For(r.c.Client).ShallowUsage(r.ctx, dir)
		if object.IsAbsent(err) {
			continue
		} else if err != nil || u.Files+u.Directories > 0 {
			return
		}

		if r.c.Remove(r.ctx, string(dir), client.RemoveOptions{Prune: true}) != nil {
			return
		}
	}
}

func apiError(status int, code, description string) s3err.APIError {
	return s3err.APIError{Code: code, Description: description, HTTPStatusCode: status}
}

func invalidArgument(description string) s3err.APIError {
	return apiError(http.StatusBadRequest, "InvalidArgument", description)
}

func notImplemented(what string) s3err.APIError {
	return apiError(http.StatusNotImplemented, "NotImplemented", "Forebay does not support "+what+".")
}

// errorCodes maps the kinds of errors to S3's. Clients retry SlowDown and ServiceUnavailable.
var errorCodes = map[dfs.Kind]s3err.APIError{
	dfs.NotFound:           apiError(http.StatusNotFound, "NoSuchKey", ""),
	dfs.NotDirectory:       s3err.GetAPIError(s3err.ErrObjectParentIsFile),
	dfs.IsDirectory:        s3err.GetAPIError(s3err.ErrExistingObjectIsDirectory),
	dfs.NameTooLong:        s3err.GetAPIError(s3err.ErrKeyTooLong),
	dfs.PermissionDenied:   apiError(http.StatusForbidden, "AccessDenied", ""),
	dfs.ReadOnly:           apiError(http.StatusForbidden, "AccessDenied", ""),
	dfs.QuotaExceeded:      apiError(http.StatusForbidden, "QuotaExceeded", ""),
	dfs.InvalidArgument:    apiError(http.StatusBadRequest, "InvalidArgument", ""),
	dfs.UnsupportedFeature: apiError(http.StatusNotImplemented, "NotImplemented", ""),
	dfs.NoSpace:            apiError(http.StatusInsufficientStorage, "InsufficientStorage", ""),
	dfs.AlreadyExists:      apiError(http.StatusConflict, "OperationAborted", ""),
	dfs.NotEmpty:           apiError(http.StatusConflict, "OperationAborted", ""),
	dfs.Incomplete:         apiError(http.StatusConflict, "ConditionalRequestConflict", ""),
	dfs.Stale:              apiError(http.StatusServiceUnavailable, "SlowDown", ""),
	dfs.Conflict:           apiError(http.StatusServiceUnavailable, "SlowDown", ""),
	dfs.ResourceExhausted:  apiError(http.StatusServiceUnavailable, "SlowDown", ""),
	dfs.Unavailable:        apiError(http.StatusServiceUnavailable, "ServiceUnavailable", ""),
	dfs.NotLeader:          apiError(http.StatusServiceUnavailable, "ServiceUnavailable", ""),
	dfs.DeadlineExceeded:   apiError(http.StatusServiceUnavailable, "ServiceUnavailable", ""),
	dfs.SessionExpired:     apiError(http.StatusServiceUnavailable, "ServiceUnavailable", ""),
	dfs.Canceled:           apiError(http.StatusServiceUnavailable, "ServiceUnavailable", ""),
}

// convert returns the S3 error for err, or nil.
func (b *store) convert(err error) error {
	var known s3err.S3Error
	switch {
	case err == nil:
		return nil
	case errors.As(err, &known):
		return known
	case errors.Is(err, auth.ErrUnauthenticated):
		return s3err.GetAPIError(s3err.ErrAccessDenied)
	case errors.Is(err, object.ErrContentLost):
		return apiError(http.StatusGone, "SnapshotContentLost", err.Error())
	case errors.Is(err, object.ErrBodyLength):
		return s3err.GetAPIError(s3err.ErrContentLengthMismatch)
	case errors.Is(err, object.ErrBody):
		return s3err.GetAPIError(s3err.ErrIncompleteBody)
	}

	converted, ok := errorCodes[dfs.KindOf(err)]
	if !ok {
		converted = s3err.GetAPIError(s3err.ErrInternalError)
	}
	if converted.HTTPStatusCode >= http.StatusInternalServerError {
		b.Log.Warn("an S3 request failed", "error", err)
	}
	if converted.Description == "" || !ok {
		converted.Description = err.Error()
	}
	return converted
}
