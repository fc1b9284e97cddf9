package s3api

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/valyala/fasthttp"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"

	"github.com/forebay/forebay/system/dfs"
)

// conditions are the If-Match and If-None-Match headers of a request.
type conditions struct{ ifMatch, ifNoneMatch *string }

// takenConditions is the key of the conditions that takeCompletionConditions has saved.
const takenConditions = "forebay-conditions"

// takeCompletionConditions hides the conditions of a CompleteMultipartUpload from versitygw, which
// would refuse some that a PUT may have. Like takeEncryptionHeader, it must follow the check of the
// signature.
func takeCompletionConditions(ctx context.Context) {
	request, ok := ctx.(*fasthttp.RequestCtx)
	if !ok || !request.IsPost() || parameter(ctx, "uploadId") == nil || ctx.Value(takenConditions) != nil {
		return
	}

	request.SetUserValue(takenConditions, conditions{header(ctx, "If-Match"), header(ctx, "If-None-Match")})
	request.Request.Header.Del("If-Match")
	request.Request.Header.Del("If-None-Match")
}

// completionConditions returns the conditions of a CompleteMultipartUpload.
func completionConditions(ctx context.Context) conditions {
	takeCompletionConditions(ctx)
	c, _ := ctx.Value(takenConditions).(conditions)
	return c
}

// matches reports whether a list of ETags is "*" or has one of s. Quotes are optional.
func matches(s *dfs.FileStatus, list string) bool {
	for etag := range strings.SplitSeq(list, ",") {
		etag = strings.Trim(etag, "\" \t")
		if etag == "*" || etagFor(s, &etag) == `"`+etag+`"` {
			return true
		}
	}
	return false
}

// excludes reports whether If-None-Match names s. Unlike If-Match, it also accepts weak ETags.
func (c conditions) excludes(s *dfs.FileStatus) bool {
	return c.ifNoneMatch != nil && matches(s, strings.ReplaceAll(*c.ifNoneMatch, `W/"`, `"`))
}

// check evaluates the conditions of a write for the current object, which may be nil.
func (c conditions) check(current *dfs.FileStatus) error {
	switch {
	case c.ifMatch != nil && current == nil:
		return s3err.GetAPIError(s3err.ErrNoSuchKey)
	case c.ifMatch != nil && !matches(current, *c.ifMatch):
		return s3err.GetPreconditionFailedErr(s3err.ConditionIfMatch)
	case current != nil && c.excludes(current):
		return s3err.GetPreconditionFailedErr(s3err.ConditionIfNoneMatch)
	}
	return nil
}

var errNotModified = s3err.GetAPIError(s3err.ErrNotModified)

// evaluateRead evaluates the conditional headers whose names have the given prefix, in the order of
// RFC 9110, section 13.2.2. Like S3, it ignores dates that are invalid or in the future.
func evaluateRead(ctx context.Context, prefix string, s *dfs.FileStatus) error {
	c := conditions{header(ctx, prefix+"If-Match"), header(ctx, prefix+"If-None-Match")}
	ifModified := pastDate(text(header(ctx, prefix+"If-Modified-Since")))
	ifUnmodified := pastDate(text(header(ctx, prefix+"If-Unmodified-Since")))
	modified := s.ModTime.Truncate(time.Second) // HTTP dates have whole seconds.

	switch {
	case c.ifMatch != nil && !matches(s, *c.ifMatch):
		return s3err.GetPreconditionFailedErr(s3err.ConditionIfMatch)
	case c.ifMatch == nil && ifUnmodified != nil && modified.After(*ifUnmodified):
		return s3err.GetPreconditionFailedErr(s3err.ConditionIfUnmodifiedSince)
	case c.excludes(s), c.ifNoneMatch == nil && ifModified != nil && !modified.After(*ifModified):
		return errNotModified
	}
	return nil
}

// dateLayouts are the forms of a date that S3 accepts: those of HTTP, and others with a time zone.
var dateLayouts = []string{time.RFC1123, time.RFC1123Z, time.RFC850, time.ANSIC}

// pastDate parses a date. It returns nil unless that is valid, and between 1970 and now.
func pastDate(value string) *time.Time {
	for _, layout := range dateLayouts {
		if date, err := time.Parse(layout, value); err == nil && date.Unix() >= 0 && !date.After(time.Now()) {
			return &date
		}
	}
	return nil
}

// checkRead evaluates the conditions of a read. For 304 Not Modified, it sets the headers with
// which a cache renews its copy, as far as they are known without asking the under store.
func checkRead(ctx context.Context, s *dfs.FileStatus) error {
	err := evaluateRead(ctx, "", s)
	if errors.Is(err, errNotModified) {
		known := s.KnownProperties().Headers
		setHeader(ctx, "ETag", etagOf(s))
		setHeader(ctx, "Last-Modified", lastModified(s))
		setHeader(ctx, "Cache-Control", known[dfs.HeaderCacheControl])
		setHeader(ctx, "Expires", known[dfs.HeaderExpires])
	}
	return err
}

// checkCopySource evaluates the conditions on the source of a copy, which all fail with 412.
func checkCopySource(ctx context.Context, s *dfs.FileStatus) error {
	err := evaluateRead(ctx, "X-Amz-Copy-Source-", s)
	if errors.Is(err, errNotModified) {
		return s3err.GetAPIError(s3err.ErrPreconditionFailed)
	}
	return err
}

// deleteConditions returns the conditions of a DeleteObject. versitygw drops invalid values and
// future dates, which would make the removal unconditional.
func deleteConditions(ctx context.Context) (c backend.ObjectDeletePreconditions, _ error) {
	c.IfMatch = header(ctx, "If-Match")
	if value := header(ctx, "X-Amz-If-Match-Last-Modified-Time"); value != nil {
		modified, err := http.ParseTime(*value)
		if err != nil {
			return c, invalidArgument("x-amz-if-match-last-modified-time must be an HTTP date.")
		}
		c.IfMatchLastModTime = &modified
	}

	if value := header(ctx, "X-Amz-If-Match-Size"); value != nil {
		size, err := strconv.ParseInt(*value, 10, 64)
		if err != nil {
			return c, invalidArgument("x-amz-if-match-size must be an integer.")
		}
		c.IfMatchSize = &size
	}
	return c, nil
}
