// Package ufs is the under store seam: the small interface that every driver (local, s3, mem) implements, and behaviour
// added by wrapping (Retry, Throttle, Metrics, Faults, ReadOnly). It owns no data. Masters use it for metadata, workers
// for data. Package drivers opens a store by its URI; package ufstest holds the conformance suite that every driver runs.
//
// Wrappers compose from the inside out. The usual order is
//
//	driver -> Metrics (each attempt is counted) -> Throttle (each attempt is paid for) -> Retry -> Final -> ReadOnly
//
// Each layer has its place for a reason. Metrics next to the driver sees what the store is really asked, retries
// included. Throttle inside Retry makes a retry wait for its turn like any other call, so that a store in trouble is
// not asked more often than its owner allows. Final outside of Retry changes the kind of what no retry could mend,
// which Retry would else not recognize. ReadOnly outermost refuses without a request.
//
// # Life of a read
//
// A worker opens a range of an object with the fingerprint that its master knows; the driver's reader tells which
// content it has open. A connection that breaks shows as Unavailable from Read; Retry opens the rest of the range anew,
// and refuses to go on (Stale) when the fingerprint is another one by then. Bytes of two contents are never mixed.
//
// # Life of a write
//
// Create, Write in order, Commit or Abort. Nothing is visible before Commit, and Commit is durable when it returns. Who
// calls Create calls Abort in the end, whatever happened in between: it is what gives back the temporary file, the
// upload and its memory. A driver keeps what a failed call did not take, so that Retry can repeat that call alone.
//
// # Failure
//
// Unavailable is the one kind that is worth a repetition, so a driver that gives it to a failure that lasts makes
// callers wait in vain, and one that gives another kind to a hiccup makes writes fail that need not. Every driver maps
// what it hears by a table (errors.go), with UnderStore for what is in no row.
//
// # Adding a driver
//
// A driver is a package that implements Store for one sort of system. It calls CheckPath before it touches anything, gives each
// error the kind that tells callers what they may do, and retries nothing itself: retries, throttles and metrics are wrappers. It
// passes ufstest.Run, whose options say what its system lacks, and package drivers finds it by the scheme of a URI.
package ufs

import (
	"context"
	"errors"
	"io"
	"iter"
	"time"
)

// Entry is one object or directory of an under store.
type Entry struct {
	Name    string // last component
	Dir     bool
	Size    int64 // bytes; 0 for directories
	ModTime time.Time
	Mode    uint32 // permission bits; 0 when the store has none
	Owner   string // "" when the store has none
	Group   string
	// Fingerprint changes whenever the content may have changed (etag, or size, mtime and inode). Directories have none.
	Fingerprint string
	// Symlink is the target of a symbolic link, and empty for every other entry. A link has no size
	// and no fingerprint.
	Symlink string
	// Unmappable is set, by List only, for something that the store holds but that no path of the
	// namespace can name. It gives the reason. Name is then the raw name or key relative to the
	// listed directory, and the other fields are unset.
	Unmappable string
}

// Attributes are the permission bits and ownership of a new directory or symbolic link. Stores
// without ownership ignore them. If the process may not assign Owner or Group, or the host does not
// know them, the entry keeps the ones that the store gives it.
type Attributes struct {
	Mode         uint32
	Owner, Group string
}

// CreateOptions configure Store.Create.
type CreateOptions struct {
	// Mode, Owner and Group apply to a new file as Attributes do. A file that replaces another keeps
	// that file's owner, mode and extended attributes. In both cases the setuid and setgid bits are
	// stored only if Mode has them and the file really belongs to Owner and Group.
	Mode         uint32
	Owner, Group string
	// Exclusive makes Create or Commit fail with AlreadyExists if the store has anything at the path.
	Exclusive bool
}

// RenameOptions configure Store.Rename.
type RenameOptions struct {
	// NoReplace makes the rename fail with AlreadyExists if the store has anything at the target.
	NoReplace bool
	// Resume reports that an earlier call with the same paths had an unknown outcome, so the target
	// may already hold this rename's own copy.
	Resume bool
	// Replaces is the fingerprint that the target had before the rename, if the caller knows one.
	// A target that still has it is no evidence that an earlier attempt succeeded.
	Replaces string
}

// Errors that a store without atomic renames wraps when a directory rename fails. Any other error
// from a rename means that the source is intact and that no copies remain at the target.
var (
	// ErrRenameUnfinished means that the store holds a partial rename. The caller must call Rename
	// again with the same paths until it returns nil or another error.
	ErrRenameUnfinished = errors.New("the directory rename is unfinished")
	// ErrSourceRemains means that the target is complete, but that the store refused to delete some
	// of the source objects.
	ErrSourceRemains = errors.New("objects remain at the source of the rename")
)

// Store is one under store, rooted where it was opened. Paths are relative to that root, separated by "/", without a
// leading or trailing slash; "" is the root itself. Names are passed as they are: a driver must never let a path leave
// its root. No operation follows a symbolic link: a link in a non-final component is NotDirectory.
//
// Errors are dfs.Errors: NotFound, AlreadyExists, NotDirectory, IsDirectory, NotEmpty, PermissionDenied, ReadOnly,
// NoSpace, Unavailable (worth a retry), UnsupportedFeature, UnderStore for the rest. Every method may be called
// concurrently. Methods do not retry on their own; wrap with Retry.
type Store interface {
	// Stat tells about one path. A store without directories answers for a prefix with objects below it, and for "".
	Stat(ctx context.Context, path string) (Entry, error)
	// List yields the direct children of dir whose name is greater than after, in ascending byte order of their names,
	// at constant memory where the store allows. It ends at the first error. A missing directory yields NotFound.
	// Entries with Unmappable set come between the others and are exempt from the ordering.
	List(ctx context.Context, dir, after string) iter.Seq2[Entry, error]
	// Open reads length bytes from offset; a range past the end is cut short. ctx covers the reader's whole life.
	Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error)
	// Create starts a new object, making parents as needed. Nothing is visible before Commit, which replaces what was
	// there. ctx covers the writer's life up to Commit.
	Create(ctx context.Context, path string, o CreateOptions) (Writer, error)
	// Remove removes an object, a symbolic link or an empty directory.
	Remove(ctx context.Context, path string) error
	// Rename moves an object or a whole directory, replacing a target object; a target directory must be empty. Parents
	// of the target are made as needed. A store without renames copies and deletes in steps: a rename that was cut off
	// goes on when it is called again with the same paths. A staged object that replaces a file keeps that
	// file's attributes as in CreateOptions, and never replaces a symbolic link.
	Rename(ctx context.Context, from, to string, o RenameOptions) error
	// Mkdir makes a directory and its parents; one that exists is no error, and keeps its attributes.
	Mkdir(ctx context.Context, path string, a Attributes) error
	// Close releases the store's resources.
	Close() error
}

// Writer receives the content of one object in order. One task uses it.
//
// After an Unavailable error a call may be repeated: Write with what it did not take (p[n:]), Commit as it was. The
// driver settles what the first attempt did, so that a repeated Commit publishes the object once.
type Writer interface {
	io.Writer
	// Commit makes the object visible, durably, and tells its entry.
	Commit(ctx context.Context) (Entry, error)
	// Abort drops what was written. It is safe after Commit, and then does nothing.
	Abort()
}

// AttrSetter is implemented by stores that keep mode and owner. Find it with As, since stores come wrapped.
// A file gets the setuid bit only if the same call sets its owner, and the setgid bit only if the
// same call sets its group.
type AttrSetter interface {
	SetAttr(ctx context.Context, path string, mode *uint32, owner, group *string, modTime *time.Time) error
}

// Symlinker is implemented by stores that are POSIX file systems. Such stores also keep owners and
// modes, and rename directories atomically. Find it with As.
type Symlinker interface {
	// Symlink creates a symbolic link and any missing parents. It returns AlreadyExists if the store
	// has anything at path.
	Symlink(ctx context.Context, path, target string, a Attributes) error
}

// Identifier is implemented by stores whose URI can come to denote different storage, such as a
// directory on which a share may or may not be mounted. Find it with As.
type Identifier interface {
	// ID identifies the storage that the URI denotes now. A store opened with that value as
	// OptionStoreID fails with Unavailable whenever the URI denotes anything else.
	ID(ctx context.Context) (string, error)
}

// Mount options that both the master and the directory driver interpret.
const (
	// OptionStoreID holds the expected result of Identifier.ID, or AnyStoreID.
	OptionStoreID = "store_id"
	// AnyStoreID disables the identity check.
	AnyStoreID = "any"
	// OptionFollowSymlinks presents symbolic links as their targets. It requires a read-only mount.
	OptionFollowSymlinks = "follow_symlinks"
)

// Fingerprinted is implemented by readers of stores that know which content they read: a reader of pages compares it
// with the one that it expects, at no further request.
type Fingerprinted interface {
	Fingerprint() string
}

// FingerprintOf is the content that r reads, or "" when its store cannot tell.
func FingerprintOf(r io.Reader) string {
	if f, ok := r.(Fingerprinted); ok {
		return f.Fingerprint()
	}
	return ""
}

// As finds the outermost layer of s that implements T.
func As[T any](s Store) (T, bool) {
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
