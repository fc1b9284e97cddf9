package trace

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"time"
)

// Op is what an event does.
type Op uint8

// The operations.
const (
	Other Op = iota // nothing that a cache changes, such as a denied request
	Read
	Stat
	Missing // a read or stat of an object that does not exist
	List
	ListTree // a recursive listing
	Write    // creates or replaces a whole object
	Append
	Remove
	Part // a step of an upload that a later Write completes
	Copy // the store itself creates or replaces the object
)

// Request is the kind of request that an event costs without a cache.
type Request uint8

// The kinds of requests.
const (
	NoRequest Request = iota
	Get
	Head
	ListPage
	Put
	Delete
)

// Unknown is a size, offset or length that the trace does not record.
const Unknown = -1

// Event is one record of a trace.
type Event struct {
	Time    time.Duration // since the earliest event
	Op      Op
	Request Request
	Object  int32 // an index into Log.Keys, unless Op is Other
	// Offset and Length are the range of a read. With an Unknown length, it ends with the object.
	Offset, Length int64
	Size           int64 // of the object, in bytes
	Sent           int64 // the bytes of the response, or 0 if the trace does not record them

	file int32
	line int64
}

// Log is a decoded trace. It is immutable, and safe for concurrent use.
type Log struct {
	Format   string
	Keys     []string
	Comments []string // from the start of the trace

	files  []string
	first  time.Duration // see Options.First
	events sorter
}

// maxObjects keeps the numbers of objects within an int32.
const maxObjects = 1 << 30

// Load reads the files at and below paths as one trace. An error in the input names the file and
// the line. The temporary file is released by Close, or when the Log is garbage collected.
func Load(ctx context.Context, paths []string, o Options) (*Log, error) {
	if err := o.check(); err != nil {
		return nil, err
	}

	files, _, err := Files(paths)
	if err != nil {
		return nil, err
	}

	l := &Log{files: files, first: o.First, events: sorter{runEvents: 1 << 18}}
	err = l.read(ctx, o)
	if err == nil && len(l.Keys) == 0 {
		err = fmt.Errorf("%s has no operations on objects", strings.Join(paths, ", "))
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

func (l *Log) read(ctx context.Context, o Options) error {
	r := &reader{
		Options: o, raw: bufio.NewReaderSize(nil, maxLineBytes), inflated: bufio.NewReaderSize(nil, maxLineBytes),
		text: bufio.NewReaderSize(nil, maxLineBytes),
	}
	objects := map[string]int32{}
	repeats := false
	for i, name := range l.files {
		r.emit = func(next record) error {
			if len(l.Keys) == maxObjects {
				return fmt.Errorf("the trace has more than %d objects", maxObjects)
			}

			object, seen := objects[next.key]
			repeats = repeats || seen
			if !seen && next.Op != Other {
				object = int32(len(l.Keys))
				l.Keys = append(l.Keys, strings.Clone(next.key))
				objects[l.Keys[object]] = object
			}

			next.Object = object
			next.file = int32(i)
			next.line = r.line
			return errors.Join(l.events.add(next.Event), ctx.Err())
		}

		if err := r.readFile(name); err != nil {
			return err
		}
	}

	// This catches the formats whose separators can also be part of a key.
	if r.format == formatKeys && o.Format == "" && !repeats {
		return fmt.Errorf("%s: unknown format: no line occurs twice, so the lines are probably not keys: %s",
			position(l.files[0], r.format, 1), formatAdvice)
	}

	l.Format = r.format
	l.Comments = r.comments
	return l.events.finish()
}

// Close releases the temporary file.
func (l *Log) Close() error { return l.events.close() }

// Events yields the events in the order of their times, and otherwise in the order of the input.
// An error, which comes from the temporary file, ends the sequence.
func (l *Log) Events() iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		start := time.Duration(-1)
		err := l.events.each(func(e Event) bool {
			if start < 0 {
				start = e.Time
			}

			e.Time -= start
			return (l.first == 0 || e.Time < l.first) && yield(e, nil)
		})
		if err != nil {
			yield(Event{}, fmt.Errorf("read the sorted trace: %w", err))
		}
	}
}
