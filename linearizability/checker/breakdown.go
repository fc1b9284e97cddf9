package checker

import (
	"cmp"
	"maps"
	"slices"

	"github.com/forebay/forebay/linearizability/history"
)

// Workload is the result for the subjects of one workload.
type Workload struct {
	Name string `json:"name"`
	Count
	Verdict   string   `json:"verdict"`
	Illegal   []string `json:"-"` // its part of Report.Illegal
	Undecided []string `json:"-"` // its part of Report.Undecided
	// Untested names the operations that the workload needs, but that have not succeeded.
	Untested []string `json:"untested,omitempty"`
}

// workloads groups the checked subjects by workload, and sorts the result by name.
func (r *Report) workloads(bySubject map[string][]*history.Op) (all []Workload) {
	subjects := map[string][]string{}
	for _, subject := range slices.Sorted(maps.Keys(bySubject)) {
		name := history.Workload(subject)
		subjects[name] = append(subjects[name], subject)
	}

	for _, name := range slices.Sorted(maps.Keys(subjects)) {
		w := Workload{Name: name}
		succeeded := map[string]bool{}
		for _, subject := range subjects[name] {
			w.Subjects++
			for _, o := range bySubject[subject] {
				w.add(o)
				if o.Result == history.OK {
					succeeded[kindOf(o)] = true
				}
			}

			switch {
			case slices.Contains(r.Illegal, subject):
				w.Illegal = append(w.Illegal, subject)
			case slices.Contains(r.Undecided, subject):
				w.Undecided = append(w.Undecided, subject)
			}
		}

		w.Untested = r.unmetNeeds(name, succeeded)
		switch {
		case len(w.Illegal) > 0:
			w.Verdict = Violation
		case len(w.Undecided) > 0 || len(w.Untested) > 0:
			w.Verdict = Undecided
		default:
			w.Verdict = Linearizable
		}
		all = append(all, w)
	}
	return all
}

// kindOf returns Op.Kind, followed by " new" for history.OnlyNew.
func kindOf(o *history.Op) string {
	if o.Only == history.OnlyNew {
		return o.Kind + " " + o.Only
	}
	return o.Kind
}

// TargetCount counts the operations of one kind through one target.
type TargetCount struct {
	Target string `json:"target"`
	Kind   string `json:"kind"` // see kindOf
	Count
	Error string `json:"error,omitempty"` // the message of the last error
}

// targetCounts counts the operations that have a target, sorted by target and kind.
func targetCounts(ops []*history.Op) []TargetCount {
	counts := map[[2]string]TargetCount{}
	for _, o := range ops {
		if o.Target == "" {
			continue
		}

		kind := kindOf(o)
		key := [2]string{o.Target, kind}
		c := counts[key]
		c.Target = o.Target
		c.Kind = kind
		c.Error = cmp.Or(o.Error, c.Error)
		c.add(o)
		counts[key] = c
	}

	return slices.SortedFunc(maps.Values(counts), func(a, b TargetCount) int {
		return cmp.Or(cmp.Compare(a.Target, b.Target), cmp.Compare(a.Kind, b.Kind))
	})
}
