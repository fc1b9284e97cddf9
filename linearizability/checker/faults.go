package checker

import (
	"slices"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/system/dfs"
)

// FaultCount counts the faults of one kind, and the conditional writes that met them.
type FaultCount struct {
	Injected int   `json:"injected"`
	Affected int64 `json:"affected"` // the sum of history.Fault.Affected
	// Conditional counts the conditional writes of files that overlapped such a fault in time, and
	// that went through the faulty cluster. Failed counts the conflicts.
	Conditional Count `json:"conditional,omitzero"`
}

// faultCounts returns the value of Report.Faults.
func faultCounts(h *history.History) map[string]FaultCount {
	byKind := map[string][]*history.Fault{}
	for _, f := range h.Faults {
		byKind[f.Fault] = append(byKind[f.Fault], f)
	}

	counts := map[string]FaultCount{}
	for kind, faults := range byKind {
		c := FaultCount{Injected: len(faults)}
		for _, f := range faults {
			c.Affected += f.Affected
		}

		for _, o := range h.Ops {
			met := func(f *history.Fault) bool { return meets(o, f) }
			if isConditionalWrite(o) && slices.ContainsFunc(faults, met) {
				c.Conditional.add(o)
			}
		}
		counts[kind] = c
	}
	return counts
}

// isConditionalWrite reports whether o is a compare-and-swap, an append or an exclusive create.
func isConditionalWrite(o *history.Op) bool {
	if o.Kind == history.Append {
		return o.Result != notFound // An append to an absent file writes nothing and is no conflict.
	}
	return o.Kind == history.Swap || kindOf(o) == putNew
}

var notFound = dfs.NotFound.String()

// meets reports whether o was in progress in the faulty cluster at some time during f.
func meets(o *history.Op, f *history.Fault) bool {
	overlaps := o.Call <= f.End && f.Begin <= o.Return
	return overlaps && (len(f.Targets) == 0 || slices.Contains(f.Targets, o.Target))
}
