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

// With -real the bugs are those of linearizability/mutants, and what must find them is forebay-lab check: real masters under real
// faults. A run takes runFor and its verdict, so that there are few bugs and few seeds.
const (
	realMutants = "linearizability/mutants"
	runFor      = 20 * time.Second
	// codeViolation is what forebay-lab check run ends with when it has found one.
	codeViolation = 2
)

// buildReal makes both commands with a mutant in them, in a folder of that name: a bug may be in the masters or in the clients.
func buildReal(ctx context.Context, root string, m *mutant, folder string) error {
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return err
	}
	return buildCommands(ctx, root, m, folder+string(filepath.Separator), "./cmd/forebay", "./cmd/forebay-lab")
}

var violated = regexp.MustCompile(`(?m)^verdict: violation.*\n  (.*)`)

// checkReal runs seeds until one finds a violation. A run that fails in another way, such as a cluster that does not come back, has
// found none: it is the error when no other does.
func checkReal(ctx context.Context, folder string, seeds int, _ time.Duration, _ *leftOut) (verdict, error) {
	var failed error
	for seed := 1; seed <= seeds; seed++ {
		args := []string{"check", "run", "--forebay", filepath.Join(folder, "forebay"), "--duration", runFor.String(),
			"--seed", strconv.Itoa(seed), "--out", filepath.Join(folder, "found")}
		switch seed % 4 {
		case 0, 2: // what a deposed leader says is seen when there are many of them
			args = append(args, "--faults", "pause,stall")
		case 3: // what was not synced is missed when nothing else has written it to the disk
			args = append(args, "--faults", "power")
		}
		cmd := exec.CommandContext(ctx, filepath.Join(folder, "forebay-lab"), args...)
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		text, err := cmd.Output()
		if ctx.Err() != nil {
			return verdict{}, ctx.Err()
		}
		var exit *exec.ExitError
		if errors.As(err, &exit) && exit.ExitCode() == codeViolation {
			words := "a violation"
			if m := violated.FindSubmatch(text); m != nil {
				words = string(m[1])
			}
			return verdict{failed: true, seed: seed, words: words}, nil
		}
		if err != nil {
			failed = fmt.Errorf("seed %d ends without a verdict: %w: %s", seed, err, lastBytes(stderr.Bytes(), 2000))
		}
	}
	return verdict{}, failed
}

func lastBytes(b []byte, n int) []byte { return bytes.TrimSpace(b[max(0, len(b)-n):]) }
