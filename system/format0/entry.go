package format0

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// The kinds of effects in a journal entry. Both formats frame entries alike.
const (
	putInode = iota + 1
	deleteInode
	putRecord
	deleteRecord
	putResults
	ingest
)

// entry is a journal entry.
type entry struct {
	header          []byte
	epoch, sequence uint64
	effects         []effect
}

// effect is one put or delete.
type effect struct {
	kind  byte
	owner uint64 // the parent of an inode, or the session of results
	table inodestore.Table
	key   []byte // or an inode's name
	value []byte
}

func decodeEntry(data []byte) (e entry, _ error) {
	d := decoder{b: data}
	if d.byte() != 1 {
		d.fail()
	}

	e.epoch = keyID(d.take(8))
	e.sequence = d.uvarint()
	d.uvarint() // the time
	e.header = d.since(data)

	for len(d.b) > 0 {
		e.effects = append(e.effects, decodeEffect(&d))
	}
	if d.failed {
		return entry{}, errMalformed("a journal entry")
	}
	return e, nil
}

func decodeEffect(d *decoder) effect {
	e := effect{kind: d.byte()}
	switch e.kind {
	case putInode, deleteInode:
		e.owner, e.key = d.uvarint(), d.bytes()
	case putRecord, deleteRecord:
		e.table, e.key = inodestore.Table(d.byte()), d.bytes()
	case putResults:
		e.owner = d.uvarint()
	case ingest:
	default:
		d.fail()
	}

	if e.hasValue() {
		e.value = d.bytes()
	}
	return e
}

func (e effect) hasValue() bool { return e.kind != deleteInode && e.kind != deleteRecord }

func (e effect) append(dst []byte) []byte {
	dst = append(dst, e.kind)
	switch e.kind {
	case putInode, deleteInode:
		dst = appendBytes(binary.AppendUvarint(dst, e.owner), e.key)
	case putRecord, deleteRecord:
		dst = appendBytes(append(dst, byte(e.table)), e.key)
	case putResults:
		dst = binary.AppendUvarint(dst, e.owner)
	}

	if e.hasValue() {
		dst = appendBytes(dst, e.value)
	}
	return dst
}

// convertEntry returns a journal entry in format 1.
func (t linkTargets) convertEntry(data []byte) ([]byte, error) {
	old, err := decodeEntry(data)
	if err != nil {
		return nil, err
	}

	converted := append([]byte(nil), old.header...)
	for _, e := range old.effects {
		kept, err := t.convertEffect(&e)
		if err != nil {
			return nil, err
		}
		if kept {
			converted = e.append(converted)
		}
	}
	return converted, nil
}

// convertEffect changes e to format 1, and reports whether it is kept.
func (t linkTargets) convertEffect(e *effect) (kept bool, err error) {
	switch e.kind {
	case putInode:
		n, err := t.convertInode(dfs.InodeID(e.owner), string(e.key), e.value)
		if err != nil {
			return false, err
		}
		e.value = inodestore.AppendInode(nil, n)
	case putRecord, deleteRecord:
		e.key, kept = convertKey(e.table, e.key)
		if kept && e.kind == putRecord {
			e.value, err = convertValue(e.table, e.key, e.value)
		}
		return kept, err
	case ingest:
		e.value, err = t.convertTable(e.value)
	}
	return true, err
}

// convertTable converts a sorted table of inodes.
func (t linkTargets) convertTable(table []byte) ([]byte, error) {
	var w inodestore.TableWriter
	err := readTable(table, func(key, record []byte) error {
		parent, name := splitInodeKey(key)
		n, err := t.convertInode(parent, name, record)
		if err != nil {
			return err
		}
		return w.Add(n)
	})

	converted, finishErr := w.Finish()
	return converted, errors.Join(err, finishErr)
}

// readTable visits the database keys and the records of a sorted table.
func readTable(table []byte, visit func(key, record []byte) error) (err error) {
	defer func() {
		if r := recover(); r != nil { // Pebble can panic on a malformed table.
			err = errMalformed(fmt.Sprintf("a sorted table (%v)", r))
		}
	}()

	r, err := sstable.NewMemReader(table, sstable.ReaderOptions{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()

	it, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()

	for kv := it.First(); kv != nil; kv = it.Next() {
		if err := visit(kv.K.UserKey, kv.InPlaceValue()); err != nil {
			return err
		}
	}
	return it.Error()
}
