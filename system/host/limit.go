package host

import (
	"slices"
	"strings"
)

// A Limit is the size of a page, a batch, a window or a table, which affects the cost of operations
// but not their results. The simulator shrinks a random subset of the limits for a whole run, so
// that small clusters cross the same boundaries as large ones (Zhou et al., FoundationDB, 2021). On
// a real host, a limit always has its default.
type Limit struct {
	Name    string // "package.variable"
	Default int
	Min     int // the smallest value with which the code works, however slowly
}

// limited is implemented by hosts that shrink limits.
type limited interface {
	// ShrunkLimit returns the value of a limit, or 0 for its default.
	ShrunkLimit(name string) int
}

var limits []*Limit

// NewLimit registers a limit. Call it only to initialize a package-level variable.
func NewLimit(name string, defaultValue, minValue int) *Limit {
	l := &Limit{Name: name, Default: defaultValue, Min: minValue}
	limits = append(limits, l)
	return l
}

// Limits returns all limits, sorted by name.
func Limits() []*Limit {
	return slices.SortedFunc(slices.Values(limits), func(a, b *Limit) int { return strings.Compare(a.Name, b.Name) })
}

// On returns the value of the limit on h. It is the same on all hosts of a cluster, and never
// changes. A nil host has the default.
func (l *Limit) On(h Host) int {
	if s, ok := h.(limited); ok {
		if value := s.ShrunkLimit(l.Name); value > 0 {
			return value
		}
	}
	return l.Default
}
