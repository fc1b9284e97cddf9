//go:build e2e

package lab

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// historyFile writes a history in which one key is set to 1, set to 2 and then read, and returns
// the file's path. found is the result of the read.
func historyFile(t *testing.T, found string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "history.jsonl")

	text := `{"version":1,"seed":7,"masters":3,"clients":2}
{"kind":"set","client":0,"subject":"key-1","path":"v","value":"1","call":1,"return":2,"result":"ok"}
{"kind":"set","client":0,"subject":"key-1","path":"v","value":"2","call":3,"return":4,"result":"ok"}
{"fault":"pause","node":"m2","begin":3,"end":5}
{"kind":"get","client":1,"subject":"key-1","call":5,"return":6,"result":"ok","found":"` + found + `"}
{"end":4}
`

	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func check(t *testing.T, args ...string) (string, error) {
	t.Helper()
	var out bytes.Buffer
	cmd := Command()
	cmd.SetOut(&out)
	cmd.SetErr(&bytes.Buffer{})
	cmd.SetArgs(append([]string{"check"}, args...))
	err := cmd.ExecuteContext(t.Context())
	return out.String(), err
}

// TestCheckExitCodes checks that a violation and an unreadable history have different exit codes.
func TestCheckExitCodes(t *testing.T) {
	for name, c := range map[string]struct {
		path, prints string
		code         int
	}{
		"linearizable": {
			historyFile(t, "v=2"), "1 subjects verified by journal order, 0 by Porcupine\nverdict: linearizable", 0,
		},
		"a stale read": {historyFile(t, "v=1"), "verdict: violation", codeViolation},
		"no history":   {filepath.Join(t.TempDir(), "none"), "", 1},
	} {
		out, err := check(t, "verify", c.path)
		if ExitCode(err) != c.code || !strings.Contains(out, c.prints) {
			t.Errorf("%s: exit code %d, %v:\n%s", name, ExitCode(err), err, out)
		}
	}

	if code := ExitCode(
		errors.Join(errors.New("cluster did not recover"), &verdictError{codeUndecided, ""})); code != codeUndecided {
		t.Errorf("exit code for a verdict joined with another error = %d", code)
	}
}

// TestCheckReport checks that a violation produces a JSON report, a visualization and a timeline.
func TestCheckReport(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "why")
	out, err := check(t, "report", historyFile(t, "v=1"), "--out", dir, "--json")
	if ExitCode(err) != codeViolation || !strings.Contains(out, `"verdict": "violation"`) ||
		!strings.Contains(out, `"injected": 1`) {
		t.Errorf("%v:\n%s", err, out)
	}

	for name, want := range map[string]string{
		"violation-key-1.txt": "NEMESIS    pause m2", "violation-key-1.html": "<html",
	} {
		if text, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s: %v, want %q in it", name, err, want)
		}
	}
}

// TestCheckInvalidFlags checks that invalid arguments exit with code 1.
func TestCheckInvalidFlags(t *testing.T) {
	for _, args := range [][]string{
		{"run", "--duration", "1s"}, {"run", "--clients", "0"},
		{"run", "--faults", "none", "--out", t.TempDir()}, {"verify"},
	} {
		if _, err := check(t, args...); ExitCode(err) != 1 {
			t.Errorf("%v: %v", args, err)
		}
	}
}

// TestCheckInvalidTargets checks that bad targets and their flags are explained before anything is
// written.
func TestCheckInvalidTargets(t *testing.T) {
	dir := t.TempDir()
	for want, args := range map[string][]string{
		"want forebay://":        {"--target", "ftp://host/dir"},
		"no such file":           {"--target", dir + "/none"},
		`no option "multipart"`:  {"--target", dir + "?multipart"},
		"takes no value":         {"--target", dir + "?write-only=false"},
		"needs a value":          {"--target", "s3://bucket?endpoint="},
		"all targets are write-": {"--target", dir + "?write-only"},
		`unknown workload "x"`:   {"--target", dir + "?read-only=x"},
		`unknown workload "y"`:   {"--target", dir, "--workloads", "y"},
		"want atomic":            {"--target", dir, "--deletes", "never"},
		"unsupported fault":      {"--store", dir, "--faults", "wipe"},
		"needs --target":         {"--fault-command", "true"},
	} {
		_, err := check(t, append([]string{"run", "--out", dir}, args...)...)
		if ExitCode(err) != 1 || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v, want %q", args, err, want)
		}
	}

	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("left behind %v", left)
	}
}

// TestCheckSimulated checks that a simulated run needs no forebay binary and that its history is
// marked as simulated.
func TestCheckSimulated(t *testing.T) {
	dir := t.TempDir()
	for _, args := range [][]string{
		{"run", "--simulated", "--duration", "2s", "--groups", "1", "--seed", "1", "--forebay", "/none", "--out", dir},
		{"verify", filepath.Join(dir, "history.jsonl")},
	} {
		if out, err := check(t, args...); err != nil || !strings.HasPrefix(out, "simulated: 3 masters") {
			t.Errorf("%v: %v\n%s", args, err, out)
		}
	}
}

// TestCheckNeedsRequestedFaults checks that a run that ends before its first fault does not pass.
func TestCheckNeedsRequestedFaults(t *testing.T) {
	_, err := check(t, "run", "--target", t.TempDir(), "--duration", "2s", "--workloads", "overwrite",
		"--fault-command", "true", "--out", t.TempDir())
	if ExitCode(err) != 1 || !strings.Contains(err.Error(), "none of the requested faults") {
		t.Error(err)
	}
}

// TestCheckWithoutWitness checks that with --witness=false the checker skips the shortcut of trying
// the journal's order, and searches the whole history with Porcupine.
func TestCheckWithoutWitness(t *testing.T) {
	out, err := check(t, "verify", historyFile(t, "v=2"), "--witness=false")
	if err != nil ||
		!strings.Contains(out, "0 subjects verified by journal order, 1 by Porcupine\nverdict: linearizable") {
		t.Errorf("%v:\n%s", err, out)
	}
}
