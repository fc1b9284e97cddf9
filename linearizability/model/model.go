// Package model defines the sequential specification of the namespace as two Porcupine models: a
// tree of files and directories, and a key with a register and appended values. The models are
// pure: a step returns a new state and does not modify the old one.
//
// # Unknown outcomes
//
// An operation without a response may take effect at any time after its call, or never. Operations
// gives it an infinite return time, and the step function accepts any result for it. Porcupine can
// therefore place it wherever its effect is observed, or at the very end, which is equivalent to
// never. Reads without a response are dropped.
package model

import (
	"hash/maphash"
	"math"
	"strings"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
)

// seed is shared by all hashes, so that equal states hash equally.
var seed = maphash.MakeSeed()

// Of returns the model for a subject.
func Of(subject string) porcupine.Model {
	if strings.HasPrefix(subject, history.KeyPrefix) {
		return keyModel
	}
	return treeModel
}

// Operations converts the prefix of a subject's history up to the time until into Porcupine
// operations. Later calls are dropped, and operations that return later are treated as Unknown.
// Every such prefix of a linearizable history is linearizable.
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
			// Use a separate row in the visualization, because the real client continues.
			client, end = unknownClientBase+lost, math.MaxInt64
		}
		out = append(out, porcupine.Operation{ClientId: client, Input: o, Call: o.Call, Return: end})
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

// accepts reports whether o's result matches the model's. The writer of a removed file can get any
// of several errors, or briefly none if a parent directory was removed.
func accepts(o *history.Op, result string) bool {
	return o.Result == result || result == anyResult
}

// anyResult is the model's result for a writer whose file was removed. It matches every result.
const anyResult = "gone"

// describe formats an operation for Porcupine's visualization.
func describe(input, _ any) string { return input.(*history.Op).String() }
