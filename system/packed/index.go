package packed

import (
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// An index is a log of two kinds of items. An entry describes a record, and replaces any earlier
// entry for it:
//
//	offset  content
//	0       'E'
//	1       flags
//	2       offset of the record
//	6       the first 20 bytes of the record
//	26      1 + offset of an origin in the index, or 0 to keep the origin of the earlier entry
//	30      checksum
//
// An origin is shared by the entries of one directory:
//
//	0       'O'
//	1       under-store mount
//	9       cache share
//	17      length of the directory's path
//	19      that path, and then the checksum
//
// The decoder skips damage by searching for the next valid item. A checksum is the CRC32C of its
// item, continued from the segment's random salt, so that a path cannot pose as an item.
const (
	// EntryBytes is the size of an encoded Entry.
	EntryBytes = 34
	// MaxDirBytes limits Origin.Dir.
	MaxDirBytes = 512

	entryTag, originTag = 'E', 'O'
	originPathOffset    = 19
	checksumBytes       = 4
)

// Flags is the state of a record.
type Flags uint8

// The flags of an Entry.
const (
	Removed Flags = 1 << iota
	Pinned
	Extra // an extra copy, which Pinned does not protect
)

// Origin says where a file comes from, and which cache share is charged for it.
type Origin struct {
	Mount dfs.MountID
	Share uint64
	Dir   string // path in the under store
}

// OriginRef refers to an Origin in the same index. The zero value refers to none.
type OriginRef uint32

// OriginAt returns a reference to the origin at an offset of the index.
func OriginAt(offset int64) OriginRef { return OriginRef(offset + 1) }

// Entry describes a record whose offset is below 4 GiB.
type Entry struct {
	Record
	Flags  Flags
	Origin OriginRef
}

// Append appends the encoded entry to b.
func (e Entry) Append(b []byte, salt uint32) []byte {
	start := len(b)
	b = append(slices.Grow(b, EntryBytes), entryTag, byte(e.Flags))
	b = binary.LittleEndian.AppendUint32(b, uint32(e.Offset))
	b = e.appendIdentity(b)
	b = binary.LittleEndian.AppendUint32(b, uint32(e.Origin))
	return binary.LittleEndian.AppendUint32(b, crc32.Update(salt, castagnoli, b[start:]))
}

// Append appends the encoded origin to b.
func (o Origin) Append(b []byte, salt uint32) []byte {
	start := len(b)
	b = append(b, originTag)
	b = binary.LittleEndian.AppendUint64(b, uint64(o.Mount))
	b = binary.LittleEndian.AppendUint64(b, o.Share)
	b = binary.LittleEndian.AppendUint16(b, uint16(len(o.Dir)))
	b = append(b, o.Dir...)
	return binary.LittleEndian.AppendUint32(b, crc32.Update(salt, castagnoli, b[start:]))
}

// Index is a decoded index.
type Index struct {
	Entries []Entry              // the last one for each record, in the order of the records
	Origins map[OriginRef]Origin // lacks the damaged ones
	Updates int                  // the number of entries that changed a record, other than removals
	Damaged bool                 // some bytes were skipped
}

// DecodeIndex returns whatever is intact in an index.
func DecodeIndex(b []byte, salt uint32) Index {
	index := Index{Entries: make([]Entry, 0, len(b)/EntryBytes), Origins: map[OriginRef]Origin{}}
	for at := 0; at < len(b); {
		item := firstItem(b[at:], salt)
		switch {
		case item == nil:
			index.Damaged = true
		case item[0] == originTag:
			index.Origins[OriginAt(int64(at))] = Origin{
				Mount: dfs.MountID(binary.LittleEndian.Uint64(item[1:])),
				Share: binary.LittleEndian.Uint64(item[9:]),
				Dir:   string(item[originPathOffset : len(item)-checksumBytes]),
			}
		default:
			index.apply(Entry{
				Record: decodeIdentity(item[6:], int64(binary.LittleEndian.Uint32(item[2:]))),
				Flags:  Flags(item[1]),
				Origin: OriginRef(binary.LittleEndian.Uint32(item[26:])),
			})
		}
		at += max(len(item), 1)
	}
	return index
}

// firstItem returns the item at the start of b, or nil if there is no intact one.
func firstItem(b []byte, salt uint32) []byte {
	var end int
	switch {
	case b[0] == entryTag:
		end = EntryBytes - checksumBytes
	case b[0] == originTag && len(b) >= originPathOffset:
		end = originPathOffset + int(binary.LittleEndian.Uint16(b[17:]))
	default:
		return nil
	}

	if end > originPathOffset+MaxDirBytes || end+checksumBytes > len(b) ||
		binary.LittleEndian.Uint32(b[end:]) != crc32.Update(salt, castagnoli, b[:end]) {
		return nil
	}
	return b[:end+checksumBytes]
}

// apply adds or replaces an entry. Records are first listed in ascending order.
func (x *Index) apply(e Entry) {
	if !e.valid() {
		x.Damaged = true
		return
	}
	if n := len(x.Entries); n == 0 || x.Entries[n-1].Offset < e.Offset {
		x.Entries = append(x.Entries, e)
		return
	}

	i, found := slices.BinarySearchFunc(x.Entries, e.Offset, func(other Entry, offset int64) int {
		return cmp.Compare(other.Offset, offset)
	})
	if !found {
		return // The record's first entry was lost.
	}

	e.Origin = cmp.Or(e.Origin, x.Entries[i].Origin)
	x.Entries[i] = e
	if e.Flags&Removed == 0 {
		x.Updates++
	}
}
