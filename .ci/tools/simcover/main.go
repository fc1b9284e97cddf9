// Command simcover reports how much production code the simulator executes. It builds forebay-lab
// with coverage of system/..., runs 'sim sweep' and each small built-in scenario, and prints
// statement coverage by package. It fails if any run fails, or if the coverage of the master,
// worker, job or client packages is below -min-coverage. Run it with make sim-cover.
//
// Generated code and packages that forebay-lab does not link are not counted.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

const module = "github.com/forebay/forebay/"

// Scenarios with more than maxWorkers workers are skipped. They take minutes and gigabytes, but run
// the same code as small ones.
const maxWorkers = 100

// groups lists the package trees that must reach the minimum coverage.
var groups = []string{"system/master", "system/worker", "system/job", "system/client"}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := command(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "simcover:", err)
		os.Exit(1)
	}
}

func command(ctx context.Context, args []string, out, progress io.Writer) error {
	f := flag.NewFlagSet("simcover", flag.ContinueOnError)
	f.SetOutput(progress)
	root := f.String("root", ".", "root `directory` of the checkout")
	seeds := f.Int("seeds", 200, "number of seeds to sweep")
	minCoverage := f.Float64("min-coverage", 70,
		"minimum statement coverage of master, worker, job and client, in `percent`")
	if err := f.Parse(args); err != nil {
		return err
	}

	if f.NArg() > 0 || *seeds < 1 || *minCoverage < 0 || *minCoverage > 100 {
		return fmt.Errorf(
			"arguments %q, -seeds %d, -min-coverage %v: want no arguments, at least 1 seed, and 0 to 100 percent",
			f.Args(), *seeds, *minCoverage)
	}

	dir, err := os.MkdirTemp("", "simcover-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	profile, err := measure(ctx, *root, dir, *seeds, progress)
	if err != nil {
		return err
	}

	covered, err := parseProfile(profile)
	if err != nil {
		return err
	}
	return covered.report(out, *minCoverage)
}

// measure runs the simulations and returns their coverage profile in text format.
func measure(ctx context.Context, root, dir string, seeds int, progress io.Writer) (string, error) {
	binary, data := filepath.Join(dir, "forebay-lab"), filepath.Join(dir, "data")
	if err := os.Mkdir(data, 0o755); err != nil { //nolint:gosec // a temporary directory
		return "", err
	}

	run := func(name string, args ...string) (string, error) {
		cmd := exec.CommandContext(ctx, name, args...)
		cmd.Dir = root
		cmd.Env = append(os.Environ(), "GOCOVERDIR="+data)
		var stdout, stderr bytes.Buffer
		cmd.Stdout, cmd.Stderr = &stdout, &stderr
		fmt.Fprintln(progress, "simcover:", filepath.Base(name), strings.Join(args, " "))
		if err := cmd.Run(); err != nil {
			return "", fmt.Errorf("%s %s: %w: %s",
				filepath.Base(name), strings.Join(args, " "), err, lastLines(stderr.String()))
		}
		return stdout.String(), nil
	}

	// The main package must be instrumented too, or the process writes no coverage data.
	if _, err := run("go", "build", "-p", "2", "-cover", "-coverpkg=./system/...,./cmd/forebay-lab", "-o", binary,
		"./cmd/forebay-lab"); err != nil {
		return "", err
	}
	if _, err := run(binary, "sim", "sweep", "--allow-unreached", "--save=", "--seeds",
		strconv.Itoa(seeds)); err != nil {
		return "", err
	}

	listed, err := run(binary, "sim", "scenarios", "--json")
	if err != nil {
		return "", err
	}

	var scenarios []struct {
		Name    string
		Workers int
	}
	if err := json.Unmarshal([]byte(listed), &scenarios); err != nil {
		return "", fmt.Errorf("read the list of scenarios: %w", err)
	}

	for _, s := range scenarios {
		if s.Workers <= maxWorkers {
			if _, err := run(binary, "sim", "run", "--quiet", "--scenario", s.Name); err != nil {
				return "", err
			}
		}
	}

	text := filepath.Join(dir, "profile")
	if _, err := run("go", "tool", "covdata", "textfmt", "-i="+data, "-o="+text); err != nil {
		return "", err
	}

	profile, err := os.ReadFile(text)
	return string(profile), err
}

// lastLines returns the last few lines of a process's output, which usually hold the error.
func lastLines(text string) string {
	const maxLines = 5
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(len(lines)-maxLines, 0):], "\n")
}
