package spec

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/forebay/forebay/sim/store"
)

// UnderStore configures the under store's performance. Model selects a preset, and the other fields
// override the preset's values if they are nonzero. A limit of the preset can therefore be changed
// but not removed.
type UnderStore struct {
	// Model is "instant" (no latency, the default) or "object" (a cloud object store).
	Model string `yaml:"model,omitempty"`
	// Latency and LatencyP99 are the median and the 99th percentile for all kinds of requests.
	Latency         time.Duration `yaml:"latency,omitempty"`
	LatencyP99      time.Duration `yaml:"latencyP99,omitempty"`
	StreamBandwidth Size          `yaml:"streamBandwidth,omitempty"` // bytes per second per stream
	TotalBandwidth  Size          `yaml:"totalBandwidth,omitempty"`  // bytes per second in total
	Requests        int           `yaml:"requests,omitempty"`        // concurrent requests; more are throttled
	RequestRate     float64       `yaml:"requestRate,omitempty"`     // requests per second; more are throttled
	ErrorRate       float64       `yaml:"errorRate,omitempty"`       // fraction of requests that fail
	// Conditions says which conditions of a commit the store enforces: "all" (the default),
	// "present" (a missing file matches any fingerprint, as in MinIO) or "none".
	Conditions string `yaml:"conditions,omitempty"`
	// Bucket makes the store a bucket (see store.Store.MakeBucket) instead of a file system.
	Bucket bool `yaml:"bucket,omitempty"`
	// LateFingerprints and FixedPaths are described at store.Model.
	LateFingerprints bool `yaml:"lateFingerprints,omitempty"`
	FixedPaths       bool `yaml:"fixedPaths,omitempty"`
}

var storeConditions = map[string]store.Conditions{
	"": store.Enforced, "all": store.Enforced, "present": store.MatchPassesMissing, "none": store.Ignored,
}

// swarm chooses how the store commits.
func (u *UnderStore) swarm(rng *rand.Rand) {
	u.Conditions = []string{"", "", "present", "none"}[rng.IntN(4)]
	u.LateFingerprints = rng.IntN(4) == 0
	u.FixedPaths = rng.IntN(4) == 0
	u.Bucket = rng.IntN(2) == 0
}

// Unlimited reports whether u sets no limits or errors beyond those of its preset.
func (u UnderStore) Unlimited() bool {
	return u == UnderStore{
		Model: u.Model, Conditions: u.Conditions, LateFingerprints: u.LateFingerprints, FixedPaths: u.FixedPaths,
		Bucket: u.Bucket,
	}
}

const (
	storeInstant = "instant"
	storeObject  = "object"
)

// Resolve returns the validated store.Model.
func (u UnderStore) Resolve() (m store.Model, err error) {
	switch u.Model {
	case "", storeInstant:
	case storeObject:
		m = store.ObjectStore
	default:
		return m, fmt.Errorf("store.model is %q: want %s or %s", u.Model, storeInstant, storeObject)
	}

	var known bool
	m.Conditions, known = storeConditions[u.Conditions]
	if !known {
		return m, fmt.Errorf("store.conditions is %q: want all, present or none", u.Conditions)
	}
	m.LateFingerprints = u.LateFingerprints
	m.FixedPaths = u.FixedPaths

	for _, replace := range []struct {
		by float64
		of *float64
	}{{float64(u.StreamBandwidth), &m.StreamBytes}, {float64(u.TotalBandwidth), &m.TotalBytes},
		{u.RequestRate, &m.RequestRate}, {u.ErrorRate, &m.ErrorRate}} {
		if replace.by != 0 {
			*replace.of = replace.by
		}
	}

	if u.Latency < 0 || (u.LatencyP99 != 0 && (u.Latency == 0 || u.LatencyP99 < u.Latency)) {
		return m, errors.New("store.latency must be positive, and store.latencyP99 needs a store.latency below it")
	}

	for i := 0; i < len(m.Latency) && u.Latency > 0; i++ {
		m.Latency[i] = store.Latency{Median: u.Latency, P99: u.LatencyP99}
	}

	if u.Requests < 0 {
		return m, fmt.Errorf("store.requests is %d: want 0 or more", u.Requests)
	}
	if u.Requests > 0 {
		m.Requests = u.Requests
	}
	if err = m.Check(); err != nil {
		err = fmt.Errorf("store: %w", err)
	}
	return m, err
}

// Faults of the under store.
const (
	KindBrownout    = "brownout"
	KindOutage      = "outage"
	KindLostReplies = "lost-replies"
	KindStallStore  = "stall-store"
)

// StoreFaults returns the store.Faults that f injects.
func (f Fault) StoreFaults() store.Faults {
	if f.Kind == KindOutage {
		return store.Faults{Down: true}
	}
	if f.Kind == KindStallStore {
		return store.Faults{Stalled: true}
	}
	if f.Kind == KindLostReplies {
		return store.Faults{LostReplies: 0.3, Breaks: 0.1}
	}
	return store.Faults{Slow: f.Slow, Errors: f.Errors, Capacity: f.Capacity}
}

// checkStore validates the fields of f that apply to the under store.
func (f Fault) checkStore() error {
	if f.Kind != KindBrownout {
		if f.Slow != 0 || f.Errors != 0 || f.Capacity != 0 {
			return fmt.Errorf("slow, errors and capacity apply only to %s", KindBrownout)
		}
		return nil
	}
	if f.Slow == 0 && f.Errors == 0 && f.Capacity == 0 {
		return errors.New("a brownout needs slow, errors or capacity")
	}
	return f.StoreFaults().Check()
}
