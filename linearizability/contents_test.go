package linearizability

import (
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/target"
)

// TestRunTargetsApart checks that targets with different directories are refused.
func TestRunTargetsApart(t *testing.T) {
	dir := t.TempDir()
	one := &target.Target{Name: "one", Files: &target.Path{Dir: dir}}
	other := &target.Target{Name: "other", Files: &target.Path{Dir: t.TempDir()}}
	cfg := Config{Groups: 1, Clients: 1, Duration: time.Hour}

	err := RunTargets(t.Context(), cfg, []*target.Target{one, other}, io.Discard)
	if err == nil || !strings.Contains(err.Error(), "through other") {
		t.Errorf("different directories: %v", err)
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("left behind %v", left)
	}
}
