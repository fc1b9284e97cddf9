// Package inodestore stores the master's state: inodes, clustered by directory, and small records
// in other tables. It defines their encoding and durability, and knows nothing about paths,
// permissions or the journal. Package namespace is its caller.
//
// There are two drivers, which pass the suite in package inodestoretest. OpenPebble returns the
// production store, with a cache of hot inodes. OpenHeap returns an in-memory B-tree for comparison
// and for the simulator.
//
// # Keys
//
// An inode's key is its parent's ID and its name. A directory is therefore one key range in listing
// order, and resolving a path takes one lookup per component. Each table of records has its own key
// range.
//
// # Write path of the Pebble driver
//
//	Apply  ->  write buffer     ->  memtable  ->  sstables
//	           (about 256 KiB)      (64 MiB)      (durable: FlushedIndex)
//
// Apply returns once the write buffer has the effects. A lookup checks the inode cache and then
// each stage from left to right, and caches the result. Apply updates cached entries but adds none.
// A bulk import skips these stages, and adds finished sstables (sorted.go).
//
// # Crash recovery
//
// Neither driver has a write-ahead log, because the journal serves as one. The applied index is
// written atomically with its effects, so a crash reverts the state to some applied index at or
// after FlushedIndex. The journal replays from there, and may be trimmed only up to FlushedIndex.
//
// # Errors
//
// A full disk is NoSpace, and an undecodable state is Corrupted. A failed read is never reported as
// a missing entry.
//
// # Concurrency
//
// Store documents which writing methods may overlap. Reads are always safe. A lookup never waits
// for a disk write, but a scan of recently changed keys first drains the write buffer, and so
// blocks while Pebble stalls writes. Inodes are immutable, because readers, caches and trees share
// them.
package inodestore

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// Inode is an entry of the namespace. A stored *Inode is immutable; modify a copy.
type Inode struct {
	ID     dfs.InodeID
	Parent dfs.InodeID
	Name   string

	Type      dfs.FileType
	Target    string // the target of a symbolic link, or the description of a special file
	Mode      uint32
	Owner     string
	Group     string
	Length    int64
	BlockSize int64
	ModTime   time.Time
	// ChangeTime is when attributes were last set. It is zero, and takes no space, if they never
	// were.
	ChangeTime time.Time
	// DiscoveredHour is when a sync last found new content in the under store, in hours since 1970.
	// It is 0 if the modification time was recent then.
	DiscoveredHour uint32

	Version     uint64 // the version of the readable content; 0 if no write has completed yet
	LastVersion uint64 // the highest version ever assigned; versions are not reused
	Writing     bool   // LastVersion is being written
	Persist     dfs.PersistState
	Fingerprint string
	// ChangeStamp is ufs.Entry.ChangeStamp as of the current version, or 0 if that is unknown. It is
	// stored only with a fingerprint that is a ufs.Digest.
	ChangeStamp uint32
	// HashScope is mounttable.Mount.HashScope for a file that was found in such a store.
	HashScope uint64
	MountID   dfs.MountID // the under-store mount rooted at this directory, or 0
	Pinned    bool
	Loaded    bool // the directory's children were loaded from the under store
	// Unpublished is set while no version of the file can have reached the under store. Whatever
	// the store has at the file's path then belongs to another program.
	Unpublished bool
	// OverwriteUnconfirmed is set on an empty, Unpublished file if a failed overwrite of it may
	// have reached the under store.
	OverwriteUnconfirmed bool

	Explicit  bool // someone has chosen the owner, mode or an ACL
	StoreACL  bool // the ACLs are the under store's own
	Private   bool // the mount point is closed because its store has credentials and has not been given modes
	Prunable  bool // the directory stands for the prefix of a key
	OwnMarker bool // Forebay has written the marker of this Prunable directory
	Emptied   bool // Forebay has removed the last entry of this directory in an object store
	// Unattributed is set on a symbolic link that a sync has found in a store without owners. Any
	// writer of that store may have created it, so Owner is no reason to trust it.
	Unattributed bool

	// Writer is the user for whom the entry will be persisted. It is empty for the superuser.
	// Package namespace defines the encoding.
	Writer string
	// Mover is the user who gave this directory its parent while it had unpersisted files, if any.
	Mover string
	// Expected has the permissions of objects that failed operations may have left below this
	// directory. Package namespace defines the encoding.
	Expected string
	// Held is set while the entry is closed after a restore, and has the permissions that a release
	// gives it. Package namespace defines the encoding.
	Held string
	// StoredAttributes encodes the mode, owner and group last seen in the under store, if they
	// differ from the inode's own. Package namespace defines the encoding.
	// For a directory, it also has the ufs.Entry.DirectoryID.
	StoredAttributes string
	// Replaces identifies the under-store object that this unpersisted version is to replace. It is
	// empty if that is unknown. Package namespace defines the encoding.
	Replaces string
	// StorageClass is ufs.Entry.StorageClass as of the last sync.
	StorageClass string

	ReplicationMin     int32
	PolicyReplicas     int32 // the part of ReplicationMin that a policy has added
	PinnedByPolicy     bool  // Pinned is set only because a policy asks for it
	ReplicationMax     int32
	ReplicationDurable int32
	Xattr              map[string][]byte
}

// Completed reports whether the inode is a directory or has readable content.
func (n *Inode) Completed() bool { return n.Type == dfs.TypeDirectory || n.Version > 0 }

// IsDir reports whether the inode is a directory.
func (n *Inode) IsDir() bool { return n.Type == dfs.TypeDirectory }

// Table identifies a set of records other than inodes. The values are persistent and must not be
// reused.
type Table byte

// The tables, each described as key -> value. ‖ denotes concatenation.
const (
	// TableMeta holds the journal position, the ID counters and the cluster ID.
	TableMeta Table = 'm'
	// TableLocation maps inode ID -> parent ID, name, so that an inode can be found by its ID. It
	// covers every directory, and every file that is unpersisted, pinned or held, or has a
	// minimum replication.
	TableLocation Table = 'l'
	// TableSession maps session ID [‖ first sequence] -> session, cached responses.
	TableSession Table = 's'
	// TableMount maps mount ID -> under-store mount.
	TableMount Table = 'M'
	// TablePersist maps inode ID -> the stamp of the generation that queued the file.
	TablePersist Table = 'p'
	// TableOpenWrite maps inode ID -> version, session, write type, parent ID, name.
	TableOpenWrite Table = 'w'
	// TableIntent maps session ID ‖ sequence -> subject ‖ optional redo record. It lists the
	// unfinished mutations that may already have changed an under store.
	TableIntent Table = 'I'
	// TablePurgeQueue is the set of IDs of removed directories whose contents remain. The value is
	// empty, except while an import is about to attach the directory to the tree.
	TablePurgeQueue Table = 'g'
	// TableReplicas is the set of IDs of files with a minimum replication.
	TableReplicas Table = 'r'
	// TablePin maps the IDs of pinned files to their versions.
	TablePin Table = 'P'
	// TableHeld is the set of IDs of inodes in which Held is set.
	TableHeld Table = 'H'
	// TableJob maps job ID -> job, job ID ‖ task ID -> unfinished task, and 0 -> last job ID.
	TableJob Table = 'j'
	// TableDirs maps directory ID -> number of subdirectories.
	TableDirs Table = 'd'
	// TableDirTimes maps directory ID -> when its entries last changed.
	TableDirTimes Table = 'T'
	// TableLock maps inode ID -> the file's locks and their owners.
	TableLock Table = 'k'
	// TableAccess maps an inode ID, a mount ID or 0 -> the latest time, in hours since 1970, at
	// which that file, any file of that mount, or any file may have been read.
	TableAccess Table = 'a'
	// TableUnmappable maps directory ID -> proto.Unmappable, which lists the directory's
	// under-store entries whose names are not valid in a path.
	TableUnmappable Table = 'u'
	// TableRename maps inode ID -> its unfinished rename in an under store.
	TableRename Table = 'R'
	// TableUsage maps directory ID -> the totals of its tree, its quota and its cache share.
	TableUsage Table = 'U'
	// TableQuota is the set of IDs of directories with a quota.
	TableQuota Table = 'Q'
	// TableListing maps directory ID -> the key up to which an unfinished listing has loaded it.
	TableListing Table = 'L'
	// TableSyncTime maps directory ID -> when its entries last matched the under store.
	TableSyncTime Table = 'y'
	// TableGateway maps kind ‖ key -> a gateway's record, and 0 ‖ kind -> the number of such
	// records.
	TableGateway Table = 'G'
	// TableSnapshot maps a directory's path ‖ 0 ‖ name -> proto.DatasetSnapshot.
	TableSnapshot Table = 'S'
	// TableSharedPin is the set of inode ID ‖ version ‖ tree ID, for the cache keys in the pinned
	// trees of dataset snapshots. For a pinned file with a shared key, its own ID replaces the tree
	// ID.
	TableSharedPin Table = 'N'
	// TablePinnedTree has the same records as tree ID ‖ inode ID ‖ version.
	TablePinnedTree Table = 'n'
)

// Reader reads the applied state. Its methods are safe for concurrent use with each other and with
// Apply. A caller that needs a consistent view across calls must hold its own lock.
type Reader interface {
	// Child returns a directory entry, or nil, nil if there is none.
	Child(parent dfs.InodeID, name string) (*Inode, error)
	// List calls yield for each entry of a directory whose name is greater than after, in ascending
	// order, until yield returns false.
	List(parent dfs.InodeID, after string, yield func(*Inode) bool) error
	// Record returns a record's value, or nil, nil if there is none. An empty value is not nil.
	Record(t Table, key []byte) ([]byte, error)
	// Records calls yield for each record of a table that has prefix and a key >= from, in
	// ascending order, until yield returns false. key and value are valid only during the call.
	Records(t Table, prefix, from []byte, yield func(key, value []byte) bool) error
}

// Batch collects unconditional writes that are applied atomically and in order.
type Batch interface {
	PutInode(n *Inode) // stores n at (n.Parent, n.Name)
	// PutInodeRecord is like PutInode for an encoded record that has passed CheckInode. It is much
	// faster, but evicts the inode from the cache instead of updating it. It is meant for
	// followers, which serve few reads.
	PutInodeRecord(parent dfs.InodeID, name string, record []byte)
	DeleteInode(parent dfs.InodeID, name string)
	PutRecord(t Table, key, value []byte)
	DeleteRecord(t Table, key []byte)
	// Ingest adds the inodes of a table from TableWriter that has passed CheckTable. It bypasses
	// the cache and is not atomic with the batch, so the inodes' parents must be new directories
	// that no reader can reach before Apply returns, and that the batch does not otherwise write
	// to.
	Ingest(table []byte)
}

// Store holds all of a master's durable state.
type Store interface {
	Reader
	// Apply atomically writes the batch that fill builds, and sets the applied index to index. The
	// writes are readable when Apply returns, and durable once FlushedIndex reaches index. Calls
	// must be serialized.
	Apply(index uint64, fill func(Batch)) error
	AppliedIndex() uint64
	FlushedIndex() uint64
	// Flush makes all applied entries durable.
	Flush() error
	// Checkpoint flushes, writes a consistent, synced copy to the new directory dir, and returns
	// the copy's applied index. It may run concurrently with Apply.
	Checkpoint(dir string) (uint64, error)
	// Replace replaces the state with the checkpoint in dir, which it consumes. Concurrent readers
	// see either state. It must not overlap with Apply, Flush or Checkpoint. After an error the
	// state is unchanged.
	Replace(dir string) error
	// Stats returns statistics. It may be called at any time before Close.
	Stats() Stats
	// Close flushes and closes the store. No other call may overlap or follow it.
	Close() error
}

// Stats describes a store for reports and metrics.
type Stats struct {
	Inodes      int64 // counted only by the heap driver; includes inodes that await purging
	DiskBytes   int64
	CacheBytes  int64
	CacheHits   int64
	CacheMisses int64
}
