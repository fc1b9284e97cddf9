package worker

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// maxRecordBytes is the maximum size of a record, a small file with one line of JSON followed by a
// line with its CRC32.

const maxRecordBytes = 4096

func encodeRecord(value any) ([]byte, error) {
	line, err := json.Marshal(value)
	return fmt.Appendf(nil, "%s\n%08x\n", line, crc32.ChecksumIEEE(line)), err
}

func decodeRecord(data []byte, value any) bool {
	line, sum, _ := bytes.Cut(data, []byte("\n"))
	return string(sum) == fmt.Sprintf("%08x\n", crc32.ChecksumIEEE(line)) && json.Unmarshal(line, value) == nil
}

func readSmallFile(fs vfs.FS, path string) ([]byte, error) {
	f, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(io.LimitReader(f, maxRecordBytes))
	return data, errors.Join(err, f.Close())
}

// readRecord decodes a record into value. It returns the file system's error, or Corrupted.
func readRecord(fs vfs.FS, dir, name string, value any) error {
	path := fs.PathJoin(dir, name)
	data, err := readSmallFile(fs, path)
	if err == nil && !decodeRecord(data, value) {
		return dfs.Errorf(dfs.Corrupted, "read", path,
			"the file is damaged, so the owner of the data in this directory "+
				"is unknown: check the disk, and empty the directory")
	}
	return err
}

// writeRecord replaces a record atomically and durably.
func writeRecord(fs vfs.FS, dir, name string, value any) error {
	data, err := encodeRecord(value)
	if err != nil {
		return err
	}
	return replaceSmallFile(fs, dir, name, data)
}

// replaceSmallFile replaces a file of at most maxRecordBytes atomically and durably.
func replaceSmallFile(fs vfs.FS, dir, name string, data []byte) error {
	path := fs.PathJoin(dir, name)
	if err := writeVerified(fs, path+".new", data); err != nil {
		return err
	}
	if err := fs.Rename(path+".new", path); err != nil {
		return err
	}
	return disk.SyncDir(fs, dir)
}

// writeVerified writes and syncs a file of at most maxRecordBytes, and reads it back.
func writeVerified(fs vfs.FS, path string, data []byte) error {
	f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}

	if _, err = f.Write(bytes.Clone(data)); err == nil { // A vfs.File may modify the slice.
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}

	stored, err := readSmallFile(fs, path)
	if err == nil && !bytes.Equal(stored, data) {
		err = errors.New("the data read back differs from the data written")
	}
	return err
}
