// Command sweeper runs the seeds of 'forebay-lab sim sweep' that its arguments name, on one core,
// until one fails. forebay-mutants builds it once for each mutant, which is cheaper than building
// forebay-lab with all of its drivers, gateways and benchmarks.
package main

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"

	"github.com/forebay/forebay/sim/scenario"
	"github.com/forebay/forebay/sim/scenario/spec"
)

func main() {
	// A simulation runs one goroutine at a time, and allocates heavily on a small heap.
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(400)

	if err := sweep(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "sim:", err)
		os.Exit(1)
	}
}

func sweep(args []string) error {
	for _, arg := range args {
		seed, err := strconv.ParseUint(arg, 10, 64)
		if err != nil {
			return err
		}

		f := scenario.FailureOf(scenario.Run(context.Background(), spec.Swarm(seed, nil), scenario.Options{Seed: seed}))
		if f != (scenario.Failure{}) {
			return fmt.Errorf("seed %d: %s", seed, f.Message)
		}
	}
	return nil
}
