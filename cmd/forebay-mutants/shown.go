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

// shown names the test that shows a mutant which no seed does. With the bug in the code it must fail, and without it pass: what
// passes with it explains nothing, and the mutant survives.
type shown struct {
	Package string `json:"package"` // as go test takes it, from the root: ./system/...
	Test    string `json:"test"`
}

var testName = regexp.MustCompile(`^Test\w+$`)

func (s *shown) set(value string) error {
	var more string
	s.Package, s.Test, _ = strings.Cut(value, " ")
	s.Test, more, _ = strings.Cut(s.Test, " ")
	if below, ok := strings.CutPrefix(s.Package, "./"); !ok || path.Clean(below) != below || !testName.MatchString(s.Test) || more != "" {
		return fmt.Errorf("shown-by %q: want a package and one of its tests, as ./system/master TestLeader", value)
	}
	return nil
}

// check tells whether the package has such a test, without a build.
func (s shown) check(root string) error {
	files, err := filepath.Glob(filepath.Join(root, filepath.FromSlash(s.Package), "*_test.go"))
	for _, file := range files {
		if text, err := os.ReadFile(file); err == nil && bytes.Contains(text, []byte("\nfunc "+s.Test+"(")) {
			return nil
		}
	}
	return errors.Join(err, fmt.Errorf("%s has no test %s: bring shown-by up to the code", s.Package, s.Test))
}

// testLimit ends a test that a mutant makes hang, which counts as a failure. Tests of packages take a few seconds.
const testLimit = time.Minute

// runTest runs the test that shows a mutant, without the bug and with it. The error is of a test that does not pass without it,
// is not there, or does not build. Builds and runs are apart, so that a bug that does not compile is not taken for one that is
// shown.
func runTest(ctx context.Context, root, dir string, m *mutant) (verdict, error) {
	binary := filepath.Join(dir, m.Name+".test")
	defer discard(binary)
	run := func(m *mutant, s shown) (verdict, error) {
		if err := overlaid(ctx, root, m, []string{"test", "-c", "-vet=off", "-o", binary}, s.Package); err != nil {
			return verdict{}, err
		}
		return judgeTest(ctx, binary, filepath.Join(root, filepath.FromSlash(s.Package)), s.Test, testLimit)
	}
	if v, err := run(nil, m.ShownBy); err != nil || v.failed {
		return v, errors.Join(err, fmt.Errorf("%s does not pass without the bug: %s", m.ShownBy.Test, v.words))
	}
	v, err := run(m, m.ShownBy)
	if err == nil && !v.failed {
		v.words = m.ShownBy.Test + " passes with it"
	}
	return v, err
}

// judgeTest runs one test of a test binary, in the folder of its package as go test does. One that is skipped or not there is an
// error, since it shows nothing.
func judgeTest(ctx context.Context, binary, folder, test string, limit time.Duration) (verdict, error) {
	bounded, stop := context.WithTimeout(ctx, limit)
	defer stop()
	cmd := exec.CommandContext(bounded, binary, "-test.v", "-test.run", "^"+test+"$")
	cmd.Dir, cmd.WaitDelay = folder, time.Second
	text, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	switch {
	case ctx.Err() != nil:
		return verdict{}, ctx.Err()
	case bounded.Err() != nil:
		return verdict{failed: true, words: fmt.Sprintf("%s hangs: no end within %v", test, limit)}, nil
	case errors.As(err, &exit):
		return verdict{failed: true, words: complaint(string(text))}, nil
	case err != nil:
		return verdict{}, err
	case !strings.Contains(string(text), "--- PASS: "+test+" "):
		return verdict{}, fmt.Errorf("%s was not run: %s", test, lastBytes(text, 500))
	}
	return verdict{}, nil
}

var complained = regexp.MustCompile(`(?m)^(?:\s+\w+_test\.go:\d+: (.+)|((?:panic|fatal error): .+))$`)

// complaint is the first thing that a failed test said.
func complaint(text string) string {
	if m := complained.FindStringSubmatch(text); m != nil {
		return m[1] + m[2]
	}
	return string(lastBytes([]byte(text), 200))
}
