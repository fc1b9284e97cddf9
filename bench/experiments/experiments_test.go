package experiments

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/study"
	"github.com/forebay/forebay/system/node/nodetest"
)

func TestMain(m *testing.M) {
	remotestore.RunIfChild()
	study.RunIfChild()
	os.Exit(m.Run())
}

const published = "../../results"

// TestPublishedResults checks that results/ holds a full run of every experiment and nothing else,
// and that its READMEs and tables agree with its raw data.
func TestPublishedResults(t *testing.T) {
	upToDate := func(path string, want []byte, err error) {
		if got, _ := os.ReadFile(filepath.Join(published, path)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("results/%s is out of date: run 'forebay-lab bench report results' (%v)", path, err)
		}
	}
	known := map[string]bool{readmeFile: true, "quick": true}
	for _, x := range All() {
		known[x.Name] = true
		r, err := harness.Read(filepath.Join(published, x.Name))
		if err != nil {
			t.Error(err)
			continue
		}
		var scenario any
		values, _ := x.Scenario(Options{})
		text, _ := json.Marshal(values)
		if _ = json.Unmarshal(text, &scenario); !reflect.DeepEqual(scenario, r.Manifest.Scenario) {
			t.Errorf("results/%s is from other parameters: run '%s'", x.Name, x.command())
		}
		readme, err := x.readme(r, x.figuresOf(r))
		upToDate(x.Name+"/README.md", readme, err)
		upToDate(x.Name+"/table.md", []byte("# "+x.Name+"\n\n"+r.Table(true)), nil)
	}
	gallery, err := Gallery(published)
	upToDate(readmeFile, gallery, err)
	entries, _ := os.ReadDir(published)
	for _, e := range entries {
		if !known[e.Name()] {
			t.Errorf("results/%s belongs to no experiment", e.Name())
		}
	}
}

// TestQuickRuns runs the experiments that no other package's tests cover, without any peer.
// `make results QUICK=1` runs all of them.
func TestQuickRuns(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	for _, name := range []string{"FOREBAY_ALLUXIO", "FOREBAY_TORCH", "FOREBAY_TENSORFLOW"} {
		t.Setenv(name, "")
	}
	selected, err := Select("load", "persistence", "repair", "alluxio", "frameworks", "eviction", "cache-advice",
		"cache-size")
	if err != nil {
		t.Fatal(err)
	}
	root := t.TempDir()
	for _, x := range selected {
		if _, err := x.Run(t.Context(), root, Options{Binary: nodetest.Binary(t), Quick: true}); err != nil {
			t.Error(err)
		}
	}
	for name, want := range map[string]string{
		"alluxio": "**Alluxio was not measured:**", "frameworks": "**PyTorch was not measured:**",
		"load": "draw no conclusions",
	} {
		if text, _ := os.ReadFile(filepath.Join(root, name, readmeFile)); !strings.Contains(string(text), want) {
			t.Errorf("the README of %s lacks %q:\n%s", name, want, text)
		}
	}
	theirs := filepath.Join(root, readmeFile)
	if err := os.WriteFile(theirs, []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	err = WriteGallery(root)
	if text, _ := os.ReadFile(theirs); err != nil || string(text) != "mine" {
		t.Errorf("WriteGallery replaced a README that was written by hand: %v", err)
	}
}

// TestDifferentLossFails checks that an epoch fails if its outcome differs from an earlier one, and
// if the script fails or prints no report.
func TestDifferentLossFails(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("FOREBAY_TORCH", "/bin/sh") // runs the script below in place of Python
	tr := &trainer{dir: dir, expected: map[string]epochOutcome{}}
	const report = `echo '{"samples": 1, "seconds": 2, "digest": "a", "loss": "0.5"}'`
	for _, tt := range []struct{ script, want string }{
		{report, ""}, {report, ""}, {strings.Replace(report, "0.5", "0.6", 1), "an earlier trial"},
		{"echo no such tensor >&2; exit 1", "no such tensor"}, {"echo done", "want a report"},
	} {
		if err := os.WriteFile(filepath.Join(dir, trainingLoops[0].script[0]), []byte(tt.script), 0o600); err != nil {
			t.Fatal(err)
		}
		err := tr.epoch(t.Context(), trainingLoops[0], 1, "data", "checkpoints", harness.Metrics{})
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", tt.script, err, tt.want)
		}
	}
}
