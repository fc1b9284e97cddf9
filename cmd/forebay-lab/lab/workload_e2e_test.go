//go:build e2e

package lab

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/system/testenv"
)

// TestWorkloadRunAndCompare runs a workload against a fast and a slow store, and checks the saved
// files and the exit codes of bench compare.
func TestWorkloadRunAndCompare(t *testing.T) {
	binary := testenv.Forebay(t)
	results := t.TempDir()
	tmp := setTempDir(t)

	for name, latency := range map[string]string{"fast": "0s", "slow": "400ms"} {
		out, _, err := runSplit(t.Context(), "workload", "run", "large-reads", "--set", "fileSize=1KB", "--set",
			"threads=4", "--target", "sim", "--store-latency", latency, "--out", filepath.Join(results, name), "--json")
		var printed struct{ Results []harness.Row }
		if err != nil || json.Unmarshal([]byte(out), &printed) != nil || printed.Results[0].Runs != 3 {
			t.Fatalf("%v\n%s", err, out)
		}
	}

	for _, tt := range []struct {
		before, after, want string
		code                int
	}{{"fast", "slow", "worse", 2}, {"slow", "fast", "better", 0}, {"slow", "slow", "no change detected", 0}} {
		out, _, err := runSplit(t.Context(), "bench", "compare",
			filepath.Join(results, tt.before), filepath.Join(results, tt.after))
		if ExitCode(err) != tt.code || !strings.Contains(out, tt.want) {
			t.Errorf("%+v: %v\n%s", tt, err, out)
		}
	}

	dir := filepath.Join(results, "default")
	out, _, err := runSplit(t.Context(), "workload", "run", "tf-small-files", "--scale", "0.01", "--runs", "1",
		"--forebay", binary, "--out", dir)
	if err != nil || !strings.Contains(out, "| S3 direct") || !strings.Contains(out, "| Forebay client") {
		t.Fatalf("%v\n%s", err, out)
	}

	for _, name := range []string{"manifest.json", "raw.csv", "table.md", "by-epoch.png", "by-epoch.pdf"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			t.Error(err)
		}
	}

	if left, _ := os.ReadDir(tmp); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}
