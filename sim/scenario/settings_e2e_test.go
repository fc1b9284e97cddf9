//go:build e2e

package scenario

import (
	"testing"
)

// TestSettingsTakeEffect checks that each kind of key reaches the simulated nodes.
func TestSettingsTakeEffect(t *testing.T) {
	measure := func(args string) map[string]float64 {
		s, err := smallWith(args)
		if err != nil {
			t.Fatal(err)
		}

		const seeds = 3 // The hit ratio of one seed varies by as much as a policy changes it.
		means := map[string]float64{}
		for seed := range uint64(seeds) {
			r, err := Run(t.Context(), s, Options{Seed: 1 + seed})
			if err != nil || r.ViolationCount > 0 {
				t.Fatalf("%s: %v, %v", args, err, r.Violations)
			}

			for metric, value := range r.Phases[1].Metrics {
				means[metric] += value / seeds
			}
		}
		return means
	}

	base := measure("")
	for args, metric := range map[string]string{ // Each must raise its metric.
		"worker.eviction=s3-fifo":                             "hit_ratio_pct",
		"workerCache=null worker.tiers=MEM:a:1MiB,SSD:b:1MiB": "hit_ratio_pct",
		"client.readtype=NO_CACHE":                            "store_read_mb",
		"store.latency=1s":                                    "p99_ms",
		"network.rack=5ms":                                    "p50_ms",
		"hardware.nic=1MB":                                    "p50_ms",
	} {
		if got := measure(args)[metric]; got <= base[metric]*1.01 {
			t.Errorf("%s: %s is %v, and %v without it", args, metric, got, base[metric])
		}
	}
}
