// Package model defines the sequential specification of Forebay as three Porcupine models. The tree
// model describes files and directories, the key model describes the extended attributes of one
// directory, and the files model describes the contents of files. The models are pure: a step
// returns a new state and does not modify the old one.
//
// # Unknown outcomes
//
// An operation without a response may take effect at any time after its call, or never. The
// function Operations gives such an operation an infinite return time, and the models accept any
// result for it. Porcupine can therefore place it wherever its effect is observed, or at the very
// end, which is equivalent to never. Reads without a response are dropped.
package model

import (
	"fmt"
	"hash/maphash"
	"math"
	"strings"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
)

// seed is shared by all hashes, so that equal states hash equally.
var seed = maphash.MakeSeed()

// Of returns the model that the prefix of subject selects (see history.Op).
func Of(subject string) porcupine.Model {
	switch {
	case strings.HasPrefix(subject, history.KeyPrefix):
		return keyModel
	case strings.HasPrefix(subject, history.FilesPrefix):
		return filesModel
	}
	return treeModel
}

// Operations converts a history, cut off at the time until, into Porcupine operations. Later calls
// are dropped, and operations that return later are treated as Unknown. If the whole history is
// linearizable, so is the result.
func Operations(ops []*history.Op, until int64) []porcupine.Operation {
	out := make([]porcupine.Operation, 0, len(ops))
	lost := 0
	for _, o := range ops {
		if o.Call > until {
			continue
		}

		client, end := o.Client, o.Return
		if o.Return > until && o.Result != history.Unknown {
			cut := *o
			cut.Result, cut.Found = history.Unknown, ""
			o = &cut
		}

		if o.Result == history.Unknown {
			if o.IsRead() {
				continue
			}
			lost++
			// Give the operation its own client ID. It never ends, so it would overlap the real
			// client's later operations in the visualization.
			client, end = unknownClientBase+lost, math.MaxInt64
		}

		// Each client has one row in the visualization for each step of a rename.
		row := client * int(numStages)
		if !hasSteps(o) {
			out = append(out, porcupine.Operation{ClientId: row, Input: o, Call: o.Call, Return: end})
			continue
		}

		for stage := range numStages {
			input := renameStep{o, stage}
			out = append(out, porcupine.Operation{ClientId: row + int(stage), Input: input, Call: o.Call, Return: end})
		}
	}
	return out
}

// unknownClientBase is greater than any real client ID.
const unknownClientBase = 10_000

// step adapts a typed transition function to Porcupine's Step. It accepts any result for an Unknown
// operation but still applies its effect, which later reads must agree with.
func step[S any](next func(S, *history.Op) (result, found string, after S)) func(state, input, _ any) (bool, any) {
	return func(state, input, _ any) (bool, any) {
		o := input.(*history.Op)
		result, found, after := next(state.(S), o)
		switch {
		case o.Result == history.Unknown:
			return true, after
		case !accepts(o, result):
			return false, state
		}
		return !o.IsRead() || result != history.OK || found == o.Found, after
	}
}

// accepts reports whether o's recorded result matches the model's result. The model returns
// anyResult for the writer of a removed file, because that writer can get any of several errors, or
// can even succeed if a parent directory was removed just before.
func accepts(o *history.Op, result string) bool {
	return o.Result == result || result == anyResult
}

// anyResult is the model's result for a writer whose file was removed. It matches every result.
const anyResult = "gone"

// describe formats an operation for Porcupine's visualization.
func describe(input, _ any) string { return input.(fmt.Stringer).String() }
