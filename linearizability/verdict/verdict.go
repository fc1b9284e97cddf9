// Package verdict decides whether a history is linearizable, and shows why not: it replays each subject in the journal's order
// (witness), gives those that this does not settle to Porcupine, and makes the failing part of one that is not small enough to be read.
// It knows no cluster.
//
// # What a verdict is worth
//
// Linearizable means that for each subject some order of its operations explains all answers, each operation taking
// effect between its call and its return. It says nothing of operations that nobody made, so that a report counts them
// by what became of them: a history in which most have no answer is explained by almost any order.
//
// The cost grows with how many operations overlap and not with the history's length. A subject that takes longer than
// its time is not decided, and that is no pass: it is told by name, to be judged again with more time.
package verdict

import (
	"cmp"
	"maps"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/model"
)

// The verdicts. What is not decided has not passed.
const (
	Linearizable = "linearizable"
	Violation    = "violation"
	NotDecided   = "not decided"
)

// Config bounds the work.
type Config struct {
	Timeout time.Duration // of one subject; 0: a minute
	Jobs    int           // subjects at a time; 0: the number of cores
	// NoWitness gives every subject to Porcupine: the verdict then rests on no search of ours, and takes longer.
	NoWitness bool
}

// Report is the verdict, and what it is about.
type Report struct {
	Verdict    string         `json:"verdict"`
	Simulated  bool           `json:"simulated,omitempty"`
	Seed       uint64         `json:"seed"`
	Masters    int            `json:"masters"`
	Clients    int            `json:"clients"`
	Seconds    float64        `json:"seconds"` // from the first call to the last answer
	Operations Count          `json:"operations"`
	Trees      Count          `json:"trees"` // the operations on trees
	Keys       Count          `json:"keys"`
	CLI        Count          `json:"cli"` // those of both that went through the command line
	Faults     map[string]int `json:"faults"`
	Witnessed  int            `json:"witnessed"` // subjects that the journal's order settled; Porcupine had the others
	// CheckSeconds and CheckMemoryMiB are what the verdict took. Memory is the heap that Go had from the system, history included.
	CheckSeconds   float64   `json:"check_seconds"`
	CheckMemoryMiB uint64    `json:"check_memory_mib"`
	Illegal        []string  `json:"illegal,omitempty"`    // subjects that are not linearizable
	Undecided      []string  `json:"undecided,omitempty"`  // subjects
	Violations     []*Window `json:"violations,omitempty"` // of the first illegal ones: most have one cause
}

// Count counts operations by what became of them.
type Count struct {
	Subjects int `json:"subjects"`
	All      int `json:"all"`
	OK       int `json:"ok"`
	Refused  int `json:"refused"` // the answer was an error that the model has, too
	Unknown  int `json:"unknown"` // no answer: a mutation may have happened, a read told nothing
}

// add sorts answers into three: refusals are answers like others, and only what is unknown makes the checker's work harder.
func (c *Count) add(o *history.Op) {
	c.All++
	switch o.Answer {
	case history.OK:
		c.OK++
	case history.Unknown:
		c.Unknown++
	default:
		c.Refused++
	}
}

// maxWindows is how many violations are made small.
const maxWindows = 5

// Check judges a history.
func Check(h *history.History, cfg Config) *Report {
	began := time.Now()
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
	r.judge(bySubject, cfg)
	for _, subject := range r.Illegal[:min(len(r.Illegal), maxWindows)] {
		r.Violations = append(r.Violations, shrink(subject, bySubject[subject], cfg.Timeout))
	}
	switch {
	case len(r.Illegal) > 0:
		r.Verdict = Violation
	case len(r.Undecided) > 0 || len(h.Ops) == 0: // nothing at all shows nothing
		r.Verdict = NotDecided
	default:
		r.Verdict = Linearizable
	}
	r.CheckSeconds = time.Since(began).Seconds()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	r.CheckMemoryMiB = m.HeapSys >> 20
	return r
}

// judge checks subjects beside each other.
func (r *Report) judge(bySubject map[string][]*history.Op, cfg Config) {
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

// forever is after every operation.
const forever = int64(1<<63 - 2)

// decide asks Porcupine about a subject's operations up to a time.
func decide(subject string, ops []*history.Op, until int64, timeout time.Duration) porcupine.CheckResult {
	return porcupine.CheckOperationsTimeout(model.Of(subject), model.Operations(ops, until), timeout)
}

// summary counts.
func summary(h *history.History) *Report {
	r := &Report{Simulated: h.Simulated, Seed: h.Seed, Masters: h.Masters, Clients: h.Clients, Faults: map[string]int{}}
	for _, f := range h.Faults {
		r.Faults[f.Fault]++
	}
	subjects, byCLI := map[string]bool{}, map[string]bool{}
	for _, o := range h.Ops {
		kind := &r.Trees
		if o.Subject[:len(history.KeyPrefix)] == history.KeyPrefix {
			kind = &r.Keys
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
