package oracle

import (
	"bytes"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/workloads/content"
)

// Contents checks that completed versions never change and that reads never return wrong bytes. A
// file's content is a function of its original path and its write number, so any range can be
// verified without storing it. This detects bytes of another file or an older write as well as
// corruption.
type Contents struct{ Log *Log }

// Content identifies the data of one write.
type Content struct {
	Name  dfs.Path // path at the time of the write; unchanged by renames
	Write uint64
	Size  int64
}

// ID returns the identifier from which the bytes are generated.
func (c Content) ID() content.ID { return content.Of(string(c.Name), c.Write) }

// Bytes returns the whole content.
func (c Content) Bytes() []byte { return c.ID().Bytes(int(c.Size)) }

// FirstMismatch compares got, the result of reading want bytes at offset, with the expected
// content. It returns the file offset of the first difference, or -1 if there is none. If got is
// too short or too long, the difference is at the first missing or extra byte.
func (c Content) FirstMismatch(got []byte, offset, want int64) int64 {
	if at := c.ID().FirstMismatch(got, offset); at >= 0 {
		return offset + int64(at)
	}
	if expected := max(min(want, c.Size-offset), 0); int64(len(got)) != expected {
		return offset + min(int64(len(got)), expected)
	}
	return -1
}

// CheckRead checks a successful read of want bytes at offset, and reports whether it was correct.
func (o Contents) CheckRead(client int, p dfs.Path, c Content, got []byte, offset, want int64) bool {
	at := c.FirstMismatch(got, offset, want)
	if at >= 0 {
		o.Log.Report("contents",
			"client %d: %s has wrong bytes from offset %d: read %d bytes at %d of %d, expected write %d of %s",
			client, p, at, len(got), offset, c.Size, c.Write, c.Name)
	}
	return at < 0
}

// Versions checks that each write increments a file's version exactly once. An overwrite that is
// applied twice leaves the same content, so only the version reveals it. The version must grow by
// at least the number of acknowledged writes, and by at most the number of started writes.
// Each leader starts far above the versions of earlier ones, so the count then begins again.
type Versions struct{ Log *Log }

// leaderVersionGap is less than the distance between the versions of two leaders.
const leaderVersionGap = 50_000

// WriteCount counts the writes to a file since its first observed version.
type WriteCount struct {
	First                 uint64 // the first observed version, or 0
	Acknowledged, Started uint64 // These count the writes since First was observed.
}

// Check checks a version that was observed while no write was in progress. The first observation
// sets the baseline.
func (o Versions) Check(client int, p dfs.Path, c *WriteCount, version uint64) {
	if c.First == 0 || version > c.First+leaderVersionGap {
		c.First = version
		c.Acknowledged = 0
		c.Started = 0
		return
	}

	if version < c.First+c.Acknowledged || version > c.First+c.Started {
		o.Log.Report("versions",
			"client %d: %s has version %d; it started at %d, and %d of %d later writes were acknowledged",
			client, p, version, c.First, c.Acknowledged, c.Started)
	}
}

// Labels checks that a file's content attribute is published atomically with its bytes. Each write
// of the file has a different label, or none.
type Labels struct {
	Log    *Log
	Client int
	Path   dfs.Path

	possible map[string][]byte // the bytes of the writes that may be current, by label
	failed   bool              // a write has failed
}

// RecordWrite records a write and its error.
func (o *Labels) RecordWrite(label string, data []byte, err error) {
	o.failed = err != nil
	if !o.failed || o.possible == nil {
		o.possible = map[string][]byte{}
	}
	o.possible[label] = data
}

// Check checks one version of the file. A failed write may have reached only the under store, from
// which the master then loads it without a label.
func (o *Labels) Check(label string, data []byte) {
	for written, want := range o.possible {
		if bytes.Equal(data, want) && (label == written || (label == "" && o.failed)) {
			return
		}
	}
	o.Log.Report("contents", "client %d: no write of %s has both the label %q and its %d bytes",
		o.Client, o.Path, label, len(data))
}
