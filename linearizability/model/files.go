package model

import (
	"fmt"
	"hash/maphash"
	"maps"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/system/dfs"
)

// filesModel models the contents of a few files.
//
// Any operation may be refused with the result "stale", which says only that it had no effect. A
// store or a gateway does that when two writes overlap, even if the condition of the refused one
// holds. The checker requires that each kind of operation also succeeds.
var filesModel = (&porcupine.NondeterministicModel{
	Init:              func() []any { return []any{files{}} },
	Step:              stepFiles,
	Equal:             func(a, b any) bool { return a.(files).equal(b.(files)) },
	Hash:              func(state any) uint64 { return state.(files).hash() },
	DescribeOperation: describe,
	DescribeState:     func(state any) string { return state.(files).String() },
}).ToModel()

var refused = dfs.Stale.String()

// files is a state of filesModel. Its maps are never modified.
type files struct {
	contents map[string]string // by name
	renames  map[*history.Op]progress
}

// progress is the state of a rename that has taken some of its steps.
type progress struct {
	next    stage
	content string // what the rename read; empty if it has failed
}

func (f files) equal(g files) bool {
	return maps.Equal(f.contents, g.contents) && maps.Equal(f.renames, g.renames)
}

func (f files) hash() (sum uint64) {
	for name, content := range f.contents {
		sum += maphash.Comparable(seed, [2]string{name, content})
	}
	for _, p := range f.renames {
		sum += maphash.Comparable(seed, p)
	}
	return sum
}

// String lists the files and their contents.
func (f files) String() string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(f.contents)) {
		all = append(all, name+"="+f.contents[name])
	}
	return strings.Join(all, " ")
}

// with returns a state in which the file has the given content, or is absent if that is empty.
func (f files) with(name, content string) files {
	f.contents = withEntry(f.contents, name, content)
	return f
}

// withEntry returns a copy of m in which key has the given value, or is absent if that is zero.
func withEntry[K, V comparable](m map[K]V, key K, value V) map[K]V {
	changed := make(map[K]V, len(m)+1)
	maps.Copy(changed, m)

	var zero V
	if value == zero {
		delete(changed, key)
	} else {
		changed[key] = value
	}
	return changed
}

// stepFiles returns the states that an operation, or a step of a rename, can lead to.
func stepFiles(state, input, _ any) []any {
	f := state.(files)
	if s, ok := input.(renameStep); ok {
		return s.apply(f)
	}

	o := input.(*history.Op)
	_, targetExists := f.contents[o.To]
	switch {
	case o.Result == refused:
		return []any{f}
	case o.Kind == history.Rename && o.Only == history.OnlyNew && o.Result == alreadyExists && targetExists:
		return []any{f} // If the source is absent too, either error is correct.
	}

	if ok, after := step(applyToFiles)(f, o, nil); ok {
		return []any{after}
	}
	return nil
}

// applyToFiles applies an atomic operation.
func applyToFiles(f files, o *history.Op) (result, found string, after files) {
	content, exists := f.contents[o.Path]
	switch {
	case o.Kind == history.Put && o.Only == history.OnlyNew && exists:
		return alreadyExists, "", f
	case o.Kind == history.Swap && !exists && o.Only == history.OnlySameOrAbsent:
		return history.OK, "", f.with(o.Path, o.Value)
	case o.Kind == history.Swap && (!exists || content != o.Expect):
		return refused, "", f
	case o.Kind == history.Put, o.Kind == history.Swap:
		return history.OK, "", f.with(o.Path, o.Value)
	case !exists && o.Kind == history.Remove && o.Delete != history.DeleteAtomic && o.Result == history.OK:
		return history.OK, "", f
	case !exists:
		return notFound, "", f
	case o.Kind == history.ReadFile:
		return history.OK, content, f
	case o.Kind == history.Append:
		return history.OK, "", f.with(o.Path, content+"+"+o.Value)
	case o.Kind == history.Remove:
		return history.OK, "", f.with(o.Path, "")
	}

	if _, taken := f.contents[o.To]; taken && o.Only == history.OnlyNew {
		return alreadyExists, "", f
	}
	return history.OK, "", f.with(o.Path, "").with(o.To, content)
}

// stage identifies a step of a rename in a bucket. Each step is atomic, and the steps take effect
// in order between the rename's call and its return.
type stage int

const (
	readSource stage = iota
	writeTarget
	deleteSource
	numStages
)

// hasSteps reports whether o is a rename that is not atomic and may have had an effect.
func hasSteps(o *history.Op) bool {
	mayHaveEffect := o.Result == history.OK || o.Result == history.Unknown
	return o.Kind == history.Rename && o.Delete != history.DeleteAtomic && mayHaveEffect
}

// renameStep is the input of a Porcupine operation for one step of a rename.
type renameStep struct {
	op    *history.Op
	stage stage
}

// String describes the step for the visualization.
func (s renameStep) String() string {
	return fmt.Sprintf("%s (%s)", s.op, [...]string{"read source", "write target", "delete source"}[s.stage])
}

// apply returns the states that the step can lead to. If the rename's outcome is unknown, a step
// may fail, and the later ones then do nothing.
func (s renameStep) apply(f files) []any {
	o := s.op
	p := f.renames[o]
	if p.next != s.stage {
		return nil
	}

	_, targetExists := f.contents[o.To]
	switch {
	case s.stage == readSource:
		p.content = f.contents[o.Path]
	case s.stage == writeTarget && targetExists && o.Only == history.OnlyNew:
		p.content = ""
	case s.stage == writeTarget && p.content != "":
		f = f.with(o.To, p.content)
	}

	if p.content == "" && o.Result == history.OK {
		return nil
	}
	if s.stage != deleteSource {
		p.next++
		f.renames = withEntry(f.renames, o, p)
		return []any{f}
	}

	f.renames = withEntry(f.renames, o, progress{})
	switch {
	case p.content == "":
		return []any{f}
	case f.contents[o.Path] == p.content:
		return []any{f.with(o.Path, "")}
	case o.Delete == history.DeleteUnconditional:
		return []any{f, f.with(o.Path, "")}
	}
	return []any{f}
}
