//go:build e2e

package lab

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/hitratio"
)

// TestCache checks the table, JSON and result files for a synthetic trace and for traces read from
// standard input and a file.
func TestCache(t *testing.T) {
	dir := t.TempDir()
	args := []string{
		"cache", "--trace", "-", "--generate", "epochs", "--accesses", "2000", "--sizes", "25,50", "--policies",
		"lru,epoch,optimum", "--out", dir,
	}
	cmd := Command()
	var out, errs strings.Builder
	cmd.SetArgs(args)
	cmd.SetIn(strings.NewReader("a\nb\nc\nd\na\nb\nc\nd\n"))
	cmd.SetOut(&out)
	cmd.SetErr(&errs)
	if err := cmd.ExecuteContext(t.Context()); err != nil {
		t.Fatal(err)
	}

	// LRU has no hits when it cycles through four objects with space for two.
	for _, want := range []string{
		"epochs: 2000 accesses to 200 objects", "standard input: 8 accesses to 4 objects", "25%     50%",
		"\nlru             0.00    0.00\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in\n%s", want, out.String())
		}
	}

	for _, name := range []string{"manifest.json", "raw.csv", "table.md", "epochs.png", "standard-input.png"} {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Size() == 0 {
			t.Errorf("%s: %v", name, err)
		}
	}

	raw, _ := os.ReadFile(filepath.Join(dir, "raw.csv"))
	if lines := strings.Count(string(raw), "\n"); lines != 1+2*3*2*2 { // traces, policies, sizes and metrics
		t.Errorf("%d lines of raw data", lines)
	}

	file := filepath.Join(dir, "trace.csv")
	if err := os.WriteFile(file, []byte("key,bytes\na,10\na,10\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	text, err := run(t, "cache", "--trace", file, "--sizes", "100", "--json")
	var results []hitratio.Result
	if e := json.Unmarshal([]byte(text), &results); err != nil || e != nil || len(results) != 6 {
		t.Fatalf("%v, %v\n%s", err, e, text)
	}

	for _, r := range results {
		if r.Trace != "trace.csv" || r.Hits != 1 || r.HitRatio != .5 || r.CacheBytes != 10 {
			t.Errorf("%+v", r)
		}
	}
}

// TestCacheInvalidFlags checks that invalid flags are rejected with an error that lists valid
// values.
func TestCacheInvalidFlags(t *testing.T) {
	none := filepath.Join(t.TempDir(), "none.csv")
	for _, test := range []struct{ args, want string }{
		{"--sizes 0", "above 0"}, {"--sizes 10,5", "smallest first"}, {"--sizes 101", "at most 100"},
		{"--sizes NaN", "above 0"},
		{"--policies fifo", "s3-fifo"}, {"--generate random", "olap"}, {"--accesses 5", "100 to"},
		{"--trace " + none, none},
	} {
		args := append([]string{"cache", "--accesses", "1000"}, strings.Fields(test.args)...)
		if out, err := run(t, args...); err == nil || out != "" || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: %v\n%s", test.args, err, out)
		}
	}
}
