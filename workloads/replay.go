package workloads

import (
	"bufio"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/forebay/forebay/system/host"
)

// replay replays a trace. README.md describes the format.
//
// Operations on different files run concurrently, and so do reads of one file. An operation that
// changes a file waits for all earlier operations on that file, and all later ones wait for it.
// Every read therefore has exactly one correct result.
type replay struct {
	Trace   string  `yaml:"trace"`
	Speed   float64 `yaml:"speed"` // 2 replays twice as fast; 0 ignores the times
	Threads int     `yaml:"threads"`

	comments []string
	ops      []traceOp
	files    map[string]*traceFile
	dirs     map[string]bool
	writes   bool // some operation changes a file
}

// traceOp is one line of a trace.
type traceOp struct {
	at             time.Duration
	op, name       string
	offset, length int64
	file           *traceFile // nil for a listing
	version        uint64     // the number of times that the trace has written the file
	// size is the file's length after the operation. For version 0 it counts only the appended
	// bytes, because the length of the original file is known only at the end of the trace.
	size  int64
	after int // the number of operations on the file that must finish first
}

// traceFile is the state of a file while a trace is parsed.
type traceFile struct {
	initial   bool  // the file exists before the trace starts
	original  int64 // the length that it has then
	exists    bool
	version   uint64
	size      int64 // as in traceOp
	peak      int64 // the largest value of size
	ops       int
	lastWrite int // the value of ops just after the last change
}

// exampleTrace is the value of the key "trace" that selects the built-in example.
const exampleTrace = "example"

var traceHeader = []string{"time_s", "op", "path", "offset", "length"}

func (g *replay) prepare(scale float64) (err error) {
	if scale != 1 {
		return errors.New("scale does not apply to a trace: use speed")
	}
	if g.Speed != 0 {
		err = within("speed", g.Speed, 0.01, 1e6)
	}
	if err := errors.Join(err, within("threads", g.Threads, 1, maxThreads)); err != nil {
		return err
	}

	var in io.ReadCloser
	if g.Trace == exampleTrace {
		in, err = builtin.Open("builtin/example.csv")
	} else {
		in, err = os.Open(g.Trace)
	}

	if err != nil {
		return fmt.Errorf("trace: %w", err)
	}
	defer in.Close()

	if err := g.parse(in); err != nil {
		return fmt.Errorf("trace %s: %w", g.Trace, err)
	}
	return nil
}

// parse reads a whole trace and checks that it can be replayed.
func (g *replay) parse(in io.Reader) error {
	g.files, g.dirs = map[string]*traceFile{}, map[string]bool{}
	buffered := bufio.NewReader(in)
	start, _ := buffered.Peek(1024) // The CSV reader reports any error.
	for line := range strings.Lines(string(start)) {
		if line[0] != '#' {
			break
		}
		g.comments = append(g.comments, strings.TrimSpace(line[1:]))
	}

	rows := csv.NewReader(&shortLines{Reader: buffered})
	rows.Comment = '#'
	rows.FieldsPerRecord = len(traceHeader)
	rows.TrimLeadingSpace = true
	head, err := rows.Read()
	if len(head) > 0 {
		head[0] = strings.TrimPrefix(head[0], "\ufeff") // Spreadsheets write a byte order mark.
	}

	if errors.Is(err, errLongLine) {
		return err
	} else if err != nil || !slices.Equal(head, traceHeader) {
		return fmt.Errorf("the first line must be %s", strings.Join(traceHeader, ","))
	}

	for {
		row, err := rows.Read()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		if err := g.add(row); err != nil {
			line, _ := rows.FieldPos(0)
			return fmt.Errorf("line %d: %w", line, err)
		}
	}

	if len(g.ops) == 0 {
		return errors.New("the trace has no operations")
	}

	for _, name := range slices.Sorted(maps.Keys(g.files)) {
		if g.dirs[name] {
			return fmt.Errorf("%s is used both as a file and as a directory", name)
		}
	}
	return nil
}

// maxLineBytes limits a line of a trace. The CSV reader would buffer a line of any length.
const maxLineBytes = 16 << 10

var errLongLine = errors.New("a line is longer than 16 KiB: want a CSV file with one operation per line")

// shortLines is a reader that fails at a line of more than maxLineBytes.
type shortLines struct {
	io.Reader
	length int // of the current line
}

func (s *shortLines) Read(p []byte) (int, error) {
	n, err := s.Reader.Read(p)
	for i, b := range p[:n] {
		s.length++
		if b == '\n' {
			s.length = 0
		} else if s.length > maxLineBytes {
			return i, errLongLine
		}
	}
	return n, err
}

// add appends one line of the trace.
func (g *replay) add(row []string) error {
	if len(g.ops) == maxCount {
		return fmt.Errorf("the trace has more than %d operations", maxCount)
	}

	seconds, err := strconv.ParseFloat(row[0], 64)
	if err != nil || !(seconds >= 0 && seconds < 9e9) {
		return fmt.Errorf("time_s is %q: want 0 to 9 billion seconds", row[0])
	}

	o := traceOp{at: time.Duration(seconds * 1e9), op: row[1], name: strings.TrimPrefix(row[2], "/")}
	if n := len(g.ops); n > 0 && o.at < g.ops[n-1].at {
		return errors.New("the time is earlier than on the previous line: sort the trace by time")
	}

	if row[2] == "/" && o.op == "list" {
		o.name = "."
	} else if !fs.ValidPath(o.name) || o.name == "." || strings.ContainsRune(o.name, 0) {
		return fmt.Errorf(`path is %q: want names separated by single slashes, without "." or ".."`, row[2])
	}

	for i, to := range []*int64{&o.offset, &o.length} {
		if text := row[3+i]; text != "" {
			*to, err = strconv.ParseInt(text, 10, 64)
			if err != nil || *to < 0 || *to > maxSize {
				return fmt.Errorf("%s is %q: want 0 to %d bytes", traceHeader[3+i], text, int64(maxSize))
			}
		}
	}

	if o.offset != 0 && o.op != "read" {
		return fmt.Errorf("only a read can have an offset, but the operation is %q", o.op)
	}

	dir := o.name
	if o.op != "list" {
		if err := g.apply(&o); err != nil {
			return err
		}
		dir = path.Dir(o.name)
	}

	for ; dir != "." && !g.dirs[dir]; dir = path.Dir(dir) {
		g.dirs[dir] = true
	}

	g.ops = append(g.ops, o)
	return nil
}

// apply checks an operation against the state of its file, and updates that state.
func (g *replay) apply(o *traceOp) error {
	f := g.files[o.name]
	if f == nil {
		f = &traceFile{initial: o.op != "write", exists: true}
		g.files[o.name] = f
	}
	if !f.exists && o.op != "write" {
		return fmt.Errorf("%s was removed earlier in the trace", o.name)
	}

	changes := true
	switch o.op {
	case "stat":
		changes = false
	case "read":
		changes = false
		if o.length == 0 {
			return errors.New("a read needs a length of at least 1 byte")
		} else if end := o.offset + o.length; f.version == 0 {
			f.original = max(f.original, end-f.size)
		} else if end > f.size {
			return fmt.Errorf("the read ends at byte %d, but the trace wrote only %d bytes to %s", end, f.size, o.name)
		}
	case "write":
		f.exists = true
		f.version = f.version + 1
		f.size = o.length
	case "append":
		f.size += o.length
		if f.size > maxSize {
			return fmt.Errorf("%s grows beyond %v", o.name, Size(maxSize))
		}
	case "remove":
		f.exists = false
	default:
		return fmt.Errorf("op is %q: want read, stat, list, write, append or remove", o.op)
	}

	o.file = f
	o.version = f.version
	o.size = f.size
	o.after = f.lastWrite
	f.ops++
	if changes {
		g.writes = true
		o.after = f.ops - 1
		f.lastWrite = f.ops
		f.peak = max(f.peak, f.size)
	}
	return nil
}

func (g *replay) dataSet(in scope) iter.Seq[File] {
	return func(yield func(File) bool) {
		for _, name := range slices.Sorted(maps.Keys(g.files)) {
			if f := g.files[name]; f.initial && !yield(File{Name: path.Join(in.dir, name), Size: f.original}) {
				return
			}
		}
	}
}

func (g *replay) writtenBytes() (total int64) {
	for _, f := range g.files {
		if f.lastWrite > 0 {
			total += max(f.peak, 4<<10)
		}
	}
	return total
}

func (g *replay) run(ctx context.Context, r *runner) error {
	if err := r.mkdirAll(ctx, r.dir); err != nil {
		return err
	}

	for _, dir := range slices.Sorted(maps.Keys(g.dirs)) {
		if err := r.t.Mkdir(ctx, path.Join(r.dir, dir)); err != nil {
			return fmt.Errorf("create the directory %s: %w", dir, err)
		}
	}

	var due []time.Duration
	for i := 0; i < len(g.ops) && g.Speed > 0; i++ {
		due = append(due, time.Duration(float64(g.ops[i].at-g.ops[0].at)/g.Speed))
	}

	order := &fileOrder{h: r.h, finished: map[*traceFile]int{}, waiting: map[waitKey]host.Event{}}
	return r.openLoop(ctx, &Phase{Name: "replay", Unit: "operations"}, g.Threads, len(g.ops), due,
		func(ctx context.Context, p *Phase, i int) error {
			o := &g.ops[i]
			if err := order.wait(ctx, o); err != nil {
				return err
			}
			if err := o.perform(ctx, r, p); err != nil {
				return err
			}
			order.finish(o)
			return nil
		})
}

// perform sends the operation to the target.
func (o *traceOp) perform(ctx context.Context, r *runner, p *Phase) error {
	f := File{Name: path.Join(r.dir, o.name), Size: o.size, Version: o.version}
	if o.file != nil && o.version == 0 {
		f.Size += o.file.original
	}

	switch o.op {
	case "stat":
		return r.stat(ctx, f)
	case "write":
		return r.write(ctx, p, f)
	case "append":
		return r.append(ctx, p, f, o.length)
	case "remove":
		return r.remove(ctx, f.Name)
	case "list":
		// Listings are not ordered with the changes of files, so their entries cannot be verified.
		if _, err := r.t.List(ctx, f.Name); err != nil {
			return fmt.Errorf("list %s: %w", f.Name, err)
		}
		return nil
	}

	return r.withFile(ctx, f, func(s *stream) (err error) {
		if o.offset == 0 && o.length == f.Size {
			return s.next(p, f.Size)
		}
		for at, end := o.offset, o.offset+o.length; at < end && err == nil; at += maxRange {
			err = s.at(p, at, min(end-at, maxRange))
		}
		return err
	})
}

// fileOrder delays each operation until the operations that it depends on have finished.
type fileOrder struct {
	h        host.Host
	mu       sync.Mutex
	finished map[*traceFile]int
	waiting  map[waitKey]host.Event
}

// waitKey is the moment at which a number of operations on one file have finished.
type waitKey struct {
	file     *traceFile
	finished int
}

func (f *fileOrder) wait(ctx context.Context, o *traceOp) error {
	f.mu.Lock()
	if f.finished[o.file] >= o.after {
		f.mu.Unlock()
		return nil
	}

	until := waitKey{o.file, o.after}
	if f.waiting[until] == nil {
		f.waiting[until] = f.h.NewEvent()
	}

	event := f.waiting[until]
	f.mu.Unlock()
	return event.Wait(ctx)
}

func (f *fileOrder) finish(o *traceOp) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.finished[o.file]++
	if now := (waitKey{o.file, f.finished[o.file]}); f.waiting[now] != nil {
		f.waiting[now].Set()
		delete(f.waiting, now)
	}
}
