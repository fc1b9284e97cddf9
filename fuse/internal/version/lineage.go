package version

import (
	"fmt"

	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/dfs"
)

// lineageXattr holds the Lineage of a version that a FUSE mount has derived from an earlier one.
// Its value is the inode, the version, AppendedSince and EditedSince, as decimal numbers.
const lineageXattr = dfs.ContentXattrPrefix + "lineage"

// Relation says how a newer version of a file came from an older one.
type Relation int

const (
	// Replaces means that the file was written as a whole, or that nothing else is known.
	Replaces Relation = iota
	// Edits means that parts of the file were overwritten or truncated in place.
	Edits
	// Extends means that the newer version begins with all bytes of the older one.
	Extends
)

// Lineage says from which earlier versions of its file a version derives.
type Lineage struct {
	AppendedSince uint64 // the version extends this one and all later ones
	EditedSince   uint64 // the version edits or extends this one and all later ones
}

// LineageOf returns the lineage of s.
func LineageOf(s *dfs.FileStatus) Lineage {
	own := Lineage{s.Version, s.Version}
	mark, marked := s.Xattr[lineageXattr]
	if !marked {
		return own
	}

	var l Lineage
	var of dfs.FileVersion
	_, err := fmt.Sscan(string(mark), &of.Inode, &of.Version, &l.AppendedSince, &l.EditedSince)
	if err != nil || of != s.File() { // Copy jobs carry attributes over to other files.
		return own
	}
	return l
}

// Relate returns how newer came from older, an earlier version of the same file.
func Relate(older, newer *dfs.FileStatus) Relation {
	switch l := LineageOf(newer); {
	case older.Length == 0, l.AppendedSince <= older.Version && newer.Length >= older.Length:
		return Extends
	case l.EditedSince <= older.Version:
		return Edits
	}
	return Replaces
}

// Next returns the lineage of a version that has the given relation to the version with lineage l.
func (l Lineage) Next(version uint64, r Relation) Lineage {
	switch r {
	case Extends:
		return l
	case Edits:
		return Lineage{AppendedSince: version, EditedSince: l.EditedSince}
	}
	return Lineage{version, version}
}

// Xattrs returns the attributes that record l as the lineage of v. A replacement needs none.
func (l Lineage) Xattrs(v dfs.FileVersion) map[string][]byte {
	if l.EditedSince == v.Version {
		return nil
	}
	mark := fmt.Appendf(nil, "%d %d %d %d", v.Inode, v.Version, l.AppendedSince, l.EditedSince)
	return map[string][]byte{lineageXattr: mark}
}

// Code encodes or decodes the lineage for recovery.
func (l *Lineage) Code(c *recovery.Codec) {
	recovery.Int(c, &l.AppendedSince)
	recovery.Int(c, &l.EditedSince)
}
