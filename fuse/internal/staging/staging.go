// Package staging manages the local directory that holds copies of files while they are written.
//
// It allocates staging files, limits their total size, and preserves the ones that could not be
// flushed. It never removes those unsent files, and refuses new writes when they reach a bound. It
// never contacts the cluster.
package staging

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/host/trust"
)

const (
	// maxSpareFiles bounds the empty files that are kept for reuse. When an archive is unpacked,
	// creating and removing a staging file per entry can cost more than all other work.
	maxSpareFiles = 32
	// MaxFileBytes is the largest file that ext4 supports.
	MaxFileBytes = 16 << 40
	// maxPreservedNameBytes leaves space for a prefix and a suffix in a 255-byte file name.
	maxPreservedNameBytes = 200
	filePattern           = "forebay-*.staged"
)

// Dir is a staging directory. Several FUSE mounts may share one. Limit applies to the files of this
// Dir together with its unsent files, and those that other mounts had left at the last count. It
// is safe for concurrent use.
type Dir struct {
	Path  string
	Limit int64 // in bytes

	state  *recovery.State
	used   atomic.Int64 // the bytes that the copies store
	unsent unsentFiles

	mu        sync.Mutex
	spare     []*os.File
	closed    bool
	records   map[*os.File]*record
	unclaimed map[uint64]*record // the crashed daemon's files that have not been reopened yet, by ID
	lastID    uint64
}

// record is the recovery record of a staging file.
type record struct {
	path string
	// id changes whenever the staging file is reused for another file. After a crash, an outdated
	// recovery record may still hold the old ID. Claim does not find that ID, so the record cannot
	// expose the other file's data.
	id   uint64
	slot recovery.Slot
}

func (r *record) code(c *recovery.Codec) {
	c.Text(&r.path)
	recovery.Int(c, &r.id)
}

// Prepare creates the directory if necessary and returns its path. An empty path selects a per-user
// directory under os.TempDir.
//
// Another user could remove unflushed data, or plant files for the mount to write to. Prepare
// therefore rejects a directory that another user controls.
func Prepare(path string) (string, error) {
	if path == "" {
		path = filepath.Join(os.TempDir(), fmt.Sprintf("forebay-staging-%d", os.Getuid()))
	}

	err := trust.CheckDir(path) // Do not take a shared directory away from its other users.
	if err == nil {
		err = disk.MakePrivateDir(disk.Real, path)
	}
	if errors.Is(err, trust.ErrUntrusted) {
		return "", dfs.Errorf(dfs.PermissionDenied, "mount", path, "%v with --staging-dir", err)
	} else if err != nil {
		return "", dfs.Errorf(dfs.Unavailable, "mount", path, "create the staging directory: %v", err)
	}
	return path, nil
}

// New returns the staging directory at path, which must exist. state may be nil.
func New(path string, limitBytes int64, state *recovery.State) *Dir {
	d := &Dir{
		Path: path, Limit: limitBytes, state: state, records: make(map[*os.File]*record), lastID: state.Sequence(),
	}
	d.unsent.recount(path)
	return d
}

// Admit returns NoSpace if the directory has no room for another unsent file. Call it before a file
// gets its first unflushed change.
func (d *Dir) Admit() error {
	if d.unsent.check(d.Path, d.Limit) == nil {
		return nil
	}
	d.unsent.recount(d.Path)
	return d.unsent.check(d.Path, d.Limit)
}

// Create returns an empty file that only this user can read. The caller must pass it to Discard or
// Preserve, and accounts for its length separately with Resize.
func (d *Dir) Create() (*os.File, error) {
	for file := d.takeSpare(); file != nil; file = d.takeSpare() {
		if info, err := os.Lstat(file.Name()); err == nil && info.Mode().IsRegular() {
			return file, nil
		}
		// Another process has removed this spare file. Do not use it, because it could not be
		// renamed for the operator after a failed flush.
		_ = file.Close()
		d.dropRecord(file)
	}

	file, err := os.CreateTemp(d.Path, filePattern)
	if err != nil {
		return nil, dfs.Errorf(dfs.NoSpace, "stage", d.Path, "%v: choose another --staging-dir", err)
	}

	markInUse(file)
	d.assignID(file)
	return file, nil
}

func (d *Dir) takeSpare() *os.File {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.spare) == 0 {
		return nil
	}
	file := d.spare[len(d.spare)-1]
	d.spare = d.spare[:len(d.spare)-1]
	return file
}

// Discard empties a file and keeps it for reuse, or removes it.
func (d *Dir) Discard(file *os.File) {
	d.assignID(file)
	_, err := file.Seek(0, io.SeekStart)
	if err == nil {
		err = file.Truncate(0)
	}

	d.mu.Lock()
	reuse := err == nil && !d.closed && len(d.spare) < maxSpareFiles
	if reuse {
		d.spare = append(d.spare, file)
	}
	d.mu.Unlock()

	if !reuse {
		_ = file.Close()
		_ = os.Remove(file.Name())
		d.dropRecord(file)
	}
}

// Close removes the empty files that were kept for reuse.
func (d *Dir) Close() {
	d.mu.Lock()
	spare := d.spare
	d.spare, d.closed = nil, true
	d.mu.Unlock()
	for _, file := range spare {
		d.Discard(file)
	}
}

// Resize reserves or releases staging space for a copy whose stored bytes will change. It returns
// NoSpace if growth would exceed the limit, and EFBIG for an unsupported length. Shrinking always
// succeeds.
func (d *Dir) Resize(from, to int64) error {
	if to > MaxFileBytes {
		return syscall.EFBIG
	}
	if to > from && to-from > d.Free() && d.unsent.bytes.Load() > 0 {
		d.unsent.recount(d.Path)
	}

	for {
		used, unsent := d.used.Load(), d.unsent.bytes.Load()
		if to > from && to-from > d.Limit-used-unsent {
			return dfs.Errorf(dfs.NoSpace, "stage", d.Path,
				"open files use %d and unsent files %d of %d staging bytes, and %d more are needed: "+
					"close files, remove unsent files or raise --staging-size",
				used, unsent, d.Limit, to-from)
		}
		if d.used.CompareAndSwap(used, used+to-from) {
			return nil
		}
	}
}

// Adjust changes the bytes in use by delta, regardless of the limit.
func (d *Dir) Adjust(delta int64) { d.used.Add(delta) }

// Free returns the bytes that neither copies nor unsent files use. It can be negative.
func (d *Dir) Free() int64 { return d.Limit - d.used.Load() - d.unsent.bytes.Load() }

// Used returns the bytes in use, without those of unsent files.
func (d *Dir) Used() int64 { return d.used.Load() }

// Preserve renames a copy that could not be flushed to unsent-INODE-NAME.RANDOM, so that an
// operator can find it. It returns the file's path, which is unchanged after an error. The file now
// counts as unsent, and the caller must release its reservation.
func (d *Dir) Preserve(file *os.File, inode dfs.InodeID, name string) (path string, err error) {
	defer func() { d.unsent.add(path) }()
	d.dropRecord(file)
	name = strings.ToValidUTF8(name[:min(len(name), maxPreservedNameBytes)], "")
	target, err := os.CreateTemp(d.Path, fmt.Sprintf("%s%d-%s.*", unsentPrefix, inode, name))
	if err != nil {
		return file.Name(), err
	}

	_ = target.Close()
	if err := os.Rename(file.Name(), target.Name()); err != nil {
		_ = os.Remove(target.Name())
		return file.Name(), err
	}
	return target.Name(), nil
}

// PreserveCopy is like Preserve for a file outside the directory, which it copies.
func (d *Dir) PreserveCopy(file *os.File, inode dfs.InodeID, name string) (string, error) {
	copied, err := os.CreateTemp(d.Path, filePattern)
	if err != nil {
		return "", err
	}

	markInUse(copied)
	_, err = io.Copy(copied, io.NewSectionReader(file, 0, MaxFileBytes))
	if err := errors.Join(err, copied.Close()); err != nil {
		_ = os.Remove(copied.Name())
		return "", err
	}
	return d.Preserve(copied, inode, name)
}

// ID returns the number by which a restarted daemon can Claim the file, or 0 if it has none.
func (d *Dir) ID(file *os.File) uint64 {
	if file == nil {
		return 0
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if r := d.records[file]; r != nil {
		return r.id
	}
	return 0
}

// assignID gives the file a new ID, which invalidates all references to its previous content.
func (d *Dir) assignID(file *os.File) {
	if d.state == nil {
		return
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	r := d.records[file]
	if r == nil {
		r = &record{path: file.Name()}
		d.records[file] = r
	}

	d.lastID++
	r.id = d.lastID
	d.state.Save(&r.slot, recovery.KindStagingFile, r.code)
}

func (d *Dir) dropRecord(file *os.File) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if r := d.records[file]; r != nil {
		d.state.Drop(&r.slot)
		delete(d.records, file)
	}
}

// Restore loads the records of the crashed daemon's staging files. The caller then calls Claim for
// each file that it needs, and finally RemoveUnclaimed. None of these three methods may run
// concurrently with other methods.
func (d *Dir) Restore(records *recovery.Records) {
	d.unclaimed = make(map[uint64]*record)
	records.Each(recovery.KindStagingFile, func(slot recovery.Slot, c *recovery.Codec) {
		r := &record{slot: slot}
		r.code(c)
		d.unclaimed[r.id] = r
	})
}

// Claim reopens a file of the crashed daemon. It returns nil and no error for an unknown ID.
func (d *Dir) Claim(id uint64) (*os.File, error) {
	r := d.unclaimed[id]
	if r == nil {
		return nil, nil
	}

	delete(d.unclaimed, id)
	file, err := os.OpenFile(r.path, os.O_RDWR|syscall.O_NOFOLLOW, 0)
	if err != nil {
		d.state.Drop(&r.slot)
		return nil, err
	}

	markInUse(file)
	d.records[file] = r
	return file, nil
}

// RemoveUnclaimed removes the crashed daemon's staging files that were not reopened with Claim.
// Those are empty files kept for reuse, and unfinished downloads.
func (d *Dir) RemoveUnclaimed() {
	for _, r := range d.unclaimed {
		_ = os.Remove(r.path)
		d.state.Drop(&r.slot)
	}
	d.unclaimed = nil
	d.unsent.recount(d.Path) // New counted the crashed daemon's files as unsent.
}
