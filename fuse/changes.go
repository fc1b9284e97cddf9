package fuse

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"os"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// changes records how a dirty copy differs from its base, the version that it was made from, so that
// the same changes can be applied to a newer version. The content's mu guards it.
type changes struct {
	baseLength  int64
	baseModTime time.Time
	written     time.Time // of the last change through this mount
	timeSet     bool      // a program has set the modification time since the last write

	spans     []span // written at fixed offsets, all below tail; in any order, and they may overlap
	compacted int    // len(spans) after the last compaction
	untracked bool   // bytes outside spans may have changed too

	tail   int64 // where the bytes written with O_APPEND begin; they run to the end. -1: there are none
	pinned bool  // a program has addressed the tail by offset, so the tail must not move

	cut     int64 // the lowest length to which the base's own bytes were truncated; -1: they were not
	rewrite bool  // the file was truncated to zero, even if the base was empty

	attempt attempt
}

// span is the byte range [start, end).
type span struct{ start, end int64 }

// attempt is a flush whose outcome is unknown. The zero value is none.
type attempt struct {
	version uint32
	length  int64
}

const (
	maxSpans      = 1 << 20 // beyond it the changes are untracked
	maxNotedSpans = 32      // in the ledger, which is rewritten for each write
)

// errConflict reports changes that cannot be merged without discarding another client's.
var errConflict = errors.New("the changes conflict")

func newChanges(base *dfs.FileStatus) changes {
	return changes{baseLength: base.Length, baseModTime: base.ModTime, tail: -1, cut: -1}
}

// wrote records a write at a fixed offset.
func (ch *changes) wrote(start, end int64) {
	if ch.tail >= 0 && end > ch.tail {
		ch.pinned, end = true, ch.tail
	}
	if start >= end {
		return
	}
	if last := len(ch.spans) - 1; last >= 0 && start <= ch.spans[last].end && end >= ch.spans[last].start {
		ch.spans[last] = span{min(start, ch.spans[last].start), max(end, ch.spans[last].end)}
		return
	}
	if ch.spans = append(ch.spans, span{start, end}); len(ch.spans) > 2*ch.compacted+maxNotedSpans/2 {
		ch.compact()
	}
}

// compact sorts the spans and joins those that touch.
func (ch *changes) compact() {
	slices.SortFunc(ch.spans, func(a, b span) int { return cmp.Compare(a.start, b.start) })
	joined := ch.spans[:0]
	for _, s := range ch.spans {
		if last := len(joined) - 1; last >= 0 && s.start <= joined[last].end {
			joined[last].end = max(joined[last].end, s.end)
		} else {
			joined = append(joined, s)
		}
	}
	if len(joined) > maxSpans {
		joined, ch.untracked = nil, true
	}
	ch.spans, ch.compacted = joined, len(joined)
}

// appended records a write with O_APPEND to a copy that had the given length.
func (ch *changes) appended(length int64) {
	if ch.tail < 0 {
		ch.tail = length
	}
}

// truncated records a new length.
func (ch *changes) truncated(length int64) {
	if length < ch.baseLength && (ch.cut < 0 || length < ch.cut) {
		ch.cut = length
	}
	if length == 0 {
		ch.rewrite, ch.untracked = true, false
	}
	if length <= ch.tail {
		ch.tail = -1
	}
	ch.pinned = ch.tail >= 0
	ch.attempt.length = min(ch.attempt.length, length)
	for i := range ch.spans {
		ch.spans[i].end = min(ch.spans[i].end, length)
	}
	ch.spans = slices.DeleteFunc(ch.spans, func(s span) bool { return s.start >= s.end })
}

// landed records that the attempt's bytes are in the cluster, and must not be appended again.
func (ch *changes) landed() {
	if ch.tail >= 0 {
		ch.tail = max(ch.tail, ch.attempt.length)
	}
	ch.baseLength, ch.attempt = ch.attempt.length, attempt{}
}

// image is the content of a file.
type image struct {
	file   *os.File
	length int64
}

// apply replays the changes on theirs, a scratch copy of a newer version, taking the changed bytes
// from ours. It returns the resulting length, and the changes relative to that version.
//
// Writes are applied at their offsets, and appended bytes at the new end. Truncation would discard
// what the other client wrote, so it returns errConflict unless concurrent is set: the other
// client's write then overlapped this flush, and may be ordered before all of it.
func (ch changes) apply(ours, theirs image, concurrent bool) (int64, changes, error) {
	ch.spans = slices.Clone(ch.spans)
	ch.compact()
	var cmpErr error
	differ := func(s span, holesMatch bool) bool {
		d, err := differs(ours, theirs, s, holesMatch)
		cmpErr = cmp.Or(cmpErr, err)
		return d
	}
	if ch.tail >= 0 && ch.attempt.length > ch.tail && theirs.length >= ch.attempt.length && !differ(span{ch.tail, ch.attempt.length}, false) {
		ch.landed()
	}
	fixed := ours.length // the end of what has fixed offsets
	if ch.tail >= 0 {
		fixed = ch.tail
	}
	length, grown := theirs.length, fixed > ch.baseLength
	ch.baseLength, ch.attempt = theirs.length, attempt{}

	// Programs that all create a file with O_TRUNC and then write separate parts do not conflict.
	if ch.cut < 0 && ch.rewrite &&
		(ch.untracked || slices.ContainsFunc(ch.spans, func(s span) bool { return differ(s, true) })) {
		ch.cut = 0
	}
	if ch.cut >= 0 {
		identical := fixed == ours.length && ours.length == theirs.length && !differ(span{0, fixed}, false)
		if !concurrent && !identical {
			return 0, ch, cmp.Or(cmpErr, errConflict)
		}
		length, grown = min(length, ch.cut), true
		if err := theirs.file.Truncate(length); err != nil {
			return 0, ch, err
		}
		if ch.cut == 0 {
			ch.spans, ch.untracked = []span{{0, fixed}}, false
		}
	}
	from := int64(0)
	for _, s := range append(ch.spans, span{fixed, fixed}) {
		if ch.untracked && differ(span{from, s.start}, false) { // it is unknown which side changed these bytes
			return 0, ch, cmp.Or(cmpErr, errConflict)
		}
		if s.start < s.end {
			if err := copyRange(theirs.file, s.start, ours.file, s); err != nil {
				return 0, ch, err
			}
			length = max(length, s.end)
		}
		from = s.end
	}
	if grown {
		length = max(length, fixed)
	}
	if ch.tail >= 0 {
		if ch.pinned && length != ch.tail {
			return 0, ch, errConflict
		}
		if err := copyRange(theirs.file, length, ours.file, span{ch.tail, ours.length}); err != nil {
			return 0, ch, err
		}
		ch.tail, length = length, length+ours.length-ch.tail
	}
	return length, ch, cmp.Or(cmpErr, theirs.file.Truncate(length))
}

// differs reports whether two files differ within s. Bytes beyond the end of a file count as zeros.
// With holesMatch, a zero byte in theirs matches any byte.
func differs(ours, theirs image, s span, holesMatch bool) (bool, error) {
	size := max(min(s.end-s.start, maxTransfer), 0)
	a, b := make([]byte, size), make([]byte, size)
	for at := s.start; at < s.end; at += size {
		a, b := a[:min(size, s.end-at)], b[:min(size, s.end-at)]
		if err := cmp.Or(readPadded(ours.file, a, at), readPadded(theirs.file, b, at)); err != nil {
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

// readPadded fills p from the given offset, with zeros beyond the end of the file.
func readPadded(file *os.File, p []byte, offset int64) error {
	n, err := file.ReadAt(p, offset)
	if errors.Is(err, io.EOF) {
		clear(p[n:])
		return nil
	}
	return err
}

func copyRange(to *os.File, offset int64, from *os.File, s span) error {
	_, err := io.Copy(io.NewOffsetWriter(to, offset), io.NewSectionReader(from, s.start, s.end-s.start))
	return err
}

// layout encodes the changes for the ledger, or decodes them. If there are more than maxNotedSpans
// spans, it omits them and records the changes as untracked.
func (ch *changes) layout(f *fields) {
	for _, v := range []*int64{&ch.baseLength, &ch.tail, &ch.cut, &ch.attempt.length} {
		integer(f, v)
	}
	integer(f, &ch.attempt.version)
	f.time(&ch.baseModTime)
	f.time(&ch.written)
	spans, untracked := ch.spans, ch.untracked
	if len(spans) > maxNotedSpans {
		spans, untracked = nil, true
	}
	f.flags(&ch.timeSet, &untracked, &ch.pinned, &ch.rewrite)
	if n := f.count(len(spans)); f.reads {
		spans = make([]span, n)
		ch.spans, ch.untracked = spans, untracked
	}
	for i := range spans {
		integer(f, &spans[i].start)
		integer(f, &spans[i].end)
	}
}
