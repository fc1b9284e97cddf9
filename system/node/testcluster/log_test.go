package testcluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestLog checks the lines that Log returns, and its result without a log.
func TestLog(t *testing.T) {
	n := &Node{log: filepath.Join(t.TempDir(), "log")}
	if got := n.Log(3); !strings.Contains(got, "no such file") {
		t.Errorf("no log: %q", got)
	}
	if err := os.WriteFile(n.log, []byte("a\nb\nc\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	for lines, want := range map[int]string{0: "", 1: "c", 2: "b\nc", 3: "a\nb\nc", 4: "a\nb\nc"} {
		if got := n.Log(lines); got != want {
			t.Errorf("%d lines: %q, want %q", lines, got, want)
		}
	}
}

// TestStatCPU checks parsing with unusual command names and malformed input.
func TestStatCPU(t *testing.T) {
	const rest = " S 1 1 1 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 1 0 100 1000 10"
	for text, want := range map[string]time.Duration{
		"7 (forebay)" + rest: 3 * time.Second, "7 (two words)" + rest: 3 * time.Second,
		"7 (odd) name)" + rest:    3 * time.Second,
		"7 (a) b) c" + ")" + rest: 3 * time.Second, "": 0, "7 (forebay) S 1": 0, "no parenthesis": 0,
		"7 (x) S 1 1 1 0 -1 4194560 100 0 0 0 x y 0 0": 0,
	} {
		if got := statCPU(text); got != want {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
	}

	if got := ProcessCPU(1 << 30); got != 0 {
		t.Errorf("a process that does not exist used %v", got)
	}
}
