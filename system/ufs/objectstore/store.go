// Package objectstore implements an under store on a bucket of objects. It has what the drivers for
// S3, Swift, Google Cloud Storage and Azure share. Each of those implements only Bucket.
//
// Directories are implied by keys: "a/b" implies the directory "a". An empty directory is a marker
// object, "a/". If both an object "a" and keys under "a/" exist, the directory gets the name and
// listings report the object as unmappable. An object's version is its fingerprint. A symbolic
// link is an object too; see symlink.go.
//
// Retries are left to ufs.Retry. A rename is normally a copy followed by a delete; see Store.Rename.
//
// # Requests per operation
//
// These are the numbers for S3:
//
//	Stat              2, sent concurrently
//	Open              1, plus a Stat for a range past the end
//	List              1 per 1,000 keys, plus 1 per new link and occasional lookups (see lister)
//	Create to Commit  1 for up to one part, else 5 plus 1 per part; plus a HEAD for a condition
//	Remove            3 for an object, 2 for a directory
//	RemoveFiles       1 per 1,000 objects
//	FindVersions      1 per 1,000 versions of adjacent keys
//	Rename            at most 6 for a small known object; about 13 plus 3 per key for a directory
//
// The HEAD for an exclusive write is saved once the server is known to enforce that condition; see
// Store.enforced. Any other write sends one, because it needs the properties of what it replaces.
//
// # Atomicity
//
// An object is created or replaced atomically. Renames and directory operations are not atomic: a
// listing during a rename may see keys under both names.
//
// # Lost replies
//
// A request may take effect although its reply is lost. The next attempt of a commit then first
// looks at the key, and succeeds if the object there has its content. If the condition still holds,
// it sends the request again. Otherwise the outcome is unknown.
package objectstore

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/transfer"
)

// maxKeyBytes is the longest key that all supported stores accept.
const maxKeyBytes = 1024

// Store is a bucket, or a prefix within one. It is safe for concurrent use.
type Store struct {
	h      host.Host
	opened Bucket // see Latest
	cfg    Config
	prefix string // "" or "a/b/"

	scheduler     *transfer.Scheduler
	spareParts    sync.Pool       // of *[]byte with the capacity cfg.PartBytes
	rewriteMemory *host.Semaphore // see rewritingShare
	measured      measurement
	abilities     abilities
	// hashedVersions is set while the last Put has confirmed Config.MD5Versions, which a bucket's
	// default encryption can make wrong.
	hashedVersions atomic.Bool
	nextSweep      atomic.Int64 // in Unix nanoseconds
	uploader       string       // see uploaderDigits; may be empty
	// recordsStay is set once the deletion of an upload's record has been denied. Later uploads
	// have no record, because each would leave one behind.
	recordsStay atomic.Bool
	unwritten   unwrittenRecords
	examined    examinedObjects
}

// New returns the store at cfg.Prefix in b without sending a request. Drivers call Open.
func New(h host.Host, b Bucket, cfg Config) *Store {
	s := &Store{h: h, opened: b, cfg: cfg, scheduler: transfer.NewBudget(h).NewScheduler()}
	s.rewriteMemory = host.NewSemaphore(h, host.MemoryBytes(h)/rewritingShare)
	s.measured.running = host.NewSemaphore(h, 1)
	s.nextSweep.Store(h.Now().Add(firstSweepDelay).UnixNano())
	if cfg.Prefix != "" {
		s.prefix = cfg.Prefix + "/"
	}
	s.initAbilities()
	return s
}

// Open returns the store at cfg.Prefix in b, and takes ownership of b. It lists the prefix once, to
// detect bad credentials or a missing bucket, which is NotFound. The prefix need not exist.
func Open(ctx context.Context, h host.Host, b Bucket, cfg Config) (ufs.Store, error) {
	const op = "open under store"
	s := New(h, b, cfg)
	err := ufs.CheckPath(op, cfg.Prefix)
	if err == nil {
		_, err = b.List(ctx, Query{Prefix: s.prefix, Delimited: true, Limit: 1})
		err = s.convert(explainMissingBucket(b, err, dfs.NotFound), op, s.prefix)
	}
	if err != nil {
		b.Close()
		return nil, err
	}
	if cfg.FlatListing {
		return flatStore{s}, nil
	} else if cfg.Unsorted {
		return unsortedStore{s}, nil
	}
	return s, nil
}

// explainMissingBucket replaces a NotFound error with a missing-bucket error of the given kind. It
// is for requests in which NotFound cannot refer to a key.
func explainMissingBucket(b Bucket, err error, as dfs.Kind) error {
	if err != nil {
		if kind, _ := Classify(b, err); kind == dfs.NotFound {
			return dfs.Errorf(as, "", "", "the bucket does not exist: create the bucket, or correct the mount's URI")
		}
	}
	return err
}

// Close implements ufs.Store. It closes idle connections; open streams keep theirs.
func (s *Store) Close() error {
	s.opened.Close()
	return nil
}

// BucketOf returns the bucket of s and the prefix of its keys, or nil if s is not an object store.
// It lets tests act as another program.
func BucketOf(s ufs.Store) (b Bucket, prefix string) {
	if inner, ok := ufs.As[interface{ self() *Store }](s); ok {
		return inner.self().bucket(), inner.self().prefix
	}
	return nil, ""
}

// LacksPrefix reports whether s is a prefix of a bucket, and no key has that prefix, not even a
// directory marker.
func LacksPrefix(ctx context.Context, s ufs.Store) (bool, error) {
	inner, ok := ufs.As[interface{ self() *Store }](s)
	if !ok || inner.self().prefix == "" {
		return false, nil
	}

	store := inner.self()
	keys, err := store.firstKeys(ctx, store.prefix, 1)
	if err != nil || len(keys) > 0 {
		return false, err
	}

	// Some servers show an empty directory only in the listing of its parent, which a policy may
	// refuse.
	name := strings.TrimSuffix(store.prefix, "/")
	parent, _ := store.newPager(Query{Prefix: name, Delimited: true, Limit: pageKeys}).next(ctx)
	marked := slices.ContainsFunc(parent.Objects, func(o Object) bool { return o.Key == name && o.Dir })
	return !marked && !slices.Contains(parent.Prefixes, store.prefix), nil
}

func (s *Store) self() *Store { return s }

// convert converts an error of the bucket to a dfs.Error whose path is the URI of key. It returns
// nil unchanged, and also a dfs.Error that has an operation.
func (s *Store) convert(err error, op, key string) error {
	var already *dfs.Error
	if err == nil || (errors.As(err, &already) && already.Op != "") {
		return err
	}
	kind, detail := Classify(s.bucket(), err)
	return &dfs.Error{Kind: kind, Op: op, Path: s.cfg.URI + "/" + key, Detail: detail, Err: err}
}

// convertForBucket is convert for a request that needs no existing key, such as a listing. A
// missing bucket is then an outage, and must not be taken for a missing key.
func (s *Store) convertForBucket(err error, op, key string) error {
	return s.convert(explainMissingBucket(s.bucket(), err, dfs.UnderStore), op, key)
}

func (s *Store) head(ctx context.Context, op, key string) (Object, error) {
	o, err := s.bucket().Head(ctx, key)
	o.Symlink = targetOf(o)
	return o, s.convertForRead(ctx, err, op, key)
}

// convertForRead is convert for a request that reads an object. It returns NotFound in place of a
// denial if listings lack the key. Ceph hides missing keys like that under a policy for a prefix.
func (s *Store) convertForRead(ctx context.Context, err error, op, key string) error {
	err = s.convert(err, op, key)
	if !dfs.IsKind(err, dfs.PermissionDenied) || s.cfg.Unsorted {
		return err
	}

	listed, listErr := s.isListed(ctx, key)
	switch {
	case transient(listErr):
		return listErr
	case listErr == nil && !listed:
		return dfs.Errorf(dfs.NotFound, op, s.cfg.URI+"/"+key, "the object does not exist")
	}
	return err
}

// begin validates path and ctx before an operation. The key length limit includes the prefix.
func (s *Store) begin(ctx context.Context, op, path string) error {
	if err := ufs.CheckPath(op, path); err != nil {
		return err
	}
	if len(s.key(path)) > maxKeyBytes {
		return dfs.Errorf(dfs.NameTooLong, op, path, "keys have at most %d bytes: shorten the path", maxKeyBytes)
	}
	if i := strings.IndexAny(s.key(path), s.cfg.Forbidden); i >= 0 {
		return dfs.Errorf(dfs.InvalidArgument, op, path, "this store does not allow %q in a name", s.key(path)[i])
	}
	if s.cfg.NoFinalDots && strings.Contains(s.key(path)+"/", "./") {
		return dfs.Errorf(dfs.InvalidArgument, op, path, "this store does not allow a dot at the end of a name")
	}
	return dfs.Wrap(ctx.Err(), op, path)
}

// key returns the object key for path.
func (s *Store) key(path string) string { return s.prefix + path }

// path is the inverse of key.
func (s *Store) path(key string) string { return strings.TrimPrefix(key, s.prefix) }

// dirKey returns the key prefix of a directory's contents. It is also the key of the directory's
// marker, the empty object that represents the directory.
func (s *Store) dirKey(path string) string {
	if path == "" {
		return s.prefix
	}
	return s.prefix + path + "/"
}

// Stat implements ufs.Store. It looks for an object and for keys under its name concurrently, and
// prefers the directory. For the root it verifies that the bucket can be listed.
func (s *Store) Stat(ctx context.Context, path string) (ufs.Entry, error) {
	const op = "stat"
	if err := s.begin(ctx, op, path); err != nil {
		return ufs.Entry{}, err
	}
	if path == "" {
		_, err := s.page(ctx, Query{Prefix: s.prefix, Delimited: true, Limit: 1})
		return ufs.Entry{Dir: true}, dfs.Wrap(err, op, path)
	}

	var below []string
	var listErr error
	listed := s.h.NewEvent()
	s.h.Go("objectstore-stat", func() {
		defer listed.Set()
		below, listErr = s.firstKeys(ctx, s.dirKey(path), 1)
	})
	info, err := s.head(ctx, op, s.key(path))
	_ = listed.Wait(context.WithoutCancel(ctx)) // The listing observes ctx itself.

	_, name := ufs.Split(path)
	switch {
	case listErr != nil:
		return ufs.Entry{}, dfs.Wrap(listErr, op, path)
	case len(below) > 0:
		return ufs.Entry{Name: name, Dir: true}, nil
	case err != nil:
		return ufs.Entry{}, err
	}
	return entryOf(name, info), nil
}

// StatAs implements ufs.TypedStatter.
func (s *Store) StatAs(ctx context.Context, path string, dir bool) (ufs.Entry, error) {
	const op = "stat"
	if err := s.begin(ctx, op, path); err != nil || path == "" {
		return s.Stat(ctx, path)
	}

	_, name := ufs.Split(path)
	var headErr error
	if !dir {
		var info Object
		info, headErr = s.head(ctx, op, s.key(path))
		if headErr == nil {
			return entryOf(name, info), nil
		}
	}

	below, err := s.firstKeys(ctx, s.dirKey(path), 1)
	switch {
	case err != nil:
		return ufs.Entry{}, dfs.Wrap(err, op, path)
	case len(below) > 0:
		return ufs.Entry{Name: name, Dir: true}, nil
	case !dir:
		return ufs.Entry{}, headErr
	}

	info, err := s.head(ctx, op, s.key(path))
	if err != nil {
		return ufs.Entry{}, err
	}
	return entryOf(name, info), nil
}

func entryOf(name string, o Object) ufs.Entry {
	if o.Dir {
		return ufs.Entry{Name: name, Dir: true}
	}
	if o.Symlink != "" {
		return ufs.Entry{Name: name, ModTime: o.ModTime, Fingerprint: o.Version, Symlink: o.Symlink}
	}

	if o.Properties != nil {
		o.Properties.ObjectTime = o.ModTime.Unix()
	}
	return ufs.Entry{
		Name: name, Size: o.Size, ModTime: o.ModTime, Fingerprint: o.Version, StorageClass: o.StorageClass,
		Properties: o.Properties, TagCount: o.TagCount,
	}
}

// Unquote returns etag without quotes, which only some responses include.
func Unquote(etag string) string { return strings.Trim(etag, `"`) }

// Mkdir implements ufs.Store. It writes an empty marker object with the key "path/", and keeps
// no mode or owner. Parent directories need no markers, because the key implies them.
func (s *Store) Mkdir(ctx context.Context, path string, a ufs.Attributes) error {
	if err := s.begin(ctx, "mkdir", path); err != nil || path == "" {
		return err
	}
	if len(s.dirKey(path)) > maxKeyBytes {
		return dfs.Errorf(dfs.NameTooLong, "mkdir", path, "keys have at most %d bytes: shorten the path",
			maxKeyBytes)
	}
	if a.Checked {
		return s.putMarker(ctx, "mkdir", path)
	}

	e, err := s.Stat(ctx, path)
	switch {
	case err == nil && e.Dir:
		return nil
	case err == nil:
		return dfs.Errorf(dfs.NotDirectory, "mkdir", path, "an object of that name exists")
	case !dfs.IsKind(err, dfs.NotFound):
		return dfs.Wrap(err, "mkdir", path)
	}
	return s.putMarker(ctx, "mkdir", path)
}

// putMarker writes the empty object that represents a directory. It is idempotent.
func (s *Store) putMarker(ctx context.Context, op, path string) error {
	_, err := s.bucket().Put(ctx, s.dirKey(path), &Body{}, ufs.Condition{})
	return s.convertForBucket(err, op, s.dirKey(path))
}

// Remove implements ufs.Store. Removing a directory is not atomic: an object created in it
// concurrently survives, and so does the directory. A directory without a marker disappears with
// its last object.
func (s *Store) Remove(ctx context.Context, path string) error {
	if err := s.begin(ctx, "remove", path); err != nil {
		return err
	}
	if path == "" {
		return dfs.Errorf(dfs.InvalidArgument, "remove", path,
			"the root cannot be removed: unmount the under store instead")
	}

	marker := s.dirKey(path)
	below, err := s.firstObjects(ctx, marker, 3)
	if err != nil {
		return dfs.Wrap(err, "remove", path)
	}

	if len(below) == 0 {
		o, err := s.head(ctx, "remove", s.key(path))
		if err != nil {
			return dfs.Wrap(err, "remove", path)
		}
		return s.removeObject(ctx, path, entryOf("", o))
	}

	if slices.ContainsFunc(below, func(o Object) bool { return o.Key != marker && o.Key != marker+renameMark }) {
		return dfs.Errorf(dfs.NotEmpty, "remove", path, "remove its entries first")
	}
	if below[0].Key == marker && below[0].Size > 0 {
		return dfs.Errorf(dfs.NotEmpty, "remove", path,
			"the object %q has content: remove it with the store's own tools first", marker)
	}

	for _, o := range slices.Backward(below) {
		if err := s.delete(ctx, "remove", o.Key); err != nil {
			return err
		}
	}
	return s.deleteForeignMarker(ctx, "remove", path)
}

// deleteForeignMarker deletes the object with a directory's name if it has Object.Dir set.
func (s *Store) deleteForeignMarker(ctx context.Context, op, path string) error {
	if s.cfg.FlatListing {
		return nil
	}
	o, err := s.head(ctx, op, s.key(path))
	if err == nil && o.Dir {
		return s.delete(ctx, op, o.Key)
	} else if dfs.IsKind(err, dfs.NotFound) {
		return nil
	}
	return err
}
