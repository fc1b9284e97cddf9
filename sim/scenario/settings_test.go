package scenario

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/sim/scenario/spec"
)

// smallWith returns a small scenario under cache pressure, with the settings in args.
func smallWith(args string) (*spec.Scenario, error) {
	s, err := spec.Load("cache-pressure")
	if err != nil {
		return nil, err
	}
	args = "workerCache=1536KiB workload.scale=0.3 workload.threads=4 " + args
	settings, err := spec.ParseSettings(strings.Fields(args))
	if err != nil {
		return nil, err
	}
	return s.With(settings...)
}

func TestBadSettings(t *testing.T) {
	for args, want := range map[string]string{
		"worker.evicton=lru":       "the nearest is worker.eviction",
		"worker.eviction=mine":     "is not one of epoch",
		"worker.address=a:1":       "no effect",
		"worker.tiers=SSD:a:2MiB":  "both are set",
		"worker=3":                 "want a section",
		"wokers=3":                 "unknown key",
		"files=10":                 "workload.files",
		"workload.zipf=-1":         "zipf is -1",
		"store.latencyP99=1s":      "needs a store.latency",
		"faults=[] faults.0.at=1s": "a list of length 0",
	} {
		if _, err := smallWith(args); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}

// TestUnfinishedWorkload checks that a workload that is cut short is not reported as a result.
func TestUnfinishedWorkload(t *testing.T) {
	s, err := smallWith("duration=4s")
	if err == nil {
		_, err = Run(t.Context(), s, Options{Seed: 1})
	}
	if err == nil || !strings.Contains(err.Error(), "raise duration") {
		t.Errorf("got %v", err)
	}
}

// TestFailureDetection checks that a killed leader is replaced without waiting for a timeout, and a
// partitioned one only after it.
func TestFailureDetection(t *testing.T) {
	for kind, ms := range map[string][2]float64{spec.KindKillLeader: {1, 100}, spec.KindCutLeader: {1350, 1900}} {
		s, err := spec.Parse([]byte("{workers: 1, clients: 2, duration: 8s, rate: 5, mix: {mkdir: 1}, " +
			"faults: [{at: 5s, for: 2s, kind: " + kind + "}]}"))
		if err != nil {
			t.Fatal(err)
		}
		r, err := Run(t.Context(), s, Options{Seed: 1})
		if got := r.Phases[0].Metrics["failover_ms"]; err != nil || got < ms[0] || got > ms[1] {
			t.Errorf("%s: the failover took %v ms, want %v (%v)", kind, got, ms, err)
		}
	}
}
