package model

import (
	"hash/maphash"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
)

// keyModel models a set of extended attributes. An attribute that is overwritten acts as a
// register, and attributes that are only added act as an append-only set. The state is the string
// that Get returns.
var keyModel = porcupine.Model{
	Init:              func() any { return "" },
	Step:              step(stepKey),
	Hash:              func(state any) uint64 { return maphash.String(seed, state.(string)) },
	DescribeOperation: describe,
	DescribeState:     func(state any) string { return state.(string) },
}

// stepKey applies o to a set of extended attributes, represented as a sorted list of name=value
// pairs. The list is ordered by name alone. Comparing whole pairs would put "a1=x" before "a=x".
func stepKey(state string, o *history.Op) (result, found, after string) {
	if o.Kind == history.Get {
		return history.OK, state, state
	}

	all := strings.Fields(state)
	at, exists := slices.BinarySearchFunc(all, o.Path, func(attribute, name string) int {
		known, _, _ := strings.Cut(attribute, "=")
		return strings.Compare(known, name)
	})
	switch {
	case !exists && (o.Kind == history.Unset || o.Only == history.OnlyOld):
		return notFound, "", state
	case exists && o.Only == history.OnlyNew:
		return alreadyExists, "", state
	case o.Kind == history.Unset:
		all = slices.Delete(all, at, at+1)
	case exists:
		all[at] = o.Path + "=" + o.Value
	default:
		all = slices.Insert(all, at, o.Path+"="+o.Value)
	}
	return history.OK, "", strings.Join(all, " ")
}
