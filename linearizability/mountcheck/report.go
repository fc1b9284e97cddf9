package mountcheck

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// Kind is a kind of anomaly.
type Kind string

// The kinds of anomalies.
const (
	// StaleRead is a read, stat or listing that shows the state before a completed change.
	StaleRead Kind = "stale read"
	// TornRead is a read that returns a content which the file never had.
	TornRead Kind = "torn read"
	// LostWrite is a change that succeeded, but that neither mount shows after the wait.
	LostWrite Kind = "lost write"
	// VanishedFile is a file that a mount has shown and then misses, although it was not removed.
	VanishedFile Kind = "vanished file"
	// TwoWinners is an exclusive create, a mkdir or a lock that succeeds through both mounts.
	TwoWinners Kind = "two winners"
)

// Kinds lists the kinds of anomalies.
var Kinds = []Kind{StaleRead, TornRead, LostWrite, VanishedFile, TwoWinners}

// Verdict is the result of a test or of a run.
type Verdict string

// The verdicts of a run. The first three are the models, from the strongest.
const (
	Linearizable     Verdict = "linearizable"
	CloseToOpen      Verdict = "close-to-open"
	BoundedStaleness Verdict = "bounded staleness"
	// NoBoundFound means that a change was not visible within the wait. It may have appeared later.
	NoBoundFound Verdict = "no bound found"
	// NoModel means that a mount lost a change, or showed a state that never existed.
	NoModel Verdict = "no model holds"
)

// The verdicts of a test. The last two can also be those of a run.
const (
	Passed           Verdict = "ok"
	Anomalous        Verdict = "anomalies"
	Unsupported      Verdict = "unsupported"
	TooFewOperations Verdict = "too few operations"
)

// Event is an operation. Its times count from the start of the run.
type Event struct {
	Mount        string  `json:"mount"`
	StartSeconds float64 `json:"startSeconds"`
	EndSeconds   float64 `json:"endSeconds"`
	Text         string  `json:"text"`
}

// Witness holds the operations on one file that show an anomaly.
type Witness struct {
	File     string  `json:"file"` // in the scratch directory
	Events   []Event `json:"events"`
	Expected string  `json:"expected"`
}

// Anomaly counts the operations of a test that had one kind of anomaly.
type Anomaly struct {
	Kind    Kind    `json:"kind"`
	Count   int     `json:"count"`
	Witness Witness `json:"witness"`
}

// Delay encloses the longest time from the end of a change until both mounts showed it.
type Delay struct {
	// AtLeastSeconds is the time until the start of the last stale read.
	AtLeastSeconds float64 `json:"atLeastSeconds"`
	// AtMostSeconds is the time until the end of the first current read after a stale one. It
	// leaves out the changes that never became visible.
	AtMostSeconds float64 `json:"atMostSeconds"`
}

func (d *Delay) extend(other Delay) {
	d.AtLeastSeconds = max(d.AtLeastSeconds, other.AtLeastSeconds)
	d.AtMostSeconds = max(d.AtMostSeconds, other.AtMostSeconds)
}

// String implements fmt.Stringer.
func (d Delay) String() string {
	if d.AtMostSeconds < d.AtLeastSeconds {
		return fmt.Sprintf("over %.2f s", d.AtLeastSeconds)
	}
	return fmt.Sprintf("%.2f to %.2f s", d.AtLeastSeconds, d.AtMostSeconds)
}

// Result is the result of one test.
type Result struct {
	Name    string  `json:"name"`
	Group   Group   `json:"group"`
	Verdict Verdict `json:"verdict"`
	// Checked counts the changes, or the rounds of a race, that could be judged.
	Checked   int       `json:"checked"`
	Anomalies []Anomaly `json:"anomalies"`
	Delay     Delay     `json:"delay,omitzero"`
	// NotVisible counts the changes that a mount did not show within the wait.
	NotVisible int `json:"notVisible"`
	// Errors counts the calls that failed or hung. They are not anomalies.
	Errors     int    `json:"errors"`
	FirstError string `json:"firstError,omitempty"`
	// StoppedEarly is set if a mount hung or kept failing, so that a change could not be judged.
	StoppedEarly bool `json:"stoppedEarly,omitempty"`
	// Unsupported is the error with which a mount refused the operation. The test may still have
	// run with the other mount as the writer.
	Unsupported string `json:"unsupported,omitempty"`
}

// Count returns the number of anomalies of one kind.
func (r Result) Count(kind Kind) int {
	for _, a := range r.Anomalies {
		if a.Kind == kind {
			return a.Count
		}
	}
	return 0
}

// refutesAllModels reports whether the test has found more than staleness or a lack of atomicity.
func (r Result) refutesAllModels() bool {
	impossibleState := r.Count(TornRead)+r.Count(VanishedFile) > 0
	return (r.Group == Closed && impossibleState) || (r.Group != Atomic && r.Count(LostWrite) > 0)
}

// Report is the result of a run.
type Report struct {
	Verdict Verdict `json:"verdict"`
	// Delay and NotVisible cover the tests of closed files.
	Delay       Delay        `json:"delay,omitzero"`
	NotVisible  int          `json:"notVisible"`
	Counts      map[Kind]int `json:"counts"`
	Seconds     float64      `json:"seconds"`
	WaitSeconds float64      `json:"waitSeconds"`
	Tests       []Result     `json:"tests"`
	Skipped     []string     `json:"skipped,omitempty"`
}

func (r *run) report(selected []test, tasks []*task) *Report {
	report := &Report{
		Counts: map[Kind]int{}, Seconds: time.Since(r.start).Seconds(), WaitSeconds: r.Wait.Seconds(), Skipped: r.Skip,
	}

	for _, t := range selected {
		var parts []*tally
		for _, task := range tasks {
			if task.test == t.name {
				parts = append(parts, task.tally)
			}
		}

		result := summarize(t, parts)
		report.Tests = append(report.Tests, result)
		for _, kind := range Kinds {
			report.Counts[kind] += result.Count(kind)
		}
		if t.group == Closed {
			report.Delay.extend(result.Delay)
			report.NotVisible += result.NotVisible
		}
	}

	report.Verdict = report.strongestModel()
	return report
}

// names returns the names of the tests that match.
func (r *Report) names(match func(Result) bool) (names []string) {
	for _, t := range r.Tests {
		if match(t) {
			names = append(names, t.Name)
		}
	}
	return names
}

// has reports whether a test in one of the groups has the verdict.
func (r *Report) has(v Verdict, groups ...Group) bool {
	return slices.ContainsFunc(r.Tests, func(t Result) bool {
		return t.Verdict == v && slices.Contains(groups, t.Group)
	})
}

func (r *Report) strongestModel() Verdict {
	descriptorsPassed := slices.ContainsFunc(r.Tests, func(t Result) bool {
		return t.Name == "descriptor" && t.Verdict == Passed
	})

	switch {
	case slices.ContainsFunc(r.Tests, Result.refutesAllModels):
		return NoModel
	case r.NotVisible > 0:
		return NoBoundFound
	case r.has(Anomalous, Closed):
		return BoundedStaleness
	case r.has(TooFewOperations, Closed):
		return TooFewOperations
	case !r.has(Passed, Closed) && r.has(Unsupported, Closed):
		return Unsupported
	case !r.has(Passed, Closed): // All of them were skipped.
		return TooFewOperations
	case r.has(Anomalous, Open, Atomic):
		return CloseToOpen
	case r.has(TooFewOperations, Open, Atomic):
		return TooFewOperations
	case !descriptorsPassed: // No other test can tell the two strongest models apart.
		return CloseToOpen
	}
	return Linearizable
}

// Expectation is a model that the mounts are said to have.
type Expectation struct {
	Model    Verdict
	MaxDelay time.Duration // for BoundedStaleness
}

// ParseExpectation parses "linearizable", "close-to-open", or the duration that bounds staleness.
func ParseExpectation(text string) (Expectation, error) {
	if model := Verdict(text); model == Linearizable || model == CloseToOpen {
		return Expectation{Model: model}, nil
	}

	maxDelay, err := time.ParseDuration(text)
	if err != nil || maxDelay <= 0 {
		return Expectation{}, fmt.Errorf("unknown model %q: want %s, %s, or a bound on staleness such as 5s",
			text, Linearizable, CloseToOpen)
	}
	return Expectation{BoundedStaleness, maxDelay}, nil
}

// String implements fmt.Stringer.
func (e Expectation) String() string {
	if e.Model == BoundedStaleness {
		return fmt.Sprintf("staleness of at most %v", e.MaxDelay)
	}
	return string(e.Model)
}

// Compare returns the tests that contradict an expectation, and those that it needs but that could
// not be judged. Atomic operations must be atomic with every model, unless their tests are skipped.
func (r *Report) Compare(e Expectation) (violated, undecided []string) {
	covers := func(t Result) bool { return t.Group != Open || e.Model == Linearizable }
	violated = r.names(func(t Result) bool {
		switch {
		case t.refutesAllModels():
			return true
		case t.Group == Closed && e.Model == BoundedStaleness:
			return t.NotVisible > 0 || t.Delay.AtLeastSeconds > e.MaxDelay.Seconds()
		}
		return covers(t) && t.Verdict == Anomalous
	})

	undecided = r.names(func(t Result) bool {
		return covers(t) && (t.Verdict == Unsupported || t.Verdict == TooFewOperations || t.StoppedEarly)
	})
	return violated, undecided
}

// Summary returns the verdict with its qualifications, in one line.
func (r *Report) Summary() string {
	text := string(r.Verdict)
	switch {
	case r.NotVisible > 0:
		text += fmt.Sprintf("; %d changes were not visible within %g s", r.NotVisible, r.WaitSeconds)
	case r.Delay != Delay{}:
		text += fmt.Sprintf("; the longest delay was %v", r.Delay)
	}

	qualify := func(label string, match func(Result) bool) {
		if names := r.names(match); len(names) > 0 && len(names) < len(r.Tests) {
			text += fmt.Sprintf("; %s: %s", label, strings.Join(names, ", "))
		}
	}
	qualify("not atomic", func(t Result) bool {
		return t.Group == Atomic && t.Count(LostWrite)+t.Count(TwoWinners) > 0
	})
	qualify("unsupported", func(t Result) bool { return t.Verdict == Unsupported })
	qualify("too few operations in", func(t Result) bool { return t.Verdict == TooFewOperations })

	if len(r.Skipped) > 0 {
		text += "; skipped: " + strings.Join(r.Skipped, ", ")
	}
	return text
}

// String returns a witness of each anomaly, a table of the tests, and the verdict.
func (r *Report) String() string {
	var text strings.Builder
	for _, t := range r.Tests {
		for _, a := range t.Anomalies {
			fmt.Fprintf(&text, "%s in the test %s, file %s:\n", a.Kind, t.Name, a.Witness.File)
			for _, e := range a.Witness.Events {
				fmt.Fprintf(&text, "  %7.3f to %7.3f s  %s %s\n", e.StartSeconds, e.EndSeconds, e.Mount, e.Text)
			}
			fmt.Fprintf(&text, "  expected: %s\n\n", a.Witness.Expected)
		}
	}

	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "test\tchecked\terrors\tresult")
	for _, t := range r.Tests {
		fmt.Fprintf(table, "%s\t%d\t%d\t%s\n", t.Name, t.Checked, t.Errors, r.describe(t))
	}
	_ = table.Flush() // A strings.Builder does not fail.

	var counts []string
	for _, kind := range Kinds {
		counts = append(counts, fmt.Sprintf("%s %d", kind, r.Counts[kind]))
	}
	fmt.Fprintf(&text, "\nanomalies: %s\nverdict: %s\n", strings.Join(counts, ", "), r.Summary())
	return text.String()
}

// describe returns the result of a test for the table.
func (r *Report) describe(t Result) string {
	var anomalies []string
	for _, a := range t.Anomalies {
		anomalies = append(anomalies, fmt.Sprintf("%s %d", a.Kind, a.Count))
	}

	parts := []string{cmp.Or(strings.Join(anomalies, ", "), string(t.Verdict))}
	if t.NotVisible > 0 {
		parts = append(parts, fmt.Sprintf("%d not visible within %g s", t.NotVisible, r.WaitSeconds))
	} else if t.Delay != (Delay{}) {
		parts = append(parts, "delay "+t.Delay.String())
	}

	if t.Verdict == Unsupported {
		parts[0] += " through " + t.Unsupported
	} else if t.Unsupported != "" {
		parts = append(parts, "unsupported through "+t.Unsupported)
	}

	if t.StoppedEarly {
		parts = append(parts, "stopped early")
	}
	if t.FirstError != "" {
		parts = append(parts, "error through "+t.FirstError)
	}
	return strings.Join(parts, "; ")
}
