package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// testRef names the unit test that detects a bug that the simulator cannot detect. The test must
// fail with the bug and pass without it.
type testRef struct {
	Package string `json:"package"` // relative to the checkout, such as ./system/master
	Test    string `json:"test"`
}

var testName = regexp.MustCompile(`^Test\w+$`)

func (s *testRef) set(value string) error {
	var more string
	s.Package, s.Test, _ = strings.Cut(value, " ")
	s.Test, more, _ = strings.Cut(s.Test, " ")
	if below, ok := strings.CutPrefix(s.Package, "./"); !ok || path.Clean(below) != below ||
		!testName.MatchString(s.Test) || more != "" {
		return fmt.Errorf("shown-by %q: want a package and one of its tests, such as ./system/master TestLeader", value)
	}
	return nil
}

// check returns an error if the package has no such test. It searches the source without building
// it.
func (s testRef) check(root string) error {
	files, err := filepath.Glob(filepath.Join(root, filepath.FromSlash(s.Package), "*_test.go"))
	for _, file := range files {
		if text, err := os.ReadFile(file); err == nil && bytes.Contains(text, []byte("\nfunc "+s.Test+"(")) {
			return nil
		}
	}
	return errors.Join(err, fmt.Errorf("%s has no test %s: update shown-by", s.Package, s.Test))
}

// testLimit is the time after which a test counts as hung, and so as failed.
const testLimit = time.Minute

// runTest runs a mutant's unit test without and then with the bug. It returns an error if the test
// is missing, does not build, or fails without the bug. Building is a separate step, so that a
// compile error does not count as detecting the bug.
func runTest(ctx context.Context, root, dir string, m *mutant) (verdict, error) {
	binary := filepath.Join(dir, m.Name+".test")
	defer removeBinary(binary)

	run := func(m *mutant, s testRef) (verdict, error) {
		compile := []string{"test", "-c", "-vet=off", "-tags=e2e", "-o", binary}
		if err := goWithOverlay(ctx, root, m, compile, s.Package); err != nil {
			return verdict{}, err
		}
		return runTestBinary(ctx, binary, filepath.Join(root, filepath.FromSlash(s.Package)), s.Test, testLimit)
	}

	if v, err := run(nil, m.ShownBy); err != nil || v.failed {
		return v, errors.Join(err, fmt.Errorf("%s does not pass without the bug: %s", m.ShownBy.Test, v.message))
	}

	v, err := run(m, m.ShownBy)
	if err == nil && !v.failed {
		v.message = m.ShownBy.Test + " passes with the bug"
	}
	return v, err
}

// runTestBinary runs one test from a test binary in the package directory dir, as go test does. A
// missing or skipped test is an error.
func runTestBinary(ctx context.Context, binary, dir, test string, limit time.Duration) (verdict, error) {
	bounded, stop := context.WithTimeout(ctx, limit)
	defer stop()

	cmd := exec.CommandContext(bounded, binary, "-test.v", "-test.run", "^"+test+"$")
	cmd.Dir, cmd.WaitDelay = dir, time.Second
	text, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	switch {
	case ctx.Err() != nil:
		return verdict{}, ctx.Err()
	case bounded.Err() != nil:
		return verdict{failed: true, message: fmt.Sprintf("%s hangs: not finished after %v", test, limit)}, nil
	case errors.As(err, &exit):
		return verdict{failed: true, message: firstFailure(string(text))}, nil
	case err != nil:
		return verdict{}, err
	case !strings.Contains(string(text), "--- PASS: "+test+" "):
		return verdict{}, fmt.Errorf("%s was not run: %s", test, lastBytes(text, 500))
	}
	return verdict{}, nil
}

var failurePattern = regexp.MustCompile(`(?m)^(?:\s+\w+_test\.go:\d+: (.+)|((?:panic|fatal error): .+))$`)

// firstFailure returns the first failure message in a test's output.
func firstFailure(text string) string {
	if m := failurePattern.FindStringSubmatch(text); m != nil {
		return m[1] + m[2]
	}
	return string(lastBytes([]byte(text), 200))
}
