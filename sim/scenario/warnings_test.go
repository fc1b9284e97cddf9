package scenario

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/sim/scenario/spec"
)

// TestWarnings checks that a run reports exactly the faults that were due after its workload.
func TestWarnings(t *testing.T) {
	const cluster = "masters: 1\nworkers: 1\nclients: 1\nduration: 8s\n"
	for _, c := range []struct{ scenario, want string }{
		{"rate: 5\nmix: {write: 1}\nfaults: [{kind: slow-disk, at: 7s, for: 1s}]", ""},
		{"rate: 5\nmix: {write: 1}\nfaults: [{kind: slow-disk, at: 8s, for: 1s}]", "fault 1 (slow-disk at 8s)"},
		{
			"workload: {base: tf-small-files, files: 4, epochs: 1}\n" +
				"faults: [{kind: slow-disk, at: 0s, for: 1s}, {kind: kill-leader, at: 7s}]",
			"fault 2 (kill-leader at 7s) never fired",
		},
		{"rate: 5\nmix: {write: 1}\nfaults: [{kind: kill-masters, at: 0s, for: 1m}]", "no operation succeeded"},
	} {
		s, err := spec.Parse([]byte(cluster + c.scenario))
		if err != nil {
			t.Fatal(err)
		}

		r, err := Run(t.Context(), s, Options{Seed: 1})
		if err != nil {
			t.Fatal(err)
		}

		var text strings.Builder
		_ = r.Print(&text)
		if c.want == "" && len(r.Warnings) == 0 {
			continue
		}
		if len(r.Warnings) != 1 || c.want == "" || !strings.Contains(text.String(), "WARNING "+c.want) {
			t.Errorf("%s\nhas the warnings %q, want %q", c.scenario, r.Warnings, c.want)
		}
	}
}
