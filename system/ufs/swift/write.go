package swift

import (
	"context"
	"crypto/md5"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/ncw/swift/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

// An object of more than one part is a static large object: a manifest that lists segments in
// another container. Swift does not delete the segments with the manifest. This driver deletes only
// those that it wrote itself for the same key, because other manifests may share any others.

// uploadHeader is the metadata of a large object that names the upload of its segments.
const uploadHeader = "X-Object-Meta-Forebay-Upload"

// put sends a PUT request with a body, and returns the new object's version.
func (b *bucket) put(
	ctx context.Context, r swift.RequestOpts, body *objectstore.PartData, exclusive bool,
) (string, error) {
	r.Operation, r.NoResponse, r.Headers = http.MethodPut, true, maps.Clone(r.Headers)
	r.Headers["Content-Length"] = strconv.FormatInt(body.Size(), 10)
	if body.Size() > 0 {
		r.Body = body.Body()
	}
	if exclusive {
		r.Headers["If-None-Match"] = "*"
	}

	response, err := b.call(ctx, r)
	if err != nil {
		return "", markNotApplied(err)
	}
	return versionOf(response), nil
}

// replace calls change, which overwrites or deletes the object at key. It then deletes the segments
// that the object had, unless they belong to the upload keep.
func (b *bucket) replace(ctx context.Context, key, keep string, change func() error) error {
	old, err := b.Head(ctx, key)
	if objectstore.IsTransient(b, err) {
		return errors.Join(err, objectstore.ErrNotApplied)
	}

	header, _ := old.DriverMetadata.(http.Header)
	id := header.Get(uploadHeader)
	if id == "" || id == keep {
		return change()
	}

	// Once the manifest is gone, only this record leads to the segments.
	dropRecord := b.store.RecordUpload(ctx, key, id)
	if err := change(); err != nil {
		return err
	}

	if b.releaseSegments(ctx, key, id) == nil {
		dropRecord()
	}
	return nil
}

// releaseSegments deletes the segments of an upload that the object at key does not consist of. In
// a container with versions, an older version may, so it keeps them.
func (b *bucket) releaseSegments(ctx context.Context, key, id string) error {
	if versioned, err := b.keepsVersions(ctx); versioned || err != nil {
		return err
	}
	return upload{bucket: b, key: key, id: id}.deleteSegments(ctx)
}

// keepsVersions reports whether the container keeps old manifests, which need their segments.
func (b *bucket) keepsVersions(ctx context.Context) (bool, error) {
	h, err := b.containerHeaders(ctx, b.name)
	return h.Get("X-Versions-Location")+h.Get("X-History-Location")+h.Get("X-Versions-Enabled") != "", err
}

// containerHeaders uses GET, because Swift 2.30 follows its response to HEAD with bytes that break
// the connection.
func (b *bucket) containerHeaders(ctx context.Context, name string) (http.Header, error) {
	r, err := b.call(ctx, swift.RequestOpts{
		Operation: http.MethodGet, Container: name,
		Parameters: url.Values{"limit": {"1"}, "format": {"json"}}, NoResponse: true,
	})
	if err != nil {
		return nil, err
	}
	return r.Header, nil
}

// Put omits a condition on the version, which Swift does not have for writes.
func (b *bucket) Put(ctx context.Context, key string, body *objectstore.Body, c ufs.Condition) (string, error) {
	return b.putObject(ctx, key, body, headersFor(body.Properties), c)
}

// PutCopy implements objectstore.Rewriter. It keeps the same properties as Copy.
func (b *bucket) PutCopy(
	ctx context.Context, source objectstore.Object, to string, body *objectstore.Body, c ufs.Condition,
) (string, error) {
	headers := headersFor(*source.Properties)
	if source.Dir {
		headers[dfs.HeaderContentType] = directoryType
	}
	return b.putObject(ctx, to, body, headers, c)
}

// putObject writes an object with the given headers, to which it adds.
func (b *bucket) putObject(
	ctx context.Context, key string, body *objectstore.Body, headers swift.Headers, c ufs.Condition,
) (version string, err error) {
	r := swift.RequestOpts{ObjectName: key, Headers: headers}
	r.Headers["Etag"] = fmt.Sprintf("%x", body.MD5())
	if strings.HasSuffix(key, "/") {
		r.Headers["Content-Type"] = directoryType
	}
	if c.Absent || strings.HasSuffix(key, "/") {
		return b.put(ctx, r, objectstore.PartOf(body.Data), c.Absent)
	}

	err = b.replace(ctx, key, "", func() error {
		version, err = b.put(ctx, r, objectstore.PartOf(body.Data), false)
		return err
	})
	return version, err
}

// Delete omits the condition, which Swift does not have.
func (b *bucket) Delete(ctx context.Context, key, _ string) error {
	return b.replace(ctx, key, "", func() error { return markNotApplied(b.connection.ObjectDelete(ctx, b.name, key)) })
}

// upload writes a static large object.
type upload struct {
	*bucket
	key, id string
	headers swift.Headers // of the manifest
	// indeterminate is set once a request for a segment has failed but may still take effect.
	indeterminate *atomic.Bool
	// mayPublish is set once a request for the manifest has not been clearly refused.
	mayPublish *atomic.Bool
}

func (b *bucket) NewUpload(ctx context.Context, key string, p dfs.Properties) (objectstore.Upload, error) {
	u, err := b.newUpload(ctx, key)
	u.headers = headersFor(p)
	return u, err
}

// newUpload creates the container for the segments if necessary, in the storage policy of the
// bucket.
func (b *bucket) newUpload(ctx context.Context, key string) (upload, error) {
	u := upload{b, key, rand.Text(), swift.Headers{}, new(atomic.Bool), new(atomic.Bool)}
	_, err := b.containerHeaders(ctx, b.segments)
	if statusOf(err) == http.StatusNotFound {
		var own http.Header
		own, err = b.containerHeaders(ctx, b.name)
		if err == nil {
			policy := swift.Headers{}
			if name := own.Get("X-Storage-Policy"); name != "" {
				policy["X-Storage-Policy"] = name
			}
			err = b.connection.ContainerCreate(ctx, b.segments, policy)
		}
	}

	if statusOf(err) == http.StatusForbidden {
		err = dfs.Errorf(dfs.PermissionDenied, "", "",
			"large objects need the container %q: grant access to it, or set segments_container", b.segments)
	}
	return u, err
}

// prefix returns the common prefix of the upload's segment names. It depends on the key, so
// deleting a copy of the manifest under another key never deletes the segments.
func (u upload) prefix() string {
	sum := sha256.Sum256([]byte(u.name + "/" + u.key))
	return fmt.Sprintf("forebay/%x/%s/", sum[:16], u.id)
}

func (u upload) segment(number int) string { return fmt.Sprintf("%s%05d", u.prefix(), number) }

// putSegment writes a segment and returns its ETag.
func (u upload) putSegment(
	ctx context.Context, number int, headers swift.Headers, data *objectstore.PartData,
) (string, error) {
	r := swift.RequestOpts{Container: u.segments, ObjectName: u.segment(number), Headers: headers}
	etag, err := u.put(ctx, r, data, false)
	if objectstore.IsTransient(u, err) && !errors.Is(err, objectstore.ErrNotApplied) {
		u.indeterminate.Store(true)
	}
	return etag, err
}

func (u upload) PutPart(ctx context.Context, number int, data *objectstore.PartData) (objectstore.Part, error) {
	sum, err := data.Sum(md5.New())
	if err != nil {
		return objectstore.Part{}, err
	}

	etag, err := u.putSegment(ctx, number, swift.Headers{"Etag": fmt.Sprintf("%x", sum)}, data)
	return objectstore.Part{Number: number, ETag: etag, Size: data.Size()}, err
}

// copyHeaders returns the headers of a PUT request that copies source.
func (b *bucket) copyHeaders(source objectstore.Object) swift.Headers {
	from := url.URL{Path: "/" + b.name + "/" + source.Key}
	return swift.Headers{"X-Copy-From": from.EscapedPath(), "If-Match": source.Version}
}

func (u upload) CopyPart(
	ctx context.Context, number int, source objectstore.Object, offset, length int64,
) (objectstore.Part, error) {
	headers := u.copyHeaders(source)
	headers["Range"], headers["X-Fresh-Metadata"] = objectstore.RangeHeader(offset, length), "true"
	etag, err := u.putSegment(ctx, number, headers, objectstore.PartOf(nil))
	return objectstore.Part{Number: number, ETag: etag, Size: length}, err
}

// Prepare returns the ETag of a static large object, which is the hash of its segments' ETags.
func (upload) Prepare(_ context.Context, parts []objectstore.Part) (string, error) {
	sum := md5.New()
	for _, p := range parts {
		sum.Write([]byte(p.ETag))
	}
	return fmt.Sprintf("%x", sum.Sum(nil)), nil
}

func (u upload) Complete(ctx context.Context, parts []objectstore.Part, c ufs.Condition) (version string, err error) {
	var manifest []map[string]any
	for _, p := range parts {
		manifest = append(manifest,
			map[string]any{"path": u.segments + "/" + u.segment(p.Number), "etag": p.ETag, "size_bytes": p.Size})
	}

	body, _ := json.Marshal(manifest) // Strings and numbers can always be encoded.
	u.headers[uploadHeader] = u.id
	err = u.replace(ctx, u.key, u.id, func() error {
		version, err = u.put(ctx, swift.RequestOpts{
			ObjectName: u.key, Headers: u.headers, Parameters: url.Values{"multipart-manifest": {"put"}},
		}, objectstore.PartOf(body), c.Absent)
		if statusOf(err) != http.StatusPreconditionFailed && !errors.Is(err, objectstore.ErrNotApplied) {
			u.mayPublish.Store(true)
		}
		return err
	})
	return version, err
}

// IsPublishedAs reports whether the object names this upload.
func (u upload) IsPublishedAs(_ context.Context, _ []objectstore.Part, o objectstore.Object) (bool, error) {
	return o.DriverMetadata.(http.Header).Get(uploadHeader) == u.id, nil
}

// ID implements objectstore.Abandonable.
func (u upload) ID() string { return u.id }

// AbortUpload releases the segments of an upload, unless the object at key may consist of them.
func (b *bucket) AbortUpload(ctx context.Context, key, id string) error {
	o, err := b.Head(ctx, key)
	if err != nil && statusOf(err) != http.StatusNotFound {
		return err
	}

	// A POST replaces all metadata, so a manifest that names no upload may still be ours.
	header, _ := o.DriverMetadata.(http.Header)
	named := header.Get(uploadHeader)
	if named == id || (named == "" && header.Get("X-Static-Large-Object") != "") {
		return nil
	}
	return b.releaseSegments(ctx, key, id)
}

// errIndeterminate makes the caller of Abort keep the upload's record for a sweep.
var errIndeterminate = errors.New("a request of the upload may still take effect")

// Abort keeps the segments if Complete was ever called and may have succeeded, because a request
// whose reply was lost can still take effect.
func (u upload) Abort(ctx context.Context) error {
	if u.mayPublish.Load() {
		return errIndeterminate
	}

	err := u.deleteSegments(ctx)
	if err == nil && u.indeterminate.Load() {
		return errIndeterminate
	}
	return err
}

func (u upload) deleteSegments(ctx context.Context) error {
	names, err := u.connection.ObjectNamesAll(ctx, u.segments, &swift.ObjectsOpts{Prefix: u.prefix()})
	for i := 0; i < len(names) && (err == nil || statusOf(err) == http.StatusNotFound); i++ {
		err = u.connection.ObjectDelete(ctx, u.segments, names[i])
	}
	return err
}

// maxCopyBytes is the size above which an object is copied in segments. Swift copies by reading and
// writing, and does not respond meanwhile.
const maxCopyBytes = 256 << 20

// Copy keeps the object's content headers and metadata. It copies the data of a large object, so
// that no two objects share segments.
func (b *bucket) Copy(
	ctx context.Context, source objectstore.Object, to string, _ ufs.Condition,
) (version string, err error) {
	err = b.replace(ctx, to, "", func() error {
		headers := b.copyHeaders(source)
		headers[uploadHeader] = ""
		version, err = b.put(ctx, swift.RequestOpts{ObjectName: to, Headers: headers}, objectstore.PartOf(nil), false)
		return err
	})
	return version, err
}

var _ objectstore.MultipartCopier = (*bucket)(nil)

func (b *bucket) CopyPartBytes(sizeBytes int64) int64 {
	if sizeBytes <= maxCopyBytes {
		return 0
	}
	return max(maxCopyBytes, sizeBytes/maxParts+1)
}

// NewCopy keeps the same properties as Copy.
func (b *bucket) NewCopy(
	ctx context.Context, source objectstore.Object, to string,
) (objectstore.Upload, error) {
	return b.NewUpload(ctx, to, *source.Properties)
}
