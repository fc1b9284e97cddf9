package recovery

import (
	"encoding/binary"
	"maps"
	"strings"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Codec encodes or decodes one record. Both directions use the same calls, so a single function
// defines each layout. The zero value is an encoder.
type Codec struct {
	bytes    []byte
	decoding bool
	failed   bool
}

// NewDecoder returns a Codec that decodes record.
func NewDecoder(record []byte) *Codec { return &Codec{decoding: true, bytes: record} }

// Bytes returns what an encoder has encoded.
func (c *Codec) Bytes() []byte { return c.bytes }

// Decoding reports whether c is a decoder.
func (c *Codec) Decoding() bool { return c.decoding }

// Failed reports whether the record is malformed.
func (c *Codec) Failed() bool { return c.failed }

// Int encodes or decodes an integer.
func Int[T ~int | ~int32 | ~int64 | ~uint32 | ~uint64](c *Codec, v *T) {
	if !c.decoding {
		c.bytes = binary.AppendUvarint(c.bytes, uint64(*v))
		return
	}
	got, n := binary.Uvarint(c.bytes)
	*v = T(got)
	c.bytes = c.bytes[max(n, 0):]
	c.failed = c.failed || n <= 0
}

// Enum encodes or decodes a value between 0 and last.
func Enum[T ~int](c *Codec, v *T, last T) {
	Int(c, v)
	if *v < 0 || *v > last {
		*v, c.failed = 0, true
	}
}

// Optional encodes or decodes whether *p is non-nil, and returns that flag. When decoding a true
// flag, it allocates *p.
func Optional[T any](c *Codec, p **T) bool {
	present := *p != nil
	c.Flags(&present)
	if present && c.decoding {
		*p = new(T)
	}
	return present
}

// Len encodes or decodes the number of elements that follow, and returns it. When decoding, it
// ignores n, and rejects a count larger than the number of remaining bytes.
func (c *Codec) Len(n int) int {
	Int(c, &n)
	if c.decoding && (n < 0 || n > len(c.bytes)) {
		n, c.failed = 0, true
	}
	return n
}

// Text encodes or decodes a string.
func (c *Codec) Text(s *string) {
	if n := c.Len(len(*s)); c.decoding {
		*s, c.bytes = string(c.bytes[:n]), c.bytes[n:]
	} else {
		c.bytes = append(c.bytes, *s...)
	}
}

// Flags encodes or decodes up to 64 booleans.
func (c *Codec) Flags(flags ...*bool) {
	var word uint64
	for i, flag := range flags {
		if *flag {
			word |= 1 << i
		}
	}

	Int(c, &word)
	if c.decoding {
		for i, flag := range flags {
			*flag = word&(1<<i) != 0
		}
	}
}

// AtomicFlag encodes or decodes an atomic boolean.
func (c *Codec) AtomicFlag(flag *atomic.Bool) {
	set := flag.Load()
	c.Flags(&set)
	if c.decoding {
		flag.Store(set)
	}
}

// Time encodes or decodes a time. Seconds are stored separately because applications can set times
// that overflow a count of nanoseconds.
func (c *Codec) Time(t *time.Time) {
	seconds := t.Unix()
	nanos := int64(t.Nanosecond())
	Int(c, &seconds)
	Int(c, &nanos)
	if c.decoding {
		*t = time.Unix(seconds, nanos)
	}
}

// Status encodes or decodes a file status in its wire format, so that new fields are included
// automatically. User extended attributes are omitted: they can be large and are always refetched.
func (c *Codec) Status(s **dfs.FileStatus) {
	if c.decoding {
		m := &pb.FileStatus{}
		n := c.Len(0)
		c.failed = m.UnmarshalVT(c.bytes[:n]) != nil || c.failed
		*s = rpc.StatusFromProto(m)
		c.bytes = c.bytes[n:]
	} else {
		m := rpc.StatusToProto(*s)
		m.Xattr = maps.Clone(m.Xattr)
		maps.DeleteFunc(m.Xattr, func(name string, _ []byte) bool { return !strings.HasPrefix(name, "forebay.") })
		n := c.Len(m.SizeVT())
		c.bytes = append(c.bytes, make([]byte, n)...)
		_, _ = m.MarshalToSizedBufferVT(c.bytes) // fills the last n bytes, and cannot fail
	}
	Int(c, &(*s).Links)
}
