// Package hitratio runs the workers' eviction policies over traces of accesses, made or read from a file, and counts what they find in
// caches of several sizes. It owns the traces and the counting; the policies are those of system/worker/eviction, unchanged, so that what
// is seen here is what a worker would do with its blocks. The research command calls it.
//
// A miss evicts until the object has room and keeps it, always, as a worker does. An access is to a whole object: what a worker reads in
// parts is one access here.
package hitratio

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// Trace is accesses in their order. Objects are numbered from 0 by their first access.
type Trace struct {
	Name     string
	Accesses []int32
	Bytes    []int64 // of each object
}

// Total is the size of all objects: a cache that large misses each of them once.
func (t *Trace) Total() (bytes int64) {
	for _, b := range t.Bytes {
		bytes += b
	}
	return bytes
}

// builder numbers objects by their first access.
type builder[K comparable] struct {
	trace Trace
	ids   map[K]int32
}

func newBuilder[K comparable](name string) *builder[K] {
	return &builder[K]{trace: Trace{Name: name}, ids: map[K]int32{}}
}

// add is one access. An object keeps the size of its first one.
//
// Sizes that change would be writes, and those are not measured here.
func (b *builder[K]) add(key K, bytes int64) {
	id, ok := b.ids[key]
	if !ok {
		id = int32(len(b.ids))
		b.ids[key] = id
		b.trace.Bytes = append(b.trace.Bytes, bytes)
	}
	b.trace.Accesses = append(b.trace.Accesses, id)
}

// MostAccesses bounds a trace, which is held in memory: 4 bytes an access and some tens for each object.
const MostAccesses = 200_000_000

// Read reads a trace: a line for each access, its object's name and, after a comma, its size in bytes. Without sizes each object
// counts 1. An object keeps the size of its first access. A first line "key,bytes", empty lines and lines that begin with # are passed
// over; a name with a comma stands in quotes, as in CSV. Errors name the line.
func Read(name string, r io.Reader) (*Trace, error) {
	rows := csv.NewReader(r)
	rows.Comment, rows.FieldsPerRecord, rows.ReuseRecord = '#', -1, true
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
			return nil, fmt.Errorf("trace %s, line %d: %q: want KEY or KEY,BYTES with at least 1 byte", name, line, strings.Join(row, ","))
		}
		if len(b.trace.Accesses) == MostAccesses {
			return nil, fmt.Errorf("trace %s, line %d: more than %d accesses: cut it, or take every n-th key", name, line, MostAccesses)
		}
		b.add(strings.Clone(row[0]), bytes)
	}
	if len(b.trace.Accesses) == 0 {
		return nil, fmt.Errorf("trace %s: no accesses: want a line KEY or KEY,BYTES for each", name)
	}
	return &b.trace, nil
}
