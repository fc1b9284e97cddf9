package scenario

import (
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/spec"
)

// TestGroupPeriod checks that a group is active only between From and Until.
func TestGroupPeriod(t *testing.T) {
	s, err := spec.Parse([]byte(`
workers: 6
clients: 24
duration: 35s
files: 20
fileSize: 4KiB
groups:
  - {name: background, weight: 1, rate: 0.1, mix: {read: 1}}
  - {name: crowd, weight: 5, rate: 1, from: 10s, until: 25s, hot: {files: 1, share: 1}, mix: {read: 1}}
`))

	ok(t, err)
	r, err := Run(t.Context(), s, Options{Seed: 1})
	ok(t, err)
	if len(r.Violations) > 0 {
		t.Fatal(r.Violations)
	}

	for _, one := range r.Series.Samples {
		if calm := one.At <= 10*time.Second || one.At > 28*time.Second; calm && one.Operations > 10 {
			t.Errorf("%d operations in the second before %v, while the hot group is inactive", one.Operations, one.At)
		}
	}
}

// TestJobs checks that a scenario's job runs and appears in the report, and that a policy restores
// replicas after a zone is lost.
func TestJobs(t *testing.T) {
	s, err := spec.Parse([]byte(`
workers: 6
clients: 2
racks: 6
duration: 130s
files: 60
fileSize: 4KiB
rate: 0.2
mix: {read: 1}
jobs:
  - {at: 10s, kind: load, path: /shared}
  - {kind: copy, path: /nowhere, target: /copy}
policies:
  - {pattern: /shared, replicas: 2}
faults:
  - {at: 60s, kind: cut-zone, zone: z1, for: 70s}
`))

	ok(t, err)
	r, err := Run(t.Context(), s, Options{Seed: 1})
	ok(t, err)
	if j := r.Jobs[0]; len(r.Violations) > 0 || j.State != "done" || j.Files != 60 || j.Failed != 0 || j.Took <= 0 ||
		j.Took > 30*time.Second {
		t.Errorf("%v, %+v", r.Violations, j)
	}
	if j := r.Jobs[1]; j.State != "not submitted" {
		t.Errorf("a job on a missing path: %+v", j)
	}

	least, last := int64(120), r.Series.Samples[124].BlockReplicas
	for _, one := range r.Series.Samples[59:125] {
		least = min(least, one.BlockReplicas)
	}

	if before := r.Series.Samples[58].BlockReplicas; before != 120 || least >= 120 || last != 120 {
		t.Errorf("60 files had %d replicas, %d after a zone was lost, and %d at the end", before, least, last)
	}

	var text strings.Builder
	if err := r.Print(&text); err != nil || !strings.Contains(text.String(), "job load /shared: done after") {
		t.Errorf("%v: %s", err, text.String())
	}
}

// TestPoliciesAreChecked checks that invalid policies, jobs and group times are rejected before the
// run.
func TestPoliciesAreChecked(t *testing.T) {
	for text, want := range map[string]string{
		"policies: [{pattern: /a}]": "policy 1: ",
		"policies: [{pattern: /a, replicas: 1}, {pattern: '/[', replicas: 1}]":         "policy 2: ",
		"jobs: [{kind: load, path: /a}, {kind: lode, path: /a}]":                       "job 2: ",
		"jobs: [{kind: load, path: /a, at: 10s}]":                                      "within the scenario's",
		"groups: [{name: a, weight: 1, rate: 1, mix: {stat: 1}, from: 9s, until: 8s}]": "until after from",
		"groups: [{name: a, weight: 1, rate: 1, mix: {stat: 1}, from: -1s}]":           "until after from",
	} {
		if !strings.Contains(text, "groups") {
			text += "\nrate: 1\nmix: {stat: 1}"
		}
		if _, err := spec.Parse([]byte("workers: 1\nclients: 1\nduration: 10s\n" + text)); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

// TestColdDataMoves checks that a policy moves tables only if they are old enough, and that the
// series reports it.
func TestColdDataMoves(t *testing.T) {
	const base = "workers: 3\nclients: 1\nduration: 15s\nrate: 1\nmix: {scan: 1}\ntables: {count: 20, size: 4KiB}\n"
	for age, want := range map[string]int{"1h": 20, "1000000h": 0} {
		r := mustRun(t, parsed(t, base+"policies: [{pattern: /tables, moveTo: /archive, olderThan: "+age+"}]"), 1)
		if last := r.Series.Samples[len(r.Series.Samples)-1]; last.Moved != want || r.ViolationCount > 0 {
			t.Errorf("older than %s: %d have moved, want %d; %v", age, last.Moved, want, r.Violations)
		}
	}
}

// TestPersistBrownout runs the persist-brownout scenario with few writers, and checks that all
// acknowledged data reaches the under store.
func TestPersistBrownout(t *testing.T) {
	s, err := spec.Load("persist-brownout")
	ok(t, err)
	s.Workers, s.Clients = 4, 8
	r := mustRun(t, s, 1)
	if w := r.Kinds["write"]; r.ViolationCount > 0 || w.Count-w.Failed < 50 || r.Faults != len(s.Faults) {
		t.Errorf("%d writes, %d failed, %d faults; %v", w.Count, w.Failed, r.Faults, r.Violations)
	}
}

// TestDatasetSnapshotSparesMasters checks that reads reach the masters only in the live tree.
func TestDatasetSnapshotSparesMasters(t *testing.T) {
	s, err := spec.Parse([]byte(`{workers: 2, clients: 4, duration: 8s, rampUp: 1s, measureFrom: 6s, rate: 25,
files: 10, fileSize: 100, mix: {stat: 1, read: 1, list: 1}}`))
	ok(t, err)

	for _, s.DatasetSnapshot = range []bool{false, true} {
		r, err := Run(t.Context(), s, Options{Seed: 1})
		ok(t, err)

		m := r.Phases[0].Metrics
		spared := m["master_requests_per_s"] < 10
		if r.ViolationCount > 0 || m["operations_per_s"] < 50 || spared != s.DatasetSnapshot {
			t.Errorf("datasetSnapshot = %v: metrics %v, violations %v", s.DatasetSnapshot, m, r.Violations)
		}
	}
}
