package study

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"os/signal"
	"path"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/sim/scenario"
	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/host"
)

const (
	// childVariable is set in the environment of a process that performs one run.
	childVariable = "FOREBAY_LAB_SIMULATION"
	// executable is this program, even after its file has been replaced by a new build.
	executable = "/proc/self/exe"
)

// request is the standard input of a child process.
type request struct {
	Scenario    string
	Seed        uint64
	MemoryBytes int64
}

// programHash identifies the running executable.
var programHash = sync.OnceValues(func() (string, error) {
	f, err := os.Open(executable)
	if err != nil {
		return "", err
	}
	defer f.Close()
	h := sha256.New()
	_, err = io.Copy(h, f)
	return fmt.Sprintf("%.10x", h.Sum(nil)), err
})

// runChild performs a run in a new process.
func runChild(ctx context.Context, q request) (*Outcome, error) {
	input, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}

	cmd := exec.CommandContext(ctx, executable)
	cmd.Args = os.Args[:1]
	cmd.Env = append(os.Environ(), childVariable+"=1")
	cmd.Stdin = bytes.NewReader(input)
	output, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && len(exit.Stderr) > 0 {
		return nil, errors.New(strings.TrimSpace(string(exit.Stderr)))
	} else if err != nil {
		return nil, fmt.Errorf("the simulation's process failed: %w", err)
	}

	var o Outcome
	if err := json.Unmarshal(output[bytes.LastIndexByte(output, '\n')+1:], &o); err != nil {
		return nil, fmt.Errorf("read the outcome: %w", err)
	}

	o.Program, err = programHash()
	return &o, err
}

// RunIfChild performs a run and exits if Execute started this process, and otherwise returns. Call
// it at the start of main, after registering any policies.
func RunIfChild() {
	if os.Getenv(childVariable) == "" {
		return
	}

	signal.Ignore(os.Interrupt) // The parent receives it too, and then kills this process.
	out := os.Stdout
	os.Stdout = os.Stderr // A policy may print.
	outcome, err := simulate(os.Stdin)
	if err != nil {
		exitChild(err)
	}

	fmt.Fprintf(out, "\n%s", outcome)
	os.Exit(0)
}

func exitChild(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

// simulate performs the requested run, and returns its Outcome as JSON.
func simulate(in io.Reader) ([]byte, error) {
	var q request
	if err := json.NewDecoder(in).Decode(&q); err != nil {
		return nil, err
	}

	s, err := spec.Parse([]byte(q.Scenario))
	if err != nil {
		return nil, err
	}

	// The simulator runs one goroutine at a time, accesses its heap randomly, and allocates much
	// more than it retains.
	runtime.GOMAXPROCS(1)
	if need := s.EstimateMemory(); need > 512<<20 {
		host.HugeHeap(int(min(2*need, q.MemoryBytes)))
	}

	debug.SetGCPercent(400)
	debug.SetMemoryLimit(min(q.MemoryBytes/10*8, debug.SetMemoryLimit(-1))) // GOMEMLIMIT may lower it.
	go superviseChild(q.MemoryBytes, os.Getppid())

	report, err := scenario.Run(context.Background(), s, scenario.Options{Seed: q.Seed})
	if failure := scenario.FailureOf(report, err); failure != (scenario.Failure{}) {
		return nil, errors.New(failure.Message)
	} else if n := len(report.Phases); n == 0 || report.Phases[n-1].Name != measure.WholeRun {
		return nil, errors.New("the load ended before the measurement began: lower measureFrom, or lengthen the run")
	}

	return json.Marshal(Outcome{
		History: report.History, Phases: report.Phases, SimulatedSeconds: report.Simulated.Seconds(),
		WallSeconds: report.Wall.Seconds(), PeakBytes: report.PeakMemory, Warnings: report.Warnings,
	})
}

// superviseChild ends this process if it exceeds its memory, or if its parent has exited.
func superviseChild(memoryBytes int64, parent int) {
	for range time.Tick(200 * time.Millisecond) {
		if os.Getppid() != parent {
			os.Exit(1)
		} else if harness.ResidentMB()*1e6 > float64(memoryBytes) {
			exitChild(fmt.Errorf("the run exceeded its %s of memory: lower --jobs, or raise --memory",
				Gigabytes(memoryBytes)))
		}
	}
}

// availableMemory returns the bytes that the kernel reports as available, or the limit of this
// process's cgroup (version 2) if that is lower. Slurm and Kubernetes set such limits.
func availableMemory() int64 {
	after := func(file, prefix string) string {
		text, _ := os.ReadFile(file) // A missing file sets no limit.
		_, rest, _ := strings.Cut(string(text), prefix)
		line, _, _ := strings.Cut(rest, "\n")
		return line
	}

	available := int64(math.MaxInt64)
	limit := func(text string, unit int64) {
		var n int64
		if _, err := fmt.Sscan(text, &n); err == nil {
			available = min(available, n*unit)
		}
	}

	limit(after("/proc/meminfo", "MemAvailable:"), 1024)
	for group := path.Join("/", after("/proc/self/cgroup", "0::")); ; group = path.Dir(group) {
		limit(after(path.Join("/sys/fs/cgroup", group, "memory.max"), ""), 1)
		if group == "/" {
			return available
		}
	}
}
