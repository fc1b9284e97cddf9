// Command simcover reports how much production code 'make sim' executes. It builds forebay-lab with
// coverage, runs 'sim sweep', and prints statement coverage by package. It fails if a seed fails,
// or if the coverage of the master, worker, job, client or FUSE packages is below -min-coverage.
// Run it with make sim-cover.
//
// Generated code and packages that forebay-lab does not link are not counted.
package main

import (
	"bytes"
	"context"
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

// groups lists the package trees that must reach the minimum coverage.
var groups = []string{"system/master", "system/worker", "system/job", "system/client", "fuse"}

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
	seeds := f.Int("seeds", 400, "number of seeds to sweep")
	save := f.String("profile", "", "write the coverage profile to `file`")
	minCoverage := f.Float64("min-coverage", 70,
		"minimum statement coverage of master, worker, job, client and FUSE, in `percent`")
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

	if *save != "" {
		if err := os.WriteFile(*save, []byte(profile), 0o600); err != nil {
			return err
		}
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

	run := func(name string, args ...string) error {
		cmd := exec.CommandContext(ctx, name, args...)
		cmd.Dir = root
		cmd.Env = append(os.Environ(), "GOCOVERDIR="+data)
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		fmt.Fprintln(progress, "simcover:", filepath.Base(name), strings.Join(args, " "))
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("%s %s: %w: %s",
				filepath.Base(name), strings.Join(args, " "), err, lastLines(stderr.String()))
		}
		return nil
	}

	// The main package must be instrumented too, or the process writes no coverage data.
	if err := run("go", "build", "-p", "2", "-cover", "-coverpkg=./system/...,./fuse/...,./cmd/forebay-lab",
		"-o", binary, "./cmd/forebay-lab"); err != nil {
		return "", err
	}
	if err := run(binary, "sim", "sweep", "--allow-unreached", "--save=", "--seeds",
		strconv.Itoa(seeds)); err != nil {
		return "", err
	}

	text := filepath.Join(dir, "profile")
	if err := run("go", "tool", "covdata", "textfmt", "-i="+data, "-o="+text); err != nil {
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
