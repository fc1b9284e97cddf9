package format0

import (
	"encoding/binary"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// The bits of an inode's mask that format 1 has dropped. The bits above them have moved down.
const (
	bitTTL       = 21
	bitTTLAction = 22
	bitTTLSetter = 40
	maskBits     = 44
)

// Extended attributes that format 1 does not have.
const (
	linkXattr      = "forebay.inode"    // on an additional hard link: the ID of its file
	linkCountXattr = "forebay.linkcnt"  // on that file
	archivedXattr  = "forebay.archived" // on what a policy has moved, and the directories above it
	movedXattr     = "forebay.moved"
)

// always stands for the bit of a field that every record has.
const always = -1

func skipNumber(d *decoder) { d.uvarint() }
func skipString(d *decoder) { d.bytes() }
func skipPacked(d *decoder) { d.take(d.uvarint()%16 + 1) }

func skipXattr(d *decoder) {
	for n := d.uvarint(); n > 0 && !d.failed; n-- {
		d.bytes()
		d.bytes()
	}
}

// inodeFields has the fields of a record in their order, each with its bit in the mask.
var inodeFields = []struct {
	bit  int
	skip func(*decoder)
}{
	{5, skipString},      // owner
	{6, skipString},      // group
	{7, skipNumber},      // hour of discovery
	{8, skipNumber},      // mode
	{always, skipNumber}, // ID
	{1, skipNumber},      // length
	{4, skipPacked},      // fingerprint
	{2, skipNumber},      // modification time
	{3, skipNumber},      // its fraction
	{9, skipNumber},      // version
	{10, skipNumber},     // last version
	{11, skipNumber},     // persistence
	{12, skipNumber},     // block size
	{13, skipString},     // fingerprint
	{14, skipNumber},     // mount
	{18, skipNumber},     // minimum replication
	{19, skipNumber},     // maximum replication
	{20, skipNumber},     // durable replication
	{bitTTL, skipNumber},
	{bitTTLAction, skipNumber},
	{23, skipXattr},
	{25, skipNumber}, // change time
	{26, skipNumber}, // its fraction
	{28, skipString}, // stored attributes
	{29, skipString}, // replaced object
	{32, skipString}, // target
	{33, skipString}, // storage class
	{39, skipString}, // writer
	{bitTTLSetter, skipString},
	{42, skipString}, // mover
	{43, skipString}, // expected objects
}

// inode is an inode of format 0.
type inode struct {
	*inodestore.Inode
	hasTTL bool
}

// decodeInode decodes a record, by rewriting it without the fields that format 1 lacks.
func decodeInode(parent dfs.InodeID, name string, record []byte) (inode, error) {
	d := decoder{b: record}
	mask := d.uvarint()
	converted := binary.AppendUvarint(nil, withoutBits(mask, bitTTLSetter, bitTTLAction, bitTTL))

	for _, field := range inodeFields {
		if field.bit != always && mask&(1<<field.bit) == 0 {
			continue
		}

		start := d.b
		field.skip(&d)
		if field.bit != bitTTL && field.bit != bitTTLAction && field.bit != bitTTLSetter {
			converted = append(converted, d.since(start)...)
		}
	}

	if d.failed || len(d.b) > 0 || mask>>maskBits != 0 {
		return inode{}, errMalformed("an inode")
	}

	n, err := inodestore.DecodeInode(parent, name, converted)
	return inode{n, mask&(1<<bitTTL) != 0}, err
}

// withoutBits removes bits, which are in descending order, and closes the gaps.
func withoutBits(mask uint64, bits ...int) uint64 {
	for _, bit := range bits {
		mask = mask>>(bit+1)<<bit | mask&(1<<bit-1)
	}
	return mask
}

// linkedFile returns the file of which n is an additional hard link, or 0.
func (n inode) linkedFile() dfs.InodeID { return dfs.InodeID(keyID(n.Xattr[linkXattr])) }

// linkTargets maps hard links to the targets of the symbolic links that replace them.
type linkTargets map[dfs.InodeID]string

// convertInode decodes a record, and returns the inode as format 1 has it.
func (t linkTargets) convertInode(parent dfs.InodeID, name string, record []byte) (*inodestore.Inode, error) {
	n, err := decodeInode(parent, name, record)
	if err != nil {
		return nil, err
	}

	if n.linkedFile() != 0 {
		n.Type = dfs.TypeSymlink
		n.Target = t[n.ID]
		if n.Target == "" { // A later entry removes the link, or it awaits purging.
			n.Target = name
		}
	}

	for _, name := range []string{linkXattr, linkCountXattr, archivedXattr, movedXattr} {
		delete(n.Xattr, name)
	}
	return n.Inode, nil
}
