// Package hitratio measures the hit ratios of the workers' eviction policies
// (system/worker/eviction) on synthetic or recorded access traces. As on a worker, a miss always
// admits the object, evicting others as needed. Each access covers a whole object.
package hitratio

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// Trace is a sequence of accesses. Objects are numbered from 0 in order of first access.
type Trace struct {
	Name     string
	Accesses []int32
	Bytes    []int64 // size of each object
}

// Total returns the total size of all objects.
func (t *Trace) Total() (bytes int64) {
	for _, b := range t.Bytes {
		bytes += b
	}
	return bytes
}

// builder builds a Trace, assigning numbers to keys.
type builder[K comparable] struct {
	trace Trace
	ids   map[K]int32
}

func newBuilder[K comparable](name string) *builder[K] {
	return &builder[K]{trace: Trace{Name: name}, ids: map[K]int32{}}
}

// add appends an access. An object keeps the size of its first access.
func (b *builder[K]) add(key K, bytes int64) {
	id, ok := b.ids[key]
	if !ok {
		id = int32(len(b.ids))
		b.ids[key] = id
		b.trace.Bytes = append(b.trace.Bytes, bytes)
	}
	b.trace.Accesses = append(b.trace.Accesses, id)
}

// MaxAccesses limits the length of a trace, which takes 4 bytes of memory per access.
const MaxAccesses = 200_000_000

// Read parses a CSV trace with one access per line: the object's name and optionally its size in
// bytes, which defaults to 1. An object keeps the size of its first access. A "key,bytes" header,
// empty lines and lines that start with # are ignored.
func Read(name string, r io.Reader) (*Trace, error) {
	rows := csv.NewReader(r)
	rows.Comment = '#'
	rows.FieldsPerRecord = -1
	rows.ReuseRecord = true
	b := newBuilder[string](name)
	for first := true; ; first = false {
		row, err := rows.Read()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("trace %s: %w", name, err)
		}

		line, _ := rows.FieldPos(0)
		if first && len(row) == 2 && row[0] == "key" && row[1] == "bytes" {
			continue
		}

		bytes := int64(1)
		if len(row) == 2 {
			bytes, err = strconv.ParseInt(strings.TrimSpace(row[1]), 10, 64)
		}
		if len(row) > 2 || err != nil || bytes < 1 || bytes > 1<<50 {
			return nil, fmt.Errorf("trace %s, line %d: %q: want KEY or KEY,BYTES with at least 1 byte",
				name, line, strings.Join(row, ","))
		}
		if len(b.trace.Accesses) == MaxAccesses {
			return nil, fmt.Errorf("trace %s, line %d: more than %d accesses: truncate the trace or sample its keys",
				name, line, MaxAccesses)
		}
		b.add(strings.Clone(row[0]), bytes)
	}

	if len(b.trace.Accesses) == 0 {
		return nil, fmt.Errorf("trace %s: no accesses: want a line KEY or KEY,BYTES for each", name)
	}
	return &b.trace, nil
}
