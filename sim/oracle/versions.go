package oracle

import "github.com/forebay/forebay/system/dfs"

// Versions checks that each write increments a file's version exactly once, which is the only way
// to detect a duplicated overwrite. The version must grow by at least the number of acknowledged
// writes, and by at most the number of started writes.
type Versions struct{ Book *Book }

// WriteCount counts the writes to a file since its first observed version.
type Count struct {
	First               uint32 // the first observed version, or 0
	Acknowledged, Begun uint32 // writes since then
}

// Check checks a version that was observed while no write was in progress. The first observation
// sets the baseline.
func (o Versions) Saw(who int, p dfs.Path, c *Count, version uint32) {
	if c.First == 0 {
		c.First, c.Acknowledged, c.Begun = version, 0, 0
		return
	}
	if version < c.First+c.Acknowledged || version > c.First+c.Begun {
		o.Book.Violation("versions", "client %d: %s has version %d; it started at %d, and %d of %d later writes were acknowledged", who, p, version, c.First, c.Acknowledged, c.Begun)
	}
}
