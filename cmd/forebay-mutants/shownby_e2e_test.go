//go:build e2e

package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestRunTest builds a small module with and without a bug. It checks that runTest distinguishes a
// detected bug from a compile error, and from a test that is missing, skipped or always failing.
func TestRunTest(t *testing.T) {
	root := t.TempDir()
	for name, text := range map[string]string{
		"go.mod":        "module m\n\ngo 1.21\n",
		"system/a/b.go": "package a\n\nfunc one() int { return 1 }\n",
		"system/a/b_test.go": `package a

import "testing"

func TestOne(t *testing.T) {
	if got := one(); got != 1 {
		t.Errorf("one is %d", got)
	}
}

func TestOther(t *testing.T)   {}
func TestSkipped(t *testing.T) { t.Skip() }
func TestFailing(t *testing.T) { t.Fatal("always") }
`,
	} {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700),
			os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}

	for _, c := range []struct {
		test, replace string
		want          verdict
		err           string
	}{
		{"TestOne", "return 2", verdict{failed: true, message: "one is 2"}, ""},
		{"TestOne", `panic("no")`, verdict{failed: true, message: "panic: no [recovered, repanicked]"}, ""},
		{"TestOther", "return 2", verdict{message: "TestOther passes with the bug"}, ""},
		{"TestOne", "return nothing", verdict{}, "build failed"},
		{"TestNone", "return 2", verdict{}, "TestNone was not run"},
		{"TestSkipped", "return 2", verdict{}, "TestSkipped was not run"},
		{"TestFailing", "return 2", verdict{}, "does not pass without the bug: always"},
	} {
		m := &mutant{
			Name: "m", ShownBy: testRef{"./system/a", c.test},
			edits: []edit{{file: "system/a/b.go", find: "return 1", replace: c.replace}},
		}
		got, err := runTest(t.Context(), root, t.TempDir(), m)
		if (c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err))) ||
			(c.err == "" && (err != nil || got != c.want)) {
			t.Errorf("%s, %s: %+v, %v; want %+v, %q", c.test, c.replace, got, err, c.want, c.err)
		}

		if there := m.ShownBy.check(root) == nil; there == (c.test == "TestNone") {
			t.Errorf("%s is there: %v", c.test, there)
		}
	}

	hangs := filepath.Join(root, "hangs")
	if err := os.WriteFile(hangs, []byte("#!/bin/sh\nexec sleep 600\n"),
		0o700); err != nil { //nolint:gosec // the script must be executable
		t.Fatal(err)
	}
	if got, err := runTestBinary(t.Context(), hangs, root, "TestOne", 50*time.Millisecond); err != nil ||
		!strings.Contains(got.message, "TestOne hangs") {
		t.Errorf("%+v, %v", got, err)
	}
}
