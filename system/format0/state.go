package format0

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/inodestore"
)

// The first bytes of the database keys that are in no table.
const (
	prefixInode   = 'i'
	prefixPrivate = 0
)

func inodeKey(parent uint64, name []byte) []byte {
	return append(binary.BigEndian.AppendUint64([]byte{prefixInode}, parent), name...)
}

func splitInodeKey(key []byte) (parent dfs.InodeID, name string) {
	return dfs.InodeID(keyID(key[1:])), string(key[min(len(key), 1+8):])
}

func recordKey(table inodestore.Table, key []byte) []byte { return append([]byte{byte(table)}, key...) }

func idKey(table inodestore.Table, id dfs.InodeID) []byte {
	return binary.BigEndian.AppendUint64([]byte{byte(table)}, uint64(id))
}

// state is the database of an inode store, read without package inodestore.
type state struct{ db *pebble.DB }

// unlockedFS does not touch Pebble's lock file. The caller has locked the directory above.
type unlockedFS struct{ vfs.FS }

func (unlockedFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// quietLogger keeps Pebble from logging its routine work.
type quietLogger struct{ pebble.Logger }

func (quietLogger) Infof(string, ...any) {}

// openState opens a database. The caller must close its db.
func openState(fs vfs.FS, dir string, readOnly bool) (_ state, err error) {
	defer func() {
		if r := recover(); r != nil { // Pebble can panic on a damaged manifest.
			err = fmt.Errorf("%v", r)
		}
	}()

	db, err := pebble.Open(dir, &pebble.Options{
		FS: unlockedFS{fs}, ReadOnly: readOnly, DisableWAL: true, Logger: quietLogger{pebble.DefaultLogger},
		EventListener: &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}}, // Reads fail.
	})
	return state{db}, err
}

// get returns nil if there is no such key.
func (s state) get(key []byte) ([]byte, error) {
	value, done, err := s.db.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}

	value = bytes.Clone(value)
	return value, done.Close()
}

// each visits all keys in order. The arguments of visit are valid only during the call.
func (s state) each(visit func(key, value []byte) error) (err error) {
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: []byte{prefixPrivate + 1}})
	if err != nil {
		return err
	}

	for ok := it.First(); ok && err == nil; ok = it.Next() {
		err = visit(it.Key(), it.Value())
	}
	return errors.Join(err, it.Close())
}

// apply applies an entry as a master did, apart from the results of sessions.
func (s state) apply(logged journal.Entry) error {
	e, err := decodeEntry(logged.Data)
	if err != nil {
		return err
	}

	positionKey := recordKey(inodestore.TableMeta, []byte(metaPosition))
	position, err := s.get(positionKey)
	if err != nil {
		return err
	}

	next := uint64(1)
	if len(position) == 16 && keyID(position) == e.epoch {
		next += keyID(position[8:])
	}
	if e.sequence != next { // It follows an entry that was lost.
		return nil
	}

	batch := s.db.NewBatch()
	defer func() { _ = batch.Close() }()

	for _, effect := range e.effects {
		if err := addEffect(batch, effect); err != nil {
			return err
		}
	}

	position = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, e.epoch), e.sequence)
	return errors.Join(batch.Set(positionKey, position, nil), batch.Commit(pebble.NoSync))
}

func addEffect(batch *pebble.Batch, e effect) error {
	switch e.kind {
	case putInode:
		return batch.Set(inodeKey(e.owner, e.key), e.value, nil)
	case deleteInode:
		return batch.Delete(inodeKey(e.owner, e.key), nil)
	case putRecord:
		return batch.Set(recordKey(e.table, e.key), e.value, nil)
	case deleteRecord:
		return batch.Delete(recordKey(e.table, e.key), nil)
	case ingest:
		return readTable(e.value, func(key, record []byte) error { return batch.Set(key, record, nil) })
	}
	return nil
}

// pathOf returns the path of an inode that has a location record, or "" if it is not in the tree.
func (s state) pathOf(id dfs.InodeID) (string, error) {
	var names []string
	for seen := map[dfs.InodeID]bool{}; id != dfs.RootID; {
		location, err := s.get(idKey(inodestore.TableLocation, id))
		if location == nil || seen[id] {
			return "", err
		}
		seen[id] = true

		d := decoder{b: location}
		parent := dfs.InodeID(d.uvarint())
		record, err := s.get(inodeKey(uint64(parent), d.b))
		if record == nil {
			return "", err
		}

		n, err := decodeInode(parent, string(d.b), record)
		if err != nil || n.ID != id {
			return "", err
		}

		names = append(names, n.Name)
		id = parent
	}

	slices.Reverse(names)
	return "/" + strings.Join(names, "/"), nil
}
