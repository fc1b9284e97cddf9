package store

import (
	"errors"
	"fmt"
	"math"
	"time"
)

// Request is a kind of request with its own latency.
type Request int

// Request kinds. A listing takes one List per 1000 entries, and a write takes a Create,
// when it is prepared, and a Commit.
const (
	Stat Request = iota
	List
	Open
	Create
	Commit
	Remove
	Rename
	Mkdir
	SetAttr
	requests
)

var requestNames = [requests]string{
	"stat", "list", "open", "create", "commit", "remove", "rename", "mkdir", "set attributes",
}

// String returns the operation name used in errors.
func (r Request) String() string { return requestNames[r] }

// mutates reports whether the request modifies the store. Create does not; only Commit does.
func (r Request) mutates() bool { return r >= Commit }

// Latency is the lognormal distribution of a request's duration, excluding data transfer. The zero
// value takes no time.
type Latency struct{ Median, P99 time.Duration }

// z99 is the 99th percentile of the standard normal distribution.
const z99 = 2.3263478740408408

// at returns the latency for a standard normal variate z.
func (l Latency) at(z float64) time.Duration {
	if l.Median <= 0 {
		return 0
	}
	sigma := 0.0
	if l.P99 > l.Median {
		sigma = math.Log(float64(l.P99)/float64(l.Median)) / z99
	}
	return time.Duration(float64(l.Median) * math.Exp(sigma*z))
}

// Latencies holds the latency of each Request.
type Latencies [requests]Latency

// Model describes a store's performance and limits. The zero value is instantaneous and unlimited.
//
// Limits apply to the whole store. Per-prefix limits, slow start, and the per-file cost of renaming
// a directory in an object store are not modeled.
type Model struct {
	Latency     Latencies
	StreamBytes float64 // bytes per second per stream; 0 means unlimited
	TotalBytes  float64 // bytes per second in total; 0 means unlimited
	Requests    int     // concurrent requests before throttling; 0 means unlimited
	RequestRate float64 // requests per second, with a one-second burst; 0 means unlimited
	ErrorRate   float64 // fraction of requests that fail without effect
	LostReplies float64 // fraction of mutations that are applied but return an error
	Breaks      float64 // Breaks is the probability that a stream fails, per MiB transferred.

	Conditions Conditions
	// LateFingerprints keeps writers from knowing a file's fingerprint before its commit.
	LateFingerprints bool
	// FixedPaths keeps writers from committing at another path than they were created for.
	FixedPaths bool
}

// Conditions says which conditions of a commit the store enforces. A writer checks the others with
// a Stat first, as the real drivers do, so a change between the two requests goes unnoticed.
type Conditions int

// The behaviors of real servers.
const (
	Enforced           Conditions = iota // as versitygw
	MatchPassesMissing                   // as MinIO, where a missing file matches any fingerprint
	Ignored
)

// ObjectStore models a public cloud's object store, accessed from the same region. The values are
// plausible estimates, not measurements.
var ObjectStore = Model{
	Latency: Latencies{
		Stat: {15 * time.Millisecond, 80 * time.Millisecond}, List: {40 * time.Millisecond, 250 * time.Millisecond},
		Open: {25 * time.Millisecond, 150 * time.Millisecond}, Create: {20 * time.Millisecond, 100 * time.Millisecond},
		Commit: {50 * time.Millisecond, 300 * time.Millisecond},
		Remove: {25 * time.Millisecond, 120 * time.Millisecond},
		Rename: {80 * time.Millisecond, 500 * time.Millisecond}, Mkdir: {25 * time.Millisecond, 150 * time.Millisecond},
		SetAttr: {40 * time.Millisecond, 200 * time.Millisecond},
	},
	StreamBytes: 90e6, TotalBytes: 50e9, RequestRate: 20_000, ErrorRate: 1e-5, LostReplies: 1e-6, Breaks: 1e-6,
}

// Check validates the model and reports all errors at once.
func (m Model) Check() error {
	var err error
	for kind, l := range m.Latency {
		if l.Median < 0 || l.P99 < 0 || (l.P99 > 0 && l.P99 < l.Median) {
			err = errors.Join(err,
				fmt.Errorf(
					"latency of %v is %v, 99%% within %v: want 0 or more, and the second no less than the first",
					Request(kind), l.Median, l.P99))
		}
	}

	limit := func(name string, value float64) {
		if !(value >= 0) { // also rejects NaN
			err = errors.Join(err, fmt.Errorf("%s: %v, want 0 (no limit) or more", name, value))
		}
	}

	limit("bytes per second per stream", m.StreamBytes)
	limit("bytes per second in total", m.TotalBytes)
	limit("requests at a time", float64(m.Requests))
	limit("requests per second", m.RequestRate)

	share := func(name string, value float64) {
		if !(value >= 0 && value < 1) {
			err = errors.Join(err, fmt.Errorf("%s: %v, want at least 0 and less than 1", name, value))
		}
	}

	share("error rate", m.ErrorRate)
	share("lost replies", m.LostReplies)
	share("breaks a MiB", m.Breaks)
	return err
}

// Faults is the set of faults currently injected into the store. The zero value means none.
type Faults struct {
	Down     bool    // outage: all requests and streams fail
	Stalled  bool    // requests and streams get no response until the fault ends
	Spared   string  // a node to which Stalled does not apply
	Slow     float64 // Slow multiplies latencies and transfer times; 0 means 1.
	Errors   float64 // additional fraction of requests that fail
	Capacity float64 // Capacity multiplies Model.Requests and Model.RequestRate; 0 means 1.

	LostReplies float64 // additional fraction of mutations that are applied but return an error
	Breaks      float64 // additional fraction of stream chunks that fail
}

// Check validates the faults and reports all errors at once.
func (t Faults) Check() error {
	var err error
	if !(t.Slow == 0 || (t.Slow >= 1 && t.Slow <= 1e6)) {
		err = fmt.Errorf("slow by %v: want 1 to 1e6", t.Slow)
	}
	if !(t.Errors >= 0 && t.Errors <= 1) {
		err = errors.Join(err, fmt.Errorf("errors: %v, want 0 to 1", t.Errors))
	}
	if !(t.LostReplies >= 0 && t.LostReplies <= 1 && t.Breaks >= 0 && t.Breaks <= 1) {
		err = errors.Join(err, fmt.Errorf("lost replies %v, breaks %v: want 0 to 1", t.LostReplies, t.Breaks))
	}
	if !(t.Capacity >= 0 && t.Capacity <= 1) {
		err = errors.Join(err, fmt.Errorf("capacity: %v, want 0 to 1", t.Capacity))
	}
	return err
}

// slow returns the slowdown factor, which is at least 1.
func (t Faults) slow() float64 { return max(t.Slow, 1) }

// capacity returns the factor, at most 1, by which the faults scale the store's request limits.
func (t Faults) capacity() float64 {
	if t.Capacity == 0 {
		return 1
	}
	return t.Capacity
}
