//go:build e2e

package lab

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/sim/saved"
)

// TestSimShrinkTargets checks how arguments select the run to minimize and the output file.
func TestSimShrinkTargets(t *testing.T) {
	dir := t.TempDir()
	run := saved.Run{
		Format: saved.Format, Version: "other", Name: "a-name", Seed: 17,
		Scenario: strings.TrimPrefix(tinyScenario, "\n"),
	}
	path := filepath.Join(dir, "seed-17.yaml")
	if err := run.Save(path); err != nil {
		t.Fatal(err)
	}

	file := scenarioFile(t, tinyScenario)
	for _, tt := range []struct {
		target shrinkTarget
		args   []string
		name   string
		seed   uint64
		out    string
	}{
		{shrinkTarget{}, []string{path}, "a-name", 17, filepath.Join(dir, "seed-17.small.yaml")},
		{shrinkTarget{out: "mine"}, []string{path}, "a-name", 17, "mine"},
		{shrinkTarget{seed: 5, seedSet: true}, nil, "swarm-5", 5, "seed-5.small.yaml"},
		{shrinkTarget{seed: 6, seedSet: true, name: file}, nil, "tiny", 6, "tiny-6.small.yaml"},
	} {
		s, err := tt.target.load(tt.args)
		if err != nil || s.Name != tt.name || tt.target.seed != tt.seed || tt.target.out != tt.out {
			t.Errorf("%q: %v, %+v of %+v", tt.args, err, tt.target, s)
		}
	}

	for _, tt := range []struct {
		args []string
		want string
	}{
		{nil, "no run specified"},
		{[]string{path, "--seed", "3"}, "without a file"},
		{[]string{path, "--scenario", "mixed"}, "without a file"},
		{[]string{"--scenario", "mixed"}, "no run specified"},
		{[]string{"--scenario", "none", "--seed", "1"}, "mixed"},
		{[]string{path, "--runs", "0"}, "--runs 0"},
		{[]string{file}, "not a saved run"},
		{[]string{path, path}, "at most 1 arg"},
		{[]string{path, "--quiet"}, "the run does not fail"},
	} {
		out, _, err := runSplit(t.Context(), append([]string{"sim", "shrink"}, tt.args...)...)
		if err == nil || !strings.Contains(err.Error(), tt.want) || out != "" {
			t.Errorf("%q: %v, %q; want an error with %q", tt.args, err, out, tt.want)
		}
	}
}
