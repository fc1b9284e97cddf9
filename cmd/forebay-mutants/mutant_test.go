package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const validMutant = `file: system/a/b.go
bug: it forgets
contract: durability
source: https://example.com/1
--- find
	one
--- replace
	uno
--- find
two
--- replace
--- end
`

// TestParse checks that every field and edit of a mutant file is parsed exactly, including line
// breaks.
func TestParse(t *testing.T) {
	m, err := parse("name", validMutant)
	if err != nil {
		t.Fatal(err)
	}

	if m.Name != "name" || m.File != "system/a/b.go" || m.Bug != "it forgets" ||
		m.Contract != "durability" || m.Source != "https://example.com/1" {
		t.Errorf("%+v", m)
	}

	if len(m.edits) != 2 || m.edits[0] != (edit{m.File, "\tone\n", "\tuno\n"}) ||
		m.edits[1] != (edit{m.File, "two\n", ""}) {
		t.Errorf("%+v", m.edits)
	}

	m, err = parse("name", strings.Replace(validMutant, "--- find\ntwo", "--- in system/c.go\n--- find\ntwo", 1))
	if err != nil || m.edits[0].file != "system/a/b.go" || m.edits[1].file != "system/c.go" ||
		m.edits[0].replace != "\tuno\n" {
		t.Errorf("%v, %+v", err, m.edits)
	}
}

// TestParseErrors checks that all errors in a file are reported together, with the file's name.
func TestParseErrors(t *testing.T) {
	change := func(from, to string) string { return strings.Replace(validMutant, from, to, 1) }
	for name, c := range map[string]struct{ text, want string }{
		"unknown key":             {change("bug:", "bugs:"), `unknown key "bugs"`},
		"twice":                   {change("bug:", "bug: x\nbug:"), "bug is given twice"},
		"no value":                {change("durability", ""), "has no value"},
		"not production code":     {change("system/a", "sim/a"), "production code"},
		"outside":                 {change("system/a", "system/../sim"), "production code"},
		"a test":                  {change("b.go", "b_test.go"), "production code"},
		"no edits":                {validMutant[:strings.Index(validMutant, "---")], `"--- find"`},
		"in with an invalid file": {change("--- find\ntwo", "--- in sim/c.go\n--- find\ntwo"), "production code"},
		"in after find":           {change("two\n", "--- in system/c.go\n"), "out of place"},
		"no end":                  {strings.TrimSuffix(validMutant, "--- end\n"), "--- end"},
		"text after end":          {validMutant + "more\n", "--- end"},
		"no replacement":          {change("--- replace\n\tuno\n", ""), "out of place"},
		"changes nothing":         {change("uno", "one"), "changes nothing"},
		"finds nothing":           {change("\tone\n", ""), "finds nothing"},
		"several errors":          {"bug: x\n", "file is missing\nname.mutant: contract is missing"},
	} {
		if _, err := parse("name", c.text); err == nil || !strings.Contains(err.Error(), c.want) ||
			!strings.Contains(err.Error(), "name.mutant") {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

// TestApply checks that each edit must match exactly once and applies to the result of the previous
// edits.
func TestApply(t *testing.T) {
	m, err := parse("name", validMutant)
	if err != nil {
		t.Fatal(err)
	}

	m.edits = append(m.edits, edit{"system/c.go", "five\n", ""})
	read := func(source string) func(string) (string, error) {
		return func(file string) (string, error) {
			if file == "system/c.go" {
				return "four\nfive\n", nil
			}
			return source, nil
		}
	}

	got, err := m.apply(read("zero\n\tone\ntwo\nthree\n"))
	if err != nil || got["system/a/b.go"] != "zero\n\tuno\n\nthree\n" ||
		got["system/c.go"] != "four\n\n" || len(got) != 2 {
		t.Errorf("%q, %v", got, err)
	}

	for source, want := range map[string]string{
		"\tone\n":             "edit 2: the code occurs 0 times in system/a/b.go",
		"\tone\n\tone\ntwo\n": "edit 1: the code occurs 2 times",
	} {
		if _, err := m.apply(read(source)); err == nil || !strings.Contains(err.Error(), want) ||
			!strings.Contains(err.Error(), "name.mutant") {
			t.Errorf("%q: %v, want %q", source, err, want)
		}
	}

	if _, err := m.apply(inCheckout(t.TempDir())); err == nil {
		t.Error("applying a mutant to a missing file succeeded")
	}
}

// TestLoad checks that mutants are sorted by name, that errors from all files are reported
// together, and that an empty directory is an error.
func TestLoad(t *testing.T) {
	dir := t.TempDir()
	if _, err := load(dir); err == nil || !strings.Contains(err.Error(), "no *.mutant files") {
		t.Errorf("empty directory: %v", err)
	}

	write := func(name, text string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	write("b.mutant", validMutant)
	write("a.mutant", validMutant)
	write("readme.md", "not one")
	all, err := load(dir)
	if err != nil || len(all) != 2 || all[0].Name != "a" || all[1].Name != "b" {
		t.Errorf("%v, %v", all, err)
	}

	write("c.mutant", "bug: x\n")
	write("d.mutant", "contract: x\n")
	if _, err := load(dir); err == nil || !strings.Contains(err.Error(), "c.mutant") ||
		!strings.Contains(err.Error(), "d.mutant") {
		t.Errorf("two bad files: %v", err)
	}
}

// TestOurMutants checks, without building, that this repository's mutants parse and still match the
// code.
func TestOurMutants(t *testing.T) {
	root := filepath.Join("..", "..")
	for _, dir := range []string{simMutants, realMutants} {
		all, err := load(filepath.Join(root, filepath.FromSlash(dir)))
		if err != nil {
			t.Fatal(err)
		}

		for _, m := range all {
			if _, err := m.apply(inCheckout(root)); err != nil {
				t.Errorf("%s: %v", m.Name, err)
			}
			if m.ShownBy != (testRef{}) {
				if err := m.ShownBy.check(root); err != nil {
					t.Errorf("%s: %v", m.Name, err)
				}
			}
		}
	}
}
