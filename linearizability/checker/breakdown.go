package checker

import (
	"cmp"
	"fmt"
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
}

// workloads groups the checked subjects by workload, and sorts the result by name.
func (r *Report) workloads(bySubject map[string][]*history.Op) []Workload {
	byName := map[string]Workload{}
	for _, subject := range slices.Sorted(maps.Keys(bySubject)) {
		name := history.Workload(subject)
		w := byName[name]
		w.Name = name
		w.Subjects++
		for _, o := range bySubject[subject] {
			w.add(o)
		}

		switch {
		case slices.Contains(r.Illegal, subject):
			w.Illegal = append(w.Illegal, subject)
		case slices.Contains(r.Undecided, subject):
			w.Undecided = append(w.Undecided, subject)
		}

		switch {
		case len(w.Illegal) > 0:
			w.Verdict = Violation
		case len(w.Undecided) > 0:
			w.Verdict = Undecided
		default:
			w.Verdict = Linearizable
		}
		byName[name] = w
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b Workload) int { return cmp.Compare(a.Name, b.Name) })
}

// TargetCount counts the operations of one kind through one target.
type TargetCount struct {
	Target string `json:"target"`
	Kind   string `json:"kind"` // Op.Kind, followed by " new" for history.OnlyNew
	Count
	Error string `json:"error,omitempty"` // the message of the last error
}

// minAttempts is the number of attempts among which one must succeed.
const minAttempts = 100

// targetCounts counts the operations that have a target, sorted by target and kind.
func targetCounts(ops []*history.Op) []TargetCount {
	counts := map[[2]string]TargetCount{}
	for _, o := range ops {
		if o.Target == "" {
			continue
		}

		kind := o.Kind
		if o.Only == history.OnlyNew {
			kind += " " + o.Only
		}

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

// Untested describes what the history should have tested but did not. A target that refuses an
// operation every time is trivially linearizable, so the verdict is then Undecided.
func (r *Report) Untested() (problems []string) {
	if r.Operations.All == 0 {
		return []string{"the history is empty"}
	}

	succeeded := map[string]bool{}
	for _, c := range r.Targets {
		succeeded[c.Kind] = succeeded[c.Kind] || c.OK > 0
	}

	for _, c := range r.Targets {
		outrun := c.Failed > 0 && succeeded[c.Kind] // A slow target can lose every race to the others.
		if c.OK == 0 && c.All >= minAttempts && !outrun {
			problems = append(problems,
				fmt.Sprintf("%q through %s failed all %d times, last with: %s", c.Kind, c.Target, c.All, c.Error))
		}
	}
	return problems
}
