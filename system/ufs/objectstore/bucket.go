package objectstore

import (
	"context"
	"crypto/md5"
	"errors"
	"io"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// Bucket is the protocol of one object store. Its methods take whole keys, are safe for concurrent
// use, and return the errors of the underlying library, which Classify then interprets.
//
// A conditional request that is refused must fail with an error of the kind Conflict, or
// NotFound if the object is missing. A bucket omits a condition that its protocol lacks. It must
// not repeat a conditional request to which the server has responded.
type Bucket interface {
	// List returns one page of keys. It fails with NotFound only if the bucket does not exist.
	List(ctx context.Context, q Query) (Page, error)
	// Head returns the attributes of an object.
	Head(ctx context.Context, key string) (Object, error)
	// Get reads up to length bytes at offset; length is at least 1. It also returns the object's
	// version. If offset is not within the object, it may return ErrRange.
	Get(ctx context.Context, key string, offset, length int64) (body io.ReadCloser, version string, err error)
	// Put writes a whole object atomically.
	Put(ctx context.Context, key string, body *Body, c ufs.Condition) (version string, err error)
	// NewUpload starts an object that is written in parts. ctx applies only to this call.
	NewUpload(ctx context.Context, key string, p dfs.Properties) (Upload, error)
	// Copy copies an object and its properties on the server, on the condition that the source
	// still has the given version. source is a result of Head. c applies to the target.
	Copy(ctx context.Context, source Object, to string, c ufs.Condition) (version string, err error)
	// Delete deletes an object, on the condition that it has the given version unless that is
	// empty. It may return NotFound.
	Delete(ctx context.Context, key, version string) error
	// Classify returns the kind of an error and a message with a remedy, or false if the error is
	// not a response of the server.
	Classify(err error) (kind dfs.Kind, detail string, ok bool)
	// Close closes idle connections. Requests in progress continue.
	Close()
}

// Rewriter is implemented by buckets whose servers may ignore the condition of Copy. Such a bucket
// must also be a MultipartCopier.
type Rewriter interface {
	// Read returns the result of Head and the whole content, in one request.
	Read(ctx context.Context, key string) (Object, io.ReadCloser, error)
	// PutCopy is like Bucket.Put, but the new object gets the properties of source, which is a
	// result of Read.
	PutCopy(ctx context.Context, source Object, to string, body *Body, c ufs.Condition) (version string, err error)
}

// PropertyCopier is implemented by buckets whose copies can have other properties than their source.
type PropertyCopier interface {
	// CopyAs is like Bucket.Copy, but the new object gets the properties p, as in Bucket.Put.
	CopyAs(ctx context.Context, source Object, to string, p dfs.Properties, c ufs.Condition) (version string, err error)
}

// UploadResumer is implemented by buckets whose uploads are Abandonable, and need only their ID.
type UploadResumer interface {
	// ResumeUpload sends no request.
	ResumeUpload(key, id string) ResumedUpload
}

// ResumedUpload is an upload that another process may have started.
type ResumedUpload interface {
	Upload
	PartCopier
	// StreamPart is like PutPart for data that can be read only once, and so has no checksum.
	StreamPart(ctx context.Context, number int, r io.Reader, sizeBytes int64) (Part, error)
}

// BatchDeleter is implemented by buckets that can delete many objects in one request.
type BatchDeleter interface {
	// DeleteBatch deletes up to ufs.RemoveBatchFiles objects, and returns the errors by key. It
	// returns false if the server has no such request.
	DeleteBatch(ctx context.Context, keys []string) (failures map[string]error, supported bool)
}

// VersionPurger is implemented by buckets that may keep old versions of a deleted object.
type VersionPurger interface {
	// PurgeVersions deletes an object with all its versions, and reports whether it did. A key that
	// ends with a slash stands for all keys below it too. It returns false without a request if the
	// bucket has shown no sign of versions.
	PurgeVersions(ctx context.Context, key string) bool
}

// MultipartCopier is implemented by buckets that must copy large objects in parts. Such objects are
// never passed to Bucket.Copy.
type MultipartCopier interface {
	// CopyPartBytes returns the size of the parts for an object of the given size, or 0 if one
	// request can copy it.
	CopyPartBytes(sizeBytes int64) int64
	// NewCopy is like Bucket.NewUpload, but the new object gets the properties of source, which is
	// a result of Head. The upload is a PartCopier.
	NewCopy(ctx context.Context, source Object, to string) (Upload, error)
}

// ErrRange means that the offset of a read is not within the object.
var ErrRange = errors.New("the range begins after the end of the object")

// ErrNotApplied is wrapped by the transient errors with which a server states that it has not
// executed a request.
var ErrNotApplied = errors.New("the request had no effect")

// Errors that an Upload wraps.
var (
	// ErrNoPartCopies means that the server does not implement PartCopier.CopyPart.
	ErrNoPartCopies = errors.New("the server cannot copy parts")
	// ErrInvalidParts means that the server has refused the parts that Complete has listed.
	ErrInvalidParts = errors.New("the server refuses the parts")
)

// Body is an object that is written in one request.
type Body struct {
	Data       []byte
	Properties dfs.Properties
	sum        []byte
}

// MD5 returns the MD5 hash of the data, which it computes only once.
func (b *Body) MD5() []byte {
	if b.sum == nil {
		sum := md5.Sum(b.Data)
		b.sum = sum[:]
	}
	return b.sum
}

// Object describes an object.
type Object struct {
	Key     string
	Size    int64 // bytes
	ModTime time.Time
	// Version changes when the content does. List, Head, Get and Put must agree on it.
	Version string
	// Backdated is set if ModTime may be earlier than the moment at which the object appeared.
	Backdated bool
	// Dir is set for an empty object whose key has no trailing slash, but whose metadata says that
	// it stands for a directory. Other programs create those in Swift and Azure.
	Dir bool
	// Symlink is the target if the object is a symbolic link. The Store sets it, not the Bucket.
	Symlink string
	// StorageClass, Properties and TagCount are as in ufs.Entry. Only Head sets the last two.
	StorageClass string
	Properties   *dfs.Properties
	TagCount     int
	// DriverMetadata holds driver-specific metadata from Bucket.Head, for use by Bucket.Copy.
	DriverMetadata any
	// Replaces is set in the source of a copy, to how the object at the target is stored.
	Replaces dfs.Storage
}

// Query selects the keys of a Page.
type Query struct {
	Prefix     string
	StartAfter string // only keys greater than this
	Token      string // Page.Next of the previous page, whose query was otherwise the same
	Delimited  bool   // group the keys that have a slash after Prefix into Page.Prefixes
	Limit      int
}

// Page is a part of a listing, in ascending order. It may be short or empty without being the last.
type Page struct {
	Objects  []Object
	Prefixes []string // each ends with a slash
	Next     string   // empty on the last page
}

// Upload writes one object in parts. A call that fails with Unavailable may be repeated.
type Upload interface {
	// PutPart writes a part. Parts are numbered from 1. It may be called concurrently, unless the
	// bucket has Config.SequentialParts.
	PutPart(ctx context.Context, number int, data *PartData) (Part, error)
	// Prepare is called once all parts are written. It returns the version that the object will
	// have, or "" if that is not known yet.
	Prepare(ctx context.Context, parts []Part) (version string, err error)
	// Complete publishes the object atomically. Its error wraps ufs.ErrCannotMove if only a new upload
	// can succeed.
	Complete(ctx context.Context, parts []Part, c ufs.Condition) (version string, err error)
	// IsPublishedAs reports whether o, a result of Bucket.Head, is the object that Complete
	// publishes.
	IsPublishedAs(ctx context.Context, parts []Part, o Object) (bool, error)
	// Abort discards the parts, unless they belong to a published object. It returns an error if
	// unused parts may remain, so that a sweep tries again.
	Abort(ctx context.Context) error
}

// PartCopier is implemented by the uploads of a bucket that has Config.CopiesParts.
type PartCopier interface {
	// CopyPart fills a part with a range of source, on the condition that source still has the
	// given version. It may be called concurrently.
	CopyPart(ctx context.Context, number int, source Object, offset, length int64) (Part, error)
}

// Part is a part of an upload.
type Part = ufs.Part

// Config describes a bucket, and the prefix in it that is the root of a Store.
type Config struct {
	URI         string // of the bucket, for errors
	Server      string // describes the service for a report; may be empty
	Prefix      string // a path, or empty
	PartBytes   int64
	MaxParts    int
	CopiesParts bool
	// ReplacesParts is set if a part may be written again, and Upload.Complete then verifies that
	// the server has the part that it lists.
	ReplacesParts bool
	Storage       dfs.Storage // the defaults that the bucket passes to ChooseStorage
	// MD5Versions is set if the version that Put returns is normally the MD5 hash of the content.
	MD5Versions bool
	// EarlyConditions is set if the server checks a condition when a request begins, so that
	// several concurrent requests can pass it. A measurement cannot detect that.
	EarlyConditions bool
	// SequentialParts is set if the parts of an upload must be written one at a time, in order.
	SequentialParts bool
	Forbidden       string // the characters that a key cannot have
	// NoFinalDots is set if no component of a key can end with a dot.
	NoFinalDots bool
	// MetadataValueBytes is the longest value of user metadata, if that is less than in S3.
	MetadataValueBytes int
	// FlatListing is set if the bucket can start a listing at any key, and has no objects with
	// Object.Dir. The store then implements ufs.KeyLister.
	FlatListing bool
	// Unsorted is set if the bucket lists in no order, has no Query.StartAfter, and needs a
	// Query.Prefix that is empty or ends with a slash.
	Unsorted bool
	// EqualParts is set if all parts of an upload must have one size, except for a smaller last one.
	// With MayNeedEqualParts, the store concludes that from ErrInvalidParts.
	EqualParts, MayNeedEqualParts bool
	// NoPartCopies is set if PartCopier.CopyPart is known to fail with ErrNoPartCopies.
	NoPartCopies bool
	// Encrypts is set if the server is known to encrypt every object.
	Encrypts bool
	// AcceptsKey, if not nil, reports whether the bucket can use a key that another bucket of the
	// same service has reported.
	AcceptsKey func(key string) bool
	// MayCheckCopyTargets and MayMove make the store test whether the server enforces the condition
	// of a Rewriter's Copy, and whether it implements Mover.
	MayCheckCopyTargets, MayMove bool
}
