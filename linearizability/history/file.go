package history

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
)

// maxLineBytes limits the length of a line. The longest lines are listings of small directories.
const maxLineBytes = 1 << 20

// trailer is the last line of a history file.
type trailer struct {
	End *int `json:"end"`
}

// Writer writes a history incrementally. It is safe for concurrent use. A write error does not
// interrupt the run; Close returns the first one.
//
// Lines are encoded under the lock, so they appear in completion order. The buffer is large so that
// a slow disk does not stall the clients and mask races.
type Writer struct {
	mu    sync.Mutex
	out   *bufio.Writer
	json  *json.Encoder
	lines int
	err   error
}

// NewWriter writes the header and returns a Writer. The caller must close the underlying writer
// after calling Close.
func NewWriter(to io.Writer, h Header) *Writer {
	w := &Writer{out: bufio.NewWriterSize(to, 1<<20)}
	w.json = json.NewEncoder(w.out)
	h.Version = Version
	w.err = w.json.Encode(h)
	return w
}

// Op appends a finished operation.
func (w *Writer) Op(o *Op) { w.add(o) }

// Fault appends a healed fault.
func (w *Writer) Fault(f *Fault) { w.add(f) }

// add appends a line. It counts lines even after a write error, so that the count in the last line
// can never match a file with missing lines.
func (w *Writer) add(line any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		w.err = w.json.Encode(line)
	}
	w.lines++
}

// Close writes the trailer and flushes. The Writer must not be used afterwards.
func (w *Writer) Close() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		w.err = w.json.Encode(trailer{&w.lines})
	}
	if w.err == nil {
		w.err = w.out.Flush()
	}
	return w.err
}

// Read parses a complete history. Any deviation from the format is an error that includes the line
// number, because checking a partial history would prove nothing.
func Read(from io.Reader) (*History, error) {
	lines := bufio.NewScanner(from)
	lines.Buffer(make([]byte, 64<<10), maxLineBytes)

	h := &History{}
	seen := map[string]string{}
	for n := 0; lines.Scan(); n++ {
		var err error
		switch {
		case n == 0:
			if err = decodeStrict(lines.Bytes(), &h.Header); err == nil && h.Version != Version {
				err = fmt.Errorf("format version %d, want %d", h.Version, Version)
			}
		case bytes.HasPrefix(lines.Bytes(), []byte(`{"end":`)):
			return h, h.checkTrailer(lines, n)
		default:
			err = h.parseLine(lines.Bytes(), seen)
		}

		if err != nil {
			return nil, fmt.Errorf("history, line %d: %w", n+1, err)
		}
	}

	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("read history: %w", err)
	}
	return nil, errors.New("read history: the last line is missing; was the run interrupted?")
}

// parseLine parses an operation or a fault. It interns strings in seen, because a history can hold
// ten million operations in memory but uses only a few dozen names.
func (h *History) parseLine(text []byte, seen map[string]string) error {
	if bytes.HasPrefix(text, []byte(`{"fault":`)) {
		f := &Fault{}
		if err := decodeStrict(text, f); err != nil {
			return err
		}
		if f.Begin < 0 || f.End < f.Begin {
			return fmt.Errorf("the fault ended at %d, but began at %d", f.End, f.Begin)
		}
		h.Faults = append(h.Faults, f)
		return nil
	}

	o := &Op{}
	if err := decodeStrict(text, o); err != nil {
		return err
	}

	for _, field := range []*string{
		&o.Kind, &o.Target, &o.Subject, &o.Path, &o.To, &o.Only, &o.Value, &o.Result, &o.Found,
	} {
		if _, known := seen[*field]; !known {
			seen[*field] = *field
		}
		*field = seen[*field]
	}

	h.Ops = append(h.Ops, o)
	return o.check()
}

// checkTrailer verifies the line count in the trailer and that nothing follows it.
func (h *History) checkTrailer(lines *bufio.Scanner, n int) error {
	var l trailer
	if err := decodeStrict(lines.Bytes(), &l); err != nil {
		return fmt.Errorf("history, line %d: %w", n+1, err)
	}
	if l.End == nil || *l.End != n-1 {
		return fmt.Errorf("history, line %d: the trailer does not match the %d lines in the file", n+1, n-1)
	}
	if lines.Scan() {
		return fmt.Errorf("history, line %d: unexpected data after the trailer", n+2)
	}
	return lines.Err()
}

// decodeStrict decodes one JSON value, rejecting unknown fields and trailing data.
func decodeStrict(text []byte, to any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(to); err != nil {
		return err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return errors.New("unexpected data after the JSON value")
	}
	return nil
}
