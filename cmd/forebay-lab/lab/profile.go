package lab

import (
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"sync"

	"github.com/forebay/forebay/sim/scenario"
	"github.com/forebay/forebay/system/host"
)

// The simulator's heap is small beside what it allocates, and a collection looks through the stacks of a hundred thousand
// tasks: so the heap may grow to more than three times what lives. Runs with many listed blocks, whose heap is all block map,
// keep Go's own.
const (
	simGCPercent = 250
	manyBlocks   = 1_000_000
)

// Runs with many files end with more than 10 GB that live. They get the memory that they will need from the beginning, and collect
// only when that is full.
const (
	manyFiles      = 1_000_000
	manyFilesBytes = 16_500_000_000
)

// Runs with many nodes or files touch their heap at random, which huge pages make cheaper.
const (
	manyNodes      = 1000
	manyNodesBytes = 4 << 30
)

// hugeHeap: a process asks for huge pages once, for its first large run.
var hugeHeap sync.Once

// tune sets up the process for one run of s. One task runs at a moment, so that a second processor only has them wander from one
// to the other, which costs a quarter of the time. GOMAXPROCS, GOGC and GOMEMLIMIT in the environment come first.
//
// It is done for runs and not for sweeps: those have a seed on each processor, and their worlds are small.
func tune(s *scenario.Scenario) {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}
	percent, limitBytes := pace(s)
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

// pace is when a run of s collects garbage, as GOGC and GOMEMLIMIT would say it.
func pace(s *scenario.Scenario) (percent int, limitBytes int64) {
	switch {
	case s.Blocks >= manyBlocks:
		return 100, math.MaxInt64
	case s.Files >= manyFiles && len(s.Jobs)+len(s.Policies) > 0: // without them most files are never touched
		return -1, manyFilesBytes
	}
	return simGCPercent, math.MaxInt64
}

// startProfile writes a CPU profile for go tool pprof to file until stop is called; without a file it does nothing. The
// simulator's speed is found by it, and what production code costs in a cluster too large for the machines at hand.
// A process has one profile at a time; a second start is an error. Call stop also after a failure, or the file is cut
// off.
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
