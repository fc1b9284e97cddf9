package checker

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forebay/forebay/linearizability/history"
)

// Results of kindOf for exclusive operations.
const (
	createNew = history.Create + " " + history.OnlyNew
	putNew    = history.Put + " " + history.OnlyNew
	renameNew = history.Rename + " " + history.OnlyNew
	setNew    = history.Set + " " + history.OnlyNew
)

// needs has the operations that test each workload's property. One kind of each inner list must
// succeed. Every workload needs a read, because only reads show what the other operations did.
var needs = map[string][][]string{
	"tree":      {{history.Create, createNew, history.Mkdir}, {history.Stat, history.List}},
	"key":       {{history.Set, setNew}, {history.Get}},
	"overwrite": {{history.Put}, {history.ReadFile}},
	"create":    {{putNew}, {history.ReadFile}},
	"swap":      {{history.Swap}, {history.ReadFile}},
	"append":    {{history.Append}, {history.ReadFile}},
	"rename":    {{history.Rename, renameNew}, {history.ReadFile}},
	"mixed":     {{putNew, history.Swap}, {history.Remove, history.Rename, renameNew}, {history.ReadFile}},
}

// otherNeeds applies to a workload of files that needs does not list, as in a history that another
// program has recorded.
var otherNeeds = [][]string{{history.Put, putNew, history.Swap, history.Append}, {history.ReadFile}}

// unmetNeeds names the operations that a workload needs, but that have not succeeded in it, or that
// a target has refused. succeeded has the kinds that have succeeded in the workload.
func (r *Report) unmetNeeds(workload string, succeeded map[string]bool) (unmet []string) {
	lists, known := needs[workload]
	if !known {
		lists = otherNeeds
	}

	for _, kinds := range lists {
		if !slices.ContainsFunc(kinds, func(kind string) bool { return succeeded[kind] }) {
			unmet = append(unmet, `"`+strings.Join(kinds, `" or "`)+`"`)
			continue
		}

		for _, c := range r.Targets {
			if slices.Contains(kinds, c.Kind) && r.refuses(c) {
				unmet = append(unmet, fmt.Sprintf("%q through %s", c.Kind, c.Target))
			}
		}
	}
	return unmet
}

// A kind of operation that has never succeeded through a target counts as refused by it after
// minUnknown unexpected errors, or after minAttempts if it has not succeeded through another.
const (
	minUnknown  = 20
	minAttempts = 100
)

// refuses reports whether a target cannot perform a kind of operation. Expected errors alone do not
// show that, because a slow target can lose every race to the others.
func (r *Report) refuses(c TargetCount) bool {
	if c.OK > 0 {
		return false
	}

	outrun := slices.ContainsFunc(r.Targets, func(other TargetCount) bool {
		return other.Kind == c.Kind && other.OK > 0
	})
	return c.Unknown >= minUnknown || (c.All >= minAttempts && !outrun)
}

// untested returns the value of Report.Untested.
func (r *Report) untested() (problems []string) {
	if r.Operations.All == 0 {
		return []string{"the history is empty"}
	}

	for _, w := range r.Workloads {
		if len(w.Untested) > 0 {
			problems = append(problems, w.whyUntested())
		}
	}

	for _, c := range r.Targets {
		if r.refuses(c) {
			problems = append(problems,
				fmt.Sprintf("%q through %s failed all %d times, last with: %s", c.Kind, c.Target, c.All, c.Error))
		}
	}
	return problems
}

func (w *Workload) whyUntested() string {
	return fmt.Sprintf("the workload %s had no successful %s", w.Name, strings.Join(w.Untested, " and no "))
}
