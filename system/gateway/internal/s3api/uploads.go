package s3api

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/s3err"
	"github.com/versity/versitygw/s3response"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/ufs"
)

// A multipart upload is a record in the journal. Its parts are passed on to an S3 under store
// (passed.go). Anywhere else, they are the files of a hidden directory (partfiles.go). Unless the write
// type is MUST_CACHE, an upload thus needs no space in the cache, and survives the loss of any gateway
// or worker.

// uploadPrefix begins the name of an upload's directory.
const uploadPrefix = ".forebay-upload-"

// isReserved reports whether a name belongs to Forebay, and so is no part of any key.
func isReserved(name string) bool {
	return strings.HasPrefix(name, uploadPrefix) || strings.HasPrefix(name, ufs.TempPrefix)
}

// upload is the record of a multipart upload.
type upload struct {
	Bucket     dfs.Path       `json:"bucket"`
	Key        string         `json:"key"`
	ID         string         `json:"id"`  // sorts by time
	Dir        dfs.Path       `json:"dir"` // empty if the parts are passed on
	Passed     *passedUpload  `json:"passed,omitempty"`
	Initiator  dfs.Identity   `json:"initiator"`
	Private    bool           `json:"private,omitempty"`
	Created    time.Time      `json:"created"`
	Metadata   metadata       `json:"metadata"` // its checksum has no value
	Properties dfs.Properties `json:"properties,omitzero"`
}

// uploadID returns the ID of an upload that is created at the given time.
func uploadID(created time.Time) string {
	return fmt.Sprintf("%016x%s", created.UnixNano(), rand.Text()[:16])
}

// uploadKey returns the key of a record. Records sort as ListMultipartUploads lists them.
func uploadKey(bucket dfs.Path, key, id string) string {
	return string(bucket) + "\x00" + key + "\x00" + id
}

func (u upload) recordKey() string { return uploadKey(u.Bucket, u.Key, u.ID) }

func (u upload) owner() s3response.Owner {
	return s3response.Owner{ID: u.Initiator.User, DisplayName: u.Initiator.User}
}

func (u upload) class() types.StorageClass {
	return types.StorageClass(cmp.Or(u.Properties.Storage.Class, standardClass))
}

// mayUse reports whether the caller has started u, or is the superuser. The masters never see the
// caller's use of the record, so mayUse also checks the scope.
func (r *request) mayUse(u upload) bool {
	if !r.c.Identity().Scope.Writable(u.Bucket + "/" + dfs.Path(u.Key)) {
		return false
	}
	return r.c.Superuser || (!r.c.Anonymous && u.Initiator.User == r.c.Identity().User)
}

// findUpload returns an upload that the caller may use.
func (r *request) findUpload(key, id *string) (u upload, err error) {
	value, err := r.uploads.Get(r.ctx, uploadKey(r.bucket, text(key), text(id)))
	if dfs.IsKind(err, dfs.NotFound) {
		return u, s3err.GetNoSuchUploadErr(text(id))
	} else if err == nil {
		err = json.Unmarshal(value, &u)
	}
	if err == nil && !r.mayUse(u) {
		err = s3err.GetAPIError(s3err.ErrAccessDenied)
	}
	return u, err
}

// eachUpload yields the uploads whose record keys have the prefix and are not less than from.
func (b *store) eachUpload(prefix, from string) iter.Seq2[upload, error] {
	return func(yield func(upload, error) bool) {
		for record, err := range b.uploads.List(b.ctx, prefix, from) {
			var u upload
			if err == nil {
				err = json.Unmarshal(record.Value, &u)
			}
			if !yield(u, err) || err != nil {
				return
			}
		}
	}
}

// ownUploads yields the uploads to the bucket that the caller may use, whose keys have the prefix,
// and whose record keys are not less than from.
func (r *request) ownUploads(prefix, from string) iter.Seq2[upload, error] {
	return func(yield func(upload, error) bool) {
		for u, err := range r.eachUpload(string(r.bucket)+"\x00"+prefix, from) {
			if (err != nil || r.mayUse(u)) && !yield(u, err) {
				return
			}
		}
	}
}

// CreateMultipartUpload starts an upload.
func (b *store) CreateMultipartUpload(
	ctx context.Context, in s3response.CreateMultipartUploadInput,
) (s3response.InitiateMultipartUploadResult, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (out s3response.InitiateMultipartUploadResult, err error) {
		p, isDir, err := pathOf(r.bucket, text(in.Key))
		if err != nil {
			return out, err
		} else if isDir {
			return out, s3err.GetAPIError(s3err.ErrDirectoryObjectContainsData)
		}

		now := time.Now().UTC()
		u := upload{
			Bucket: r.bucket, Key: text(in.Key), ID: uploadID(now),
			Initiator: r.c.Identity(), Private: r.private, Created: now,
		}
		u.Metadata.Checksum = checksum{Algorithm: in.ChecksumAlgorithm, Type: in.ChecksumType}
		u.Properties, err = r.newProperties(ctx, p, in, in.Metadata)
		if err == nil {
			err = r.createUpload(u, p)
		}
		if err == nil {
			reportEncryption(ctx, u.Properties.Storage)
		}
		return s3response.InitiateMultipartUploadResult{Bucket: text(in.Bucket), Key: u.Key, UploadId: u.ID}, err
	})
}

// createUpload records u, and makes a place for its parts.
func (r *request) createUpload(u upload, target dfs.Path) error {
	if scope := r.c.Identity().Scope; !scope.Writable(target.Parent()) {
		return scope.Refusal("start a multipart upload", string(target))
	}
	if err := r.createPassed(u, target); !dfs.IsKind(err, dfs.UnsupportedFeature) {
		return err
	}
	return r.createDirectory(u, target)
}

// removeUpload removes the parts of u, and then its record.
func (r *request) removeUpload(u upload) error {
	if u.Passed == nil {
		return r.removeDirectory(u)
	}

	// An upload whose store is no longer mounted is left to a lifecycle rule.
	if err := r.passed.Abort(r.ctx, u.Passed.message()); err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return err
	}
	return r.removePassedRecords(u)
}

func (b *store) removeRecord(u upload) error {
	if err := b.uploads.Remove(b.ctx, u.recordKey()); !dfs.IsKind(err, dfs.NotFound) {
		return err
	}
	return nil
}

// AbortMultipartUpload removes an upload.
func (b *store) AbortMultipartUpload(ctx context.Context, in *s3.AbortMultipartUploadInput) error {
	return serveVoid(ctx, b, text(in.Bucket), func(r *request) error {
		u, err := r.findUpload(in.Key, in.UploadId)
		if err != nil {
			return err
		}
		if t := in.IfMatchInitiatedTime; t != nil && t.Unix() != u.Created.Unix() {
			return s3err.GetPreconditionFailedErr(s3err.ConditionIfMatchInitiatedTime)
		}
		return r.removeUpload(u)
	})
}

// expireUploads removes old uploads periodically, until the server stops. Every gateway does so.
// as returns a client that acts as a user.
func (b *store) expireUploads(as func(dfs.Identity) *client.Client) {
	for tick := time.Tick(min(b.UploadExpiry/2, 10*time.Minute)); ; {
		select {
		case <-b.ctx.Done():
			return
		case <-tick:
		}

		for u, err := range b.eachUpload("", "") {
			if err == nil && time.Since(u.Created) > b.UploadExpiry {
				err = b.expireUpload(u, as(u.Initiator))
			}
			if err != nil && b.ctx.Err() == nil {
				b.Log.Warn("cannot remove expired multipart uploads", "bucket", u.Bucket, "key", u.Key, "error", err)
			}
		}
		b.expirePassedParts()
	}
}

// expiryRetryTime is how long the removal of an expired upload is retried, as while its under store
// is down or read-only.
const expiryRetryTime = 7 * 24 * time.Hour

// expireUpload removes u with the client of its initiator. If that cannot succeed, it removes only
// the record.
func (b *store) expireUpload(u upload, initiator *client.Client) error {
	r := &request{store: b, ctx: b.ctx, c: auth.Caller{Client: initiator}}
	err := r.removeUpload(u)
	final := slices.Contains([]dfs.Kind{dfs.PermissionDenied, dfs.NotEmpty, dfs.IsDirectory}, dfs.KindOf(err))
	if err == nil || (!final && time.Since(u.Created)-b.UploadExpiry < expiryRetryTime) {
		return err
	}

	if u.Passed != nil {
		b.Log.Warn("the under store keeps the parts of an expired multipart upload; abort it there",
			"bucket", u.Bucket, "key", u.Key, "error", err)
		return b.removePassedRecords(u)
	}

	b.Log.Warn("the directory of an expired multipart upload remains; check it, and remove it with 'forebay fs rm -r'",
		"directory", u.Dir, "user", u.Initiator.User, "error", err)
	return b.removeRecord(u)
}

// ListMultipartUploads returns one page of the caller's uploads.
func (b *store) ListMultipartUploads(
	ctx context.Context, in *s3.ListMultipartUploadsInput,
) (s3response.ListMultipartUploadsResult, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (s3response.ListMultipartUploadsResult, error) {
		out := s3response.ListMultipartUploadsResult{
			Bucket: text(in.Bucket), Prefix: text(in.Prefix), Delimiter: text(in.Delimiter),
			KeyMarker:      text(in.KeyMarker),
			UploadIDMarker: text(in.UploadIdMarker), MaxUploads: int(*in.MaxUploads),
		}

		from, groups := "", lister{prefix: out.Prefix, delimiter: out.Delimiter}
		if out.KeyMarker != "" {
			from = uploadKey(r.bucket, out.KeyMarker, out.UploadIDMarker)
			if out.UploadIDMarker == "" {
				from = successor(from)
			}
		}

		key, id := out.KeyMarker, ""
		for u, err := range r.ownUploads(out.Prefix, from+"\x00") {
			common, grouped := groups.commonPrefix(u.Key)
			if err != nil {
				return out, err
			} else if grouped && common <= key {
				continue
			}

			if len(out.Uploads)+len(out.CommonPrefixes) == out.MaxUploads {
				out.IsTruncated = out.MaxUploads > 0
				out.NextKeyMarker = key
				out.NextUploadIDMarker = id
				break
			}

			key, id = u.Key, u.ID
			if grouped {
				key, id = common, ""
				out.CommonPrefixes = append(out.CommonPrefixes, s3response.CommonPrefix{Prefix: common})
				continue
			}

			out.Uploads = append(out.Uploads, s3response.Upload{
				Key: u.Key, UploadID: u.ID, Owner: u.owner(), Initiator: s3response.Initiator(u.owner()),
				Initiated:    u.Created,
				StorageClass: u.class(), ChecksumAlgorithm: u.Metadata.Checksum.Algorithm,
				ChecksumType: u.Metadata.Checksum.Type,
			})
		}
		return out, nil
	})
}
