package inodestore

import (
	"encoding/binary"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// An inode's key is its parent's ID (8 bytes, big endian) followed by its name, so a directory is
// one key range in listing order. The value is a bit mask of the fields that differ from their
// defaults, and then those fields and the inode's ID relative to its parent's. The fields that
// neighboring files tend to share are adjacent, so that block compression removes them together.
// results/namespace has the measured sizes.
//
// The bits are persistent, so only append to this list. A reader rejects a record with an unknown
// bit, because it cannot know where that field ends.
const (
	hasDirectory        = 1 << iota // flag only
	hasLength                       // uvarint
	hasModTime                      // varint, seconds since epochSeconds
	hasModNanos                     // uvarint; see encoder.time
	hasPacked                       // the fingerprint, if it can be packed; see encoder.packed
	hasOwner                        // string
	hasGroup                        // string; this is the last bit that fits in a one-byte mask
	hasDiscovered                   // uvarint
	hasMode                         // uvarint
	hasVersion                      // uvarint
	hasLastVersion                  // uvarint
	hasPersist                      // uvarint
	hasBlockSize                    // varint
	hasFingerprint                  // string; the fingerprint, if it cannot be packed
	hasMountID                      // uvarint
	hasPinned                       // flag only
	hasLoaded                       // flag only
	hasWriting                      // flag only
	hasReplicaMin                   // varint
	hasReplicaMax                   // varint
	hasReplicaDurable               // varint
	hasXattr                        // count, then each name and value, sorted by name
	hasNegativeLength               // flag only; Length is the complement of the stored value
	hasChangeTime                   // as hasModTime
	hasChangeNanos                  // as hasModNanos
	hasUnpublished                  // flag only
	hasStoredAttributes             // string
	hasReplaces                     // string
	hasSymlink                      // flag only
	hasSpecial                      // flag only
	hasTarget                       // string
	hasStorageClass                 // string
	hasUnconfirmed                  // flag only
	hasExplicit                     // flag only
	hasPrunable                     // flag only
	hasEmptied                      // flag only
	hasStoreACL                     // flag only
	hasWriter                       // string
	hasOwnMarker                    // flag only
	hasMover                        // string
	hasExpected                     // string
	hasPinnedByPolicy               // flag only
	hasPolicyReplicas               // varint
	hasHashScope                    // uvarint
	hasHeld                         // string
	hasPrivate                      // flag only
	hasUnattributed                 // flag only
	knownBits           = 1<<iota - 1
)

// Default values, which take no space in a record. They are part of the format and must not change.
const (
	defaultOwner         = "root"
	defaultGroup         = "root"
	defaultFileMode      = 0o644
	defaultDirectoryMode = 0o755
	// epochSeconds is 2020-01-01 in Unix time. Timestamps are stored relative to it, which shortens
	// their varints.
	epochSeconds = 1577836800
)

// defaults returns an inode of type t with all default values. They describe the most common case:
// a file that was written once and is persisted.
func defaults(t dfs.FileType) Inode {
	n := Inode{Type: t, Owner: defaultOwner, Group: defaultGroup, Persist: dfs.Persisted}
	if t == dfs.TypeDirectory {
		n.Mode = defaultDirectoryMode
		return n
	}
	n.Mode = defaultFileMode
	n.BlockSize = dfs.DefaultBlockSizeBytes
	n.Version = 1
	return n
}

// appendInodeKey appends an inode's key.
func appendInodeKey(dst []byte, parent dfs.InodeID, name string) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(parent))
	return append(dst, name...)
}

// maskOf returns the bits of the fields of n that differ from their defaults.
func maskOf(n *Inode) uint64 {
	d := defaults(n.Type)
	var mask uint64
	set := func(bit uint64, differs bool) {
		if differs {
			mask |= bit
		}
	}

	set(hasDirectory, n.Type == dfs.TypeDirectory)
	set(hasSymlink, n.Type == dfs.TypeSymlink)
	set(hasSpecial, n.Type == dfs.TypeSpecial)
	set(hasTarget, n.Target != "")
	set(hasLength, n.Length != 0)
	set(hasNegativeLength, n.Length < 0)
	set(hasModTime, !n.ModTime.IsZero())
	set(hasModNanos, !n.ModTime.IsZero() && n.ModTime.Nanosecond() != 0)
	set(hasMode, n.Mode != d.Mode)
	set(hasOwner, n.Owner != d.Owner)
	set(hasGroup, n.Group != d.Group)
	set(hasVersion, n.Version != d.Version)
	set(hasLastVersion, n.LastVersion != n.Version)
	set(hasPersist, n.Persist != d.Persist)
	set(hasBlockSize, n.BlockSize != d.BlockSize)
	_, _, packable := splitFingerprint(n.Fingerprint)
	set(hasPacked, packable)
	set(hasFingerprint, n.Fingerprint != "" && !packable)
	set(hasDiscovered, n.DiscoveredHour != 0)
	set(hasHashScope, n.HashScope != 0)
	set(hasMountID, n.MountID != 0)
	set(hasPinned, n.Pinned)
	set(hasLoaded, n.Loaded)
	set(hasWriting, n.Writing)
	set(hasReplicaMin, n.ReplicationMin != 0)
	set(hasReplicaMax, n.ReplicationMax != 0)
	set(hasReplicaDurable, n.ReplicationDurable != 0)
	set(hasUnpublished, n.Unpublished)
	set(hasStoredAttributes, n.StoredAttributes != "")
	set(hasReplaces, n.Replaces != "")
	set(hasStorageClass, n.StorageClass != "")
	set(hasUnconfirmed, n.OverwriteUnconfirmed)
	set(hasExplicit, n.Explicit)
	set(hasPrivate, n.Private)
	set(hasUnattributed, n.Unattributed)
	set(hasPrunable, n.Prunable)
	set(hasEmptied, n.Emptied)
	set(hasStoreACL, n.StoreACL)
	set(hasWriter, n.Writer != "")
	set(hasOwnMarker, n.OwnMarker)
	set(hasMover, n.Mover != "")
	set(hasExpected, n.Expected != "")
	set(hasHeld, n.Held != "")
	set(hasPinnedByPolicy, n.PinnedByPolicy)
	set(hasPolicyReplicas, n.PolicyReplicas != 0)
	set(hasXattr, len(n.Xattr) > 0)
	set(hasChangeTime, !n.ChangeTime.IsZero())
	set(hasChangeNanos, n.ChangeTime.Nanosecond() != 0)
	return mask
}

// maxHashBytes is the size of the longest hash in a packed fingerprint, which is that of MD5.
const maxHashBytes = 16

// splitFingerprint reports whether a fingerprint can be packed. It must have the form of an S3
// ETag: a hash in lower-case hexadecimal, optionally followed by a dash and a number of parts.
// parts is 0 if there is no such number.
func splitFingerprint(fingerprint string) (digits string, parts uint64, ok bool) {
	digits, suffix, multipart := strings.Cut(fingerprint, "-")
	if digits == "" || len(digits)%2 != 0 || len(digits) > 2*maxHashBytes {
		return "", 0, false
	}

	for _, c := range []byte(digits) {
		if (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			return "", 0, false
		}
	}

	if !multipart {
		return digits, 0, true
	}
	parts, err := strconv.ParseUint(suffix, 10, 32)
	return digits, parts, err == nil && suffix[0] != '0' && len(digits) != 2*dfs.DigestBytes
}

// encoder appends the fields whose bits are set.
type encoder struct {
	buf  []byte
	mask uint64
}

// uint appends v if bit is set.
func (e *encoder) uint(bit, v uint64) {
	if e.mask&bit != 0 {
		e.buf = binary.AppendUvarint(e.buf, v)
	}
}

func (e *encoder) int(bit uint64, v int64) {
	if e.mask&bit != 0 {
		e.buf = binary.AppendVarint(e.buf, v)
	}
}

func (e *encoder) string(bit uint64, s string) {
	if e.mask&bit != 0 {
		e.buf = binary.AppendUvarint(e.buf, uint64(len(s)))
		e.buf = append(e.buf, s...)
	}
}

// packed appends a fingerprint that splitFingerprint accepts. A uvarint has the number of parts
// above the size of the hash, less one, and the bytes of the hash follow. A ufs.Digest has no
// parts, and has the change stamp in their place.
func (e *encoder) packed(fingerprint string, changeStamp uint32) {
	if e.mask&hasPacked == 0 {
		return
	}

	digits, parts, _ := splitFingerprint(fingerprint)
	if len(digits) == 2*dfs.DigestBytes {
		parts = uint64(changeStamp)
	}

	e.buf = binary.AppendUvarint(e.buf, parts*maxHashBytes+uint64(len(digits)/2-1))
	e.buf, _ = hex.AppendDecode(e.buf, []byte(digits)) // splitFingerprint has checked the digits.
}

// time appends a timestamp as seconds and an optional fraction. The fraction's lowest bit is set if
// the rest counts milliseconds, which is the precision of many stores, rather than nanoseconds.
func (e *encoder) time(secondsBit, nanosBit uint64, t time.Time) {
	e.int(secondsBit, t.Unix()-epochSeconds)
	if ns := uint64(t.Nanosecond()); ns%1e6 == 0 {
		e.uint(nanosBit, ns/1e6<<1|1)
	} else {
		e.uint(nanosBit, ns<<1)
	}
}

// AppendInode appends n's record, which excludes the parent and name. Journal entries use the same
// encoding. The ID is stored relative to the parent's, because children are usually created soon
// after their directory.
func AppendInode(dst []byte, n *Inode) []byte {
	e := encoder{mask: maskOf(n)}
	e.buf = binary.AppendUvarint(dst, e.mask)
	e.string(hasOwner, n.Owner)
	e.string(hasGroup, n.Group)
	e.uint(hasDiscovered, uint64(n.DiscoveredHour))
	e.uint(hasMode, uint64(n.Mode))
	e.buf = binary.AppendVarint(e.buf, int64(n.ID-n.Parent))
	length := n.Length
	if length < 0 {
		length = ^length
	}

	e.uint(hasLength, uint64(length))
	e.packed(n.Fingerprint, n.ChangeStamp)
	e.time(hasModTime, hasModNanos, n.ModTime)
	e.uint(hasVersion, n.Version)
	e.uint(hasLastVersion, n.LastVersion)
	e.uint(hasPersist, uint64(n.Persist))
	e.int(hasBlockSize, n.BlockSize)
	e.string(hasFingerprint, n.Fingerprint)
	e.uint(hasMountID, uint64(n.MountID))
	e.int(hasReplicaMin, int64(n.ReplicationMin))
	e.int(hasReplicaMax, int64(n.ReplicationMax))
	e.int(hasReplicaDurable, int64(n.ReplicationDurable))
	e.xattr(n.Xattr)
	e.time(hasChangeTime, hasChangeNanos, n.ChangeTime)
	e.string(hasStoredAttributes, n.StoredAttributes)
	e.string(hasReplaces, n.Replaces)
	e.string(hasTarget, n.Target)
	e.string(hasStorageClass, n.StorageClass)
	e.string(hasWriter, n.Writer)
	e.string(hasMover, n.Mover)
	e.string(hasExpected, n.Expected)
	e.int(hasPolicyReplicas, int64(n.PolicyReplicas))
	e.uint(hasHashScope, n.HashScope)
	e.string(hasHeld, n.Held)
	return e.buf
}

// xattr appends the attributes sorted by name, so that equal inodes have equal records.
func (e *encoder) xattr(attributes map[string][]byte) {
	if len(attributes) == 0 {
		return
	}

	names := make([]string, 0, len(attributes))
	for name := range attributes {
		names = append(names, name)
	}

	slices.Sort(names)
	e.buf = binary.AppendUvarint(e.buf, uint64(len(names)))
	for _, name := range names {
		e.string(hasXattr, name)
		e.buf = binary.AppendUvarint(e.buf, uint64(len(attributes[name])))
		e.buf = append(e.buf, attributes[name]...)
	}
}

// CheckInode returns the error that DecodeInode would, usually without allocating.
func CheckInode(parent dfs.InodeID, name string, record []byte) error {
	var n Inode
	return n.decode(parent, name, record)
}
