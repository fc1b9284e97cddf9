package lab

import (
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"sync"

	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/host"
)

// The simulator allocates much more than it retains, and each garbage collection scans up to
// 100,000 goroutine stacks, so it runs with GOGC=simGCPercent.
const simGCPercent = 250

// Scenarios with at least manyFiles files end with over 10 GB of live heap. They reserve
// manyFilesBytes of memory up front, and collect garbage only when the heap reaches that size.
const (
	manyFiles      = 1_000_000
	manyFilesBytes = 16_500_000_000
)

// Scenarios with at least manyNodes workers and clients access their heap randomly, so they reserve
// manyNodesBytes of heap on huge pages to reduce TLB misses.
const (
	manyNodes      = 1000
	manyNodesBytes = 4 << 30
)

// hugeHeap ensures that the process requests huge pages only once.
var hugeHeap sync.Once

// tuneRuntime configures the Go runtime for a single run of s. It sets GOMAXPROCS to 1, because the
// simulator runs one goroutine at a time and moving it between cores would cost a quarter of the
// run time. GOMAXPROCS, GOGC and GOMEMLIMIT in the environment take precedence.
//
// The sim sweep command does not call tuneRuntime, because it runs one small simulation on each
// core.
func tuneRuntime(s *spec.Scenario) {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}

	percent, limitBytes := gcSettings(s)
	if limitBytes == manyFilesBytes {
		hugeHeap.Do(func() { host.HugeHeap(int(limitBytes)) })
	} else if s.Workers+s.Clients >= manyNodes {
		hugeHeap.Do(func() { host.HugeHeap(manyNodesBytes) })
	}

	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(percent)
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(limitBytes)
	}
}

// gcSettings returns the GOGC and GOMEMLIMIT values for a run of s.
func gcSettings(s *spec.Scenario) (percent int, limitBytes int64) {
	switch {
	case s.Files >= manyFiles && len(s.Jobs)+len(s.Policies) > 0:
		// Only jobs and policies touch all files. Without them the heap stays small.
		return -1, manyFilesBytes
	}
	return simGCPercent, math.MaxInt64
}

// startProfile writes a CPU profile to file until stop is called. It does nothing if file is empty,
// and fails if a profile is already running. The caller must call stop even after a failure, or the
// profile is truncated.
func startProfile(file string) (stop func() error, err error) {
	if file == "" {
		return func() error { return nil }, nil
	}

	f, err := os.Create(file)
	if err != nil {
		return nil, fmt.Errorf("write the CPU profile: %w", err)
	}

	if err := pprof.StartCPUProfile(f); err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("write the CPU profile %s: %w", file, err)
	}

	return func() error {
		pprof.StopCPUProfile()
		if err := f.Close(); err != nil {
			return fmt.Errorf("write the CPU profile: %w", err)
		}
		return nil
	}, nil
}
