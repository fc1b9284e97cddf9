//go:build e2e

package lab

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/fidelity"
	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/system/testenv"
)

// TestFidelityCommands checks that fidelity accepts the model that calibrate writes, and prints a
// report.
func TestFidelityCommands(t *testing.T) {
	binary := testenv.Forebay(t)
	lab := testenv.Lab(t)
	results := t.TempDir()
	tmp := setTempDir(t)

	run := func(args ...string) (out, progress string, err error) {
		var o, e bytes.Buffer
		cmd := exec.CommandContext(t.Context(), lab, args...)
		cmd.Stdout, cmd.Stderr = &o, &e
		err = cmd.Run()
		return o.String(), e.String(), err
	}

	file := filepath.Join(results, "model.json")
	out, progress, err := run("calibrate", "--quick", "--forebay", binary, "--out", file)
	if err != nil || out != "" || !strings.Contains(progress, "fitted cold reads") {
		t.Fatalf("calibrate: %v\n%s%s", err, out, progress)
	}

	m, err := model.Load(file)
	if err != nil {
		t.Fatal(err)
	}

	// With --quick, noise decides how the time of an operation is split between its costs, and can
	// make all of the journal's 0. Only the total is certain: a stat costs the leader something.
	stat := m.Methods["/forebay.v1.Metadata/Stream"].Server.MessageNs + m.Operations[model.Status].ServerNs
	if _, reads := m.Methods["/forebay.v1.Data/Read"]; m.Commit == "" || m.Machine.Kernel == "" || !reads || stat <= 0 {
		t.Errorf("the model: %+v", m)
	}

	out, progress, err = run("fidelity", "--quick", "--forebay", binary, "--model", file, "--json")
	if err != nil {
		t.Fatalf("fidelity: %v\n%s", err, progress)
	}

	var r fidelity.Report
	if err := json.Unmarshal([]byte(out), &r); err != nil || len(r.Rows) < 20 || len(r.Worst) == 0 ||
		r.Rows[0].Simulated.Throughput <= 0 {
		t.Errorf("the report: %v, %d rows", err, len(r.Rows))
	}
	if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}
