// Package staging holds the local copies of files while they are written.
//
// A [Copy] stores the bytes that were written, and refers to the version that it was made from for
// the others. The [Dir] limits the total size of the copies, and preserves those that could not be
// flushed. Those unsent files stay until they are uploaded, and it refuses new writes when they
// reach a bound. The package never contacts the cluster.
package staging

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/format"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/host/trust"
)

const (
	// maxPreservedNameBytes leaves space for a prefix and a suffix in a 255-byte file name.
	maxPreservedNameBytes = 200
	// reservedDiskBytes is the free space of the disk below which the directory counts as tight.
	// Other programs need some, and so do the servers of a mount that runs its own.
	reservedDiskBytes = 128 << 20
	// descriptorShare is the part of the process's descriptors for copies. Flushing them needs others.
	descriptorShare = 2
)

// maxSpareFiles bounds the empty files that are kept for reuse. When an archive is unpacked,
// creating and removing a staging file per entry can cost more than all other work.
var maxSpareFiles = host.NewLimit("staging.maxSpareFiles", 32, 1)

// Dir is a staging directory. Several FUSE mounts may share one. Limit applies to the files of this
// Dir together with its unsent files, and those that other mounts had left at the last count. It
// is safe for concurrent use.
type Dir struct {
	Path  string
	Limit int64 // in bytes

	host      host.Host
	disk      vfs.FS
	state     *recovery.State
	used      atomic.Int64 // the bytes that are reserved
	copies    atomic.Int64
	maxCopies int64
	unsent    unsentFiles
	shared    *sharedDisk // nil unless ShareDisk was called

	session sessionFile

	mu        sync.Mutex
	spare     []*file
	closed    bool
	unclaimed map[uint64]*file // the crashed daemon's files that have not been reopened yet, by ID
	lastID    uint64

	allowCleanup func() // undoes disk.KeepFromCleanup
}

// file is a staging file.
type file struct {
	disk.ScratchFile
	path string
	// id changes whenever the staging file is reused for another file. After a crash, an outdated
	// recovery record may still hold the old ID. claim does not find that ID, so the record cannot
	// expose the other file's data.
	id   uint64
	slot recovery.Slot
}

func (f *file) code(c *recovery.Codec) {
	c.Text(&f.path)
	recovery.Int(c, &f.id)
}

// defaultParent holds the default staging directories. Unlike /tmp and $TMPDIR, it outlasts a
// reboot or a batch job, and unlike a home directory, it is on a local disk.
var defaultParent = "/var/tmp"

// Prepare creates the directory if necessary and returns its path. An empty path selects a per-user
// directory under /var/tmp, or under os.TempDir if that is not writable.
//
// Another user could remove unflushed data, or plant files for the mount to write to. Prepare
// therefore rejects a directory that another user controls.
func Prepare(path string) (string, error) {
	if path == "" {
		parent := defaultParent
		if unix.Access(parent, unix.W_OK) != nil { // as in a container with a read-only root
			parent = os.TempDir()
		}
		path = trust.PrivateDir(parent, fmt.Sprintf("forebay-staging-%d", os.Getuid()))
	}

	// Unsent files and their destinations have format 1 as long as the directory has no mark.
	if err := format.Check(disk.Real, path); err != nil {
		return "", err
	}

	err := trust.CheckDir(path) // Do not take a shared directory away from its other users.
	if err == nil {
		err = disk.MakePrivateDir(disk.Real, path)
	}

	if errors.Is(err, trust.ErrUntrusted) {
		return "", dfs.Errorf(dfs.PermissionDenied, "mount", path, "%v with --staging-dir", err)
	} else if err != nil {
		return "", dfs.Errorf(dfs.Unavailable, "mount", path,
			"create the staging directory: %v: choose another with --staging-dir", err)
	}
	return path, nil
}

// New returns the staging directory at path on h's disk, which must exist. state may be nil.
func New(h host.Host, path string, limitBytes int64, state *recovery.State) *Dir {
	d := &Dir{Path: path, Limit: limitBytes, host: h, disk: disk.Of(h), state: state, lastID: state.Sequence()}
	d.maxCopies = host.Descriptors(nil) / descriptorShare
	d.allowCleanup = func() {}
	if d.disk == disk.Real {
		d.keepFromCleanup()
	}

	d.recountUnsent()
	return d
}

// Reserve adds delta to the bytes in use. It returns NoSpace if that would exceed the limit. A
// negative delta always succeeds.
func (d *Dir) Reserve(delta int64) error {
	if delta > 0 && delta > d.Free() && d.unsent.bytes.Load() > 0 {
		d.recountUnsent()
	}

	for {
		used, unsent := d.used.Load(), d.unsent.bytes.Load()
		if delta > 0 && delta > d.Limit-used-unsent {
			return dfs.Errorf(dfs.NoSpace, "stage", d.Path,
				"open files use %d and unsent files %d of %d staging bytes, and %d more are needed: "+
					"close files, remove unsent files or raise --staging-size",
				used, unsent, d.Limit, delta)
		}
		if d.used.CompareAndSwap(used, used+delta) {
			return nil
		}
	}
}

// CheckDescriptors returns ENFILE if no further file should get a copy.
func (d *Dir) CheckDescriptors() error {
	if d.copies.Load() < d.maxCopies {
		return nil
	}
	return fmt.Errorf("%d files are being changed: close some, or raise the mount's ulimit -n: %w",
		d.maxCopies, syscall.ENFILE)
}

// IsFull reports whether err says that the staging space or its disk is full, rather than a store.
func IsFull(err error) bool {
	e, ok := errors.AsType[*dfs.Error](err)
	return ok && e.Kind == dfs.NoSpace && e.Op == "stage"
}

// Adjust is like Reserve, but ignores the limit.
func (d *Dir) Adjust(delta int64) { d.used.Add(delta) }

// Free returns the bytes that neither copies nor unsent files use. It can be negative.
func (d *Dir) Free() int64 { return d.Limit - d.used.Load() - d.unsent.bytes.Load() }

// IsTight reports whether the directory or its disk is so full that other files may soon not fit.
func (d *Dir) IsTight() bool {
	switch {
	case d.Free() < d.Limit/4:
		return true
	case d.shared == nil:
		return d.isDiskLow()
	case d.Used() <= d.shared.limitBytes/2 || !d.isDiskLow():
		return false // Whatever happens to the disk, as much again fits into memory.
	}

	d.shared.yield(reservedDiskBytes + yieldBytes)
	return d.isDiskLow()
}

func (d *Dir) isDiskLow() bool {
	usage, err := d.disk.GetDiskUsage(d.Path)
	return err == nil && usage.AvailBytes < reservedDiskBytes
}

// Used returns the bytes in use, without those of unsent files.
func (d *Dir) Used() int64 { return d.used.Load() }

// Close removes the empty files that were kept for reuse.
func (d *Dir) Close() {
	d.NoteSession(0, 0)

	d.mu.Lock()
	spare := d.spare
	d.spare, d.closed = nil, true
	d.allowCleanup()
	d.mu.Unlock()

	for _, f := range spare {
		d.remove(f)
	}
}

// create returns an empty file, which the caller must pass to discard or preserve.
func (d *Dir) create() (*file, error) {
	for f := d.takeSpare(); f != nil; f = d.takeSpare() {
		if _, exists := disk.StatScratch(d.disk, f.path); exists {
			return f, nil
		}
		// Another process has removed this spare file. Do not use it, because it could not be
		// renamed for the operator after a failed flush.
		d.remove(f)
	}

	if err := d.ensureDir(); err != nil {
		return nil, d.createError(err)
	}

	path := filepath.Join(d.Path, strings.Replace(disk.StagingPattern, "*", d.randomName(), 1))
	var scratch disk.ScratchFile
	err := d.shared.withSpace(0, func() (err error) {
		scratch, err = disk.CreateScratch(d.disk, path)
		return err
	})
	if err != nil {
		return nil, d.createError(err)
	}

	f := &file{ScratchFile: d.shared.wrap(scratch), path: path}
	d.assignID(f)
	return f, nil
}

// ensureDir recreates the directory if it was deleted, and refuses one that another user has put
// in its place. It creates no parents, whose absence may mean that a disk was unmounted.
func (d *Dir) ensureDir() error {
	if d.disk != disk.Real {
		return nil
	}

	if _, err := d.disk.Stat(d.Path); errors.Is(err, os.ErrNotExist) {
		if _, err := d.disk.Stat(filepath.Dir(filepath.Clean(d.Path))); err != nil {
			return err
		}
		if err := disk.MakePrivateDir(d.disk, d.Path); err != nil {
			return err
		}
		d.keepFromCleanup()
	}
	return trust.CheckDir(d.Path)
}

// keepFromCleanup protects the directory that is now at d.Path, until Close.
func (d *Dir) keepFromCleanup() {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.allowCleanup()
	if !d.closed {
		d.allowCleanup = disk.KeepFromCleanup(d.Path)
	}
}

func (d *Dir) createError(err error) error {
	kind := dfs.Unknown
	if disk.IsFull(err) {
		kind = dfs.NoSpace
	}
	return dfs.Errorf(kind, "stage", d.Path, "%v: choose another --staging-dir", err)
}

func (d *Dir) randomName() string { return fmt.Sprintf("%016x", d.host.Rand().Uint64()) }

func (d *Dir) takeSpare() *file {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.spare) == 0 {
		return nil
	}
	f := d.spare[len(d.spare)-1]
	d.spare = d.spare[:len(d.spare)-1]
	return f
}

// discard empties a file and keeps it for reuse, or removes it.
func (d *Dir) discard(f *file) {
	d.assignID(f)
	err := f.Truncate(0)

	d.mu.Lock()
	reuse := err == nil && !d.closed && len(d.spare) < maxSpareFiles.On(d.host)
	if reuse {
		d.spare = append(d.spare, f)
	}
	d.mu.Unlock()

	if !reuse {
		d.remove(f)
	}
}

func (d *Dir) remove(f *file) {
	_ = f.Close()
	_ = d.disk.Remove(f.path)
	d.state.Drop(&f.slot)
}

// handOver closes a file, gives it its disk.HandoverName for v, and calls take with its path. It
// removes the file unless take has moved it.
func (d *Dir) handOver(f *file, v dfs.FileVersion, take func(path string)) {
	path := disk.HandoverName(f.path, uint64(v.Inode), v.Version)
	if d.disk.Rename(f.path, path) != nil {
		d.remove(f)
		return
	}

	f.path = path
	d.assignID(f) // If the daemon crashes, the next one removes the file.
	_ = f.Close()
	take(path)
	_ = d.disk.Remove(path)
	d.state.Drop(&f.slot)
}

// preserve renames a file to unsent-INODE-NAME.RANDOM, makes it durable, and counts it as unsent.
// It returns the file's path, even with an error, unless the disk has no room for all of the file.
func (d *Dir) preserve(f *file, inode dfs.InodeID, name string) (string, error) {
	d.state.Drop(&f.slot)
	if err := f.moveToDisk(); err != nil {
		_ = d.disk.Remove(f.path) // Its missing ranges would read as zeros.
		return "", diskError(err)
	}

	name = strings.ToValidUTF8(name[:min(len(name), maxPreservedNameBytes)], "")
	path := filepath.Join(d.Path, fmt.Sprintf("%s%d-%s.%s", unsentPrefix, inode, name, d.randomName()))
	err := d.disk.Rename(f.path, path)
	if err != nil {
		path = f.path
	}

	d.addUnsent(path)
	return path, errors.Join(err, f.Sync(), disk.SyncDir(d.disk, d.Path))
}

// assignID gives the file a new ID, which invalidates all references to its previous content.
func (d *Dir) assignID(f *file) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastID++
	f.id = d.lastID
	d.state.Save(&f.slot, recovery.KindStagingFile, f.code)
}

// Restore loads the records of the crashed daemon's staging files. The caller then calls Reopen for
// each copy that it needs, and finally RemoveUnclaimed. None of these three methods may run
// concurrently with other methods.
func (d *Dir) Restore(records *recovery.Records) {
	d.unclaimed = make(map[uint64]*file)
	records.Each(recovery.KindStagingFile, func(slot recovery.Slot, c *recovery.Codec) {
		f := &file{slot: slot}
		f.code(c)
		d.unclaimed[f.id] = f
	})
}

// claim reopens a file of the crashed daemon. It returns nil and no error for an unknown ID.
func (d *Dir) claim(id uint64) (*file, error) {
	f := d.unclaimed[id]
	if f == nil {
		return nil, nil
	}

	delete(d.unclaimed, id)
	scratch, err := disk.OpenScratch(d.disk, f.path)
	if err != nil {
		d.state.Drop(&f.slot)
		return nil, err
	}

	f.ScratchFile = d.shared.wrap(scratch)
	return f, nil
}

// RemoveUnclaimed removes the crashed daemon's staging files that were not reopened. Those are
// empty files kept for reuse, and unfinished merges.
func (d *Dir) RemoveUnclaimed() {
	for _, id := range slices.Sorted(maps.Keys(d.unclaimed)) {
		f := d.unclaimed[id]
		_ = d.disk.Remove(f.path)
		d.state.Drop(&f.slot)
	}
	d.unclaimed = nil
	d.recountUnsent() // New counted the crashed daemon's files as unsent.
}
