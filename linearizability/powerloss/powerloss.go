// Package powerloss simulates power loss for real processes. Killing a process loses nothing,
// because the kernel still holds its writes. A Disk therefore records the old contents in an undo
// log before each write, and discards a file's undo records when it is synced. After the process
// has been killed, Rollback undoes all unsynced writes. Only forebay-lab uses this package.
//
// It models the worst case for file contents: every write since the last sync is lost, including
// its effect on the file's size. Creations, renames and removals are not rolled back, which a real
// file system also permits.
//
// Faults can also slow down or fill the disk and skew the clock while the process runs.
package powerloss

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
)

// UndoDir is the name of the directory, next to a master's journal directory, that holds its undo
// logs.
const UndoDir = "power"

// Host is a host.Host whose disk supports simulated power loss.
type Host struct {
	host.Host
	disk *Disk
}

// NewHost returns a Host that keeps its undo logs in dir, which must be on the same file system as
// the data. It empties dir first, so any writes that were not rolled back become permanent.
func NewHost(h host.Host, dir string, faults *Faults) (Host, error) {
	if err := os.RemoveAll(dir); err != nil {
		return Host{}, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return Host{}, err
	}
	return Host{h, &Disk{FS: disk.Of(h), dir: dir, faults: faults, files: map[uint64]*undoLog{}}}, nil
}

// FileSystem implements host.Host.
func (h Host) FileSystem() host.FileSystem { return h.disk }

// Disk is a vfs.FS that keeps an undo log of unsynced writes for each file. This runs at nearly
// full speed, whereas copying each file at every sync would write gigabytes. It relies on three
// rules:
//
//   - The undo record reaches the kernel before the write does. If the process is killed in
//     between, the rollback rewrites unchanged data.
//   - The first record after a sync holds the file's size, so that appends can be undone.
//   - Files are identified by inode number, because logs are renamed and recycled while open, and
//     checkpoints create hard links.
type Disk struct {
	vfs.FS
	dir    string
	faults *Faults

	mu sync.Mutex
	// files is keyed by inode number. Each undo log holds a hard link to its file, so the number
	// cannot be reused.
	files map[uint64]*undoLog
}

// Create implements vfs.FS.
func (d *Disk) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := d.faults.checkSpace(); err != nil {
		return nil, err
	}
	return d.wrap(d.FS.Create(name, category))
}

// OpenReadWrite implements vfs.FS.
func (d *Disk) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return d.wrap(d.FS.OpenReadWrite(name, category, opts...))
}

// ReuseForWrite implements vfs.FS.
func (d *Disk) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return d.wrap(d.FS.ReuseForWrite(oldname, newname, category))
}

// wrap attaches an undo log to a newly opened file.
func (d *Disk) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}

	var st syscall.Stat_t
	if err := syscall.Fstat(int(f.Fd()), &st); err != nil {
		return nil, errors.Join(err, f.Close())
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	n := d.files[st.Ino]
	if n == nil {
		n, err = newUndoLog(filepath.Join(d.dir, fmt.Sprint(st.Ino)), f)
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}
		d.files[st.Ino] = n
	}
	return &file{File: f, undo: n, faults: d.faults}, nil
}

// file is a vfs.File that logs the old contents before each write.
type file struct {
	vfs.File
	undo   *undoLog
	faults *Faults
	at     int64 // offset for Read and Write
}

// Read implements vfs.File.
func (f *file) Read(p []byte) (int, error) {
	n, err := f.File.Read(p)
	f.at += int64(n)
	return n, err
}

// Write implements vfs.File.
func (f *file) Write(p []byte) (int, error) {
	if err := f.faults.checkSpace(); err != nil {
		return 0, err
	}
	if err := f.undo.saveOld(f.File, f.at, len(p)); err != nil {
		return 0, err
	}
	n, err := f.File.Write(p)
	f.at += int64(n)
	return n, err
}

// WriteAt implements vfs.File.
func (f *file) WriteAt(p []byte, offset int64) (int, error) {
	if err := f.faults.checkSpace(); err != nil {
		return 0, err
	}
	if err := f.undo.saveOld(f.File, offset, len(p)); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, offset)
}

// Sync implements vfs.File.
func (f *file) Sync() error {
	f.faults.delaySync()
	return f.undo.synced(f.File.Sync())
}

// SyncData implements vfs.File.
func (f *file) SyncData() error {
	f.faults.delaySync()
	return f.undo.synced(f.File.SyncData())
}

// SyncTo implements vfs.File. Only a full sync makes the data durable.
func (f *file) SyncTo(length int64) (bool, error) {
	full, err := f.File.SyncTo(length)
	if full {
		err = f.undo.synced(err)
	}
	return full, err
}

// For each data file, the undo directory holds a hard link to the file and an undo log. A log
// record consists of an offset, a length and the old bytes. The first record after a sync instead
// stores the file's size in its length field, and has the offset sizeRecord.
const (
	linkSuffix   = ".file"
	undoSuffix   = ".before"
	headerBytes  = 16
	sizeRecord   = -1       // the offset that marks a size record
	maxUndoBytes = 16 << 20 // log size above which a sync truncates the log
)

// undoLog is the undo log of one file, shared by all of its open handles.
type undoLog struct {
	mu    sync.Mutex
	log   *os.File
	bytes int64
	dirty bool // whether the file was written since the last sync
}

// newUndoLog creates the undo log for f. It also hard-links f, so that Rollback can find the file
// after a rename or removal.
func newUndoLog(path string, f vfs.File) (*undoLog, error) {
	// Link through the descriptor, because the file may have been renamed since it was opened.
	open := fmt.Sprintf("/proc/self/fd/%d", f.Fd())
	if err := unix.Linkat(unix.AT_FDCWD, open, unix.AT_FDCWD, path+linkSuffix, unix.AT_SYMLINK_FOLLOW); err != nil {
		return nil, fmt.Errorf("create undo log %s: %w", path, err)
	}
	log, err := os.OpenFile(path+undoSuffix, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	return &undoLog{log: log}, err
}

// saveOld logs the bytes that a write is about to replace. The lock is not held during the write
// itself, so overlapping concurrent writes may be logged in a different order than they are
// applied. This is harmless, because the rollback undoes all of them.
func (n *undoLog) saveOld(f vfs.File, offset int64, length int) error {
	n.mu.Lock()
	defer n.mu.Unlock()

	if !n.dirty {
		info, err := f.Stat()
		if err != nil {
			return err
		}
		if err := n.append(sizeRecord, info.Size(), nil); err != nil {
			return err
		}
		n.dirty = true
	}

	old := make([]byte, length)
	// A short read means that the write extends the file, which the size record undoes.
	have, _ := f.ReadAt(old, offset)
	return n.append(offset, int64(have), old[:have])
}

// append writes one record to the log.
func (n *undoLog) append(offset, length int64, old []byte) error {
	record := binary.LittleEndian.AppendUint64(make([]byte, 0, headerBytes+len(old)), uint64(offset))
	record = binary.LittleEndian.AppendUint64(record, uint64(length))
	written, err := n.log.Write(append(record, old...))
	n.bytes += int64(written)
	return err
}

// synced takes the result err of a sync, discards the undo records if err is nil, and returns err.
// Writes concurrent with a sync may count as synced, as on a real disk. After a failed sync the
// records are kept, so a power loss still undoes those writes.
func (n *undoLog) synced(err error) error {
	if err != nil {
		return err
	}

	n.mu.Lock()
	defer n.mu.Unlock()

	if !n.dirty {
		return nil
	}

	n.dirty = false
	if n.bytes > maxUndoBytes {
		n.bytes = 0
		return n.log.Truncate(0)
	}
	// A size record with a size of -1 means that the file has no unsynced writes.
	return n.append(sizeRecord, sizeRecord, nil)
}

// Rollback undoes the unsynced writes of the dead process whose undo logs are in dir, and removes
// dir. It does nothing if there are no logs.
func Rollback(dir string) error {
	logs, err := filepath.Glob(filepath.Join(dir, "*"+undoSuffix))
	if err != nil {
		return err
	}
	for _, log := range logs {
		if err := restore(strings.TrimSuffix(log, undoSuffix)); err != nil {
			return fmt.Errorf("roll back unsynced writes: %w", err)
		}
	}
	return os.RemoveAll(dir)
}

// record holds the bytes that a write replaced.
type record struct {
	offset int64
	old    []byte
}

// restore undoes one file's writes in reverse order and then restores its size. It is idempotent.
func restore(path string) error {
	log, err := os.ReadFile(path + undoSuffix)
	if err != nil {
		return err
	}

	size, records, err := parse(log)
	if err != nil || size < 0 {
		return err
	}

	f, err := os.OpenFile(path+linkSuffix, os.O_WRONLY, 0)
	if err != nil {
		return err
	}

	for _, record := range slices.Backward(records) {
		if _, err := f.WriteAt(record.old, record.offset); err != nil {
			return errors.Join(err, f.Close())
		}
	}
	return errors.Join(f.Truncate(size), f.Close())
}

// parse returns the file's size at the last sync and the records since then. The size is -1 if the
// file is clean. A truncated last record is ignored, because its write never happened. A malformed
// record is an error.
func parse(log []byte) (size int64, records []record, err error) {
	size = -1
	for len(log) >= headerBytes {
		offset, length := int64(binary.LittleEndian.Uint64(log)), int64(binary.LittleEndian.Uint64(log[8:]))
		log = log[headerBytes:]
		if offset < sizeRecord || (length < 0 && (offset != sizeRecord || length != sizeRecord)) {
			return 0, nil, fmt.Errorf("invalid undo record: %d bytes at offset %d", length, offset)
		}
		if offset == sizeRecord {
			size, records = length, nil
			continue
		}
		if length > int64(len(log)) {
			break
		}

		records = append(records, record{offset, log[:length]})
		log = log[length:]
	}
	return size, records, nil
}
