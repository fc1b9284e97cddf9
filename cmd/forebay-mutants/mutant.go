package main

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
)

// maxSeeds limits the length of a sweep. A bug that needs more seeds would not be found in
// practice.
const maxSeeds = 10_000

// suffix is the file name extension of mutants.
const suffix = ".mutant"

// mutant is a deliberate bug, read from a file like this:
//
//	file: system/master/readindex.go
//	bug: a read is served without a leadership check
//	contract: linearizability
//	--- find
//		if err := r.j.VerifyLeader(ctx); err != nil {
//			return err
//		}
//	--- replace
//	--- end
//
// The code to find must occur exactly once in its file, ignoring layout and comments. There can be
// several find/replace pairs, and "--- in system/.../other.go" before a pair switches to another
// file.
//
// If the sweep misses the bug, the file says why, and may name a test that detects it:
//
//	shown-by: ./system/master/internal/namespace TestPermissions
//	why: all simulated users are the superuser
type mutant struct {
	Name     string  `json:"name"`
	File     string  `json:"file"` // slash-separated, relative to the checkout
	Bug      string  `json:"bug"`
	Contract string  `json:"contract"`
	Source   string  `json:"source,omitempty"` // the report of a similar bug in another system
	ShownBy  testRef `json:"shownBy,omitzero"`
	Why      string  `json:"why,omitempty"` // why the sweep misses the bug
	edits    []edit
}

// edit replaces one piece of code in one file.
type edit struct{ file, find, replace string }

// load reads the mutants in dir, sorted by name. It reports all parse errors together.
func load(dir string) ([]*mutant, error) {
	names, err := filepath.Glob(filepath.Join(dir, "*"+suffix))
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("%s: no *%s files; is -root the root of a checkout?", dir, suffix)
	}

	var all []*mutant
	var errs []error
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		m, err := parse(strings.TrimSuffix(filepath.Base(name), suffix), string(text))
		if err != nil {
			errs = append(errs, err)
		}
		all = append(all, m)
	}
	return all, errors.Join(errs...)
}

// parse parses a mutant file: "key: value" lines followed by the edits.
func parse(name, text string) (*mutant, error) {
	m := &mutant{Name: name}
	var errs []error
	addError := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("%s%s: "+format, append([]any{name, suffix}, args...)...))
	}
	head, body, _ := strings.Cut("\n"+text, "\n---")
	seen := map[string]bool{}
	lines := bufio.NewScanner(strings.NewReader(head))
	for lines.Scan() {
		key, value, _ := strings.Cut(lines.Text(), ":")
		if key == "" {
			continue
		}
		if seen[key] {
			addError("%s is given twice", key)
		}

		seen[key] = true
		if err := m.set(key, strings.TrimSpace(value)); err != nil {
			addError("%w", err)
		}
	}

	needed := []string{"file", "bug", "contract"}
	if seen["shown-by"] {
		needed = append(needed, "why")
	}

	for _, key := range needed {
		if !seen[key] {
			addError("%s is missing", key)
		}
	}

	var err error
	m.edits, err = parseEdits(m.File, "---"+body)
	if err != nil {
		addError("%w", err)
	}
	return m, errors.Join(errs...)
}

func (m *mutant) set(key, value string) error {
	if value == "" {
		return fmt.Errorf("%q has no value: want key: value", key)
	}

	switch key {
	case "file":
		m.File = value
		return checkFile(value)
	case "bug":
		m.Bug = value
	case "contract":
		m.Contract = value
	case "source":
		m.Source = value
	case "why":
		m.Why = value
	case "shown-by":
		return m.ShownBy.set(value)
	default:
		return fmt.Errorf("unknown key %q: want file, bug, contract, source, why or shown-by", key)
	}
	return nil
}

// parseEdits parses the text after the header. Each edit is an optional "in" marker, a "find"
// marker, and a "replace" marker. The last line must be the "end" marker.
func parseEdits(file, text string) ([]edit, error) {
	var edits []edit
	var into *string // the string that receives the lines after the last marker
	for line := range strings.Lines(text) {
		marker, isMarker := strings.CutPrefix(strings.TrimSuffix(line, "\n"), "--- ")
		switch last := len(edits) - 1; {
		case !isMarker && into != nil:
			*into += line
		case isMarker && strings.HasPrefix(marker, "in ") && (into == nil || into == &edits[last].replace):
			file = strings.TrimPrefix(marker, "in ")
			into = nil
			if err := checkFile(file); err != nil {
				return nil, err
			}
		case marker == "find" && (into == nil || into == &edits[last].replace):
			edits = append(edits, edit{file: file})
			into = &edits[last+1].find
		case marker == "replace" && last >= 0 && into == &edits[last].find:
			into = &edits[last].replace
		case marker == "end" && last >= 0 && into == &edits[last].replace && strings.HasSuffix(text, "\n"+line):
			return edits, checkEdits(edits)
		default:
			return nil, fmt.Errorf(
				`line %q is out of place: want "--- find", code, "--- replace", code, and finally "--- end"`,
				line)
		}
	}
	return nil, errors.New(`the last line is not "--- end"`)
}

func checkEdits(edits []edit) error {
	for i, e := range edits {
		if e.find == "" || e.find == e.replace {
			return fmt.Errorf("edit %d finds nothing or changes nothing", i+1)
		}
	}
	return nil
}

func checkFile(file string) error {
	production := strings.HasPrefix(file, "system/") || strings.HasPrefix(file, "fuse/")
	if !production || path.Clean(file) != file || !strings.HasSuffix(file, ".go") ||
		strings.HasSuffix(file, "_test.go") {
		return fmt.Errorf("file %q: want production code, system/.../name.go or fuse/.../name.go", file)
	}
	return nil
}

// apply returns the mutated sources by file name. It fails unless each edit matches exactly once.
func (m *mutant) apply(read func(file string) (string, error)) (map[string]string, error) {
	changed := map[string]string{}
	for i, e := range m.edits {
		source, ok := changed[e.file]
		if !ok {
			var err error
			source, err = read(e.file)
			if err != nil {
				return nil, err
			}
		}

		source, n := replaceCode(source, e.find, e.replace)
		if n != 1 {
			return nil, fmt.Errorf(
				"edit %d: the code occurs %d times in %s, want once: update %s%s to match the source",
				i+1, n, e.file, m.Name, suffix)
		}
		changed[e.file] = source
	}
	return changed, nil
}

// inCheckout returns a function that reads files below root, for use with apply.
func inCheckout(root string) func(file string) (string, error) {
	return func(file string) (string, error) {
		text, err := os.ReadFile(filepath.Join(root, filepath.FromSlash(file)))
		return string(text), err
	}
}
