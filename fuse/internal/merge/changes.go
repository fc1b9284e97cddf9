// Package merge records how a staging copy differs from its base, the version that it was made
// from, and replays those changes on a newer version that another client has written.
package merge

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/fuse/internal/sparse"
	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/dfs"
)

const (
	maxSpans = 1 << 20 // With more written ranges than this, Changes forgets them and sets Untracked.
	// The recovery record holds at most this many ranges, because it is rewritten after each write.
	maxSavedSpans = 32
	compareBytes  = 1 << 20
)

// ErrConflict means that the changes cannot be merged without discarding another client's.
var ErrConflict = errors.New("the changes conflict")

// Changes describes how the local copy of a file differs from its base, the version that it was
// copied from. It is not safe for concurrent use.
type Changes struct {
	BaseLength  int64
	BaseModTime time.Time
	Written     time.Time // time of the last change through this mount
	ModTimeSet  bool      // an application has set the mtime since the last write
	Untracked   bool      // bytes outside the recorded spans may have changed too
	Rewritten   bool      // the file was truncated to zero, even if the base was empty
	Attempt     Attempt
	// Exclusive means that the base is the empty file that this mount has created with O_EXCL.
	Exclusive bool
	// Rebased means that the base is no longer the version that the changes began with, or that
	// they were restored after a crash.
	Rebased bool

	// The ranges written at explicit offsets, all before tail; unordered and possibly overlapping.
	spans     []span
	compacted int   // len(spans) after the last compaction
	tail      int64 // start of the bytes written with O_APPEND, which run to the end; -1 if none
	// A positional write or a truncation has touched the appended bytes, or they continue a flushed
	// write, so a merge must not move them.
	tailPinned  bool
	truncatedTo int64 // lowest length to which the base's bytes were truncated; -1 if none
}

// span is the byte range [start, end).
type span struct{ start, end int64 }

// Attempt is a flush whose outcome is unknown. The zero value means that there is none.
type Attempt struct {
	Version uint64
	Length  int64
}

// New returns an empty set of changes to base.
func New(base *dfs.FileStatus) Changes {
	return Changes{BaseLength: base.Length, BaseModTime: base.ModTime, tail: -1, truncatedTo: -1}
}

// Wrote records a write at a fixed offset.
func (ch *Changes) Wrote(start, end int64) {
	if ch.tail >= 0 && end > ch.tail {
		ch.tailPinned, end = true, ch.tail
	}
	if start >= end {
		return
	}
	if last := len(ch.spans) - 1; last >= 0 && start <= ch.spans[last].end && end >= ch.spans[last].start {
		ch.spans[last] = span{min(start, ch.spans[last].start), max(end, ch.spans[last].end)}
		return
	}

	ch.spans = append(ch.spans, span{start, end})
	if len(ch.spans) > 2*ch.compacted+maxSavedSpans/2 {
		ch.compact()
	}
}

// compact sorts the spans and joins those that touch.
func (ch *Changes) compact() {
	slices.SortFunc(ch.spans, compareStarts)
	joined := ch.spans[:0]
	for _, s := range ch.spans {
		if last := len(joined) - 1; last >= 0 && s.start <= joined[last].end {
			joined[last].end = max(joined[last].end, s.end)
		} else {
			joined = append(joined, s)
		}
	}

	if len(joined) > maxSpans {
		joined, ch.Untracked = nil, true
	}
	ch.spans, ch.compacted = joined, len(joined)
}

// HasTail reports whether the changes include appended bytes.
func (ch *Changes) HasTail() bool { return ch.tail >= 0 }

// Appended records a write with O_APPEND to a copy that had the given length.
func (ch *Changes) Appended(length int64) {
	if ch.tail < 0 {
		ch.tail = length
	}
}

// PinTail makes a merge fail if it would move the appended bytes.
func (ch *Changes) PinTail() { ch.tailPinned = true }

// Truncated records that the local copy was truncated or extended to length.
func (ch *Changes) Truncated(length int64) {
	if length < ch.BaseLength && (ch.truncatedTo < 0 || length < ch.truncatedTo) {
		ch.truncatedTo = length
	}
	if length == 0 {
		ch.Rewritten, ch.Untracked = true, false
	}
	if length <= ch.tail {
		ch.tail = -1
	}

	ch.tailPinned = ch.tail >= 0
	ch.Attempt.Length = min(ch.Attempt.Length, length)

	for i := range ch.spans {
		ch.spans[i].end = min(ch.spans[i].end, length)
	}
	ch.spans = slices.DeleteFunc(ch.spans, func(s span) bool { return s.start >= s.end })
}

// AttemptSucceeded records that the flush in ch.Attempt did reach the cluster, so that a later
// merge does not append its bytes again.
func (ch *Changes) AttemptSucceeded() {
	if ch.tail >= 0 {
		ch.tail = max(ch.tail, ch.Attempt.Length)
	}
	ch.BaseLength, ch.Attempt = ch.Attempt.Length, Attempt{}
}

// WritesAtEnd reports whether a write with an explicit offset began at the end of the base.
func (ch *Changes) WritesAtEnd() bool {
	return slices.ContainsFunc(ch.spans, func(s span) bool { return s.start == ch.BaseLength })
}

// Truncates reports whether the changes include a truncation that can conflict.
func (ch *Changes) Truncates() bool { return ch.truncatedTo >= 0 || ch.Rewritten }

// DiscardsBase reports whether the changes truncate the base version to zero length.
func (ch *Changes) DiscardsBase() bool { return ch.truncatedTo == 0 }

// DiscardBaseIfCovered makes the changes replace any other version, if they have written all length
// bytes of the file at explicit offsets.
func (ch *Changes) DiscardBaseIfCovered(length int64) {
	ch.compact()
	if length == 0 || slices.Equal(ch.spans, []span{{0, length}}) {
		ch.truncatedTo = 0
	}
}

// Unchanged returns the ranges of at least minBytes in which the copy is known to equal its base.
func (ch *Changes) Unchanged(minBytes int64) (same sparse.Gaps) {
	end := ch.BaseLength
	if ch.truncatedTo >= 0 {
		end = ch.truncatedTo
	}
	if ch.Untracked || ch.Rebased || end < minBytes {
		return nil
	}

	from := int64(0)
	for _, s := range append(slices.SortedFunc(slices.Values(ch.spans), compareStarts), span{end, end}) {
		if to := min(s.start, end); to-from >= minBytes {
			same = append(same, sparse.Gap{Start: from, End: to, Remote: true})
		}
		from = max(from, s.end)
	}
	return same
}

func compareStarts(a, b span) int { return cmp.Compare(a.start, b.start) }

// OnlyExtends reports whether the changes leave all bytes of the base as they were.
func (ch *Changes) OnlyExtends() bool {
	return !ch.Untracked && ch.truncatedTo < 0 &&
		!slices.ContainsFunc(ch.spans, func(s span) bool { return s.start < ch.BaseLength })
}

// fixedLength returns the length of the local copy without the bytes written with O_APPEND. length
// is the copy's full length.
func (ch *Changes) fixedLength(length int64) int64 {
	if ch.tail >= 0 {
		return ch.tail
	}
	return length
}

// Apply replays the changes on theirs, a new copy of a newer version, taking the changed bytes from
// ours. It returns the changes relative to that version. It never reads the base of ours.
//
// Writes are applied at their offsets, and appended bytes at the new end. A truncation would
// discard what the other client wrote, so Apply returns ErrConflict for it unless concurrent is
// set. concurrent means that the other client's write overlapped this flush in time, so it is valid
// to treat that write as having happened first.
func (ch Changes) Apply(ours *staging.Copy, theirs staging.Content, concurrent bool) (Changes, error) {
	ourLength, theirLength := ours.Length(), theirs.Copy.Length()
	ch.spans = slices.Clone(ch.spans)
	ch.compact()

	// Two programs that create one file with O_EXCL must not both succeed, even if they write the
	// same bytes. After a flush with an unknown outcome, however, those bytes may be this mount's.
	if ch.Exclusive && !concurrent && ch.Attempt.Version == 0 {
		for _, s := range ch.spans {
			if written, err := differs(bytes.NewReader(nil), theirs, s, false); written {
				return ch, cmp.Or(err, ErrConflict)
			}
		}
	}

	var cmpErr error
	differ := func(s span, holesMatch bool) bool {
		d, err := differs(ours, theirs, s, holesMatch)
		cmpErr = cmp.Or(cmpErr, err)
		return d
	}
	if ch.tail >= 0 && ch.Attempt.Length > ch.tail && theirLength >= ch.Attempt.Length &&
		!differ(span{ch.tail, ch.Attempt.Length}, false) {
		ch.AttemptSucceeded()
	}

	fixed := ch.fixedLength(ourLength)
	length, grown := theirLength, fixed > ch.BaseLength
	ch.BaseLength, ch.Attempt = theirLength, Attempt{}

	// Several applications may each create the same file with O_TRUNC and then write separate
	// parts. So the O_TRUNC of an empty file counts as a real truncation only if this mount and the
	// other client may have written to the same offsets.
	if ch.truncatedTo < 0 && ch.Rewritten &&
		(ch.Untracked || slices.ContainsFunc(ch.spans, func(s span) bool { return differ(s, true) })) {
		ch.truncatedTo = 0
	}

	if ch.truncatedTo >= 0 {
		identical := fixed == ourLength && ourLength == theirLength && !differ(span{0, fixed}, false)
		if !concurrent && !identical {
			return ch, cmp.Or(cmpErr, ErrConflict)
		}

		length, grown = min(length, ch.truncatedTo), true
		if err := theirs.Truncate(length); err != nil {
			return ch, err
		}
		if ch.truncatedTo == 0 {
			ch.spans, ch.Untracked = []span{{0, fixed}}, false
		}
	}

	from := int64(0)
	for _, s := range append(ch.spans, span{fixed, fixed}) {
		if ch.Untracked && differ(span{from, s.start}, false) {
			// Outside the recorded ranges, a difference could be either side's change, so it cannot
			// be merged.
			return ch, cmp.Or(cmpErr, ErrConflict)
		}

		if s.start < s.end {
			if err := staging.CopyRange(theirs, s.start, ours, s.start, s.end); err != nil {
				return ch, err
			}
			length = max(length, s.end)
		}
		from = s.end
	}

	if grown {
		length = max(length, fixed)
	}

	if ch.tail >= 0 {
		if ch.tailPinned && length != ch.tail {
			return ch, ErrConflict
		}
		if err := staging.CopyRange(theirs, length, ours, ch.tail, ourLength); err != nil {
			return ch, err
		}
		ch.tail, length = length, length+ourLength-ch.tail
	}
	return ch, cmp.Or(cmpErr, theirs.Truncate(length))
}

// differs reports whether two files differ within s. Bytes beyond the end of a file count as zeros.
// With holesMatch, a zero byte in theirs matches any byte.
func differs(ours, theirs io.ReaderAt, s span, holesMatch bool) (bool, error) {
	size := max(min(s.end-s.start, compareBytes), 0)
	a, b := make([]byte, size), make([]byte, size)
	for at := s.start; at < s.end; at += size {
		a, b := a[:min(size, s.end-at)], b[:min(size, s.end-at)]
		if err := cmp.Or(ReadPadded(ours, a, at), ReadPadded(theirs, b, at)); err != nil {
			return true, err
		}
		if bytes.Equal(a, b) {
			continue
		}

		for i := range a {
			if a[i] != b[i] && (b[i] != 0 || !holesMatch) {
				return true, nil
			}
		}
	}
	return false, nil
}

// ReadPadded fills p from the given offset, with zeros beyond the end of the file.
func ReadPadded(file io.ReaderAt, p []byte, offset int64) error {
	n, err := file.ReadAt(p, offset)
	if errors.Is(err, io.EOF) {
		clear(p[n:])
		return nil
	}
	return err
}

// Code encodes or decodes the changes for recovery. If there are more than maxSavedSpans spans, it
// omits them and records the changes as untracked.
func (ch *Changes) Code(c *recovery.Codec) {
	for _, v := range []*int64{&ch.BaseLength, &ch.tail, &ch.truncatedTo, &ch.Attempt.Length} {
		recovery.Int(c, v)
	}

	recovery.Int(c, &ch.Attempt.Version)
	c.Time(&ch.BaseModTime)
	c.Time(&ch.Written)
	spans, untracked := ch.spans, ch.Untracked
	if len(spans) > maxSavedSpans {
		spans, untracked = nil, true
	}

	c.Flags(&ch.ModTimeSet, &untracked, &ch.tailPinned, &ch.Rewritten, &ch.Exclusive)
	if n := c.Len(len(spans)); c.Decoding() {
		spans = make([]span, n)
		ch.spans = spans
		ch.Untracked = untracked
		ch.Rebased = true
	}

	for i := range spans {
		recovery.Int(c, &spans[i].start)
		recovery.Int(c, &spans[i].end)
	}
}
