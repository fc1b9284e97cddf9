package s3api

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3err"
	"golang.org/x/sync/errgroup"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

// checkVersion refuses any version ID but that of an object in a bucket without versioning.
func checkVersion(version string) error {
	if version != "" && version != "null" {
		return invalidArgument("Invalid version id specified")
	}
	return nil
}

// find returns the readable file or directory that is the object with the given key.
func (r *request) find(bucket dfs.Path, key, version string, opts ...client.StatOption) (*dfs.FileStatus, error) {
	if err := checkVersion(version); err != nil {
		return nil, err
	}

	p, isDir, err := pathOf(bucket, key)
	if err != nil {
		return nil, r.missing(bucket)
	}

	s, err := object.Stat(r.ctx, r.c, p, opts...)
	switch {
	case object.IsAbsent(err):
		return nil, r.missingAt(bucket, p)
	case err != nil:
		return nil, err
	case s.IsDir() != isDir || (!isDir && (s.Type != dfs.TypeFile || !s.Completed)):
		return nil, r.missingAt(bucket, p)
	case s.Unreadable:
		return nil, s3err.GetAPIError(s3err.ErrAccessDenied)
	case !isDir || s.Xattr[metadataXattr] != nil:
		return s, nil
	}

	// Without metadataXattr, it is a key only if it is empty.
	for _, err := range r.c.List(r.ctx, string(s.Path), client.WithPartialSync("", func(string) {})) {
		if err != nil {
			return nil, err
		}
		return nil, r.missingAt(bucket, p)
	}
	return s, nil
}

// emptyETag is the MD5 hash of no data.
const emptyETag = `"d41d8cd98f00b204e9800998ecf8427e"`

func etagOf(s *dfs.FileStatus) string {
	if s.IsDir() {
		return emptyETag
	}
	return object.ETag(s)
}

// etagFor returns the ETag of s with which to evaluate a condition that names etag, if not nil.
func etagFor(s *dfs.FileStatus, etag *string) string {
	if etag != nil && !s.IsDir() && object.HasETag(s, *etag) {
		return `"` + strings.Trim(*etag, `"`) + `"`
	}
	return etagOf(s)
}

// lastModified returns the modification time of s as an HTTP date.
func lastModified(s *dfs.FileStatus) string { return s.ModTime.UTC().Format(http.TimeFormat) }

// selection is the part of an object that a GET or HEAD returns.
type selection struct {
	*dfs.FileStatus
	metadata
	properties     dfs.Properties
	offset, length int64
	partial        bool
	parts          *int32 // the number of parts, if a part of a multipart object was requested
	part           int32  // the number of that part
}

// selectRange finds an object, checks the request's conditions, and resolves its range or part
// number. head means that the request wants no data.
func (r *request) selectRange(ctx context.Context, in *s3.GetObjectInput, head bool) (sel selection, err error) {
	reading := object.Reading(text(in.Range), head)
	if in.PartNumber != nil {
		reading = object.Reading(fmt.Sprint("part ", *in.PartNumber), head)
	}

	sel.FileStatus, err = r.find(r.bucket, text(in.Key), text(in.VersionId), reading)
	if err != nil {
		return sel, err
	}

	sel.metadata = metadataOf(sel.FileStatus)
	if err := checkRead(ctx, sel.FileStatus); err != nil {
		return sel, err
	}
	if in.PartNumber != nil {
		err = sel.selectPart(*in.PartNumber)
		return sel, err
	}

	wanted := text(in.Range)
	if version := header(ctx, "If-Range"); version != nil && !isVersion(sel.FileStatus, *version) {
		wanted = "" // A client that resumes the download of an older version needs the whole object.
	}

	sel.offset, sel.length, sel.partial, err = backend.ParseObjectRange(sel.Length, wanted)
	return sel, withObjectSize(ctx, err)
}

// selectPart selects the bytes of one part. An object that was written whole has one part.
func (sel *selection) selectPart(number int32) error {
	runs, before := sel.Parts, int32(0)
	if runs == nil {
		runs = []partRun{{1, sel.Length}}
	}

	for _, run := range runs {
		if n := min(number-1-before, run.Count); n >= 0 {
			sel.offset, sel.length = sel.offset+int64(n)*run.Size, run.Size
		}
		before += run.Count
	}

	if number > before || sel.offset < 0 || sel.length < 0 || sel.length > sel.Length-sel.offset {
		return s3err.GetInvalidPartNumberRangeErr(before, number)
	}

	sel.partial = sel.length > 0
	if sel.Upload != "" {
		sel.parts = &before
		sel.part = number
	}
	return nil
}

// describe sets the fields that the outputs of GET and HEAD share, except for those that are not
// strings. It returns the type of the checksum, if there is one.
func (sel selection) describe(output any, mode types.ChecksumMode) types.ChecksumType {
	setProperties(output, sel.FileStatus, sel.properties)
	setField(output, "ETag", etagOf(sel.FileStatus))
	setField(output, "AcceptRanges", "bytes")
	if sel.partial {
		setField(output, "ContentRange", fmt.Sprintf("bytes %d-%d/%d", sel.offset, sel.offset+sel.length-1, sel.Length))
	}

	c := sel.partChecksum(sel.part)
	if c.Value == "" && sel.length == sel.Length {
		c = sel.Checksum
	}
	if mode != types.ChecksumModeEnabled {
		return ""
	}

	c.setIn(output)
	return c.Type
}

// storage returns how the object is stored, if its under store uses the terms of S3 for that.
func (sel selection) storage() dfs.Storage {
	if sel.ObjectStore != "s3" {
		return dfs.Storage{}
	}
	return sel.properties.Storage
}

// tagCount returns the number of an object's tags, or nil if it has none.
func (sel selection) tagCount() *int32 {
	if len(sel.properties.Tags) == 0 {
		return nil
	}
	return new(int32(len(sel.properties.Tags)))
}

// HeadObject returns the attributes of an object.
func (b *store) HeadObject(ctx context.Context, in *s3.HeadObjectInput) (*s3.HeadObjectOutput, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (*s3.HeadObjectOutput, error) {
		sel, err := untilCurrent(func() (selection, error) {
			sel, err := r.selectRange(ctx, &s3.GetObjectInput{
				Key: in.Key, VersionId: in.VersionId, Range: in.Range, PartNumber: in.PartNumber,
			}, true)
			if err == nil {
				sel.properties, err = r.properties(sel.FileStatus)
			}
			return sel, err
		})
		if err != nil {
			return nil, err
		}

		out := &s3.HeadObjectOutput{
			ContentLength: &sel.length, LastModified: new(sel.ModTime.UTC()), Metadata: sel.properties.Metadata,
			PartsCount: sel.parts, StorageClass: classOf(sel.FileStatus, sel.properties), TagCount: sel.tagCount(),
		}
		reportEncryption(ctx, sel.storage())
		out.ChecksumType = sel.describe(out, in.ChecksumMode)
		return out, nil
	})
}

// isVersion reports whether s has the given unquoted ETag or HTTP date.
func isVersion(s *dfs.FileStatus, validator string) bool {
	return etagFor(s, &validator) == `"`+validator+`"` || lastModified(s) == validator
}

// maxReadAttempts limits how often a request starts over because the object was replaced.
const maxReadAttempts = 5

// untilCurrent calls read, which looks an object up, again if that version has disappeared.
func untilCurrent[T any](read func() (T, error)) (T, error) {
	for attempt := 1; ; attempt++ {
		result, err := read()
		if gone := dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.NotFound); !gone || attempt == maxReadAttempts {
			return result, err
		}
	}
}

// open returns a reader of the selected bytes, and sets sel.properties. If both come from the under
// store, the requests overlap.
func (r *request) open(sel *selection) (io.ReadCloser, error) {
	var load errgroup.Group
	sel.properties = sel.KnownProperties()
	if sel.properties.InStore {
		load.Go(func() (err error) {
			sel.properties, err = r.properties(sel.FileStatus)
			return err
		})
	}

	body, err := object.ReadRange(r.ctx, r.c.Client, sel.FileStatus, sel.offset, sel.length)
	if loadErr := load.Wait(); err == nil && loadErr != nil {
		_ = body.Close() // Report the first error.
		return nil, loadErr
	}
	return body, err
}

// GetObject returns an object or a range of it.
func (b *store) GetObject(ctx context.Context, in *s3.GetObjectInput) (*s3.GetObjectOutput, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (*s3.GetObjectOutput, error) {
		return untilCurrent(func() (*s3.GetObjectOutput, error) {
			sel, err := r.selectRange(ctx, in, false)
			if err != nil {
				return nil, err
			}

			body, err := r.open(&sel)
			if err != nil {
				return nil, err
			}

			out := &s3.GetObjectOutput{
				Body: body, ContentLength: &sel.length, LastModified: new(sel.ModTime.UTC()),
				Metadata: sel.properties.Metadata, PartsCount: sel.parts,
				StorageClass: classOf(sel.FileStatus, sel.properties), TagCount: sel.tagCount(),
			}
			reportEncryption(ctx, sel.storage())
			out.ChecksumType = sel.describe(out, in.ChecksumMode)
			return out, nil
		})
	})
}
