// Package ufs defines the interface to under stores (under file systems), and wrappers that add
// behavior to any driver. Masters use an under store for metadata and workers use it for data.
// Package drivers opens one by URI, and package ufstest has the conformance suite.
//
// # Wrappers
//
// The usual order, from the inside out, is
//
//	driver -> Metrics -> Throttle -> Retry -> Final -> ReadOnly
//
// Metrics and Throttle are inside Retry so that every attempt is counted and rate-limited. Final
// converts the errors that retries did not resolve. ReadOnly rejects writes before they cost a
// request.
//
// One type, wrapper, implements the methods for all of these. It describes each call, and passes it
// to an interceptor, which adds the behavior. A new method that sends a request therefore needs one
// implementation, in wrapper.go. Callers find an optional interface with As, never with a type
// assertion, because a wrapper also has the methods that its driver lacks.
//
// # Reads
//
// A worker opens a range of an object and compares the reader's fingerprint with the one that the
// master recorded. If the connection breaks, Read returns Unavailable and Retry reopens the rest of
// the range. It fails with Stale if the fingerprint has changed, so bytes of two versions are never
// mixed.
//
// # Writes
//
// A write is Create, calls of Write or Splice, Prepare and Commit. Nothing is visible before
// Commit, which is one short step that can depend on what it replaces. The object is durable when
// Commit returns. The caller must always call Abort at the end, which releases the temporary file
// or upload. A driver keeps its state after a failed call, so that Retry can repeat just that call.
//
// # Errors
//
// Only Unavailable is retried, so a driver must use it for transient failures and for nothing else.
// Drivers map native errors to kinds with a table, and default to UnderStore.
//
// # Adding a driver
//
// For an object store, implement objectstore.Bucket. Otherwise implement Store, and call CheckPath
// first in every method. Leave retries, throttling and metrics to the wrappers. Call ufstest.Run in
// the driver's tests, and add its URI scheme to package drivers.
package ufs

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"io"
	"iter"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs/transfer"
)

// Entry describes an object, directory or symbolic link in an under store.
type Entry struct {
	Name    string // last component
	Dir     bool
	Size    int64 // bytes; 0 for directories
	ModTime time.Time
	Mode    uint32 // permission bits; 0 when the store has none
	Owner   string // "" when the store has none
	Group   string
	// ACL and DefaultACL are the store's own access control lists, in the format of dfs.ACL.String.
	// Only Stat and List set them. ACL agrees with Mode, and is empty if Mode says it all.
	ACL, DefaultACL string
	// Fingerprint changes whenever the content may have changed. In an object store it is the
	// object's ETag without quotes (in GCS, its generation). In a file system it is the Digest of
	// size, mtime and inode number. Directories have none. See also dfs.OpenFingerprintPrefix.
	Fingerprint string
	// ChangeStamp is a hash of a file's ctime, or 0 if the store has none. It reveals a rewrite that
	// keeps the fingerprint, but also changes with the file's attributes, name and links. So it
	// outdates cached data, and is no condition of a write. Only a Digest fingerprint has one.
	ChangeStamp uint32
	// DirectoryID tells a directory of a file system from others that have had its path. It may be
	// empty; see OtherDirectory.
	DirectoryID string
	// StorageClass is the class of an object in S3. It is empty for the standard class, and in
	// other stores.
	StorageClass string
	// Properties is set, by Stat only, if the store keeps properties. Instead of the tags there is
	// only their number, TagCount; see ReadProperties.
	Properties *dfs.Properties
	TagCount   int
	// Symlink is the target of a symbolic link, and empty for every other entry. A link has no size
	// and no properties, and only in an object store has it a fingerprint.
	Symlink string
	// Unmappable is set, by List only, for an entry that cannot appear in the Forebay namespace,
	// such as a key with a ".." component. It gives the reason. Name is then the raw name or key
	// relative to the listed directory, and the other fields are unset.
	Unmappable string
}

// OtherDirectory reports whether e is certainly not the directory that had the given DirectoryID.
// An ID is an inode number, followed by a hyphen and the creation time if the machine can see that.
func (e Entry) OtherDirectory(id string) bool {
	compatible := strings.HasPrefix(e.DirectoryID+"-", id+"-") || strings.HasPrefix(id, e.DirectoryID+"-")
	return id != "" && e.DirectoryID != "" && !compatible
}

// MayPostdate reports whether, by the store's clock, e may have been written after t. In S3 and
// Swift, only that tells a new object from an earlier one with the same bytes, and their times are
// whole seconds.
func (e Entry) MayPostdate(t time.Time) bool {
	return e.ModTime.After(t) || e.ModTime.Equal(t.Truncate(time.Second))
}

// Attributes are the permission bits and ownership of a new directory or symbolic link. Stores
// without ownership ignore them. If the process may not assign Owner or Group, or the host does not
// know them, the entry keeps the ones that the store gives it; see WithServerAccess.
type Attributes struct {
	Mode         uint32
	Owner, Group string
	// Checked reports that the caller has recently found nothing at the path, so that Mkdir need
	// not look again.
	Checked bool
	// Exclusive makes Mkdir in a store with owners fail with AlreadyExists if the directory exists.
	Exclusive bool
}

// WithServerAccess returns the mode for an entry that the servers' user owns in a store on behalf
// of another user. The servers must be able to read such a file, and to change such a directory,
// whatever its mode in the namespace. That gives their user nothing that chmod would not.
func WithServerAccess(mode uint32, dir bool) uint32 {
	if dir {
		return mode | 0o700
	}
	return mode | 0o400
}

// CreateOptions configure Store.Create.
type CreateOptions struct {
	// Properties are those of the new object, as far as the store can hold them. With InStore, the
	// object keeps those of the object that it replaces, if there is one. Otherwise it keeps only
	// that object's encryption, unless Properties asks for another. An object without a content
	// type gets the one that its name suggests.
	Properties dfs.Properties
	// MayDropEncryption turns CheckEncryption off.
	MayDropEncryption bool
	// WaitForStore makes Retry wait for a store that is away, up to and including Prepare. It is
	// for data that cannot be written again.
	WaitForStore bool
	// Symlink, if not empty, makes the object a symbolic link with this target. The writer then
	// accepts no data. It is only for a SymlinkWriter.
	Symlink string
	// Completion, if not nil, is the content. The writer then accepts no data. It is only for an
	// Uploader.
	Completion *Completion
}

// Store is an under store. Paths are relative to its root and separated by "/", without a leading
// or trailing slash; "" is the root itself. A driver must never let a path escape its root. No
// operation follows a symbolic link: a link in a non-final component is NotDirectory.
//
// Errors are dfs.Errors, mainly of the kinds NotFound, AlreadyExists, NotDirectory, IsDirectory,
// NotEmpty, PermissionDenied, ReadOnly, NoSpace, UnsupportedFeature, Unavailable (transient) and
// UnderStore (anything else). All methods are safe for concurrent use. They do not retry; see
// Retry.
type Store interface {
	// Stat returns the entry at path. In an object store, the root and any prefix with objects
	// below it are directories.
	Stat(ctx context.Context, path string) (Entry, error)
	// List yields the children of dir whose names are greater than after, in ascending byte order,
	// using constant memory where the store allows. It stops at the first error, and yields
	// NotFound for a missing directory. Entries with Unmappable set are exempt from the ordering.
	List(ctx context.Context, dir, after string) iter.Seq2[Entry, error]
	// Open returns a reader of length bytes from offset. A range that extends past the end is
	// truncated. ctx applies until the reader is closed. Open returns Incomplete for a file whose
	// length is unknown, because another program is writing it.
	Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error)
	// Create starts writing an object. It neither looks at nor changes anything that other programs
	// see. An object store sends no request, unless it must find a key for an encrypted copy. ctx
	// applies also to the writer's Write, Splice and Rewrite calls.
	Create(ctx context.Context, path string, o CreateOptions) (Writer, error)
	// Remove removes an object, a symbolic link or an empty directory.
	Remove(ctx context.Context, path string) error
	// Rename moves an object or a directory tree, creating the target's parents as needed. It
	// replaces a target object or an empty target directory. An object store copies, calls
	// o.Commit, and then deletes. After an error, o.Progress tells how far it got.
	Rename(ctx context.Context, from, to string, o RenameOptions) error
	// Mkdir creates a directory and any missing parents. An existing directory is not an error, and
	// keeps its attributes.
	Mkdir(ctx context.Context, path string, a Attributes) error
	// Close releases the store's resources.
	Close() error
}

// Writer writes one object. It is not safe for concurrent use.
//
// After an Unavailable error, Write may be repeated with the unwritten bytes (p[n:]), and Rewrite,
// Prepare and Commit may be repeated as they are.
type Writer interface {
	io.Writer
	// Splice appends an extent without transferring its data, and reports whether it did. If it
	// returns false or an error, it has appended nothing. Most callers use Append.
	Splice(e Extent) (bool, error)
	// Rewrite replaces bytes that were written before. An object store can only replace whole
	// parts, which consecutive calls must cover. This call or Prepare returns UnsupportedFeature if
	// they do not, or if the store cannot replace anything.
	Rewrite(p []byte, offset int64) error
	// Prepare ends the data and does all slow work, but makes nothing visible. It returns the
	// fingerprint that the object will have, or "" if that cannot be known yet. It is idempotent.
	// An object that an object store receives in one request stays in memory.
	Prepare(ctx context.Context) (fingerprint string, err error)
	// Commit calls Prepare if needed, creates missing parents, and makes the object visible and
	// durable if o.If holds. It returns the entry of that object, even if another has already
	// replaced it. It sends no request after ctx has ended.
	//
	// An error that wraps ErrOutcomeUnknown means that this call or an earlier one may have
	// committed the object; a further call may be able to find out. Any other error proves that the
	// object is not committed, and the writer can then be committed with other options.
	Commit(ctx context.Context, o CommitOptions) (Entry, error)
	// Abort discards the written data. It never undoes a commit.
	Abort()
}

// AttrSetter is implemented by stores that keep modes and owners. Find it with As. A nil argument
// leaves that attribute unchanged. A file gets the setuid bit only if the same call sets its owner,
// and the setgid bit only if the same call sets its group.
type AttrSetter interface {
	SetAttr(ctx context.Context, path string, mode *uint32, owner, group *string, modTime *time.Time) error
}

// WholeLister is implemented by stores in which a part of a directory's listing takes as many
// requests as all of it.
type WholeLister interface {
	// ListsWhole does nothing. It only marks the store.
	ListsWhole()
}

// Hierarchical is implemented by stores that keep owners and modes, and rename directories
// atomically, but have no symbolic links. They have no setgid bit either, and give every new entry
// the group of its directory.
type Hierarchical interface {
	// POSIX does nothing. It only marks the store.
	POSIX()
}

// IsPOSIX reports whether s keeps owners and modes, and renames directories atomically.
func IsPOSIX(s Store) bool { return Supports[Symlinker](s) || Supports[Hierarchical](s) }

// Symlinker is implemented by stores that are POSIX file systems. Such stores also keep owners and
// modes, and rename directories atomically. Call it through Symlink.
type Symlinker interface {
	// Symlink creates a symbolic link and any missing parents. It returns AlreadyExists if the
	// store has anything at path.
	Symlink(ctx context.Context, path, target string, a Attributes) error
}

// Identifier is implemented by stores whose URI may refer to different storage over time, such as a
// directory on which an NFS share may or may not be mounted. Find it with As.
type Identifier interface {
	// ID identifies the storage that the URI denotes now. A store opened with that value as
	// OptionStoreID fails with Unavailable whenever the URI denotes anything else.
	ID(ctx context.Context) (string, error)
}

// WriterDetector is implemented by stores whose files can be read while another program has them
// open for writing. Removing such a file loses what that program writes next. Find it with As.
type WriterDetector interface {
	// HasWriter reports whether a program has the file open for writing. It returns false if it
	// cannot tell.
	HasWriter(ctx context.Context, path string) bool
}

// Sweeper is implemented by stores in which a crash leaves uploads behind, which the store bills.
// They sweep the old ones by themselves, but only while they are written. Find it with As.
type Sweeper interface {
	// SetUploader marks the store's uploads with an ID that no other running process has. It must
	// be called before the store is used.
	SetUploader(id string)
	// Sweep aborts the old uploads, and all that have the store's ID. None of those may be running.
	Sweep(ctx context.Context)
}

// Scheduled is implemented by stores that upload in the background, or can tell when they are
// throttled. Find it with As.
type Scheduled interface {
	// SetScheduler makes the store share a scheduler with its user. It must be called before the
	// store is used.
	SetScheduler(*transfer.Scheduler)
}

// Under-store mount options that both the master and the local driver interpret.
const (
	// OptionStoreID holds the expected result of Identifier.ID, or AnyStoreID.
	OptionStoreID = "store_id"
	// AnyStoreID disables the identity check.
	AnyStoreID = "any"
	// OptionServerAuth lets a mount use the cloud credentials of the masters and workers.
	OptionServerAuth = "server_auth"
	// OptionFollowSymlinks presents symbolic links as their targets. It requires a read-only mount.
	OptionFollowSymlinks = "follow_symlinks"
	// OptionChangeTime makes a file's ctime part of its fingerprint. It requires a read-only mount.
	OptionChangeTime = "ctime"
)

// Fingerprinted is implemented by readers that know the fingerprint of the content that they read,
// so that callers can verify it without another request.
type Fingerprinted interface {
	Fingerprint() string
}

// FingerprintOf returns the fingerprint of the content that r reads, or "" if it is unknown.
func FingerprintOf(r io.Reader) string {
	if f, ok := r.(Fingerprinted); ok {
		return f.Fingerprint()
	}
	return ""
}

// As returns the outermost layer of s that implements T, or false unless the driver implements T.
func As[T any](s Store) (T, bool) {
	if !Supports[T](s) {
		var none T
		return none, false
	}
	return outermost[T](s)
}

// outermost returns the outermost layer of s that is a T.
func outermost[T any](s Store) (T, bool) {
	for {
		if t, ok := s.(T); ok {
			return t, true
		}
		w, ok := s.(interface{ Unwrap() Store })
		if !ok {
			var none T
			return none, false
		}
		s = w.Unwrap()
	}
}

// Supports reports whether the driver inside all wrappers of s implements T.
func Supports[T any](s Store) bool {
	for {
		w, wraps := s.(interface{ Unwrap() Store })
		if !wraps {
			_, ok := s.(T)
			return ok
		}
		s = w.Unwrap()
	}
}

// Digest returns the fingerprint for the attributes that identify a version of a file. It is
// a 40-bit hash in hexadecimal, because the master keeps one for every file. A change goes
// unnoticed only if it also preserves the size, and then with a probability of one in a trillion.
func Digest(version string) string {
	var sum [8]byte
	var text [2 * dfs.DigestBytes]byte
	binary.BigEndian.PutUint64(sum[:], xxhash.Sum64String(version))
	hex.Encode(text[:], sum[:dfs.DigestBytes])
	return string(text[:])
}

// FileFingerprint returns the fingerprint of a file in a file system, which is normally the Digest
// of version. A user can choose a modification time that gives any digest, and might replace a
// snapshot repository. So a file in a repository gets the whole of version, and its owner.
func FileFingerprint(path, version, owner string) string {
	if InRepository(path) {
		return version + "-" + owner
	}
	return Digest(version)
}

// TypedStatter is implemented by object stores, whose Stat needs one request to look for an object
// and another to look for a directory. Call it through StatAs.
type TypedStatter interface {
	// StatAs is like Stat, but first looks only for a directory if dir is set, and otherwise only
	// for a file. If that exists, it costs one request, and does not notice an entry of the other
	// type.
	StatAs(ctx context.Context, path string, dir bool) (Entry, error)
}

// StatAs is Stat for a caller that expects a directory or a file. It works on every store.
func StatAs(ctx context.Context, s Store, path string, dir bool) (Entry, error) {
	if typed, ok := As[TypedStatter](s); ok {
		return typed.StatAs(ctx, path, dir)
	}
	return s.Stat(ctx, path)
}
