package format0

import (
	"encoding/binary"
	"encoding/json"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// Tables that format 1 does not have.
const (
	tableTTL         inodestore.Table = 't'
	tableHardLink    inodestore.Table = 'h'
	tablePrimarySwap inodestore.Table = 'x'
)

// Keys of inodestore.TableMeta.
const (
	metaIdentity = "identity"
	metaBackup   = "backup"
	metaVersions = "versions"
	metaPosition = "position"
)

// identityBytes is the size of the records metaIdentity and metaBackup, which end with a version.
// It tells the formats apart.
const identityBytes = 28

// widen returns b with the 32-bit, big-endian version at offset widened to 64 bits.
func widen(b []byte, offset int) []byte {
	if len(b) < offset+4 {
		return b
	}
	return slices.Concat(b[:offset], make([]byte, 4), b[offset:])
}

// convertKey returns a record's key in format 1, and reports whether the record is kept.
func convertKey(table inodestore.Table, key []byte) (_ []byte, kept bool) {
	switch table {
	case tableTTL, tableHardLink, tablePrimarySwap:
		return nil, false
	case inodestore.TableLock: // The clients that held the locks have been stopped.
		return nil, false
	case inodestore.TableMeta:
		return key, string(key) != metaVersions
	case inodestore.TableOpenWrite, inodestore.TableSharedPin:
		return widen(key, 8), true
	case inodestore.TablePinnedTree:
		return widen(key, 16), true
	}
	return key, true
}

// convertValue returns a record's value in format 1. It depends on nothing but the record, so
// masters whose logs end at different entries still arrive at the same state.
func convertValue(table inodestore.Table, key, value []byte) ([]byte, error) {
	switch table {
	case inodestore.TableMeta:
		if string(key) == metaIdentity || string(key) == metaBackup {
			return widen(value, identityBytes-4), nil
		}
	case inodestore.TableUsage:
		return convertUsage(value)
	case inodestore.TableIntent:
		return convertIntent(value)
	case inodestore.TableRename:
		return editJSON(value, func(fields map[string]any) { fields["Stopped"] = true })
	case inodestore.TableMount:
		return editJSON(value, describeStore)
	case inodestore.TableSnapshot:
		return convertSnapshot(value)
	}
	return value, nil
}

// convertUsage clears the count of files with hard links, whose place now counts policies' pins.
func convertUsage(value []byte) ([]byte, error) {
	const fieldsBefore = 6
	d := decoder{b: value}
	for range fieldsBefore {
		d.uvarint()
	}

	before := d.since(value)
	d.uvarint()
	if d.failed {
		return nil, errMalformed("a directory's usage")
	}
	return slices.Concat(before, []byte{0}, d.b), nil
}

// editJSON changes the fields of a JSON object. Their values are json.RawMessage at first.
func editJSON(value []byte, edit func(fields map[string]any)) ([]byte, error) {
	var raw map[string]json.RawMessage
	if json.Unmarshal(value, &raw) != nil {
		return nil, errMalformed("a record")
	}

	fields := map[string]any{}
	for name, text := range raw {
		fields[name] = text
	}

	edit(fields)
	return json.Marshal(fields)
}

// describeStore adds to a mount what the master now finds out when a store is mounted.
func describeStore(mount map[string]any) {
	uri, _ := mount["URI"].(json.RawMessage)
	scheme, _, _ := strings.Cut(strings.Trim(string(uri), `"`), "://")
	switch scheme {
	case "s3", "gs", "az", "swift":
		mount["Symlinks"] = true
	case "hdfs":
		mount["InheritsGroup"] = true
	}
}

// intent is a mutation that may have changed an under store.
type intent struct {
	inode, version, began []byte // big endian
	redo                  []byte // JSON; empty if only the client's retry resumes the mutation

	rename  *proto.Rename // what redo does, if it is a rename
	stopped bool
}

func decodeIntent(value []byte) (i intent, _ error) {
	d := decoder{b: value}
	i.inode, i.version, i.began = d.take(8), d.take(4), d.take(8)
	lengths := d.take(8)
	d.take(8 + 1 + 16) // the rename's target, a flag, and the operation's digest
	if !d.failed {
		d.take(uint64(binary.BigEndian.Uint32(lengths)) + uint64(binary.BigEndian.Uint32(lengths[4:])))
	}
	if d.failed {
		return i, errMalformed("an intent")
	}

	var record struct {
		Operation []byte
		Stopped   bool
	}
	var op proto.Operation
	i.redo = d.b
	if json.Unmarshal(i.redo, &record) == nil && op.UnmarshalVT(record.Operation) == nil {
		i.rename, i.stopped = op.GetRename(), record.Stopped
	}
	return i, nil
}

// convertIntent leaves the digest zero, which matches any retry.
func convertIntent(value []byte) ([]byte, error) {
	i, err := decodeIntent(value)
	if i.rename != nil || i.stopped { // A leader of format 1 must not execute these.
		i.redo = nil
	}
	return slices.Concat(i.inode, widen(i.version, 0), i.began, make([]byte, 16), i.redo), err
}

// losesPins reports whether s pins files whose cache keys are different in format 1.
func losesPins(s *proto.DatasetSnapshot) bool {
	copied := s.Protection == proto.SnapshotProtection_SNAPSHOT_PROTECTION_COPIES
	return len(s.Pinned) > 0 && (copied || s.Source.GetImported())
}

func convertSnapshot(value []byte) ([]byte, error) {
	var s proto.DatasetSnapshot
	if s.UnmarshalVT(value) != nil {
		return nil, errMalformed("a dataset snapshot")
	}
	if !losesPins(&s) {
		return value, nil
	}

	s.Pinned = nil
	return s.MarshalVT()
}
