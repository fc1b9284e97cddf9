//go:build e2e

package experiments

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/floor"
	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/remotestore"
)

func TestMain(m *testing.M) {
	remotestore.RunIfChild()
	floor.RunIfChild()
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

		for _, at := range shortPhases(r) {
			t.Errorf("results/%s has a rate for %v that was measured over less than %v", x.Name, at, harness.MinPhase)
		}

		readme, err := x.readme(r, x.figuresOf(r))
		if bytes.Contains(readme, []byte("{{")) {
			t.Errorf("readme/%s.md has a template action outside its section Reading", x.Name)
		}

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

// shortPhases returns the points that have a real rate, and a run shorter than harness.MinPhase.
// It cannot judge a point without the metric wall_s.
func shortPhases(r *harness.Result) (short []harness.Point) {
	for _, s := range r.Samples {
		if s.Simulated || !strings.HasSuffix(s.Metric, "_per_s") || slices.Contains(short, s.Point) {
			continue
		}

		// These are jobs of a given size, which cannot last longer.
		name := r.Manifest.Experiment
		if (name == "namespace" && s.Case == "build") || (name == "imagenet-scale" && s.System == "local disk") {
			continue
		}

		if walls := r.Values(s.Point, "wall_s"); len(walls) > 0 && slices.Min(walls) < harness.MinPhase.Seconds() {
			short = append(short, s.Point)
		}
	}
	return short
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
		_, err := tr.epoch(t.Context(), trainingJob{trainingLoop: trainingLoops[0]}, 0)
		if (err == nil) != (tt.want == "") || (err != nil && !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%s: %v, want %q", tt.script, err, tt.want)
		}
	}
}
