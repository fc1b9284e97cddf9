package model

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/forebay/forebay/system/host/textfile"
)

// maxFileBytes limits the size of a model file, so that a wrong path, such as a core dump, cannot
// exhaust memory. Real models take a few kilobytes.
const maxFileBytes = 1 << 20

//go:embed default.json
var defaultFile []byte

// Default returns the model that scenarios use unless they name another. Its fields Commit, Time
// and Machine say where it was calibrated.
func Default() *Model {
	m, err := Parse(defaultFile)
	if err != nil {
		panic(fmt.Sprintf("sim/model/default.json: %v", err))
	}
	return m
}

// Load reads a model file. It rejects unknown keys, other format versions and out-of-range values.
func Load(path string) (*Model, error) {
	text, err := textfile.ReadUpTo(path, maxFileBytes)
	if err != nil {
		return nil, fmt.Errorf("read model: %w; create one with forebay-lab calibrate --out FILE", err)
	}

	m, err := Parse(text)
	if err != nil {
		return nil, fmt.Errorf("model %s: %w", path, err)
	}
	return m, nil
}

// Parse decodes a model file and reports all invalid values at once. It checks the version first,
// because other versions have different keys.
func Parse(text []byte) (*Model, error) {
	if len(text) > maxFileBytes {
		return nil, fmt.Errorf("larger than %d bytes, so not a model file", maxFileBytes)
	}

	var v struct {
		Version *int `json:"version"`
	}
	if err := json.Unmarshal(text, &v); err != nil {
		return nil, fmt.Errorf("invalid JSON: %w", err)
	}
	if v.Version == nil || *v.Version != Version {
		return nil, fmt.Errorf("version is not %d, the only supported one: calibrate again", Version)
	}

	m := &Model{}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(m); err != nil {
		return nil, fmt.Errorf("decode: %w", err)
	}
	return m, m.Check()
}

// Encode returns the model as JSON with a stable key order. It rejects any model that Parse would
// reject, so that a bad calibration fails immediately.
func (m *Model) Encode() ([]byte, error) {
	if err := m.Check(); err != nil {
		return nil, err
	}
	text, err := json.MarshalIndent(m, "", "  ")
	return append(text, '\n'), err
}

// Upper bounds on the values in a model.
const (
	maxNs    = 1e9
	maxCores = 4096
	maxRate  = 1e12

	maxSpread = 3 // At this spread, the 99th percentile is 1,000 times the median.
)

// Check returns an error that lists all out-of-range values by their JSON keys. It does not check
// whether the values are plausible.
func (m *Model) Check() error {
	c := &validator{}
	if m.Cores < 1 || m.Cores > maxCores {
		c.fail("cores", float64(m.Cores), fmt.Sprintf("1 to %d", maxCores))
	}

	c.ns("latencyWaitNs", m.LatencyNs)
	c.ns("wakeupNs", m.WakeupNs)
	c.ns("startWaitNs", m.StartNs)
	c.share("startQueueShare", m.StartShare)
	c.ns("idleNs", m.IdleNs)
	c.ns("sleepNs", m.SleepNs)
	c.share("slack", m.Slack)
	c.share("spinShare", m.SpinShare)
	c.spread("queueSpread", m.QueueSpread)
	c.spread("messageSpread", m.MessageSpread)

	for _, name := range slices.Sorted(maps.Keys(m.Methods)) {
		x := m.Methods[name]
		for _, e := range []struct {
			name string
			End
		}{{"client", x.Client}, {"server", x.Server}} {
			at := fmt.Sprintf("methods[%q].%s.", name, e.name)
			c.ns(at+"callNs", e.CallNs)
			c.ns(at+"messageNs", e.MessageNs)
			c.ns(at+"kibNs", e.KiBNs)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(m.Operations)) {
		x := m.Operations[name]
		at := fmt.Sprintf("operations[%q].", name)
		c.ns(at+"clientNs", x.ClientNs)
		c.ns(at+"serverNs", x.ServerNs)
		c.ns(at+"clientEntryNs", x.ClientEntryNs)
		c.ns(at+"serverEntryNs", x.ServerEntryNs)
	}

	c.tableKeys("methods", slices.Sorted(maps.Keys(m.Methods)), nil)
	c.tableKeys("operations", slices.Sorted(maps.Keys(m.Operations)),
		[]string{Status, List, Create, Complete, Mkdir, Other})
	c.ns("journal.entryNs", m.Journal.EntryNs)
	c.ns("journal.syncWaitNs", m.Journal.SyncNs)
	c.ns("disk.createNs", m.Disk.CreateNs)
	c.ns("disk.writeKiBNs", m.Disk.WriteKiBNs)
	c.ns("disk.syncNs", m.Disk.SyncCPUNs)
	c.ns("disk.syncWaitNs", m.Disk.SyncNs)
	c.spread("disk.syncSpread", m.Disk.SyncSpread)
	if r := m.Disk.BytesPerSecond; !(r >= 1 && r <= maxRate) {
		c.fail("disk.writeBytesPerSecond", r, fmt.Sprintf("1 to %g", maxRate))
	}

	c.ns("store.openNs", m.Store.OpenNs)
	c.ns("store.readKiBNs", m.Store.ReadKiBNs)
	c.ns("store.writeNs", m.Store.WriteNs)
	c.ns("store.writeKiBNs", m.Store.WriteKiBNs)
	c.ns("store.commitWaitNs", m.Store.CommitNs)
	c.ns("store.flushKiBWaitNs", m.Store.FlushKiBNs)
	return c.err
}

// validator accumulates validation errors.
type validator struct{ err error }

func (c *validator) fail(key string, value float64, want string) {
	c.err = errors.Join(c.err, fmt.Errorf("%s: %v, want %s", key, value, want))
}

// ns validates a duration in nanoseconds. Fractions are allowed, because a per-KiB cost can be less
// than a nanosecond.
func (c *validator) ns(key string, value float64) {
	if !(value >= 0 && value <= maxNs) || math.IsNaN(value) {
		c.fail(key, value, fmt.Sprintf("0 to %g nanoseconds", maxNs))
	}
}

// spread validates a standard deviation. The negated comparison also rejects NaN.
func (c *validator) spread(key string, value float64) {
	if !(value >= 0 && value <= maxSpread) {
		c.fail(key, value, fmt.Sprintf("0 to %v", maxSpread))
	}
}

// tableKeys validates the keys of Model.Methods or Model.Operations. The keys must include Other
// and, unless allowed is nil, must all be listed in allowed.
func (c *validator) tableKeys(key string, names, allowed []string) {
	if !slices.Contains(names, Other) {
		c.err = errors.Join(c.err, fmt.Errorf("%s: missing the default entry %q", key, Other))
	}
	for _, name := range names {
		if allowed != nil && !slices.Contains(allowed, name) {
			c.err = errors.Join(c.err, fmt.Errorf("%s: unknown key %q: want one of %v", key, name, allowed))
		}
	}
}

func (c *validator) share(name string, x float64) {
	if !(x >= 0 && x <= 1) {
		c.fail(name, x, "0 to 1")
	}
}
