package raftjournal

import (
	"errors"
	"io"
	"slices"

	"github.com/cockroachdb/errors/oserror"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft-wal/types"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// diskError converts a log or file system error to NoSpace or Unavailable, both of which callers
// may retry. It returns nil for nil.
func diskError(err error, op, path string) error {
	switch {
	case err == nil:
		return nil
	case disk.IsFull(err):
		return &dfs.Error{Kind: dfs.NoSpace, Op: op, Path: path, Err: err,
			Detail: "the journal's disk is full: free space on it, and writes will resume automatically; " +
				err.Error()}
	// A dfs.Error already has a more precise kind and path.
	case dfs.KindOf(err) != dfs.Unknown:
		return err
	}
	return &dfs.Error{Kind: dfs.Unavailable, Op: op, Path: path, Detail: err.Error(), Err: err}
}

// corruptedError returns a Corrupted error that includes recovery instructions.
func corruptedError(op, dir, format string, args ...any) error {
	e := dfs.Errorf(dfs.Corrupted, op, dir, format, args...)
	e.Detail += "; if a majority of the other masters is up, move this master's journal and inode store away and " +
		"start it again to copy their state; otherwise restore from a backup"
	return e
}

// fileSystem adds helper methods to a vfs.FS.
type fileSystem struct{ vfs.FS }

// syncDir makes the entries of a directory durable.
func (f fileSystem) syncDir(dir string) error {
	d, err := f.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// exists reports whether name exists. It treats any error as absence; the caller's next operation
// on the file reports the cause.
func (f fileSystem) exists(name string) bool {
	_, err := f.Stat(name)
	return err == nil
}

// readFile returns the contents of a small file.
func (f fileSystem) readFile(name string) ([]byte, error) {
	file, err := f.Open(name)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(file)
	return data, errors.Join(err, file.Close())
}

// writeFile writes and syncs a file. The caller must sync its directory.
func (f fileSystem) writeFile(name string, data []byte) error {
	file, err := f.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	if err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

// walk calls each for every file under dir, in name order, with its path relative to dir.
func (f fileSystem) walk(dir, prefix string, each func(rel string, size int64) error) error {
	names, err := f.List(f.PathJoin(dir, prefix))
	if err != nil {
		return err
	}

	slices.Sort(names)
	for _, name := range names {
		rel := name
		if prefix != "" {
			rel = prefix + "/" + name
		}

		info, err := f.Stat(f.PathJoin(dir, rel))
		if err != nil {
			return err
		}

		if info.IsDir() {
			err = f.walk(dir, rel, each)
		} else {
			err = each(rel, info.Size())
		}

		if err != nil {
			return err
		}
	}
	return nil
}

// linkTree copies the tree at from to the new directory to, using hard links where possible. It
// does not clean up after an error, so to should have a temporary name.
func (f fileSystem) linkTree(from, to string) error {
	if err := f.MkdirAll(to, 0o755); err != nil {
		return err
	}
	return f.walk(from, "", func(rel string, _ int64) error {
		name := f.PathJoin(to, rel)
		if err := f.MkdirAll(f.PathDir(name), 0o755); err != nil {
			return err
		}
		return vfs.LinkOrCopy(f.FS, f.PathJoin(from, rel), name)
	})
}

// segmentFS adapts the host's file system to raft-wal.
type segmentFS struct {
	fs   fileSystem
	meta *metaFile
}

var _ types.VFS = segmentFS{}

// ListDir implements types.VFS.
func (s segmentFS) ListDir(dir string) ([]string, error) {
	names, err := s.fs.List(dir)
	slices.Sort(names)
	return names, err
}

// Create implements types.VFS. It preallocates the file if the disk has room for all of it.
// Otherwise appends take what space there is, including that of Config.Reserve.
func (s segmentFS) Create(dir, name string, size uint64) (types.WritableFile, error) {
	path := s.fs.PathJoin(dir, name)
	if s.fs.exists(path) {
		return nil, oserror.ErrExist
	}

	f, err := s.fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}

	// Preallocation does not rule out ENOSPC later: the segment's last batch and its index (4 bytes
	// per entry) can extend past size. repairTail handles that case.
	if err := preallocate(f, int64(size)); err != nil && !disk.IsFull(err) {
		return nil, errors.Join(err, f.Close(), s.fs.Remove(path))
	}

	made, err := s.newFile(f, path)
	if err != nil { // Remove the file so that the name can be reused.
		return nil, errors.Join(err, s.fs.Remove(path))
	}
	return made, nil
}

// Delete implements types.VFS. It syncs the directory, because raft-wal has already dropped the
// segment from its list.
func (s segmentFS) Delete(dir, name string) error {
	if err := s.fs.Remove(s.fs.PathJoin(dir, name)); err != nil {
		return err
	}
	return s.fs.syncDir(dir)
}

// OpenReader implements types.VFS.
func (s segmentFS) OpenReader(dir, name string) (types.ReadableFile, error) {
	return s.fs.Open(s.fs.PathJoin(dir, name))
}

// OpenWriter implements types.VFS.
func (s segmentFS) OpenWriter(dir, name string) (types.WritableFile, error) {
	path := s.fs.PathJoin(dir, name)
	if _, err := s.fs.Stat(path); err != nil { // OpenReadWrite would create it.
		return nil, err
	}
	f, err := s.fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	return s.newFile(f, path)
}
