package oracle

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/forebay/forebay/workloads/content"
)

// This file has the oracles for data that is accessed through FUSE mounts.

// WholeValues checks a file, or a part of one, that is only ever replaced as a whole. A read must
// return exactly the bytes of one write. With close-to-open consistency, that write must not have
// been overwritten before the file was opened.
type WholeValues struct {
	Log    *Log
	Name   string
	writes []*ValueWrite
}

// ValueWrite is one attempt to replace a value. Until it has ended, it may take effect at any time.
type ValueWrite struct {
	o            *WholeValues
	hash         uint64
	size         int
	torn         []byte // if not nil, each of its prefixes is a legal value
	began, ended time.Duration
	finished     bool
	acknowledged bool
}

// Begin records that a write of data starts.
func (o *WholeValues) Begin(data []byte) *ValueWrite {
	w := &ValueWrite{o: o, hash: xxhash.Sum64(data), size: len(data), began: o.Log.Now()}
	o.writes = append(o.writes, w)
	return w
}

// Applied records that the write is complete, although readers may not see it yet. That is the case
// for a write that bypasses Forebay.
func (w *ValueWrite) Applied() {
	w.finished = true
	w.ended = w.o.Log.Now()
}

// Acknowledged records that later opens must see this write or a later one.
func (w *ValueWrite) Acknowledged() {
	w.Applied()
	w.acknowledged = true
}

// Torn records that the writer has failed partway, so that any prefix of data may become the value.
func (w *ValueWrite) Torn(data []byte) { w.torn = data }

// Check checks a value that was read through a descriptor whose open began at the given time. Pass
// 0 for a reader that may be arbitrarily stale.
func (o *WholeValues) Check(reader string, opened time.Duration, got []byte) {
	hash := xxhash.Sum64(got)
	var overwritten *ValueWrite
	for _, w := range o.writes {
		matches := (w.size == len(got) && w.hash == hash) || (w.torn != nil && bytes.HasPrefix(w.torn, got))
		if !matches {
			continue
		}
		if !o.overwrittenBefore(w, opened) {
			return
		}
		overwritten = w
	}

	if overwritten != nil {
		o.Log.Report("close-to-open", "%s opened %s at %v and read the write of %v, which had been overwritten",
			reader, o.Name, opened, overwritten.began)
		return
	}
	o.Log.Report("whole-version", "%s read %d bytes of %s that match no write; %d of them are trailing zeros",
		reader, len(got), o.Name, len(got)-len(bytes.TrimRight(got, "\x00")))
}

func (o *WholeValues) overwrittenBefore(w *ValueWrite, t time.Duration) bool {
	return w.finished && slices.ContainsFunc(o.writes, func(later *ValueWrite) bool {
		return later.acknowledged && later.began > w.ended && later.ended < t
	})
}

// RecordBytes is the size of a record of an AppendLog. It does not divide the page size, so that a
// write that is split at a page boundary tears a record.
const RecordBytes = 250

// AppendLog checks a file to which several writers append records. Every reader must see a prefix
// of one sequence of whole records. That sequence has no record twice, keeps each writer's order,
// and has every record that was acknowledged.
type AppendLog struct {
	Log  *Log
	Name string

	records      []logRecord
	numbers      map[content.ID]int // indexes into records
	acknowledged []int              // indexes into records, in the order of acknowledgement
	longest      []byte             // the longest prefix that a reader has seen
	writers      int
}

type logRecord struct {
	writer int
	id     content.ID
}

// Appender is one descriptor's sequence of records.
type Appender struct {
	o       *AppendLog
	id      int
	pending []int
}

// NewAppender starts a sequence of records.
func (o *AppendLog) NewAppender() *Appender {
	if o.numbers == nil {
		o.numbers = map[content.ID]int{}
	}
	o.writers++
	return &Appender{o: o, id: o.writers}
}

// Next returns count new records, which may appear in the file from now on.
func (a *Appender) Next(count int) (data []byte) {
	o := a.o
	for range count {
		number := len(o.records)
		id := content.Of(o.Name, uint64(number))
		o.records = append(o.records, logRecord{writer: a.id, id: id})
		o.numbers[id] = number
		a.pending = append(a.pending, number)
		data = append(data, id.Bytes(RecordBytes)...)
	}
	return data
}

// Acknowledge records that all of the appender's records are in the file.
func (a *Appender) Acknowledge() {
	a.o.acknowledged = append(a.o.acknowledged, a.pending...)
	a.pending = nil
}

// Acknowledged returns the number of records that have been acknowledged.
func (o *AppendLog) Acknowledged() int { return len(o.acknowledged) }

// CheckPrefix checks the bytes that a reader has read from the start of the file. They may end
// within a record.
func (o *AppendLog) CheckPrefix(reader string, got []byte) {
	common := min(len(got), len(o.longest))
	if !bytes.Equal(got[:common], o.longest[:common]) {
		o.Log.Report("appends", "%s read %d bytes of %s that contradict an earlier read of %d bytes",
			reader, len(got), o.Name, len(o.longest))
		return
	}
	if len(got) > common && o.CheckRecords(reader, got) {
		o.longest = slices.Clone(got)
	}
}

// CheckRecords is like CheckPrefix for a reader that can see unflushed records, which may come
// later in the final sequence. It reports whether the bytes are valid.
func (o *AppendLog) CheckRecords(reader string, got []byte) bool {
	_, problem := o.parse(got)
	if problem != "" {
		o.Log.Report("appends", "%s read %d bytes of %s, and %s", reader, len(got), o.Name, problem)
	}
	return problem == ""
}

// CheckComplete checks that a prefix has the first count acknowledged records.
func (o *AppendLog) CheckComplete(reader string, got []byte, count int) {
	if missing := o.Missing(got, count); missing > 0 {
		o.Log.Report("appends", "%s read %d bytes of %s, which lack %d of %d acknowledged records",
			reader, len(got), o.Name, missing, count)
	}
}

// Missing returns how many of the first count acknowledged records a prefix lacks.
func (o *AppendLog) Missing(got []byte, count int) (missing int) {
	present, _ := o.parse(got)
	for _, number := range o.acknowledged[:count] {
		if !present[number] {
			missing++
		}
	}
	return missing
}

// parse returns which records data has, up to the first one that breaks a rule.
func (o *AppendLog) parse(data []byte) (present []bool, problem string) {
	present = make([]bool, len(o.records))
	last := make([]int, o.writers+1)
	for at := 0; at+RecordBytes <= len(data); at += RecordBytes {
		record := data[at : at+RecordBytes]
		id, _ := content.FromPrefix(record)
		number, known := o.numbers[id]
		switch {
		case !known || id.FirstMismatch(record, 0) >= 0:
			return present, fmt.Sprintf("the bytes at offset %d are no record", at)
		case present[number]:
			return present, fmt.Sprintf("the record at offset %d is a duplicate", at)
		case number < last[o.records[number].writer]:
			return present, fmt.Sprintf("the record at offset %d is out of its writer's order", at)
		}

		present[number] = true
		last[o.records[number].writer] = number
	}
	return present, ""
}

// LockedCounter checks a counter that processes increment under an exclusive lock.
type LockedCounter struct {
	Log     *Log
	Name    string
	highest uint64
	written map[uint64]bool // the acknowledged values
}

// Highest returns the highest acknowledged value.
func (o *LockedCounter) Highest() uint64 { return o.highest }

// Incremented checks and records an acknowledged increment to value. floor is the result of Highest
// when the process got its lock.
func (o *LockedCounter) Incremented(process string, floor, value uint64) {
	if value <= floor || o.written[value] {
		o.Log.Report("locked-counter", "%s incremented %s to %d, which loses an increment: it had reached %d",
			process, o.Name, value, o.highest)
	}

	if o.written == nil {
		o.written = map[uint64]bool{}
	}
	o.written[value] = true
	o.highest = max(o.highest, value)
}

// CheckFinal checks the counter's value after the last increment.
func (o *LockedCounter) CheckFinal(value uint64) {
	if value < o.highest {
		o.Log.Report("locked-counter", "%s is %d in the end, but it had reached %d", o.Name, value, o.highest)
	}
}
