// Package cachedir manages the directories in which `forebay mount STORE` keeps its caches. It
// chooses a directory for each FUSE mount, locks it, sizes it, and removes those that are no longer
// used. It never looks into a cache or contacts a server.
//
// A store's directories are named ROOT/NAME-HASH-NUMBER, one for each simultaneous FUSE mount. The
// store's location determines HASH. NUMBER is random, because a process whose directory was deleted
// may still stage files at its path. A directory belongs to the process that holds its cacheLock.
// ROOT has a lock file too, which is held briefly to choose or remove a directory.
package cachedir

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/format"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/host/statedir"
	"github.com/forebay/forebay/system/host/trust"
)

const (
	lockFile   = "lock"
	recordFile = "mount.json"
	stagingDir = "staging"
	stateDir   = "state"
	removedDir = "removed" // holds the state while it is being removed
	// workerIDFile identifies a cache without its lock and record. It may have pending files.
	workerIDFile = workerDir + "/worker.id"
	workerDir    = stateDir + "/worker" // has the cached data

	// maxIdle is how long a cache is kept after its last use.
	maxIdle = 30 * 24 * time.Hour
	// claimWait is how long Claim waits for a process that is starting or stopping. It then takes
	// another directory.
	claimWait     = 30 * time.Second
	claimInterval = 20 * time.Millisecond
	maxNameBytes  = 40
)

// Record describes the current or last use of a directory.
type Record struct {
	Store         string `json:"store"`
	MountPoint    string `json:"mountPoint"` // absolute, without symbolic links
	Master        string `json:"master"`     // the address of the master
	CapacityBytes int64  `json:"capacityBytes"`
	UsedBytes     int64  `json:"usedBytes"`
	// Options has the options with which the metadata was loaded. It is empty in a new directory.
	Options string `json:"options"`
	// EarlierOptions has the Options that this FUSE mount has replaced by emptying the cache.
	EarlierOptions string `json:"earlierOptions,omitempty"`
	// These fields are those of the drivers.Access with which the cache was last validated.
	Principal string `json:"principal"`
	Stamp     string `json:"stamp"`
	StoreID   string `json:"storeId,omitempty"`
	Public    bool   `json:"public"`
	POSIX     bool   `json:"posix"`
	NoPrefix  bool   `json:"noPrefix,omitempty"`
	// Shared is that of the Request.
	Shared bool `json:"shared,omitempty"`

	// A mount of a dataset snapshot borrows the cache of the live files if that is free. LivePoint
	// and LastSnapshot let each kind of mount find its cache again, and SnapshotsOnly marks a cache
	// that was not borrowed. Borrower is the mount point that has kept this mount from its usual
	// cache.
	LivePoint     string `json:"livePoint,omitempty"`
	LastSnapshot  string `json:"lastSnapshot,omitempty"`
	SnapshotsOnly bool   `json:"snapshotsOnly,omitempty"`
	Borrower      string `json:"borrower,omitempty"`

	// Persisted means that the last FUSE mount ended with all of its files in the store.
	Persisted bool `json:"persisted"`
	// Unrestricted means that no file would be open to more users if the cache were emptied.
	Unrestricted bool `json:"unrestricted,omitempty"`
	// PrivateFiles means that the last search found files that only this cache keeps private.
	PrivateFiles bool `json:"privateFiles,omitempty"`
	// Stuck tells the user about pending files that this FUSE mount failed to upload at its start.
	Stuck string `json:"stuck,omitempty"`

	// Commit is the commit that the cached files belong to, if the store is a repository.
	Commit string `json:"commit,omitempty"`
	// Outage is why the store was unreachable when this FUSE mount started, until it is reachable.
	// Offline stays set, because such a FUSE mount stays read-only.
	Outage  string `json:"outage,omitempty"`
	Offline bool   `json:"offline,omitempty"`

	// Source is the URI of what is mounted: Store, or a dataset snapshot in it.
	Source string `json:"source"`
	// Snapshot is the root of the FUSE mount in the namespace, if that is in a dataset snapshot.
	Snapshot dfs.Path `json:"snapshot,omitempty"`
	Digest   string   `json:"digest,omitempty"`
	// PrivateSnapshot means that other users may use the FUSE mount, but not read the snapshot.
	PrivateSnapshot bool `json:"privateSnapshot,omitempty"`
	// PublicRepository is like Public, for another store that has the snapshot's manifest.
	PublicRepository bool `json:"publicRepository,omitempty"`
}

// Dir is the directory of one cache. It is not safe for concurrent use.
type Dir struct {
	Path   string
	Record Record

	lock     *cacheLock // nil unless this process has claimed the directory
	inUse    bool       // another process held the lock when the directory was listed
	lastUsed time.Time
	format0  bool // Record was converted from format 0, and has not been saved
}

// Request says for which FUSE mount Claim must find a directory.
type Request struct {
	Root       string // the absolute path of the directory that holds all caches
	Store      string // the URI
	Location   string // distinguishes stores that have the same URI
	MountPoint string // absolute, without symbolic links
	Snapshot   string // identifies the dataset snapshot to mount; empty for the live files
	Options    string // as in Record
	// Shared means that modes decide who may read. Claim then returns Conflict if the cache that
	// has them is borrowed.
	Shared bool
	// Resuming asks for the directory that a crashed process had for this FUSE mount. Claim returns
	// NotFound if there is none.
	Resuming bool
	// Principal, if set, asks for a directory that was validated for it. Claim returns NotFound if
	// there is none.
	Principal string
	// Convert converts a StateDir of format 0. If it fails, Claim leaves the directory unchanged.
	Convert func(stateDir string) error
}

// Claim locks a directory for a FUSE mount, and creates it if necessary. Only this user can enter
// it. The caller must call Release.
//
// Claim prefers the directory that was last used for the same mount point, and then one with files
// that are not in the store yet. If a directory's process is starting or stopping, Claim waits for
// it, so that a mount right after an unmount gets the same cache.
func Claim(ctx context.Context, h host.Host, r Request) (*Dir, error) {
	if err := MakeRoot(r.Root); err != nil {
		return nil, err
	}

	for start := h.Now(); ; {
		d, err := tryClaim(r, h.Now(), h.Now().Sub(start) < claimWait)
		switch {
		case dfs.IsKind(err, dfs.NotFound), dfs.IsKind(err, dfs.Conflict), dfs.IsKind(err, dfs.UnsupportedFeature):
			return nil, err
		case err != nil:
			return nil, dirError(err, r.Root)
		case d != nil && d.format0:
			if err := d.convert(r); err != nil {
				return nil, err
			}
			continue
		case d != nil:
			return d, nil
		}

		if err := h.Sleep(ctx, claimInterval); err != nil {
			return nil, dfs.Wrap(err, "wait for the cache", r.Root)
		}
	}
}

// Exists reports whether the store of r has a directory that some credentials have validated.
func Exists(r Request) bool {
	return slices.ContainsFunc(list(r.Root), func(d *Dir) bool { return d.isFor(r) && d.Record.Principal != "" })
}

// Covering returns the URI of the store whose free cache suits the snapshot of r best,
// which is r.Store or one above it. If r.Resuming, it is the one that the FUSE mount had. Covering
// returns "" if there is none.
func Covering(r Request) string {
	best := Record{UsedBytes: -1}
	for _, d := range list(r.Root) {
		covers := strings.HasPrefix(r.Store+"/", d.Record.Store+"/") && d.Record.Options == r.Options
		switch {
		case !covers:
		case r.Resuming && d.isUnfinishedAt(r.MountPoint):
			return d.Record.Store
		case r.Resuming, d.inUse && isMounted(d.Record.MountPoint):
		case d.Record.LastSnapshot == r.Snapshot:
			return d.Record.Store
		case d.Record.UsedBytes > best.UsedBytes:
			best = d.Record
		}
	}
	return best.Store
}

func (d *Dir) isFor(r Request) bool { return strings.HasPrefix(filepath.Base(d.Path), namePrefix(r)) }

// suits reports whether r may claim d, which is a cache of its store.
func (d *Dir) suits(r Request) bool {
	switch {
	case r.Principal != "" && r.Principal != d.Record.Principal:
		return false
	case r.Snapshot == "":
		return !d.Record.SnapshotsOnly
	}
	// Other options would empty the cache, which a borrower must not do.
	return d.Record.SnapshotsOnly || d.Record.Options == r.Options
}

// MakeRoot creates the directory that holds all caches. It refuses one that another user controls.
func MakeRoot(root string) error {
	err := trust.CheckDir(root) // Do not take a shared directory away from its other users.
	if err == nil {
		err = disk.MakePrivateDir(disk.Real, root)
	}
	if err != nil {
		return dirError(err, root)
	}
	return nil
}

func dirError(err error, dir string) error {
	const op = "use the cache directory"
	switch {
	case errors.Is(err, trust.ErrUntrusted):
		return dfs.Errorf(dfs.PermissionDenied, op, dir, "%v with --cache-dir", err)
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return dfs.Errorf(dfs.NoSpace, op, dir, "its disk is full: free some space, or choose another --cache-dir")
	}
	return dfs.Errorf(dfs.Unavailable, op, dir, "%v: choose another --cache-dir", err)
}

// tryClaim returns nil if the caller should wait and try again.
func tryClaim(r Request, now time.Time, mayWait bool) (*Dir, error) {
	rootLock, err := tryLock(r.Root)
	if rootLock == nil && err == nil && !mayWait {
		return nil, errors.New("another process keeps it locked")
	} else if rootLock == nil {
		return nil, err
	}
	defer rootLock.Close()

	var candidates []*Dir
	for _, d := range list(r.Root) {
		switch {
		case d.isFor(r) && d.suits(r):
			candidates = append(candidates, d)
		case !d.isFor(r) && d.isObsolete(now):
			d.remove()
		}
	}

	d, wait := choose(candidates, r)
	if wait && mayWait {
		return nil, nil
	}

	if r.Resuming && (d == nil || !d.isUnfinishedAt(r.MountPoint)) {
		return nil, dfs.Errorf(dfs.NotFound, "resume", r.MountPoint,
			"its cache is gone, or the settings now lead to another store: the FUSE mount must be recreated")
	}
	if r.Principal != "" && d == nil {
		return nil, dfs.Errorf(dfs.NotFound, "find the cache of", r.Store,
			"its cache is in use, or was last used with other credentials")
	}

	borrower := borrowerOf(candidates, d, r)
	if borrower != "" && r.Shared {
		return nil, dfs.Errorf(dfs.Conflict, "mount", r.Store, "the dataset snapshot at %s is using its cache, "+
			"which has the modes of its files: unmount that first, and mount it again afterwards", borrower)
	}

	if err := checkPrivateFiles(candidates, d, r); err != nil {
		return nil, err
	}

	if d == nil {
		path, err := os.MkdirTemp(r.Root, namePrefix(r))
		if err != nil {
			return nil, err
		}
		d = &Dir{Path: path, Record: Record{SnapshotsOnly: r.Snapshot != ""}}
	}

	if err := format.Check(disk.Real, d.Path); err != nil {
		return nil, err
	}
	if err := disk.MakePrivateDir(disk.Real, d.Path); err != nil {
		return nil, err
	}
	d.lock, err = tryLockCache(d.Path)
	if d.lock == nil {
		return nil, err
	}
	if d.format0 { // The conversion can take long, so it must not hold the root's lock.
		return d, nil
	}

	statedir.MarkTree(d.Path)
	format.Mark(disk.Real, d.Path)
	if r.Resuming { // The record is still right, and the disk may be full.
		return d, nil
	}

	d.Record.Store = r.Store
	d.Record.MountPoint = r.MountPoint
	d.Record.Shared = r.Shared
	d.Record.Borrower = borrower
	d.Record.EarlierOptions = ""
	if r.Snapshot != "" {
		d.Record.LastSnapshot = r.Snapshot
	} else if borrower == "" {
		d.Record.LivePoint = r.MountPoint
	}

	if err := d.save(); err != nil {
		d.Release()
		return nil, err
	}
	return d, nil
}

// checkPrivateFiles returns Conflict if a mount for other users would get chosen, which may be nil,
// although only another cache knows which files are private.
func checkPrivateFiles(candidates []*Dir, chosen *Dir, r Request) error {
	if !r.Shared || r.Resuming || r.Snapshot != "" || (chosen != nil && chosen.Record.PrivateFiles) {
		return nil
	}

	for _, d := range candidates {
		if d.Record.PrivateFiles && d.HasState() {
			return dfs.Errorf(dfs.Conflict, "mount", r.Store, "other users could read its private files, whose modes "+
				"are in the cache of %s: unmount that, or mount once without --allow-other if it is not mounted",
				d.Record.MountPoint)
		}
	}
	return nil
}

// borrowerOf returns the mount point of a dataset snapshot that has the cache which r would
// otherwise get in the place of chosen, or "".
func borrowerOf(candidates []*Dir, chosen *Dir, r Request) string {
	if r.Snapshot != "" || r.Resuming || (chosen != nil && chosen.Record.LivePoint == r.MountPoint) {
		return ""
	}

	for _, d := range candidates {
		if d.inUse && d.Record.Snapshot != "" {
			return d.Record.MountPoint
		}
	}
	return ""
}

// Unfinished returns the caches in root whose last FUSE mount may have left pending files, and that
// no process is using.
func Unfinished(root string) []*Dir {
	return slices.DeleteFunc(list(root), func(d *Dir) bool {
		return d.inUse || d.Record.Persisted || d.Record.SnapshotsOnly || d.Record.Store == "" || !d.HasState()
	})
}

// IsSibling reports whether other is a cache of the same store as d.
func (d *Dir) IsSibling(other *Dir) bool {
	withoutNumber := func(path string) string { return strings.TrimRight(path, "0123456789") }
	return withoutNumber(d.Path) == withoutNumber(other.Path)
}

// isUnfinishedAt reports whether d's last FUSE mount is at point, and has not ended cleanly.
func (d *Dir) isUnfinishedAt(point string) bool {
	return d.Record.MountPoint == point && !d.Record.Persisted
}

// choose returns the best directory that is not in use, or nil. It also reports whether a better
// one may soon be free.
func choose(candidates []*Dir, r Request) (best *Dir, wait bool) {
	point := r.MountPoint
	rank := func(d *Dir) int {
		switch {
		case d.isUnfinishedAt(point):
			return 0
		case !d.Record.Persisted && !d.inUse:
			return 1
		case r.Shared && r.Snapshot == "" && d.Record.PrivateFiles && !d.inUse:
			return 2
		case r.Snapshot == "" && d.Record.LivePoint == point, r.Snapshot != "" && d.Record.LastSnapshot == r.Snapshot:
			return 3
		}
		return 4
	}

	slices.SortStableFunc(candidates, func(a, b *Dir) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(b.Record.UsedBytes, a.Record.UsedBytes))
	})

	for _, d := range candidates {
		if !d.inUse {
			return d, wait
		}
		wait = wait || d.Record.MountPoint == point || !isMounted(d.Record.MountPoint)
	}
	return nil, wait
}

// isMounted reads the mount table. Accessing point itself would block if its daemon hangs.
func isMounted(point string) bool {
	mounts, err := mountinfo.GetMounts(mountinfo.FSTypeFilter("fuse.forebay"))
	return err != nil || slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool { return m.Mountpoint == point })
}

var (
	unsafeInName = regexp.MustCompile(`[^A-Za-z0-9]+`)
	cacheName    = regexp.MustCompile(`-[0-9a-f]{16}-[0-9]+$`)
)

// namePrefix returns the names of a store's directories without their number.
func namePrefix(r Request) string {
	name := strings.Trim(unsafeInName.ReplaceAllString(r.Store, "-"), "-")
	hash := sha256.Sum256([]byte(r.Store + "\n" + r.Location))
	return fmt.Sprintf("%s-%x-", name[:min(len(name), maxNameBytes)], hash[:8])
}

// tryLock locks a directory until the returned file is closed. It returns nil if another process
// holds the lock.
func tryLock(dir string) (*os.File, error) {
	file, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_RDWR|os.O_CREATE|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, err
	}

	err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if err == nil {
		return file, nil
	}

	_ = file.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, nil
	}
	return nil, err
}

// cacheLock is the lock on a cache. The flock on its lock file also excludes other machines that
// share it over NFS. The one on the directory holds even if that file is deleted, and keeps
// systemd-tmpfiles out.
type cacheLock struct{ file, dir *os.File }

// tryLockCache returns nil if another process holds the lock.
func tryLockCache(path string) (_ *cacheLock, err error) {
	l := &cacheLock{}
	l.file, err = tryLock(path)
	if l.file == nil {
		return nil, err
	}

	l.dir, err = os.Open(path)
	if err != nil {
		l.release()
		return nil, err
	}

	// Other errors mean that the file system cannot lock directories.
	if err := syscall.Flock(int(l.dir.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		l.release()
		return nil, nil
	}
	return l, nil
}

// check returns an error unless the locked directory is still at its path.
func (l *cacheLock) check() error {
	locked, err := l.dir.Stat()
	if err != nil {
		return err
	}

	found, err := os.Stat(l.dir.Name())
	if err == nil && !os.SameFile(found, locked) {
		return disk.ErrLockLost
	}
	return err
}

// release does nothing if l is nil.
func (l *cacheLock) release() {
	if l != nil {
		_ = l.dir.Close()
		_ = l.file.Close()
	}
}

// list returns the caches in root. One whose record is missing or damaged gets the zero Record,
// which makes the next FUSE mount upload its pending files and discard the rest.
func list(root string) (dirs []*Dir) {
	entries, _ := os.ReadDir(root)
	for _, entry := range entries {
		if !entry.IsDir() || !cacheName.MatchString(entry.Name()) {
			continue
		}

		d := &Dir{Path: filepath.Join(root, entry.Name())}
		if !d.isCache() {
			continue
		}

		path := filepath.Join(d.Path, recordFile)
		text, _ := os.ReadFile(path)
		if json.Unmarshal(text, &d.Record) != nil {
			d.Record = Record{}
		}
		d.readFormat0(text)
		if info, err := os.Stat(path); err == nil {
			d.lastUsed = info.ModTime()
		}

		lock, _ := tryLockCache(d.Path)
		d.inUse = lock == nil
		lock.release()
		dirs = append(dirs, d)
	}
	return dirs
}

// isCache reports whether d has one of the files that a FUSE mount creates. Otherwise it is another
// program's.
func (d *Dir) isCache() bool {
	return d.mayHave(lockFile) || d.mayHave(recordFile) || d.mayHave(workerIDFile)
}

func (d *Dir) mayHave(name string) bool {
	_, err := os.Stat(filepath.Join(d.Path, name))
	return !errors.Is(err, os.ErrNotExist)
}

// Find returns the directory in root that a process is using for the mount point, or nil.
func Find(root, point string) *Dir {
	for _, d := range list(root) {
		if d.inUse && d.isUnfinishedAt(point) {
			return d
		}
	}
	return nil
}

// isObsolete reports whether d has been idle for maxIdle, and holds the only copy of no file.
func (d *Dir) isObsolete(now time.Time) bool {
	if d.Record.Store == "" || d.Record.MountPoint == "" { // Only a record proves that d is Forebay's.
		return false
	}

	if format.Check(disk.Real, d.Path) != nil {
		return false
	}

	nonePending := d.Record.Persisted || !d.HasState()
	return !d.inUse && nonePending && now.Sub(d.lastUsed) > maxIdle && d.UnsentFiles() == 0
}

// remove deletes d. The record goes last, so that an interrupted removal is repeated later.
//
// The metadata stays if it may have the only record that a file is private.
func (d *Dir) remove() {
	if d.HoldsRestrictions() {
		_ = d.removeAtomically(filepath.Join(d.Path, workerDir)) // The next mount tries again.
		return
	}

	if d.RemoveState() != nil {
		return
	}

	entries, _ := os.ReadDir(d.Path)
	for _, entry := range entries {
		if entry.Name() != recordFile && os.RemoveAll(filepath.Join(d.Path, entry.Name())) != nil {
			return
		}
	}
	_ = os.RemoveAll(d.Path)
}

// StateDir returns the directory for the servers' state, which includes the cached data.
func (d *Dir) StateDir() string { return filepath.Join(d.Path, stateDir) }

// HasState reports whether StateDir may exist.
func (d *Dir) HasState() bool { return d.mayHave(stateDir) }

// HoldsRestrictions reports whether StateDir may have permissions that the store lacks, without
// which a file would be open to more users.
func (d *Dir) HoldsRestrictions() bool {
	r := &d.Record
	return !r.Unrestricted && !r.POSIX && !r.SnapshotsOnly && r.Commit == "" && d.HasState()
}

// RemoveState removes StateDir. If it is interrupted, StateDir is either whole or gone.
func (d *Dir) RemoveState() error { return d.removeAtomically(d.StateDir()) }

// removeAtomically removes StateDir or a directory in it, either of which has the cached data.
func (d *Dir) removeAtomically(dir string) error {
	removed := filepath.Join(d.Path, removedDir)
	if err := os.RemoveAll(removed); err != nil {
		return dirError(err, d.Path)
	}

	if err := os.Rename(dir, removed); err != nil && !errors.Is(err, os.ErrNotExist) {
		return dirError(err, d.Path)
	}
	if err := os.RemoveAll(removed); err != nil {
		return dirError(err, d.Path)
	}

	d.Record.UsedBytes = 0
	return nil
}

// StagingDir returns the directory for the files that are being written.
func (d *Dir) StagingDir() string { return filepath.Join(d.Path, stagingDir) }

// UnsentFiles counts the files with data in StagingDir. While nothing is mounted, those are left
// from failed uploads and crashes.
func (d *Dir) UnsentFiles() (n int) {
	entries, _ := os.ReadDir(d.StagingDir())
	for _, entry := range entries {
		info, err := entry.Info()
		isData := !strings.HasPrefix(entry.Name(), "destination-") && !strings.HasPrefix(entry.Name(), "claim-")
		if err == nil && isData && info.Mode().IsRegular() && info.Size() > 0 {
			n++
		}
	}
	return n
}

// Save replaces the directory's record with d.Record, atomically and durably.
func (d *Dir) Save() error {
	if err := d.save(); err != nil {
		return dirError(err, d.Path)
	}
	return nil
}

func (d *Dir) save() error {
	if err := d.lock.check(); err != nil {
		return err
	}

	text, err := json.MarshalIndent(d.Record, "", "  ")
	if err != nil {
		return err
	}

	path := filepath.Join(d.Path, recordFile)
	file, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}

	_, err = file.Write(append(text, '\n'))
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	if err := os.Rename(file.Name(), path); err != nil {
		return err
	}
	return d.lock.dir.Sync()
}

// Release unlocks a directory that Claim returned.
func (d *Dir) Release() { d.lock.release() }
