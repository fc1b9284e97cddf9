// Package study runs a simulator scenario for every combination of some parameters and several
// seeds. It implements `forebay-lab sim experiment`, and docs/guide/experiments.md describes its
// files.
//
// Each run has its own process, so that a crash or a large heap affects only that run. Its outcome
// is saved under a name derived from its scenario and seed. Resuming, sharding and merging all
// follow from that: a run is done if the same binary has written its file, and the output is
// computed from the files.
package study

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/host/textfile"
	"github.com/forebay/forebay/workloads/keys"
)

// Study is a validated experiment file.
type Study struct {
	Name        string
	Description string
	Seeds       int // the seeds are 1 to Seeds
	Axes        []Axis
	Plots       []Plot
	Cells       []Cell // every combination of the axes' values; the last axis varies fastest

	text  []byte
	notes []string // see Scenario.Notes
}

// Axis is a parameter that varies.
type Axis struct {
	Name     string
	Labels   []string         // its values, as written in the file
	settings [][]spec.Setting // for each label
}

// Cell is one combination of values.
type Cell struct {
	Labels      []string // one for each axis
	Scenario    *spec.Scenario
	MemoryBytes int64 // estimated for one run

	name   string // for messages
	digest string
}

// file is the content of an experiment file. Mappings are nodes, because their order matters.
type file struct {
	Description string    `yaml:"description"`
	Scenario    yaml.Node `yaml:"scenario"`
	Set         yaml.Node `yaml:"set"`
	Axes        yaml.Node `yaml:"axes"`
	Seeds       *int      `yaml:"seeds"`
	Plots       []Plot    `yaml:"plots"`
}

const (
	defaultSeeds = 6 // the fewest that give a 95% confidence interval for a median
	maxCells     = 10_000
	maxRuns      = 1_000_000
)

// Load reads an experiment file and validates all of its scenarios. overrides apply after the key
// "set" of the file. Relative paths in the file start at the working directory.
func Load(path string, overrides ...spec.Setting) (*Study, error) {
	text, err := textfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("read the experiment: %w", err)
	}
	return Parse(strings.TrimSuffix(filepath.Base(path), filepath.Ext(path)), text, overrides...)
}

// Parse is like Load for the text of a file.
func Parse(name string, text []byte, overrides ...spec.Setting) (*Study, error) {
	s := &Study{Name: name, text: text}
	if err := s.parse(overrides); err != nil {
		return nil, fmt.Errorf("experiment %s: %w", name, err)
	}
	return s, nil
}

func (s *Study) parse(overrides []spec.Setting) error {
	if _, err := keys.Parse(bytes.NewReader(s.text)); err != nil { // This detects duplicate keys.
		return err
	}

	var f file
	d := yaml.NewDecoder(bytes.NewReader(s.text))
	d.KnownFields(true)
	if err := d.Decode(&f); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("%w\nthe keys are description, scenario, set, axes, seeds and plots; those of a plot are "+
			"metric, against, phase, where, name, title, xLabel, logX and logY", err)
	}

	s.Description, s.Plots, s.Seeds = f.Description, f.Plots, *cmp.Or(f.Seeds, new(defaultSeeds))
	base, common, err := baseOf(&f)
	if err != nil {
		return err
	}

	if err := s.parseAxes(&f.Axes, overrides); err != nil {
		return err
	}
	if err := s.expand(base, append(common, overrides...)); err != nil {
		return err
	}
	return s.checkPlots()
}

// baseOf returns the scenario that f names, and the settings that all cells share. A scenario that
// is written out in f is returned as settings, because it may be incomplete without the axes.
func baseOf(f *file) (base *spec.Scenario, settings []spec.Setting, err error) {
	switch f.Scenario.Kind {
	case yaml.ScalarNode:
		base, err = spec.Load(f.Scenario.Value)
	case yaml.MappingNode:
		base = &spec.Scenario{}
		settings, err = settingsOf(&f.Scenario)
	default:
		err = errors.New("scenario: want a file, the name of a built-in scenario, or the keys of a scenario")
	}

	if err != nil || f.Set.IsZero() {
		return base, settings, err
	}

	more, err := settingsOf(&f.Set)
	return base, append(settings, more...), err
}

// settingsOf returns the entries of a mapping in order.
func settingsOf(n *yaml.Node) (settings []spec.Setting, err error) {
	n = cmp.Or(n.Alias, n)
	if n.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("line %d: want keys with their values, such as {workers: 3}", n.Line)
	}

	for pair := range slices.Chunk(n.Content, 2) {
		s := spec.Setting{Key: pair[0].Value}
		if err := pair[1].Decode(&s.Value); err != nil {
			return nil, err
		}
		settings = append(settings, s)
	}
	return settings, nil
}

// parseAxes reads the axes. It refuses a key that a later axis would overwrite, whether an earlier
// axis or one of overrides sets it.
func (s *Study) parseAxes(n *yaml.Node, overrides []spec.Setting) error {
	if n.Kind != yaml.MappingNode || len(n.Content) == 0 {
		return errors.New("axes: want at least one key with a list of values, such as {workers: [3, 10]}")
	}

	earlier := slices.Clone(overrides)
	for pair := range slices.Chunk(n.Content, 2) {
		a, err := parseAxis(pair[0].Value, cmp.Or(pair[1].Alias, pair[1]))
		if err != nil {
			return fmt.Errorf("axis %s: %w", pair[0].Value, err)
		}

		own := slices.Concat(a.settings...)
		for _, e := range earlier {
			if slices.ContainsFunc(own, func(o spec.Setting) bool { return overwrites(o.Key, e.Key) }) {
				return fmt.Errorf("axis %s would overwrite %s, which --set or an earlier axis sets", a.Name, e.Key)
			}
		}
		s.Axes, earlier = append(s.Axes, a), append(earlier, own...)
	}
	return nil
}

// overwrites reports whether the key later is the key earlier, or contains it.
func overwrites(later, earlier string) bool {
	return strings.HasPrefix(strings.TrimPrefix(earlier, "config.")+".", strings.TrimPrefix(later, "config.")+".")
}

// parseAxis reads a list of values for the key name, or a mapping from labels to settings.
func parseAxis(name string, n *yaml.Node) (Axis, error) {
	a := Axis{Name: name}
	switch {
	case slices.Contains(columnsAfterAxes(), name):
		return a, errors.New("the output has a column of that name; to repeat runs, set seeds outside axes")
	case len(n.Content) == 0:
		return a, errors.New("want a list of values, or a mapping from labels to the keys that each one sets")
	case n.Kind == yaml.MappingNode:
		for pair := range slices.Chunk(n.Content, 2) {
			settings, err := settingsOf(pair[1])
			if err != nil {
				return a, err
			}
			a.Labels, a.settings = append(a.Labels, pair[0].Value), append(a.settings, settings)
		}
		return a, nil
	}

	for _, item := range n.Content {
		s := spec.Setting{Key: name}
		if item.Kind != yaml.ScalarNode || item.Decode(&s.Value) != nil {
			return a, fmt.Errorf("line %d: a compound value needs a label: write {LABEL: {%s: VALUE}}", item.Line, name)
		}
		a.Labels, a.settings = append(a.Labels, item.Value), append(a.settings, []spec.Setting{s})
	}
	return a, nil
}

// expand builds and validates the cells.
func (s *Study) expand(base *spec.Scenario, common []spec.Setting) error {
	cells := 1
	for _, a := range s.Axes {
		cells *= len(a.Labels)
		if cells > maxCells {
			return fmt.Errorf("the axes have more than %d combinations: split the experiment", maxCells)
		}
	}

	if s.Seeds < 1 || s.Seeds > maxRuns/cells {
		return fmt.Errorf("seeds is %d: want 1 to %d", s.Seeds, maxRuns/cells)
	}

	seen := map[string]string{} // the name of the cell with each digest
	for i := range cells {
		var c Cell
		var parts []string
		settings := slices.Clone(common)
		stride := cells
		for _, a := range s.Axes {
			stride /= len(a.Labels)
			k := i / stride % len(a.Labels)
			c.Labels, settings = append(c.Labels, a.Labels[k]), append(settings, a.settings[k]...)
			parts = append(parts, a.Name+"="+a.Labels[k])
		}

		c.name = strings.Join(parts, ", ")
		var err error
		c.Scenario, err = base.With(settings...)
		if err == nil {
			c.digest, err = c.Scenario.Digest()
		}

		if err != nil {
			return fmt.Errorf("with %s: %w", c.name, err)
		} else if twin, ok := seen[c.digest]; ok {
			return fmt.Errorf("(%s) and (%s) are the same scenario: remove one of the values", twin, c.name)
		}

		c.MemoryBytes = c.Scenario.EstimateMemory()
		seen[c.digest] = c.name
		s.Cells, s.notes = append(s.Cells, c), append(s.notes, c.Scenario.Notes()...)
		slices.Sort(s.notes)
		s.notes = slices.Compact(s.notes)
	}
	return nil
}

// Run identifies one simulation.
type Run struct {
	*Cell
	Seed int
}

// String describes the run in a message.
func (r Run) String() string { return fmt.Sprintf("%s, seed %d", r.name, r.Seed) }

// Shard selects every Count-th run, starting with run Index. The zero Shard selects all runs.
type Shard struct{ Index, Count int }

// ParseShard parses I/N, where I counts from 0, as the indexes of Kubernetes jobs do.
func ParseShard(text string) (s Shard, err error) {
	_, err = fmt.Sscanf(text, "%d/%d", &s.Index, &s.Count)
	if err != nil || text != fmt.Sprintf("%d/%d", s.Index, s.Count) || s.Index < 0 || s.Index >= s.Count {
		return Shard{}, fmt.Errorf("the shard is %q: want I/N with I from 0 to N-1, such as 0/3", text)
	}
	return s, nil
}

// Runs returns the runs of a shard, ordered by cell and then by seed.
func (s *Study) Runs(shard Shard) (runs []Run) {
	for i := range len(s.Cells) * s.Seeds {
		if i%max(shard.Count, 1) == shard.Index {
			runs = append(runs, Run{&s.Cells[i/s.Seeds], i%s.Seeds + 1})
		}
	}
	return runs
}
