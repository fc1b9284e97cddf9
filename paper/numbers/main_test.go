package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/harness"
)

// TestMacrosFollowTheData checks that editing raw.csv changes a macro, and that a value that was
// not measured is an error.
func TestMacrosFollowTheData(t *testing.T) {
	root := t.TempDir()
	r := harness.New("speed", nil, nil)
	r.Manifest.Standard = true
	r.Add(harness.Point{Case: "read", System: "A"}, 1, harness.Metrics{"files_per_s": 1234})
	r.Missing("B", os.ErrNotExist)
	if err := r.Write(filepath.Join(root, "speed"), nil, nil); err != nil {
		t.Fatal(err)
	}

	macro := func(system string) (string, error) {
		file := filepath.Join(root, "numbers.txt")
		if err := os.WriteFile(file, []byte(`Rate speed .Median "read" "`+system+`" 0 "files_per_s"`),
			0o600); err != nil {
			t.Fatal(err)
		}
		return generate(root, file)
	}

	if got, err := macro("A"); err != nil || !strings.Contains(got, `\newcommand{\Rate}{1{,}234}`) {
		t.Errorf("%q, %v", got, err)
	}

	raw := filepath.Join(root, "speed", harness.RawFile)
	text, _ := os.ReadFile(raw)
	if err := os.WriteFile(raw, []byte(strings.Replace(string(text), "1234", "7.5", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := macro("A"); err != nil || !strings.Contains(got, `{7.5}`) {
		t.Errorf("after the edit: %q, %v", got, err)
	}

	for _, system := range []string{"B", "C"} {
		if got, err := macro(system); err == nil {
			t.Errorf("system %s has no data, but the macros are %q", system, got)
		}
	}
}

// TestPaperIsUpToDate checks that the committed macros match the committed results, and that the
// paper uses each macro.
func TestPaperIsUpToDate(t *testing.T) {
	want, err := generate("../../results", "../numbers.txt")
	if err != nil {
		t.Fatal(err)
	}

	if got, err := os.ReadFile("../numbers.tex"); err != nil || string(got) != want {
		t.Errorf("paper/numbers.tex is out of date: run make paper (%v)", err)
	}

	var paper []byte
	sections, _ := filepath.Glob("../sections/*.tex")
	for _, name := range sections {
		text, _ := os.ReadFile(name)
		paper = append(paper, text...)
	}

	for _, m := range regexp.MustCompile(`newcommand\{\\(\w+)`).FindAllStringSubmatch(want, -1) {
		if !regexp.MustCompile(`\\` + m[1] + `\b`).Match(paper) {
			t.Errorf("the paper does not use the macro %s", m[1])
		}
	}
}

// TestAnomalies checks that a row tells a measured delay from one that outlasted the wait, and that
// a missing pair is an error.
func TestAnomalies(t *testing.T) {
	r := harness.New("anomalies", nil, nil)
	add := func(pair string, notVisible float64) {
		r.Add(harness.Point{Case: pair, System: "A"}, 1, harness.Metrics{
			"delay_s": 75.84, "not_visible": notVisible, "stale_reads": 1, "torn_reads": 2, "lost_writes": 3,
			"vanished_files": 4, "two_winners": 5, "checked": 1200,
		})
	}

	add("two mounts", 0)
	if got, err := anomalies(harness.NumbersOf(r), "A"); err == nil {
		t.Errorf("one pair has no data, but the row is %q", got)
	}

	add("mount and direct writer", 1)
	const want = "75.8 & 1 & 2 & 3 & 4 & 5 & 1,200 & over 75 & 1 & 2 & 3 & 4 & 5 & 1,200"
	if got, err := anomalies(harness.NumbersOf(r), "A"); got != want || err != nil {
		t.Errorf("%q, %v; want %q", got, err, want)
	}
}
