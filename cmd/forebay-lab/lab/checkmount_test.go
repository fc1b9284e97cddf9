package lab

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/linearizability/mountcheck"
	"github.com/forebay/forebay/system/testenv"
)

// TestCheckMount checks the output and the exit codes of check mount on local directories.
func TestCheckMount(t *testing.T) {
	testenv.Virtual(t, func(t *testing.T) {
		dir := t.TempDir()
		const most = "--skip=create,overwrite,rename,remove,list,replace,fsync,stat," +
			"same-size,exclusive,lock-file,mkdir,shared-append"
		for _, c := range []struct {
			args   []string
			prints string
			code   int
		}{
			{[]string{dir, dir, most}, "verdict: linearizable", 0},
			{[]string{dir, dir, most, "--json", "--expect=2s"}, `"verdict": "linearizable"`, 0},
			{[]string{dir, t.TempDir()}, "same directory of one store", 1},
			{[]string{filepath.Join(dir, "none"), dir}, "must be a writable directory", 1},
			{[]string{dir, dir, "--skip=locks"}, `unknown test "locks"`, 1},
			{[]string{dir, dir, "--expect=eventual"}, `unknown model "eventual"`, 1},
			{[]string{dir, dir, "--expect=1m"}, "--wait must be longer", 1},
		} {
			var out bytes.Buffer
			cmd := checkMountCommand()
			cmd.SetArgs(c.args)
			cmd.SetOut(&out)
			cmd.SetErr(&out)

			err := cmd.ExecuteContext(t.Context())
			if ExitCode(err) != c.code || !strings.Contains(out.String(), c.prints) {
				t.Errorf("%v: exit code %d, want %d and %q:\n%s", c.args, ExitCode(err), c.code, c.prints, &out)
			}
		}
	})
}

// TestCompareMounts checks which results fail the expectation close-to-open, and with which code.
func TestCompareMounts(t *testing.T) {
	for _, c := range []struct {
		result mountcheck.Result
		code   int
	}{
		{mountcheck.Result{Group: mountcheck.Open, Verdict: mountcheck.Anomalous}, 0},
		{mountcheck.Result{Group: mountcheck.Open, Verdict: mountcheck.Unsupported}, 0},
		{mountcheck.Result{Group: mountcheck.Closed, Verdict: mountcheck.Anomalous}, codeViolation},
		{mountcheck.Result{Group: mountcheck.Atomic, Verdict: mountcheck.Anomalous}, codeViolation},
		{mountcheck.Result{Group: mountcheck.Atomic, Verdict: mountcheck.Unsupported}, codeUndecided},
		{mountcheck.Result{Group: mountcheck.Closed, Verdict: mountcheck.TooFewOperations}, codeUndecided},
	} {
		report := &mountcheck.Report{Tests: []mountcheck.Result{c.result}}
		err := compareMounts(report, mountcheck.Expectation{Model: mountcheck.CloseToOpen})
		if ExitCode(err) != c.code {
			t.Errorf("%s in %s: %v, want the exit code %d", c.result.Verdict, c.result.Group, err, c.code)
		}
	}
}
