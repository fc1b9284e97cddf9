package inodestore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/forebay/forebay/system/dfs"
)

// TableWriter builds a sorted table of inodes in memory, for Batch.Ingest. The table is an sstable
// in the form that Pebble's last level has, so it is compressed once, and need never be rewritten.
// The zero value is an empty table.
type TableWriter struct {
	w          *sstable.Writer
	file       objstorage.MemObj
	key, value []byte
}

// Add adds an inode, and does not retain it. Inodes must be added in ascending order of their
// parents' IDs, and then of their names.
func (t *TableWriter) Add(n *Inode) error {
	if t.w == nil {
		t.w = sstable.NewWriter(&t.file, sstable.WriterOptions{
			TableFormat: tableFormat, BlockSize: blockBytes, IndexBlockSize: indexBlockBytes,
			BlockRestartInterval: restartInterval, Compression: sstable.ZstdCompression,
		})
	}
	t.key, t.value = inodeKey(t.key[:0], n.Parent, n.Name), AppendInode(t.value[:0], n)
	return t.w.Set(t.key, t.value)
}

// Size returns the approximate size of the table in bytes.
func (t *TableWriter) Size() int {
	if t.w == nil {
		return 0
	}
	return int(t.w.Raw().EstimatedSize())
}

// Finish returns the table, or nil if it is empty, and resets t. It must be called even after an
// error, to release the writer.
func (t *TableWriter) Finish() ([]byte, error) {
	if t.w == nil {
		return nil, nil
	}
	err := t.w.Close()
	table := t.file.Data()
	*t = TableWriter{}
	return table, err
}

// CheckTable returns Corrupted if table does not have the footer and the metadata of a sorted
// table.
func CheckTable(table []byte) error { return readTable(table, nil) }

// readTable calls visit, unless it is nil, for each inode of a sorted table.
func readTable(table []byte, visit func(*Inode)) (err error) {
	defer func() {
		if r := recover(); r != nil { // Pebble can panic on a malformed table.
			err = fmt.Errorf("%v", r)
		}
		if err != nil {
			err = dfs.Errorf(dfs.Corrupted, "read sorted table", "", "%v", err)
		}
	}()

	r, err := sstable.NewMemReader(table, sstable.ReaderOptions{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()

	if visit == nil {
		return nil
	}

	it, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()

	for kv := it.First(); kv != nil; kv = it.Next() {
		key := kv.K.UserKey
		n, err := DecodeInode(dfs.InodeID(binary.BigEndian.Uint64(key[1:])), string(key[1+8:]), kv.InPlaceValue())
		if err != nil {
			return err
		}
		visit(n)
	}
	return it.Error()
}

// ingestName is the file in a generation's directory through which sorted tables are ingested.
const ingestName = "ingest.partial"

// ingest adds a sorted table to the database, durably. After a crash the database can therefore
// hold a table whose journal entry is beyond its applied index. That is harmless: nothing refers to
// the table's inodes yet, and the entry is replayed.
func (s *pebbleStore) ingest(db *pebble.DB, dir string, table []byte) error {
	name := s.fs.PathJoin(dir, ingestName)
	// A crash can leave the name as a hard link to a live table, which must not be overwritten.
	if err := s.fs.RemoveAll(name); err != nil {
		return err
	}
	if err := s.fs.writeFile(name, table); err != nil {
		return err
	}
	return db.Ingest(context.Background(), []string{name})
}
