package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"time"
)

// verdict is the result of running the simulations or the unit test on one binary.
type verdict struct {
	failed    bool
	seed      int    // the first failing seed, or 0 if no single seed failed
	message   string // the first line of the failure
	reachedBy int    // see result.ReachedBy
}

const sweeperPackage = "./cmd/forebay-mutants/sweeper"

// overlay writes the mutated sources to dir and returns the file to pass to go build -overlay.
func overlay(root string, m *mutant, dir string) (file string, err error) {
	changed, err := m.apply(inCheckout(root))
	if err != nil {
		return "", err
	}

	replace := map[string]string{}
	for name, source := range changed {
		mutatedFile := filepath.Join(dir, fmt.Sprintf("changed%d.go", len(replace)))
		if err := os.WriteFile(mutatedFile, []byte(source), 0o600); err != nil {
			return "", err
		}
		replace[filepath.Join(root, filepath.FromSlash(name))] = mutatedFile
	}

	list, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}

	file = filepath.Join(dir, "overlay.json")
	return file, os.WriteFile(file, list, 0o600)
}

// buildCommands builds commands with the mutant, or unchanged if m is nil. If there are several, to
// must be a directory name that ends in a slash. The error includes the compiler's output.
func buildCommands(ctx context.Context, root string, m *mutant, to string, commands ...string) error {
	return goWithOverlay(ctx, root, m, []string{"build", "-o", to}, commands...)
}

// goWithOverlay runs go build or go test on packages with the mutant applied.
func goWithOverlay(ctx context.Context, root string, m *mutant, args []string, packages ...string) error {
	args = append(args, "-p", "1", "-ldflags", "-s -w")
	if m != nil {
		dir, err := os.MkdirTemp("", "mutant-")
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(dir) }()
		file, err := overlay(root, m, dir)
		if err != nil {
			return err
		}
		args = append(args, "-overlay", file)
	}

	cmd := exec.CommandContext(ctx, "go", append(args, packages...)...)
	cmd.Dir = root
	if text, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build failed: %w: %s", err, bytes.TrimSpace(text))
	}
	return nil
}

func removeBinary(binary string) { _ = os.RemoveAll(binary) }

var (
	seedFailed = regexp.MustCompile(`(?m)^sim: seed (\d+): (.*)`)
	crashed    = regexp.MustCompile(`(?:panic:|fatal error:|sched: stuck).*`)
)

// sweep runs the given binary of the sweeper until a seed fails or limit expires. It returns an
// error only if the binary cannot be started or ctx is done.
func sweep(ctx context.Context, binary string, seeds []int, limit time.Duration) (verdict, error) {
	bounded, stop := context.WithTimeout(ctx, limit)
	defer stop()

	cmd := exec.CommandContext(bounded, binary)
	for _, seed := range seeds {
		cmd.Args = append(cmd.Args, strconv.Itoa(seed))
	}

	text, err := cmd.CombinedOutput()
	exit, exited := errors.AsType[*exec.ExitError](err)
	switch {
	case ctx.Err() != nil:
		return verdict{}, ctx.Err()
	case bounded.Err() != nil:
		return verdict{failed: true, message: "hangs: not finished after " + limit.Round(time.Second).String()}, nil
	case !exited:
		return verdict{}, err
	case exit.ExitCode() < 0:
		return verdict{}, fmt.Errorf("the sweep was stopped from outside: %w", err)
	}

	if m := seedFailed.FindSubmatch(text); m != nil {
		seed, _ := strconv.Atoi(string(m[1])) // the pattern matches only digits
		return verdict{failed: true, seed: seed, message: string(m[2])}, nil
	}
	return verdict{failed: true, message: cmp.Or(string(crashed.Find(text)), err.Error())}, nil
}
