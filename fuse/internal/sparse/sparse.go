// Package sparse describes the ranges of a file that its staging copy does not store. It does no
// I/O.
package sparse

import (
	"slices"

	"github.com/forebay/forebay/fuse/internal/recovery"
)

// Gap is the byte range [Start, End).
type Gap struct {
	Start, End int64
	// Remote is set if the bytes are those of the file's version in the cluster, at the same
	// offsets. Otherwise they are zeros.
	Remote bool
}

// Length returns the number of bytes in g.
func (g Gap) Length() int64 { return g.End - g.Start }

// Gaps is a list of nonempty, disjoint gaps in ascending order. Its methods never modify it, so it
// can be shared.
type Gaps []Gap

// Bytes returns the total length of the gaps.
func (gs Gaps) Bytes() (total int64) {
	for _, g := range gs {
		total += g.Length()
	}
	return total
}

// HasRemote reports whether any gap is remote.
func (gs Gaps) HasRemote() bool { return slices.ContainsFunc(gs, func(g Gap) bool { return g.Remote }) }

// index returns the index of the first gap that ends after offset.
func (gs Gaps) index(offset int64) int {
	i, _ := slices.BinarySearchFunc(gs, offset, func(g Gap, offset int64) int {
		if g.End <= offset {
			return -1
		}
		return 1
	})
	return i
}

// Within returns the parts of the gaps that lie in [start, end).
func (gs Gaps) Within(start, end int64) (inside Gaps) {
	for i := gs.index(start); i < len(gs) && gs[i].Start < end && start < end; i++ {
		inside = append(inside, Gap{max(gs[i].Start, start), min(gs[i].End, end), gs[i].Remote})
	}
	return inside
}

// Without returns the parts of the gaps that lie outside [start, end).
func (gs Gaps) Without(start, end int64) Gaps {
	first := gs.index(start)
	if first == len(gs) || gs[first].Start >= end || start >= end {
		return gs
	}
	return slices.Concat(gs.Within(0, start), gs.Within(end, gs[len(gs)-1].End))
}

// With returns the gaps with g in place of whatever they have in its range. It joins g to adjacent
// gaps of the same kind.
func (gs Gaps) With(g Gap) Gaps {
	if g.Length() <= 0 {
		return gs
	}

	gs = gs.Without(g.Start, g.End)
	i := gs.index(g.Start)
	before, after := gs[:i], gs[i:]
	if i > 0 && before[i-1].End == g.Start && before[i-1].Remote == g.Remote {
		g.Start, before = before[i-1].Start, before[:i-1]
	}
	if len(after) > 0 && after[0].Start == g.End && after[0].Remote == g.Remote {
		g.End, after = after[0].End, after[1:]
	}
	return slices.Concat(before, Gaps{g}, after)
}

// Code encodes or decodes the gaps for recovery.
func (gs *Gaps) Code(c *recovery.Codec) {
	if n := c.Len(len(*gs)); c.Decoding() {
		*gs = make(Gaps, n)
	}

	for i, g := range *gs {
		recovery.Int(c, &g.Start)
		recovery.Int(c, &g.End)
		c.Flags(&g.Remote)
		if c.Decoding() {
			(*gs)[i] = g
		}
	}
}
