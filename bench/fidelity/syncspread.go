package fidelity

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/forebay/forebay/bench/harness"
)

// syncSamples is the number of syncs that syncSpread measures.
const syncSamples = 200

// syncSpread measures the variability of sync latency in dir with journal-like appends. It returns
// the standard deviation of the log latency, estimated from the median and the 90th percentile so
// that a single stall does not distort it.
func syncSpread(dir string) (float64, error) {
	path := filepath.Join(dir, "probe")
	f, err := os.Create(path)
	if err != nil {
		return 0, fmt.Errorf("calibrate: measure the disk: %w", err)
	}
	defer os.Remove(path)
	defer f.Close()

	// Append, as a journal does, so that each sync also persists the file's length.
	entry := make([]byte, 4096)
	var all []time.Duration
	for range syncSamples {
		if _, err := f.Write(entry); err != nil {
			return 0, fmt.Errorf("calibrate: measure the disk: %w", err)
		}
		start := time.Now()
		if err := f.Sync(); err != nil {
			return 0, fmt.Errorf("calibrate: measure the disk: %w", err)
		}
		all = append(all, time.Since(start))
	}
	return spreadOf(harness.Quantile(all, 0.5), harness.Quantile(all, 0.9)), nil
}

// z90 is the 90th percentile of the standard normal distribution.
const z90 = 1.2815515655446004

// spreadOf returns the sigma of the lognormal distribution with the given median and 90th
// percentile.
func spreadOf(median, p90 time.Duration) float64 {
	if median <= 0 || p90 <= median {
		return 0
	}
	return math.Log(float64(p90)/float64(median)) / z90
}
