// Package power lets real processes lose what a power cut would take: a kill alone loses nothing, since the kernel holds what was written.
// A Disk notes, before each write, what was there; the notes of a file end with its next sync. Lose, called when the process is dead,
// puts all back that was never synced. forebay-lab runs masters on such disks for its checks; production has nothing of this.
//
// What is modelled is the worst case for contents: every write since the last sync is gone, also the size that it gave to the file. Names
// of files stay as the process saw them, which a real file system may do too.
//
// While the process runs, its disk can be made slow or full and its clock can jump: see Faults.
package power

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/host"
)

// Folder is where a master of forebay-lab has its notes, beside its journal's folder.
const Folder = "power"

// Host is a machine whose disk can lose power.
type Host struct {
	host.Host
	disk *Disk
}

// NewHost keeps its notes in dir, which must be on the file system of the files and is emptied first: who starts without Lose finds
// everything that the kernel held, and has it from then on.
func NewHost(h host.Host, dir string, faults *Faults) (Host, error) {
	if err := os.RemoveAll(dir); err != nil {
		return Host{}, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return Host{}, err
	}
	return Host{h, &Disk{FS: h.FS(), dir: dir, faults: faults, files: map[uint64]*notes{}}}, nil
}

// FS implements host.Host.
func (h Host) FS() vfs.FS { return h.disk }

// Disk is the machine's, with notes of what was not synced.
//
// The problem is to lose exactly what no sync has covered, from outside and after the process was killed, while it ran
// at nearly the speed of the real disk. Copying each file at each sync would cost gigabytes; so what a write replaces is
// written down instead, and put back in reverse.
//
// INV-1: the notes of a write are in the kernel before the write is. A kill between the two puts back what is there
// already.
//
// INV-2: the first record behind a sync is the size of then, so that a file which grew gets its old end back.
//
// INV-3: a file is known by its inode, not by its name: logs are renamed and used again while they are open, and a
// checkpoint gives one file two names.
type Disk struct {
	vfs.FS
	dir    string
	faults *Faults

	mu    sync.Mutex
	files map[uint64]*notes // by inode, whose number stays taken, since the notes have a name of the file
}

// Create implements vfs.FS.
func (d *Disk) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := d.faults.room(); err != nil {
		return nil, err
	}
	return d.noted(d.FS.Create(name, category))
}

// OpenReadWrite implements vfs.FS.
func (d *Disk) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return d.noted(d.FS.OpenReadWrite(name, category, opts...))
}

// ReuseForWrite implements vfs.FS.
func (d *Disk) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return d.noted(d.FS.ReuseForWrite(oldname, newname, category))
}

// noted finds or begins the notes of an open file.
func (d *Disk) noted(f vfs.File, err error) (vfs.File, error) {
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
		if n, err = newNotes(filepath.Join(d.dir, fmt.Sprint(st.Ino)), f); err != nil {
			return nil, errors.Join(err, f.Close())
		}
		d.files[st.Ino] = n
	}
	return &file{File: f, notes: n, faults: d.faults}, nil
}

// file notes what it is about to change.
type file struct {
	vfs.File
	notes  *notes
	faults *Faults
	at     int64 // of Write and Read
}

// Read implements vfs.File.
func (f *file) Read(p []byte) (int, error) {
	n, err := f.File.Read(p)
	f.at += int64(n)
	return n, err
}

// Write implements vfs.File.
func (f *file) Write(p []byte) (int, error) {
	if err := f.faults.room(); err != nil {
		return 0, err
	}
	if err := f.notes.before(f.File, f.at, len(p)); err != nil {
		return 0, err
	}
	n, err := f.File.Write(p)
	f.at += int64(n)
	return n, err
}

// WriteAt implements vfs.File.
func (f *file) WriteAt(p []byte, offset int64) (int, error) {
	if err := f.faults.room(); err != nil {
		return 0, err
	}
	if err := f.notes.before(f.File, offset, len(p)); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, offset)
}

// Sync implements vfs.File.
func (f *file) Sync() error {
	f.faults.delay()
	return f.notes.synced(f.File.Sync())
}

// SyncData implements vfs.File.
func (f *file) SyncData() error {
	f.faults.delay()
	return f.notes.synced(f.File.SyncData())
}

// SyncTo implements vfs.File. What it only queues is not safe.
func (f *file) SyncTo(length int64) (bool, error) {
	full, err := f.File.SyncTo(length)
	if full {
		err = f.notes.synced(err)
	}
	return full, err
}

// The notes of a file are two files: a second name of it, and what was there before each write since the last sync, as records of offset,
// length and bytes. The first record since a sync has the file's size in the place of the length.
const (
	nameSuffix   = ".file"
	beforeSuffix = ".before"
	headerBytes  = 16
	sizeRecord   = -1       // in the place of an offset
	tidyBytes    = 16 << 20 // of records, before a sync drops them
)

// notes is of one file, however often it is open.
type notes struct {
	mu    sync.Mutex
	log   *os.File
	bytes int64
	dirty bool // something was written since the last sync
}

// newNotes begins to note what each write to f replaces. The file gets a second name: whoever puts the old bytes back finds it by that, whatever the store has
// renamed or removed since.
func newNotes(path string, f vfs.File) (*notes, error) {
	// The file may have been renamed since it was opened: it is found by its descriptor.
	open := fmt.Sprintf("/proc/self/fd/%d", f.Fd())
	if err := unix.Linkat(unix.AT_FDCWD, open, unix.AT_FDCWD, path+nameSuffix, unix.AT_SYMLINK_FOLLOW); err != nil {
		return nil, fmt.Errorf("note %s: %w", path, err)
	}
	log, err := os.OpenFile(path+beforeSuffix, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	return &notes{log: log}, err
}

// before notes what a write is about to replace.
//
// The lock is held while the notes are written and not while the write is. Two writes at once to one place are noted in
// some order, and may come in the other: after a loss the place has what was there before both.
func (n *notes) before(f vfs.File, offset int64, length int) error {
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
	have, _ := f.ReadAt(old, offset) // behind the end there is nothing, and the size will say so
	return n.append(offset, int64(have), old[:have])
}

// append notes what a range had before: its offset, its length, and its old bytes, which are fewer where the file ended.
func (n *notes) append(offset, length int64, old []byte) error {
	record := binary.LittleEndian.AppendUint64(make([]byte, 0, headerBytes+len(old)), uint64(offset))
	record = binary.LittleEndian.AppendUint64(record, uint64(length))
	written, err := n.log.Write(append(record, old...))
	n.bytes += int64(written)
	return err
}

// synced ends the notes after a sync that succeeded. What is written beside a sync may count as synced, as on a real disk.
//
// A failed sync covers nothing, and what it should have covered stays in the notes. Linux may have dropped those pages
// and marked them clean: the master must not trust a second sync then, and with these notes it would be caught if it
// did.
func (n *notes) synced(err error) error {
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.dirty {
		return nil
	}
	n.dirty = false
	if n.bytes > tidyBytes {
		n.bytes = 0
		return n.log.Truncate(0)
	}
	return n.append(sizeRecord, sizeRecord, nil) // nothing to put back until the next write
}

// Lose takes back what the dead process whose notes are in dir had not synced. Without notes there is nothing to take.
func Lose(dir string) error {
	logs, err := filepath.Glob(filepath.Join(dir, "*"+beforeSuffix))
	if err != nil {
		return err
	}
	for _, log := range logs {
		if err := restore(strings.TrimSuffix(log, beforeSuffix)); err != nil {
			return fmt.Errorf("lose what was not synced: %w", err)
		}
	}
	return os.RemoveAll(dir)
}

// record is what was at a place.
type record struct {
	offset int64
	old    []byte
}

// restore puts one file back, the last write first.
//
// It may be cut off and done again: records are put back in the same order, and the last word is the size.
func restore(path string) error {
	log, err := os.ReadFile(path + beforeSuffix)
	if err != nil {
		return err
	}
	size, records, err := parse(log)
	if err != nil || size < 0 {
		return err
	}
	f, err := os.OpenFile(path+nameSuffix, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	for i := len(records) - 1; i >= 0; i-- {
		if _, err := f.WriteAt(records[i].old, records[i].offset); err != nil {
			return errors.Join(err, f.Close())
		}
	}
	return errors.Join(f.Truncate(size), f.Close())
}

// parse gives the records since the last sync, and the size of then; -1: everything was synced. A record that was cut off is of a write
// that never came; one that no Disk writes is an error, since what is put back from it would be a fault of the experiment's own.
func parse(log []byte) (size int64, records []record, err error) {
	size = -1
	for len(log) >= headerBytes {
		offset, length := int64(binary.LittleEndian.Uint64(log)), int64(binary.LittleEndian.Uint64(log[8:]))
		log = log[headerBytes:]
		if offset < sizeRecord || length < 0 && (offset != sizeRecord || length != sizeRecord) {
			return 0, nil, fmt.Errorf("the notes have a record of %d bytes at %d", length, offset)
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
