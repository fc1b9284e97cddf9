// Package manifest implements the manifests of dataset snapshots, which
// docs/reference/snapshot-format.md specifies. It does no I/O, and trusts none of its input.
//
// A manifest is a Merkle B-tree whose nodes are called chunks. A leaf has entries, and any other
// chunk has the references of its children. The keys determine where chunks end, so two manifests
// share the chunks of the ranges in which they agree. Noms and Dolt call this a prolly tree.
package manifest

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"sort"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// magic begins every chunk. Its last character is the version of the format.
const magic = "FBMANIF1"

// Limits of the format.
const (
	MaxChunkBytes = 1 << 20
	maxRecords    = 1024
	maxLevel      = 32
	maxEntryBytes = 256 << 10
	maxLabelBytes = 1024    // of a fingerprint or an object version
	maxFileBytes  = 1 << 50 // the length of one file
	maxTotal      = 1 << 61 // of files, directories or bytes; the sum of two cannot overflow
	headerBytes   = len(magic) + 1
)

// Chunk is a valid chunk. It is immutable once it is shared.
type Chunk struct {
	// Proofs may hold a membership proof for each record, all of one size. A Tree passes them on.
	Proofs []byte

	ref      *proto.ManifestRef
	data     []byte
	offsets  []uint32             // of the records
	children []*proto.ManifestRef // nil in a leaf
}

// Decode validates a chunk, and keeps data. It returns Corrupted if the chunk is malformed.
func Decode(data []byte) (*Chunk, error) {
	digest := sha256.Sum256(data)
	c := &Chunk{data: data, ref: &proto.ManifestRef{Digest: digest[:], Size: int64(len(data))}}
	if err := c.parse(); err != nil {
		return nil, damaged(c.ref, err.Error())
	}
	return c, nil
}

// Verify is like Decode, but also requires the chunk to be the one that ref describes.
func Verify(ref *proto.ManifestRef, data []byte) (*Chunk, error) {
	if digest := sha256.Sum256(data); !bytes.Equal(digest[:], ref.GetDigest()) {
		return nil, damaged(ref, "its content does not match its digest")
	}

	c := &Chunk{data: data, ref: &proto.ManifestRef{Digest: ref.Digest, Size: int64(len(data))}}
	if err := c.parse(); err != nil {
		return nil, damaged(ref, err.Error())
	}
	if err := c.checkRef(ref); err != nil {
		return nil, err
	}
	return c, nil
}

func (c *Chunk) checkRef(ref *proto.ManifestRef) error {
	if !bytes.Equal(c.ref.Digest, ref.Digest) || c.ref.Size != ref.Size || c.ref.Level != ref.Level ||
		totalsOf(c.ref) != totalsOf(ref) {
		return damaged(ref, "it is not as its parent describes it")
	}
	return nil
}

func damaged(ref *proto.ManifestRef, reason string) error {
	return dfs.Errorf(dfs.Corrupted, "read manifest chunk", hex.EncodeToString(ref.GetDigest()),
		"%s: restore the chunk in the store, or create the dataset snapshot again", reason)
}

func (c *Chunk) parse() error {
	if len(c.data) < headerBytes || len(c.data) > MaxChunkBytes || string(c.data[:len(magic)]) != magic {
		return errors.New("it is not in the format " + magic)
	}
	c.ref.Level = uint32(c.data[len(magic)])

	var totals Totals
	var previous []byte
	for rest := c.data[headerBytes:]; len(rest) > 0; {
		key, value, size := cutRecord(rest)
		if size < 0 || c.Len() == maxRecords {
			return errors.New("it is truncated, or has too many records")
		}
		if !Key(key).valid() || bytes.Compare(key, previous) <= 0 {
			return fmt.Errorf("the key %.100q is invalid or out of order", key)
		}

		own, err := c.parseValue(value)
		if err != nil {
			return fmt.Errorf("the record of %.100q is invalid: %w", Key(key).Path(), err)
		}

		totals = totals.plus(own)
		if !own.valid() || !totals.valid() {
			return errors.New("its totals are out of range")
		}

		c.offsets = append(c.offsets, uint32(len(c.data)-len(rest)))
		previous = key
		rest = rest[size:]
	}

	if c.ref.Level > maxLevel || (!c.IsLeaf() && c.Len() == 0) {
		return errors.New("its level is invalid")
	}
	c.ref.Files = totals.Files
	c.ref.Directories = totals.Directories
	c.ref.Bytes = totals.Bytes
	return nil
}

// parseValue validates the value of the next record, and returns its totals.
func (c *Chunk) parseValue(value []byte) (Totals, error) {
	if len(value) > maxEntryBytes {
		return Totals{}, errors.New("it is too large")
	}

	if c.IsLeaf() {
		var e proto.ManifestEntry
		if err := e.UnmarshalVT(value); err != nil {
			return Totals{}, err
		}
		return totalsOfEntry(&e), checkEntry(&e)
	}

	child := new(proto.ManifestRef)
	if err := child.UnmarshalVT(value); err != nil {
		return Totals{}, err
	}
	if !ValidRef(child) || child.Level != c.ref.Level-1 {
		return Totals{}, errors.New("it refers to no chunk of the next level")
	}

	c.children = append(c.children, child)
	return totalsOf(child), nil
}

// ValidRef reports whether ref has the digest and the size of a possible chunk.
func ValidRef(ref *proto.ManifestRef) bool {
	return len(ref.GetDigest()) == sha256.Size && ref.Size >= int64(headerBytes) && ref.Size <= MaxChunkBytes
}

func checkEntry(e *proto.ManifestEntry) error {
	previous := ""
	for _, x := range e.Xattrs {
		if x.Name <= previous || !KeepsXattr(x.Name) {
			return fmt.Errorf("the attribute %.100q is not allowed, or out of order", x.Name)
		}
		previous = x.Name
	}

	for _, label := range []string{e.Fingerprint, e.ObjectVersion, e.CopyFingerprint} {
		if len(label) > maxLabelBytes || !isText(label) {
			return errors.New("a fingerprint or version is malformed")
		}
	}

	isLink := e.Type == proto.FileType_FILE_TYPE_SYMLINK
	switch {
	case isLink != (len(e.Target) > 0), len(e.Target) >= dfs.MaxLinkBytes, bytes.IndexByte(e.Target, 0) >= 0:
		return errors.New("its link target is malformed")
	case e.Type == proto.FileType_FILE_TYPE_FILE:
		return checkContent(e)
	case !isLink && e.Type != proto.FileType_FILE_TYPE_DIRECTORY:
		return errors.New("it is not a file, directory or symbolic link")
	case e.Length != 0:
		return errors.New("only a file has a length")
	}
	return nil
}

func checkContent(e *proto.ManifestEntry) error {
	switch {
	case e.Length < 0 || e.Length > maxFileBytes:
		return errors.New("its length is out of range")
	case e.Length > 0 && e.Fingerprint == "":
		return errors.New("it has no fingerprint, so a change could not be detected")
	case e.Object != "" && !validPath(e.Object):
		return errors.New("its object is not below the snapshot's directory")
	case len(e.Copy) > 0 && (len(e.Copy) != sha256.Size || e.CopyFingerprint == "" || e.ObjectVersion != ""):
		return errors.New("its copy is malformed")
	}
	return nil
}

func isText(s string) bool { return utf8.ValidString(s) && !strings.ContainsAny(s, "\x00\r\n") }

// KeepsXattr reports whether a manifest may have the named extended attribute. Others, such as
// ACLs and file capabilities, could grant access.
func KeepsXattr(name string) bool {
	allowed := strings.HasPrefix(name, "user.") || strings.HasPrefix(name, dfs.ContentXattrPrefix)
	return allowed && len(name) <= dfs.MaxNameBytes && isText(name)
}

func appendRecord(dst []byte, key Key, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendString(dst, string(key)), value)
}

// cutRecord returns the first record of data and its size, which is negative if it is truncated.
func cutRecord(data []byte) (key, value []byte, size int) {
	key, keySize := protowire.ConsumeBytes(data)
	if keySize < 0 {
		return nil, nil, -1
	}

	value, valueSize := protowire.ConsumeBytes(data[keySize:])
	if valueSize < 0 {
		return nil, nil, -1
	}
	return key, value, keySize + valueSize
}

// Ref returns the chunk's reference, which the caller must not modify.
func (c *Chunk) Ref() *proto.ManifestRef { return c.ref }

// Bytes returns the encoded chunk, which the caller must not modify.
func (c *Chunk) Bytes() []byte { return c.data }

// Len returns the number of records.
func (c *Chunk) Len() int { return len(c.offsets) }

// IsLeaf reports whether the records are entries.
func (c *Chunk) IsLeaf() bool { return c.ref.Level == 0 }

// Children returns the references in a chunk, which the caller must not modify. A leaf has none.
func (c *Chunk) Children() []*proto.ManifestRef { return c.children }

// MemoryBytes estimates the memory that c takes.
func (c *Chunk) MemoryBytes() int {
	const refBytes, fixedBytes = 160, 512
	return fixedBytes + cap(c.data) + cap(c.Proofs) + 4*cap(c.offsets) + refBytes*len(c.children)
}

// Entry is an entry of a manifest.
type Entry struct {
	*proto.ManifestEntry
	Path  string // relative to the snapshot's root
	Proof []byte // see Chunk.Proofs
}

// Entry returns record i of a leaf.
func (c *Chunk) Entry(i int) *Entry {
	key, value, _ := cutRecord(c.data[c.offsets[i]:])
	e := &Entry{ManifestEntry: new(proto.ManifestEntry), Path: Key(key).Path(), Proof: c.proof(i)}
	_ = e.UnmarshalVT(value) // It has succeeded in parse.
	return e
}

func (c *Chunk) key(i int) []byte {
	key, _ := protowire.ConsumeBytes(c.data[c.offsets[i]:])
	return key
}

func (c *Chunk) proof(i int) []byte {
	size := len(c.Proofs) / c.Len()
	return c.Proofs[i*size : (i+1)*size]
}

// search returns the first entry that is not before key, or the child in whose range key lies.
func (c *Chunk) search(key Key) int {
	if c.IsLeaf() {
		return sort.Search(c.Len(), func(i int) bool { return Key(c.key(i)) >= key })
	}
	return max(sort.Search(c.Len(), func(i int) bool { return Key(c.key(i)) > key })-1, 0)
}

// Totals counts entries. Symbolic links count as files.
type Totals struct{ Files, Directories, Bytes int64 }

func totalsOf(ref *proto.ManifestRef) Totals { return Totals{ref.Files, ref.Directories, ref.Bytes} }

func totalsOfEntry(e *proto.ManifestEntry) Totals {
	if e.Type == proto.FileType_FILE_TYPE_DIRECTORY {
		return Totals{Directories: 1}
	}
	return Totals{Files: 1, Bytes: e.Length}
}

func (t Totals) plus(u Totals) Totals {
	return Totals{t.Files + u.Files, t.Directories + u.Directories, t.Bytes + u.Bytes}
}

func (t Totals) valid() bool {
	return min(t.Files, t.Directories, t.Bytes) >= 0 && max(t.Files, t.Directories, t.Bytes) <= maxTotal
}
