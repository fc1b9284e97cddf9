package harness

import (
	"os/exec"
	"testing"
)

// TestCGOIsRecorded checks that the setting comes from each binary. The go command is built without
// cgo by some distributions and with it by others.
func TestCGOIsRecorded(t *testing.T) {
	want, err := exec.Command("go", "env", "CGO_ENABLED").Output()
	if err != nil {
		t.Fatal(err)
	}

	r := New("test", nil, nil)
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
