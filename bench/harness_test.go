//go:build e2e

package bench

import (
	"math"
	"os/exec"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/harness"
)

// TestWatch checks that CPU time and memory are attributed to the process that used them.
func TestWatch(t *testing.T) {
	idle := exec.Command("sleep", "1000")
	if err := idle.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = idle.Process.Kill()
		_ = idle.Wait()
	}()

	processes := harness.Processes{"idle": {idle.Process.Pid}, "exited": {math.MaxInt32}}
	m, err := harness.Time("bytes", processes, func() (int64, error) {
		return int64(len(strings.Repeat("x", 200e6))), nil
	})
	if _, ok := m["rss_mb.exited"]; err != nil || ok || m["rss_mb.generator"] < 200 || m["rss_mb.idle"] > 20 ||
		m["cpu_s.generator"] <= m["cpu_s.idle"] || m["bytes_per_s"] <= 0 {
		t.Errorf("%v, %v", m, err)
	}
	if _, err := harness.Time("bytes", nil, func() (int64, error) { return 0, nil }); err == nil {
		t.Error("a measurement without operations succeeded")
	}
}

// TestCGOIsRecorded checks that the setting comes from each binary. The go command is built without
// cgo by some distributions and with it by others.
func TestCGOIsRecorded(t *testing.T) {
	want, err := exec.Command("go", "env", "CGO_ENABLED").Output()
	if err != nil {
		t.Fatal(err)
	}

	r := harness.New("test", nil, nil)
	if got := r.Manifest.CGO["forebay-lab"]; got+"\n" != string(want) {
		t.Errorf("this program has %q, want %q", got, want)
	}

	for binary, isGo := range map[string]bool{"go": true, "true": false} {
		r.RecordForebay(t.Context(), binary)
		if got := r.Manifest.CGO["forebay"]; (got == "0" || got == "1") != isGo {
			t.Errorf("%s has %q", binary, got)
		}
	}
}
