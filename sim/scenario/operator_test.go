package scenario

import (
	"strings"
	"testing"
	"time"
)

// TestHotFilePolicy: a file that many read is served by as many workers as the policy allows, and by one again once it has cooled. Nobody
// reads a wrong byte on the way, and the group that makes it hot begins and ends when it should.
func TestHotFilePolicy(t *testing.T) {
	s, err := Parse([]byte(`
workers: 6
clients: 24
duration: 85s
files: 20
fileSize: 4KiB
policies:
  - {pattern: /elsewhere, hotReplicas: 5, hotReads: 1}
  - {pattern: /shared, hotReplicas: 3, hotReads: 5}
groups:
  - {name: everybody, weight: 1, rate: 0.1, mix: {read: 1}}
  - {name: crowd, weight: 5, rate: 1, from: 10s, until: 25s, hot: {files: 1, share: 1}, mix: {read: 1}}
`))
	ok(t, err)
	r, err := Run(t.Context(), s, Options{Seed: 1})
	ok(t, err)
	if len(r.Violations) > 0 {
		t.Fatal(r.Violations)
	}
	most := 0
	for _, one := range r.Series.Samples {
		most = max(most, one.Copies)
		if calm := one.At <= 10*time.Second || one.At > 28*time.Second; calm && one.Operations > 10 {
			t.Errorf("%d operations in the second before %v, while the crowd is away", one.Operations, one.At)
		}
	}
	if last := r.Series.Samples[len(r.Series.Samples)-1]; most != 3 || last.Copies != 1 {
		t.Errorf("at most %d workers had the hot file and %d have it in the end, want 3 and 1", most, last.Copies)
	}
}

// TestJobs: a job that the scenario asks for is submitted when its time has come, does its work, and is in the report. A policy's copies come
// back when the workers that had them are gone.
func TestJobs(t *testing.T) {
	s, err := Parse([]byte(`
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
	if j := r.Jobs[0]; len(r.Violations) > 0 || j.State != "done" || j.Files != 60 || j.Fails != 0 || j.Took <= 0 || j.Took > 30*time.Second {
		t.Errorf("%v, %+v", r.Violations, j)
	}
	if j := r.Jobs[1]; j.State != "not submitted" {
		t.Errorf("a job on nothing: %+v", j)
	}
	least, last := int64(120), r.Series.Samples[124].BlockCopies
	for _, one := range r.Series.Samples[59:125] {
		least = min(least, one.BlockCopies)
	}
	if before := r.Series.Samples[58].BlockCopies; before != 120 || least >= 120 || last != 120 {
		t.Errorf("of 60 files there were %d copies, %d after a zone was lost, and %d in the end", before, least, last)
	}
	var text strings.Builder
	if err := r.Print(&text); err != nil || !strings.Contains(text.String(), "job load /shared: done after") {
		t.Errorf("%v: %s", err, text.String())
	}
}

// TestPoliciesAreChecked: what the cluster would refuse in the middle of a run is refused before it begins.
func TestPoliciesAreChecked(t *testing.T) {
	for text, want := range map[string]string{
		"policies: [{pattern: /a}]": "policy 1: ",
		"policies: [{pattern: /a, replicas: 1}, {pattern: '/[', replicas: 1}]":         "policy 2: ",
		"jobs: [{kind: load, path: /a}, {kind: lode, path: /a}]":                       "job 2: ",
		"jobs: [{kind: load, path: /a, at: 10s}]":                                      "within the scenario's",
		"policies: [{pattern: /a, hotReads: 7, replicas: 1}]":                          "without hot replicas",
		"groups: [{name: a, weight: 1, rate: 1, mix: {stat: 1}, from: 9s, until: 8s}]": "until after from",
		"groups: [{name: a, weight: 1, rate: 1, mix: {stat: 1}, from: -1s}]":           "until after from",
	} {
		if !strings.Contains(text, "groups") {
			text += "\nrate: 1\nmix: {stat: 1}"
		}
		if _, err := Parse([]byte("workers: 1\nclients: 1\nduration: 10s\n" + text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

// TestColdDataMoves: a policy moves the tables if they are old enough, and the series shows it.
func TestColdDataMoves(t *testing.T) {
	const base = "workers: 3\nclients: 1\nduration: 15s\nrate: 1\nmix: {scan: 1}\ntables: {count: 20, size: 4KiB}\n"
	for age, want := range map[string]int{"1h": 20, "1000000h": 0} {
		r := run1(t, parsed(t, base+"policies: [{pattern: /tables, moveTo: /archive, olderThan: "+age+"}]"), 1)
		if last := r.Series.Samples[len(r.Series.Samples)-1]; last.Moved != want || r.ViolationCount > 0 {
			t.Errorf("older than %s: %d have moved, want %d; %v", age, last.Moved, want, r.Violations)
		}
	}
}

// TestPersistBrownout: the scenario with all of its faults and few writers. The judge finds each acknowledged byte in the under store.
func TestPersistBrownout(t *testing.T) {
	s, err := Load("persist-brownout")
	ok(t, err)
	s.Workers, s.Clients = 4, 8
	r := run1(t, s, 1)
	if w := r.Kinds["write"]; r.ViolationCount > 0 || w.Count-w.Failed < 50 || r.Faults != len(s.Faults) {
		t.Errorf("%d writes, %d failed, %d faults; %v", w.Count, w.Failed, r.Faults, r.Violations)
	}
}
