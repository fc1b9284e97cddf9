package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"time"
)

// With -real, the mutants come from realMutants and forebay-lab check must detect them on real
// masters. Each seed takes runFor plus the checking time, so there are few mutants and seeds.
const (
	realMutants = "linearizability/mutants"
	realSeeds   = 4
	runFor      = 20 * time.Second
	// codeViolation is the exit code of forebay-lab check run for a violation.
	codeViolation = 2
)

// realMasters is the checker for -real.
type realMasters struct {
	root, dir string // root of the checkout, and a directory for binaries
	seeds     int
}

func (r realMasters) checkUnchanged(ctx context.Context, _ []*mutant) error {
	v, err := r.check(ctx, nil, 0)
	if err == nil && v.failed {
		err = fmt.Errorf("the unchanged tree fails seed %d, so fix that first: %s", v.seed, v.message)
	}
	return err
}

// check builds forebay and forebay-lab, because the bug can be in a master or in a client.
func (r realMasters) check(ctx context.Context, m *mutant, _ int) (verdict, error) {
	dir, err := os.MkdirTemp(r.dir, "")
	if err != nil {
		return verdict{}, err
	}
	defer removeBinary(dir)

	err = buildCommands(ctx, r.root, m, dir+string(filepath.Separator), "./cmd/forebay", "./cmd/forebay-lab")
	if err != nil {
		return verdict{}, err
	}
	return checkReal(ctx, dir, r.seeds)
}

var violationPattern = regexp.MustCompile(`(?m)^verdict: violation.*\n  (.*)`)

// checkReal runs 'forebay-lab check run' with one seed after another until it finds a
// linearizability violation. Other failures, such as a cluster that does not recover, do not count
// as detecting the bug. The last such failure is returned if no seed finds a violation.
func checkReal(ctx context.Context, dir string, seeds int) (verdict, error) {
	var failed error
	for seed := 1; seed <= seeds; seed++ {
		args := []string{"check", "run", "--forebay", filepath.Join(dir, "forebay"), "--duration", runFor.String(),
			"--seed", strconv.Itoa(seed), "--out", filepath.Join(dir, "found")}
		switch seed % 4 {
		case 0, 2: // Frequent leader changes expose responses from deposed leaders.
			args = append(args, "--faults", "pause,stall")
		case 3: // Power loss alone exposes missing syncs, which other faults could mask.
			args = append(args, "--faults", "power")
		}

		cmd := exec.CommandContext(ctx, filepath.Join(dir, "forebay-lab"), args...)
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		text, err := cmd.Output()
		if ctx.Err() != nil {
			return verdict{}, ctx.Err()
		}

		var exit *exec.ExitError
		if errors.As(err, &exit) && exit.ExitCode() == codeViolation {
			message := "a violation"
			if m := violationPattern.FindSubmatch(text); m != nil {
				message = string(m[1])
			}
			return verdict{failed: true, seed: seed, message: message}, nil
		}

		if err != nil {
			failed = fmt.Errorf("seed %d ended without a verdict: %w: %s", seed, err, lastBytes(stderr.Bytes(), 2000))
		}
	}
	return verdict{}, failed
}

func lastBytes(b []byte, n int) []byte { return bytes.TrimSpace(b[max(0, len(b)-n):]) }
