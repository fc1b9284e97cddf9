package mountcheck

import (
	"cmp"
	"errors"
	"slices"
	"strings"
)

// tally collects the results of one part of a test. It is not safe for concurrent use.
type tally struct {
	run       *run
	checked   int
	anomalies map[Kind]*Anomaly
	delay     Delay
	unseen    int // changes that a mount did not show within the wait

	errors      int
	firstError  string
	failedInRow int    // operations under test that have failed since one was checked
	unsupported string // the error with which a mount refuses the operation
	// stoppedEarly is set if a mount hung, or kept failing, so that the part could not finish.
	stoppedEarly bool
}

func newTally(r *run) *tally { return &tally{run: r, anomalies: map[Kind]*Anomaly{}} }

func (t *tally) countChecked() {
	t.checked++
	t.failedInRow = 0
	t.run.checked.Add(1)
}

// needsMore reports whether the part has neither an anomaly nor enough operations to pass.
func (t *tally) needsMore() bool { return t.checked < minOperations && len(t.anomalies) == 0 }

func (t *tally) countError(s *side, err error) {
	t.errors++
	if t.firstError == "" || errors.Is(err, errHung) {
		t.firstError = s.name + ": " + brief(err)
	}
	if errors.Is(err, errHung) {
		t.stoppedEarly = true
	}
}

// fail records the error of the operation under test, and reports whether the part must stop.
func (t *tally) fail(s *side, err error) (stop bool) {
	if t.checked == 0 && isUnsupported(err) {
		t.unsupported = s.name + ": " + brief(err)
		return true
	}

	t.countError(s, err)
	t.failedInRow++
	if t.failedInRow >= minOperations {
		t.stoppedEarly = true
	}
	return t.stoppedEarly
}

// giveUp records that the part ends because a mount keeps failing with err.
func (t *tally) giveUp(s *side, err error) {
	t.fail(s, err)
	t.stoppedEarly = t.unsupported == ""
}

func (t *tally) add(kind Kind, w Witness) { t.merge(Anomaly{kind, 1, w}) }

// merge adds anomalies. Of stale reads it keeps the witness with the longest delay, and of the
// other kinds the first.
func (t *tally) merge(a Anomaly) {
	known := t.anomalies[a.Kind]
	if known == nil {
		t.anomalies[a.Kind] = &a
		return
	}

	known.Count += a.Count
	if a.Kind == StaleRead && a.Witness.gapSeconds() > known.Witness.gapSeconds() {
		known.Witness = a.Witness
	}
}

func (t *tally) addChange(c *change) {
	for kind, w := range c.found {
		t.add(kind, w)
	}
	if _, stale := c.found[StaleRead]; stale {
		t.delay.extend(c.delay)
	}
	if c.unseen {
		t.unseen++
	}
}

// minOperations is the number of operations that a test must check to pass.
const minOperations = 10

// summarize returns the result of a test, given the tallies of its parts.
func summarize(of test, parts []*tally) Result {
	r := Result{Name: of.name, Group: of.group, Anomalies: []Anomaly{}}
	all := newTally(nil)
	supported := false
	idle := false // a part has checked nothing

	for _, t := range parts {
		r.Checked += t.checked
		r.NotVisible += t.unseen
		r.Delay.extend(t.delay)
		r.StoppedEarly = r.StoppedEarly || t.stoppedEarly
		r.Errors += t.errors
		r.FirstError = cmp.Or(r.FirstError, t.firstError)
		r.Unsupported = cmp.Or(r.Unsupported, t.unsupported)

		for _, a := range t.anomalies {
			all.merge(*a)
		}
		if t.unsupported == "" {
			supported = true
			idle = idle || t.checked == 0
		}
	}

	for _, kind := range Kinds {
		if a := all.anomalies[kind]; a != nil {
			r.Anomalies = append(r.Anomalies, *a)
		}
	}

	switch {
	case len(r.Anomalies) > 0:
		r.Verdict = Anomalous
	case !supported:
		r.Verdict = Unsupported
	case idle || r.StoppedEarly || r.Checked < minOperations:
		r.Verdict = TooFewOperations
	default:
		r.Verdict = Passed
	}
	return r
}

// expectedFile is what the witness of a vanished file expects.
const expectedFile = "the file, which was never removed"

// newWitness returns a witness with the events in the order of their start.
func newWitness(name, expected string, events ...Event) Witness {
	slices.SortStableFunc(events, func(a, b Event) int { return cmp.Compare(a.StartSeconds, b.StartSeconds) })
	_, inScratch, _ := strings.Cut(name, "/")
	return Witness{File: inScratch, Events: events, Expected: expected}
}

// gapSeconds returns the time between the end of the first event and the start of the last.
func (w Witness) gapSeconds() float64 {
	return w.Events[len(w.Events)-1].StartSeconds - w.Events[0].EndSeconds
}
