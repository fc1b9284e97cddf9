package trace

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/ufs"
)

// Plan turns a Log into a consistent history of files, in which each read has one correct result.
// It is immutable, and safe for concurrent use.
//
// Recorded traces are incomplete: an object changes its size, appears or vanishes without a write.
// An access that contradicts the history so far goes to a variant of its object, which is another
// file in the same directory. So it never hits what was cached before the change. In Forebay's own
// format, a contradiction is an error.
type Plan struct {
	Log         *Log
	Files       []File   // the objects of the Log, and then their variants
	Directories []string // sorted, without the root

	Counts         map[Op]int
	Duration       time.Duration // until the last event
	Contradictions int           // accesses that go to a variant
	UnknownOffsets int           // reads whose offset was assumed
	UnknownSizes   int           // reads whose length was assumed

	variants map[variant]int32
	coarse   bool // the times are rounded to seconds
}

// File is a file or a listed directory.
type File struct {
	Name    string // a valid relative path
	Initial bool   // the file exists before the trace starts
	Changed bool   // the trace writes or removes it
	Size    int64  // before the trace starts
	Written int64  // the most bytes that the trace has put into it at any time

	sized bool // Size is from the trace, and not only the end of the furthest read
	used  bool // as a file
}

type variant struct {
	object, copies int32
	size           int64
	missing        bool
}

// Operation is an Event in which nothing is Unknown. Its Object is an index into Plan.Files, and
// its Size is that after the operation.
type Operation struct {
	Event
	Version uint32 // the number of times that the trace has written the file
}

// NewPlan reads l once, to find the files that must exist before it starts.
func NewPlan(ctx context.Context, l *Log) (*Plan, error) {
	p := &Plan{Log: l, Files: make([]File, len(l.Keys)), Counts: map[Op]int{}, variants: map[variant]int32{}}
	h := p.newHistory()
	h.planning = true
	listed := map[int32]bool{}
	fractions := false
	for e, err := range l.Events() {
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return nil, err
		}

		o, err := h.apply(e)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", position(l.files[e.file], l.Format, e.line), err)
		}

		p.Counts[o.Op]++
		p.Duration = e.Time
		fractions = fractions || e.Time%time.Second != 0
		if e.Op == List || e.Op == ListTree {
			listed[e.Object] = true
		}
	}

	p.coarse = !fractions && p.Duration > 0 && l.Format != formatForebay
	if p.coarse {
		p.Duration += time.Second
	}
	return p, p.nameFiles(listed)
}

// Operations returns the number of operations.
func (p *Plan) Operations() (n int) {
	for _, count := range p.Counts {
		n += count
	}
	return n
}

// pathOf returns a valid path for a key, in which invalid names are replaced by their hashes.
func pathOf(key string) string {
	key = strings.Trim(key, "/")
	if key == "" {
		return "."
	}

	names := strings.Split(key, "/")
	for i, name := range names {
		if ufs.WhyUnmappable(name) != "" || ufs.IsRepositoryName(name) {
			names[i] = fmt.Sprintf("%.8x", sha256.Sum256([]byte(name)))
			key = strings.Join(names, "/")
		}
	}
	return key
}

// nameFiles finds the directories, and gives each file a path that nothing else has.
func (p *Plan) nameFiles(listed map[int32]bool) error {
	taken := map[string]bool{}
	for i, key := range p.Log.Keys {
		f := &p.Files[i]
		f.Name = pathOf(key)
		dir := f.Name
		if !listed[int32(i)] {
			dir = path.Dir(dir)
		}

		for ; (f.used || listed[int32(i)]) && dir != "." && !taken[dir]; dir = path.Dir(dir) {
			taken[dir] = true
		}
	}

	p.Directories = slices.Sorted(maps.Keys(taken))
	taken["."] = true
	for v, i := range p.variants {
		p.Files[i].Name = p.Files[v.object].Name
	}

	for i := range p.Files {
		f := &p.Files[i]
		if !f.used {
			continue
		}
		if taken[f.Name] && p.Log.Format == formatForebay {
			return fmt.Errorf("%s is used both as a file and as a directory", f.Name)
		}

		for taken[f.Name] {
			f.Name = pathOf(fmt.Sprintf("%s@%d", f.Name, i))
		}
		taken[f.Name] = true
	}
	return nil
}

// Listed returns the directories that a List or ListTree lists. One page covers at most 1,000.
func (p *Plan) Listed(o Operation) []string {
	dirs := []string{pathOf(p.Log.Keys[o.Object])}
	if o.Op == ListTree {
		from, _ := slices.BinarySearch(p.Directories, dirs[0]+"/")
		to, _ := slices.BinarySearch(p.Directories, dirs[0]+"0") // '0' follows '/'.
		dirs = append(dirs, p.Directories[from:min(to, from+1000)]...)
	}
	return dirs
}

// history is one pass over a Log. Only the first pass changes the Plan.
type history struct {
	*Plan
	planning bool
	states   []fileState
}

type fileState struct {
	seen, removed bool
	replaced      bool // by a Copy
	copies        int32
	version       uint32
	written       int64 // the bytes that the trace has put into this version
	uploaded      int64 // the bytes of the parts since the last write
	position      int64 // the end of the last read
}

func (p *Plan) newHistory() *history {
	return &history{Plan: p, states: make([]fileState, len(p.Files))}
}

func (h *history) size(object int32) int64 {
	s := &h.states[object]
	if s.version > 0 {
		return s.written
	}
	return h.Files[object].Size + s.written
}

func (h *history) apply(e Event) (Operation, error) {
	s := &h.states[e.Object]
	if s.removed && e.Op != Write && h.Log.Format == formatForebay {
		return Operation{}, fmt.Errorf("%s was removed earlier in the trace", h.Log.Keys[e.Object])
	}

	var err error
	switch e.Op {
	case Part:
		s.uploaded += max(e.Size, 0)
	case Copy:
		s.replaced = s.seen
		s.copies++
	case Missing:
		h.miss(&e)
	case Read, Stat:
		err = h.read(&e)
	case Write, Append, Remove:
		h.change(&e)
	default:
	}

	e.Size = h.size(e.Object)
	if e.Size > 2*maxObjectBytes {
		err = errors.New("the object grows beyond 128 TiB")
	}
	return Operation{e, h.states[e.Object].version}, err
}

// see notes an access. The first one decides whether the file exists before the trace.
func (h *history) see(object int32, exists bool) {
	s := &h.states[object]
	if s.seen {
		return
	}

	s.seen = true
	s.removed = !exists
	if h.planning {
		h.Files[object].used = true
		h.Files[object].Initial = exists
	}
}

// redirect makes e access a variant of its object.
func (h *history) redirect(e *Event) {
	v := variant{e.Object, h.states[e.Object].copies, e.Size, e.Op == Missing}
	if h.planning {
		h.Contradictions++
		if _, ok := h.variants[v]; !ok {
			h.variants[v] = int32(len(h.Files))
			h.Files = append(h.Files, File{})
			h.states = append(h.states, fileState{})
		}
	}

	e.Object = h.variants[v]
	h.see(e.Object, !v.missing)
}

func (h *history) miss(e *Event) {
	h.see(e.Object, false)
	if !h.states[e.Object].removed {
		h.redirect(e)
	}
}

func (h *history) read(e *Event) error {
	h.see(e.Object, true)
	s := h.states[e.Object]
	size := h.size(e.Object)
	end := max(e.Offset, 0) + max(e.Length, 0)
	if e.Op == Read && s.version > 0 && end > size && h.Log.Format == formatForebay {
		return fmt.Errorf("the read ends at byte %d, but the trace wrote only %d bytes to %s",
			end, size, h.Log.Keys[e.Object])
	}

	fixed := s.version > 0 || h.Files[e.Object].sized
	resized := fixed && e.Size != Unknown && e.Size != size
	tooSmall := e.Size != Unknown && e.Size < s.written
	if s.removed || s.replaced || resized || tooSmall {
		h.redirect(e)
	}

	if h.planning {
		h.learnSize(e, end)
	}
	if e.Op == Read {
		h.placeRange(e)
	}
	return nil
}

// learnSize updates the plan for a read or stat that needs the bytes before end.
func (h *history) learnSize(e *Event, end int64) {
	f := &h.Files[e.Object]
	if e.Op == Read {
		if e.Offset == Unknown && e.Length != e.Size {
			h.UnknownOffsets++
		}
		if e.Length == Unknown && e.Size == Unknown {
			h.UnknownSizes++
			end++
		}
	}

	switch s := h.states[e.Object]; {
	case s.version > 0 || f.sized:
	case e.Size == Unknown:
		f.Size = max(f.Size, end-s.written)
	default:
		f.Size = e.Size - s.written
		f.sized = true
	}
}

// placeRange puts the range of a read within its file. A range without an offset follows the
// previous one, as in a download in parts, or starts the file again if it does not fit there.
func (h *history) placeRange(e *Event) {
	s := &h.states[e.Object]
	size := h.size(e.Object)
	if e.Offset == Unknown && s.position+e.Length <= size {
		e.Offset = s.position
	}

	e.Offset = min(max(e.Offset, 0), size)
	if e.Length == Unknown || e.Length > size-e.Offset {
		e.Length = size - e.Offset
	}

	s.position = e.Offset + e.Length
	e.Sent = cmp.Or(e.Sent, e.Length)
}

func (h *history) change(e *Event) {
	h.see(e.Object, e.Op != Write)
	s := &h.states[e.Object]
	switch {
	case e.Op == Remove && s.removed:
		e.Op = Missing
	case e.Op == Remove:
		s.removed = true
	case e.Op == Append && !s.removed:
		e.Length = max(e.Length, 0)
		s.written += e.Length
	default:
		e.Op = Write
		size := cmp.Or(max(e.Size, e.Length, 0), s.uploaded)
		*s = fileState{seen: true, copies: s.copies, version: s.version + 1, written: size}
	}

	if f := &h.Files[e.Object]; h.planning {
		f.Changed = true
		f.Written = max(f.Written, s.written)
	}
}
