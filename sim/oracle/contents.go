package oracle

import (
	"github.com/forebay/forebay/sim/store/content"
	"github.com/forebay/forebay/system/dfs"
)

// Contents checks that completed versions never change and that reads never return wrong bytes. A
// file's content is a function of its original path and its write number, so any range can be
// verified without storing it. This detects bytes of another file or an older write as well as
// corruption.
type Contents struct{ Book *Book }

// Content identifies the data of one write.
type Content struct {
	Name  dfs.Path // path at the time of the write; unchanged by renames
	Write uint64
	Size  int64
}

// ID returns the identifier from which the bytes are generated.
func (c Content) ID() content.ID { return content.Of(string(c.Name), c.Write) }

// Bytes returns the whole content.
func (c Content) Bytes() []byte { return c.ID().Make(int(c.Size)) }

// FirstMismatch compares got, the result of reading want bytes at offset, with the content. It
// returns the file offset of the first difference, or -1. If the length is wrong, the difference is
// at the end of the shorter one.
func (c Content) Differs(got []byte, offset, want int64) int64 {
	if at := c.ID().Wrong(got, offset); at >= 0 {
		return offset + int64(at)
	}
	if expected := max(min(want, c.Size-offset), 0); int64(len(got)) != expected {
		return offset + min(int64(len(got)), expected)
	}
	return -1
}

// CheckRead checks a successful read of want bytes at offset, and reports whether it was correct.
func (o Contents) Read(who int, p dfs.Path, c Content, got []byte, offset, want int64) bool {
	at := c.Differs(got, offset, want)
	if at >= 0 {
		o.Book.Violation("contents", "client %d: %s has wrong bytes from offset %d: read %d bytes at %d of %d, expected write %d of %s", who, p, at, len(got), offset, c.Size, c.Write, c.Name)
	}
	return at < 0
}
