// Package checker decides whether a history is linearizable. A history consists of independent
// subjects, each of which is one directory tree, one set of extended attributes or a few files.
// For each subject, the checker first tests whether the order of the masters' journal is a valid
// linearization, which is fast. If it is not, the checker runs a full search with Porcupine. It
// reduces each violation to a time window that is small enough to read.
//
// # Interpreting a verdict
//
// Linearizable means that each subject has a sequential order that explains all results, in which
// every operation takes effect between its call and its return. Operations that fail have such an
// order trivially, so a workload is undecided unless the operations that test it have succeeded.
//
// The cost depends mainly on how many operations overlap. A subject whose check times out is
// undecided, which is not a pass. The report names such subjects, so that they can be checked again
// with a longer timeout.
package checker

import (
	"cmp"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/model"
)

// Values of Report.Verdict. Only Linearizable is a pass.
const (
	Linearizable = "linearizable"
	Violation    = "violation"
	Undecided    = "undecided"
)

// Config configures Check.
type Config struct {
	Timeout time.Duration // Timeout limits the check of each subject (a tree or a key); 0 means one minute.
	Jobs    int           // Jobs is the number of subjects that are checked concurrently; 0 means GOMAXPROCS.
	// NoWitness skips the fast check that replays operations in journal order, and always runs
	// Porcupine. This is slower, but the verdict then does not depend on this package's own search.
	NoWitness bool
}

// Report holds the verdict and statistics about the history.
type Report struct {
	Verdict    string                `json:"verdict"`
	Simulated  bool                  `json:"simulated,omitempty"`
	Seed       uint64                `json:"seed"`
	Masters    int                   `json:"masters"`
	Clients    int                   `json:"clients"`
	Seconds    float64               `json:"seconds"` // from the first call to the last return
	Operations Count                 `json:"operations"`
	Trees      Count                 `json:"trees"` // operations on trees
	Keys       Count                 `json:"keys"`
	Files      Count                 `json:"files,omitzero"`
	CLI        Count                 `json:"cli"`    // operations issued through the CLI
	Faults     map[string]FaultCount `json:"faults"` // by kind
	// Witnessed counts the subjects that were verified by replaying the journal's order, without
	// Porcupine.
	Witnessed int `json:"witnessed"`
	// CheckSeconds and CheckMemoryMiB are the cost of the check. Memory is the Go heap, including
	// the history.
	CheckSeconds   float64  `json:"checkSeconds"`
	CheckMemoryMiB uint64   `json:"checkMemoryMiB"`
	Illegal        []string `json:"illegal,omitempty"`   // subjects that are not linearizable
	Undecided      []string `json:"undecided,omitempty"` // subjects that timed out
	// Untested describes what the history should have tested but did not.
	Untested []string `json:"untested,omitempty"`
	// Violations holds minimized histories for the first few subjects of each workload in Illegal.
	Violations []*Window `json:"violations,omitempty"`
	// Workloads has the verdict on the subjects of each workload (see history.Workload).
	Workloads []Workload `json:"workloads"`
	// Targets counts the operations on files by target and kind.
	Targets []TargetCount `json:"targets,omitempty"`
}

// Count counts operations by outcome.
type Count struct {
	Subjects int `json:"subjects"`
	All      int `json:"all"`
	OK       int `json:"ok"`
	Failed   int `json:"failed"`  // Failed counts errors which guarantee that the operation had no effect.
	Unknown  int `json:"unknown"` // no response
}

// add counts one operation.
func (c *Count) add(o *history.Op) {
	c.All++
	switch o.Result {
	case history.OK:
		c.OK++
	case history.Unknown:
		c.Unknown++
	default:
		c.Failed++
	}
}

// maxWindows is the number of violations that are minimized for each workload. Further ones usually
// have the same cause.
const maxWindows = 3

// Check checks a history for linearizability.
func Check(h *history.History, cfg Config) *Report {
	start := time.Now()
	r := summary(h)
	bySubject := map[string][]*history.Op{}
	for _, o := range h.Ops {
		bySubject[o.Subject] = append(bySubject[o.Subject], o)
	}

	if cfg.Timeout <= 0 {
		cfg.Timeout = time.Minute
	}
	if cfg.Jobs <= 0 {
		cfg.Jobs = runtime.GOMAXPROCS(0)
	}

	r.checkSubjects(bySubject, cfg)
	r.Targets = targetCounts(h.Ops)
	r.Workloads = r.workloads(bySubject)
	r.Untested = r.untested()
	for _, w := range r.Workloads {
		for _, subject := range w.Illegal[:min(len(w.Illegal), maxWindows)] {
			r.Violations = append(r.Violations, shrink(subject, bySubject[subject], cfg.Timeout))
		}
	}

	switch {
	case len(r.Illegal) > 0:
		r.Verdict = Violation
	case len(r.Undecided) > 0 || len(r.Untested) > 0:
		r.Verdict = Undecided
	default:
		r.Verdict = Linearizable
	}

	r.CheckSeconds = time.Since(start).Seconds()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	r.CheckMemoryMiB = m.HeapSys >> 20
	return r
}

// checkSubjects checks the history of each subject (a tree or a key) concurrently, and records the
// results in r.
func (r *Report) checkSubjects(bySubject map[string][]*history.Op, cfg Config) {
	var mu sync.Mutex
	var jobs sync.WaitGroup
	next := make(chan string)
	for range cfg.Jobs {
		jobs.Go(func() {
			for subject := range next {
				if !cfg.NoWitness && witnessed(subject, bySubject[subject]) {
					mu.Lock()
					r.Witnessed++
					mu.Unlock()
					continue
				}

				result := decide(subject, bySubject[subject], forever, cfg.Timeout)
				mu.Lock()
				switch result {
				case porcupine.Illegal:
					r.Illegal = append(r.Illegal, subject)
				case porcupine.Unknown:
					r.Undecided = append(r.Undecided, subject)
				}
				mu.Unlock()
			}
		})
	}

	for _, subject := range slices.Sorted(maps.Keys(bySubject)) {
		next <- subject
	}

	close(next)
	jobs.Wait()
	slices.Sort(r.Illegal)
	slices.Sort(r.Undecided)
}

// forever is a time after every operation.
const forever = int64(1<<63 - 2)

// decide runs Porcupine on the operations of one subject (a tree or a key), ignoring everything
// after the time until.
func decide(subject string, ops []*history.Op, until int64, timeout time.Duration) porcupine.CheckResult {
	return porcupine.CheckOperationsTimeout(model.Of(subject), model.Operations(ops, until), timeout)
}

// summary returns a report with the history's statistics filled in.
func summary(h *history.History) *Report {
	r := &Report{Simulated: h.Simulated, Seed: h.Seed, Masters: h.Masters, Clients: h.Clients, Faults: faultCounts(h)}

	subjects, byCLI := map[string]bool{}, map[string]bool{}
	for _, o := range h.Ops {
		kind := &r.Trees
		switch {
		case strings.HasPrefix(o.Subject, history.KeyPrefix):
			kind = &r.Keys
		case strings.HasPrefix(o.Subject, history.FilesPrefix):
			kind = &r.Files
		}

		if !subjects[o.Subject] {
			subjects[o.Subject] = true
			kind.Subjects++
			r.Operations.Subjects++
		}

		kind.add(o)
		r.Operations.add(o)
		if o.CLI {
			byCLI[o.Subject] = true
			r.CLI.add(o)
		}
	}

	r.CLI.Subjects = len(byCLI)
	if len(h.Ops) > 0 {
		first := slices.MinFunc(h.Ops, func(a, b *history.Op) int { return cmp.Compare(a.Call, b.Call) })
		last := slices.MaxFunc(h.Ops, func(a, b *history.Op) int { return cmp.Compare(a.Return, b.Return) })
		r.Seconds = time.Duration(last.Return - first.Call).Seconds()
	}
	return r
}
