package workloads

import (
	"bytes"
	"cmp"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/host/textfile"
	"github.com/forebay/forebay/workloads/keys"
)

//go:embed builtin
var builtin embed.FS

// kinds maps the values of the key "kind" to their generators.
var kinds = map[string]func() generator{
	"training":       func() generator { return &training{} },
	"recommendation": func() generator { return &recommendation{} },
	"checkpoint":     func() generator { return &checkpoint{} },
	"model-load":     func() generator { return &modelLoad{} },
	"mdtest":         func() generator { return &mdtest{} },
	"olap":           func() generator { return &olap{} },
	"log-append":     func() generator { return &logAppend{} },
	"mix":            func() generator { return &mix{} },
	"replay":         func() generator { return &replay{} },
	"concurrent":     func() generator { return &concurrent{} },
}

// header holds the keys that every kind of workload has.
type header struct {
	Description string  `yaml:"description"`
	Kind        string  `yaml:"kind"`
	Seed        uint64  `yaml:"seed"`
	Scale       float64 `yaml:"scale"`
}

// Size is a number of bytes. In YAML it is a plain number, or a number with a unit as in 64KiB.
type Size = keys.Size

// Names returns the sorted names of the built-in workloads.
func Names() (names []string) {
	files, _ := fs.Glob(builtin, "builtin/*.yaml") // The pattern is valid.
	for _, f := range files {
		names = append(names, strings.TrimSuffix(filepath.Base(f), ".yaml"))
	}
	slices.Sort(names)
	return names
}

// Source returns the YAML text of a workload. name is a file if it contains a dot or a slash, and
// otherwise the name of a built-in workload.
func Source(name string) ([]byte, error) {
	if strings.ContainsAny(name, "./") {
		text, err := textfile.Read(name)
		if err != nil {
			return nil, fmt.Errorf("read the workload: %w", err)
		}
		return text, nil
	}
	return builtinSource(name)
}

func builtinSource(name string) ([]byte, error) {
	text, err := builtin.ReadFile("builtin/" + name + ".yaml")
	if err != nil {
		return nil, fmt.Errorf("unknown workload %q: want a YAML file, or one of %s", name, strings.Join(Names(), ", "))
	}
	return text, nil
}

// Load reads and validates the workload that name denotes; see Source. Each override has the form
// KEY=VALUE, where VALUE is YAML and KEY may name a nested key, as in mix.read=3.
func Load(name string, overrides ...string) (*Workload, error) {
	text, err := Source(name)
	if err != nil {
		return nil, err
	}
	return Parse(strings.TrimSuffix(filepath.Base(name), filepath.Ext(name)), text, overrides...)
}

// Parse is like Load for the text of a workload.
func Parse(name string, text []byte, overrides ...string) (*Workload, error) {
	values, err := keys.Parse(bytes.NewReader(text))
	var w *Workload
	if err == nil {
		w, err = build(values, overrides)
	}
	if err != nil {
		return nil, fmt.Errorf("workload %s: %w", name, err)
	}
	w.Name = name
	return w, nil
}

// build returns the workload that has the given keys. If the key "base" names a built-in workload,
// the keys of that workload are the defaults.
func build(values map[string]any, overrides []string) (*Workload, error) {
	values, err := withBase(values)
	if err != nil {
		return nil, err
	}

	if err := keys.Override(values, overrides); err != nil {
		return nil, err
	}

	kind, _ := values["kind"].(string)
	if kinds[kind] == nil {
		return nil, fmt.Errorf("kind is %q: want one of %s, or set base to a built-in workload",
			kind, strings.Join(slices.Sorted(maps.Keys(kinds)), ", "))
	}

	h := header{Seed: 1, Scale: 1}
	gen := kinds[kind]()
	if err := keys.Decode(values, &h, gen); err != nil {
		return nil, err
	}
	if !(h.Scale > 0 && h.Scale <= 1e6) { // also rejects NaN
		return nil, fmt.Errorf("scale is %v: want more than 0 and at most 1000000", h.Scale)
	}
	if err := gen.prepare(h.Scale); err != nil {
		return nil, err
	}

	values["seed"], values["scale"] = h.Seed, h.Scale
	return &Workload{Description: h.Description, Kind: kind, Keys: values, seed: h.Seed, gen: gen}, nil
}

// withBase returns a copy of values in which the key "base" is replaced by the keys of the built-in
// workload that it names.
func withBase(values map[string]any) (map[string]any, error) {
	merged := map[string]any{}
	if base, ok := values["base"]; ok {
		text, err := builtinSource(fmt.Sprint(base))
		if err == nil {
			merged, err = keys.Parse(bytes.NewReader(text))
		}
		if err != nil {
			return nil, fmt.Errorf("base: %w", err)
		}
	}

	maps.Copy(merged, values)
	delete(merged, "base")
	return merged, nil
}

// Limits on the keys. They keep the memory of a run bounded, and catch typos.
const (
	maxCount   = 10_000_000 // files, or operations in one phase
	maxThreads = 4096
	maxRounds  = 1000
	maxSize    = 64 << 30  // of a file
	maxRange   = 256 << 20 // of one ranged read, which is held in memory
)

// within returns an error unless low <= value <= high.
func within[T int | float64 | Size | time.Duration](key string, value, low, high T) error {
	if !(value >= low && value <= high) { // also rejects NaN
		return fmt.Errorf("%s is %v: want %v to %v", key, value, low, high)
	}
	return nil
}

// scaled multiplies the count *n by scale, keeping it at least 1, and validates it.
func scaled(key string, n *int, scale float64) error {
	if err := within(key, *n, 1, math.MaxInt32); err != nil {
		return err
	}
	*n = int(max(1, math.Round(float64(*n)*scale)))
	return within(key+" times scale", *n, 1, maxCount)
}

// oneOf returns an error unless value is one of the choices. An empty value becomes the first one.
func oneOf(key string, value *string, choices ...string) error {
	*value = cmp.Or(*value, choices[0])
	if !slices.Contains(choices, *value) {
		return errors.New(key + " is " + *value + ": want " + strings.Join(choices, " or "))
	}
	return nil
}
