//go:build e2e

package lab

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/savings"
)

// TestSavings checks the JSON and the page, and that invalid flags are refused.
func TestSavings(t *testing.T) {
	logs := t.TempDir()
	if err := os.WriteFile(filepath.Join(logs, "1"), savings.Shapes[0].Generate(5*time.Second, 1), 0o600); err != nil {
		t.Fatal(err)
	}

	out := filepath.Join(t.TempDir(), "page.html")
	text, err := run(t, "savings", logs, "--out", out, "--json", "--price-servers", "5000")
	var r savings.Report
	e := json.NewDecoder(strings.NewReader(text)).Decode(&r) // Standard error follows.
	if err != nil || e != nil || r.NoCache.Store.Gets != 300 || r.Saves() {
		t.Fatalf("%v, %v\n%s", err, e, text)
	}

	page, _ := os.ReadFile(out)
	if !strings.Contains(string(page), r.Answer) || strings.Count(string(page), `src="data:image/png`) != 4 {
		t.Errorf("the page lacks the answer or a plot:\n%.2000s", page)
	}

	text, err = run(t, "savings", logs, "--out", out, "--replay", "1GiB", "--temp-dir", os.DevNull)
	if err == nil || !strings.Contains(text, "written to") {
		t.Errorf("a failed replay must keep the prediction: %v\n%s", err, text)
	}

	for _, flag := range []string{"--sizes=10", "--replay=0", "--price-get=NaN", "--sync=x", "--format=x", "--out=/"} {
		if _, err := run(t, "savings", logs, "--out", out, flag); err == nil {
			t.Errorf("%s was accepted", flag)
		}
	}
}
