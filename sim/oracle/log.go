package oracle

import (
	"fmt"
	"time"
)

// maxRecorded limits the violations that a Log stores. Further ones are only counted.
const maxRecorded = 20

// Log collects the violations of one run. A violation does not stop the run, because later ones may
// help to find the cause. The simulator runs one goroutine at a time, so Log needs no lock.
type Log struct {
	Now         func() time.Duration // returns the virtual time
	Mix         func(text string)    // Mix adds text to the hash of the run's events.
	OnViolation func(Violation)      // if not nil, called for every violation
	Recorded    []Violation          // the first maxRecorded violations
	Count       int
}

// Violation describes a broken invariant.
type Violation struct {
	At     time.Duration
	Oracle string // name of the oracle that reported it; identifies the kind of failure
	What   string
}

// String formats the violation as one line.
func (v Violation) String() string { return fmt.Sprintf("at %v: %s: %s", v.At, v.Oracle, v.What) }

// Report records a violation.
func (b *Log) Report(oracle, format string, args ...any) {
	v := Violation{At: b.Now(), Oracle: oracle, What: fmt.Sprintf(format, args...)}
	b.Count++
	if len(b.Recorded) < maxRecorded {
		b.Recorded = append(b.Recorded, v)
	}
	b.Mix("violation")
	if b.OnViolation != nil {
		b.OnViolation(v)
	}
}
