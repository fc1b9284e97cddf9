// Package admission decides whether a worker caches the data that a read has missed. A read that is
// not admitted is served directly from the under store. Writes, pinned files, loads and prefetches,
// which include the readahead of long sequential reads, are always cached.
package admission

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/registry"
)

// Miss describes a read of data that is not cached.
type Miss struct {
	File      dfs.FileVersion
	FileBytes int64 // length of the file
	Offset    int64 // start of the first missing page
	CacheFull bool  // each tier is above its low watermark, or the page would exceed its high one
}

// Policy is the admission policy of one worker, which never calls it concurrently. It must not
// block, and must not depend on the clock, unseeded randomness or the order of map iteration.
type Policy interface {
	// Admit reports whether to cache the pages that the read is missing.
	Admit(Miss) bool
}

var policies registry.Registry[func() Policy]

func init() {
	Register("always", func() Policy { return always{} })
	Register("second-miss", func() Policy { return &secondMiss{recent: map[page]bool{}} })
}

// Register makes a policy available as a value of the configuration key worker.admission. Call it
// when the program starts. create must return a new policy each time. Register panics if the name
// is taken.
func Register(name string, create func() Policy) { policies.Register(name, create) }

// Names returns the names of the policies, the default first.
func Names() []string { return policies.Names() }

// New returns the named policy, the default if name is empty, or nil if name is unknown.
func New(name string) Policy {
	if create, ok := policies.Lookup(name); ok {
		return create()
	}
	return nil
}

type always struct{}

func (always) Admit(Miss) bool { return true }

// secondMiss admits a page to a full cache only if the page has missed before, so that data that is
// read once displaces nothing (Maggs and Sitaraman, "Algorithmic nuggets in content delivery",
// 2015). It remembers between one and two generations of pages.
type secondMiss struct{ recent, older map[page]bool }

type page struct {
	file   dfs.FileVersion
	offset int64
}

const generationPages = 1 << 16

func (s *secondMiss) Admit(m Miss) bool {
	p := page{m.File, m.Offset}
	if !m.CacheFull || s.recent[p] || s.older[p] {
		return true
	}
	if len(s.recent) == generationPages {
		s.recent, s.older = map[page]bool{}, s.recent
	}
	s.recent[p] = true
	return false
}
