package s3

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/dfs"
)

// codes maps S3 error codes to error kinds and remedies. Other codes are classified by their HTTP
// status.
var codes = map[string]struct {
	kind   dfs.Kind
	remedy string
}{

	"NoSuchKey": {dfs.NotFound, ""},
	// An outage, not an empty store.
	"NoSuchBucket": {dfs.UnderStore, "create the bucket, or correct the mount's URI"},
	"NoSuchUpload": {
		dfs.UnderStore, "the upload was aborted, possibly by a lifecycle rule: write the file again",
	},
	"AccessDenied": {
		dfs.PermissionDenied, "allow these credentials to list, read and write the bucket",
	},
	"AllAccessDisabled": {dfs.PermissionDenied, "access to the bucket is disabled"},
	"InvalidAccessKeyId": {
		dfs.PermissionDenied, "the server does not know access_key: correct the mount's option",
	},
	"XAdminUserNotFound": {
		dfs.PermissionDenied, "the server does not know access_key: correct the mount's option",
	},
	"SignatureDoesNotMatch":      {dfs.PermissionDenied, "correct the mount's option secret_key"},
	"ExpiredToken":               {dfs.PermissionDenied, "renew session_token"},
	"InvalidToken":               {dfs.PermissionDenied, "correct session_token"},
	"RequestTimeTooSkewed":       {dfs.PermissionDenied, "correct this machine's clock"},
	"InvalidObjectState":         {dfs.UnsupportedFeature, "the object is archived: restore it first"},
	"NotImplemented":             {dfs.UnsupportedFeature, "the server does not implement this request"},
	"KeyTooLongError":            {dfs.NameTooLong, "shorten the path"},
	"EntityTooLarge":             {dfs.InvalidArgument, "the object exceeds the server's size limit"},
	"ObjectParentIsFile":         {dfs.NotDirectory, "a parent path is an object"},
	"ExistingObjectIsDirectory":  {dfs.IsDirectory, "a directory has that name"},
	"DirectoryNotEmpty":          {dfs.NotEmpty, "remove its entries first"},
	"QuotaExceeded":              {dfs.NoSpace, "raise the bucket's quota or free space"},
	"XMinioStorageFull":          {dfs.NoSpace, "the server's disks are full"},
	"InsufficientStorage":        {dfs.NoSpace, "the server's disks are full"},
	"PreconditionFailed":         {dfs.Conflict, "the object was changed concurrently"},
	"ConditionalRequestConflict": {dfs.Unavailable, ""},
	"OperationAborted":           {dfs.Unavailable, ""},
	"SlowDown": {
		dfs.Unavailable, "the server is throttling requests: lower the mount's rate limit",
	},
	"ServiceUnavailable": {dfs.Unavailable, ""},
	"InternalError":      {dfs.Unavailable, ""},
	"RequestTimeout":     {dfs.Unavailable, ""},
	"TooManyRequests": {
		dfs.Unavailable, "the server is throttling requests: lower the mount's rate limit",
	},
	"AuthorizationHeaderMalformed": {dfs.PermissionDenied, "correct the mount's option region"},
	"PermanentRedirect":            {dfs.InvalidArgument, "correct the mount's options endpoint and region"},
}

// convert converts an error from minio-go to a dfs.Error whose path is the object's URI. It returns
// nil and dfs.Errors unchanged.
func (s *Store) convert(err error, op, path string) error {
	if err == nil {
		return nil
	}
	var already *dfs.Error
	if errors.As(err, &already) {
		return err
	}
	kind, detail := classify(err)
	return &dfs.Error{Kind: kind, Op: op, Path: "s3://" + s.bucket + "/" + s.key(path), Detail: detail, Err: err}
}

// classify returns the kind and message for an error from minio-go. Network errors are Unavailable.
func classify(err error) (dfs.Kind, string) {
	switch {
	case errors.Is(err, context.Canceled):
		return dfs.Canceled, "the request was canceled"
	case errors.Is(err, context.DeadlineExceeded):
		return dfs.DeadlineExceeded, "the server did not answer in time"
	}
	var response minio.ErrorResponse
	if errors.As(err, &response) {
		return classifyResponse(response)
	}
	var network net.Error
	var address *url.Error
	switch {
	case errors.As(err, &network), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF):
		return dfs.Unavailable, "no connection to the server: " + err.Error() +
			": is it running, and is the endpoint right?"
	case errors.As(err, &address):
		return dfs.UnderStore, err.Error() + ": check the endpoint and its certificate"
	}
	return dfs.UnderStore, err.Error()
}

// classifyResponse classifies an S3 error by its code, or else by its HTTP status, which is all
// that a HEAD response has. Unknown client errors are UnderStore, so that they are not retried.
func classifyResponse(r minio.ErrorResponse) (dfs.Kind, string) {
	detail := strings.TrimSuffix(r.Message, ".")
	if detail == "" {
		detail = http.StatusText(r.StatusCode)
	}
	if known, ok := codes[r.Code]; ok {
		if known.remedy != "" {
			detail += ": " + known.remedy
		}
		return known.kind, detail
	}
	detail = r.Code + ": " + detail
	switch {
	case r.StatusCode == http.StatusNotFound:
		return dfs.NotFound, detail
	case r.StatusCode == http.StatusForbidden || r.StatusCode == http.StatusUnauthorized:
		return dfs.PermissionDenied, detail + ": check the mount's credentials and their permissions"
	case r.StatusCode == http.StatusInsufficientStorage:
		return dfs.NoSpace, detail
	case r.StatusCode == http.StatusTooManyRequests || r.StatusCode >= 500:
		return dfs.Unavailable, detail
	}
	return dfs.UnderStore, detail
}
