// Package saved reads and writes saved simulator runs. A saved run consists of a scenario, a seed,
// the code version, a hash of the run's events (its history), and its failure, if any.
//
// A run is saved in one of two encodings. The first is a scenario file with a header of YAML
// comments, which `sim run --scenario` accepts unchanged. The second is a JSON object under the
// first key of a trace file. The package treats the scenario as opaque text. `sim sweep` and `sim
// shrink` write saved runs, and `sim replay` and `sim shrink` read them.
package saved

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"

	"github.com/forebay/forebay/system/host/textfile"
)

// Format is the version of both encodings. Increment it when they change.
const Format = 1

// Run is a saved run.
//
// A seed alone does not reproduce a run, because one extra random draw anywhere in the code changes
// all later ones. Run therefore includes the code version, and the history hash confirms that a
// replay was identical.
type Run struct {
	Format  int    `yaml:"-" json:"format"`
	Version string `yaml:"version" json:"version"` // code version; see Version
	Name    string `yaml:"name" json:"name"`       // scenario name
	Seed    uint64 `yaml:"seed" json:"seed"`
	// History is the hash of the run's events. It is empty if the run was interrupted.
	History string `yaml:"history,omitempty" json:"history,omitempty"`
	// Kind classifies the failure. It is the name of the oracle that reported a violation, or else
	// describes how the run ended.
	Kind string `yaml:"kind,omitempty" json:"kind,omitempty"`
	// Failure message; empty if the run passed.
	Failure string `yaml:"failure,omitempty" json:"failure,omitempty"`
	Note    string `yaml:"note,omitempty" json:"note,omitempty"`
	// Scenario is the YAML text of the scenario.
	Scenario string `yaml:"-" json:"scenario"`
}

// magic starts a saved run's file and is followed by the format number.
const magic = "# forebay-lab run, format "

// Write writes r as a scenario file.
func (r Run) Write(w io.Writer) error {
	head, err := yaml.Marshal(r)
	if err != nil {
		return fmt.Errorf("write saved run: %w", err)
	}

	var b strings.Builder
	fmt.Fprintf(&b, "%s%d\n", magic, Format)

	for line := range strings.Lines(string(head)) {
		b.WriteString("# " + line)
	}

	b.WriteString("\n" + r.Scenario)
	_, err = io.WriteString(w, b.String())
	return err
}

// Save atomically writes r to a file by renaming a temporary file. It does not fsync, because the
// run can be repeated.
func (r Run) Save(path string) error {
	var b bytes.Buffer
	err := r.Write(&b)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o755)
	}
	if err == nil {
		err = os.WriteFile(path+".new", b.Bytes(), 0o644)
	}
	if err == nil {
		err = os.Rename(path+".new", path)
	}
	return err
}

// Load reads a saved run in either encoding. It does not check the code version; see Check.
func Load(path string) (Run, error) {
	f, err := os.Open(path)
	if err != nil {
		return Run{}, fmt.Errorf("read saved run: %w", err)
	}
	defer func() { _ = f.Close() }()
	r, err := read(textfile.NewReader(f))
	if err != nil {
		return Run{}, fmt.Errorf("read saved run %s: %w", path, err)
	}
	return r, nil
}

// maxScenarioBytes limits the size of a scenario file.
const maxScenarioBytes = 16 << 20

// read detects the encoding by the first byte: a trace is JSON, and a saved scenario never starts
// with a brace.
func read(in io.Reader) (Run, error) {
	var first [1]byte
	if _, err := io.ReadFull(in, first[:]); err != nil {
		return Run{}, errors.New("the file is empty")
	}

	in = io.MultiReader(bytes.NewReader(first[:]), in)
	if first[0] == '{' {
		return readTrace(in)
	}

	text, err := io.ReadAll(io.LimitReader(in, maxScenarioBytes+1))
	if err != nil {
		return Run{}, err
	}
	if len(text) > maxScenarioBytes {
		return Run{}, fmt.Errorf("the file has more than %d bytes, too many for a scenario", maxScenarioBytes)
	}
	return parse(string(text))
}

var errNotSaved = errors.New("not a saved run: want a file written by sim run --trace, sim sweep or sim shrink; " +
	"to run a plain scenario, use sim run --scenario")

// readTrace reads only the first key of a trace, because traces are large and may be truncated.
func readTrace(in io.Reader) (r Run, err error) {
	d := json.NewDecoder(in)
	for _, want := range []json.Token{json.Delim('{'), "forebay"} {
		if got, err := d.Token(); err != nil || got != want {
			return r, errNotSaved
		}
	}
	if err := d.Decode(&r); err != nil {
		return r, fmt.Errorf("key \"forebay\": %w", err)
	}
	return r, r.checkFormat()
}

func (r Run) checkFormat() error {
	if r.Format != Format {
		return fmt.Errorf("the file has format %d, but this forebay-lab reads %d: use the version that wrote it (%s)",
			r.Format, Format, r.Version)
	}
	return nil
}

// parse parses a scenario file and its header.
func parse(text string) (r Run, err error) {
	first, rest, _ := strings.Cut(text, "\n")
	number, ok := strings.CutPrefix(first, magic)
	if !ok {
		return r, errNotSaved
	}

	if _, err := fmt.Sscan(number, &r.Format); err != nil {
		return r, fmt.Errorf("the first line is %q: want a format number at the end", first)
	}

	var head strings.Builder
	for line := range strings.Lines(rest) {
		comment, ok := strings.CutPrefix(line, "#")
		if !ok {
			break
		}
		head.WriteString(strings.TrimPrefix(comment, " "))
		rest = rest[len(line):]
	}

	if r.Format == Format { // other formats may have different keys
		d := yaml.NewDecoder(strings.NewReader(head.String()))
		d.KnownFields(true)
		if err := d.Decode(&r); err != nil {
			return r, fmt.Errorf("header: %w", err)
		}
	}

	r.Scenario = strings.TrimPrefix(rest, "\n")
	return r, r.checkFormat()
}

// Check returns an error if r was saved by a different code version, in which case the same seed
// may give a different run. Use CheckHistory to find out whether a replay really differed.
func (r Run) Check(version string) error {
	if r.Version != version {
		return fmt.Errorf(
			"the run was saved by forebay-lab %s, but this is %s, so the same seed may give a different run",
			r.Version, version)
	}
	return nil
}

// CheckHistory returns an error unless history equals the saved history.
func (r Run) CheckHistory(history string) error {
	switch {
	case r.History == "":
		return errors.New("no saved history to compare with: the run was interrupted")
	case r.History != history:
		return fmt.Errorf("the replay has history %s, but the saved run has %s", history, r.History)
	}
	return nil
}

// Version identifies the running code by its commit or, if the tree was modified or the commit is
// unknown, by a checksum of the executable. It is never empty.
func Version() string { return version() }

var version = sync.OnceValue(findVersion)

func findVersion() string {
	if build, ok := debug.ReadBuildInfo(); ok {
		if commit := commitOf(build.Settings); commit != "" {
			return commit
		}
	}

	path, err := os.Executable()
	if err != nil {
		return "unknown"
	}

	f, err := os.Open(path)
	if err != nil {
		return "unknown"
	}
	defer func() { _ = f.Close() }()

	sum := sha256.New()
	if _, err := io.Copy(sum, f); err != nil {
		return "unknown"
	}
	return fmt.Sprintf("binary-%.6x", sum.Sum(nil))
}

// commitOf returns the commit of a build from a clean tree, or "".
func commitOf(settings []debug.BuildSetting) (commit string) {
	for _, s := range settings {
		switch {
		case s.Key == "vcs.modified" && s.Value != "false":
			return ""
		case s.Key == "vcs.revision":
			commit = fmt.Sprintf("%.12s", s.Value)
		}
	}
	return commit
}
