package spec

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/workloads/keys"
	"github.com/forebay/forebay/workloads/trace"
)

// Hardware describes the machines. Zero values keep those of the cost model.
type Hardware struct {
	Cores       int  `yaml:"cores,omitempty"`
	MasterCores int  `yaml:"masterCores,omitempty"` // 0 means Cores
	NIC         Size `yaml:"nic,omitempty"`         // bytes per second in each direction
	Disk        Size `yaml:"disk,omitempty"`        // bytes per second, for reads and writes
}

// Network holds one-way latencies. Zero values keep those of world.DefaultTopology.
type Network struct {
	Rack      time.Duration `yaml:"rack,omitempty"`      // within a rack
	Zone      time.Duration `yaml:"zone,omitempty"`      // between the racks of a zone
	CrossZone time.Duration `yaml:"crossZone,omitempty"` // between zones
}

// Topology returns the simulated network that n describes.
func (n Network) Topology() world.Topology {
	t := world.DefaultTopology
	t.Rack, t.Zone, t.Far = cmp.Or(n.Rack, t.Rack), cmp.Or(n.Zone, t.Zone), cmp.Or(n.CrossZone, t.Far)
	return t
}

func (s *Scenario) checkHardware() (err error) {
	if n := s.Network; min(n.Rack, n.Zone, n.CrossZone) < 0 || max(n.Rack, n.Zone, n.CrossZone) > time.Second {
		err = errors.New("network: want latencies from 0 to 1s")
	}
	return errors.Join(err, checkRange("hardware.cores", s.Hardware.Cores, 0, 1024),
		checkRange("hardware.masterCores", s.Hardware.MasterCores, 0, 1024))
}

// A Setting assigns a value to a key of a scenario, such as store.latency, or of the production
// configuration, such as worker.eviction. A nil value restores the default.
type Setting struct {
	Key   string
	Value any // as decoded from YAML
}

// ParseSettings parses arguments of the form KEY=VALUE, where VALUE is YAML.
func ParseSettings(args []string) (settings []Setting, err error) {
	for _, arg := range args {
		key, text, _ := strings.Cut(arg, "=")
		s := Setting{Key: key}
		if key == "" || text == "" || yaml.Unmarshal([]byte(text), &s.Value) != nil {
			return nil, fmt.Errorf("%q: want KEY=VALUE, with a value in YAML", arg)
		}
		settings = append(settings, s)
	}
	return settings, nil
}

// configSections lists the top-level keys of the production configuration.
var configSections = []string{"master", "worker", "client", "executor", "security", "gateway", "log"}

// With returns a validated copy of the scenario with the settings applied in order.
func (s *Scenario) With(settings ...Setting) (*Scenario, error) {
	values, err := keys.Of(s)
	if err != nil {
		return nil, err
	}

	production := map[string]any{}
	flatten(production, "", s.Config)

	for _, set := range settings {
		// Copy the value, because a later setting may modify a part of it.
		copied, err := keys.Of(map[string]any{"value": set.Value})
		key := strings.TrimPrefix(set.Key, "config.")
		switch section, _, _ := strings.Cut(key, "."); {
		case err != nil:
		case key == "config":
			flatten(production, "", copied["value"])
		case key != set.Key || slices.Contains(configSections, section):
			flatten(production, key, copied["value"])
		default:
			err = keys.Set(values, key, copied["value"])
		}

		if err != nil {
			return nil, fmt.Errorf("set %s: %w", set.Key, err)
		}
	}

	values["config"] = production
	changed := &Scenario{Name: s.Name}
	if err := keys.Decode(values, changed); err != nil {
		return nil, err
	}
	return changed, changed.Check()
}

// flatten stores the leaves of value in flat under their dotted keys, and removes those that are
// nil.
func flatten(flat map[string]any, key string, value any) {
	switch v := value.(type) {
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(v)) {
			flatten(flat, strings.TrimPrefix(key+"."+name, "."), v[name])
		}
	case nil:
		maps.DeleteFunc(flat, func(k string, _ any) bool { return key == "" || strings.HasPrefix(k+".", key+".") })
	default:
		flat[key] = v
	}
}

// simulatedKeys lists the prefixes of the configuration keys that affect a simulation. The others
// concern addresses, directories, credentials, or components that are not simulated.
var simulatedKeys = []string{
	"master.root.sync", "master.block.", "master.placement", "master.session.", "master.worker.", "master.jobs.",
	"master.journal.election.", "master.journal.stall.", "worker.stall.", "worker.pack.",
	"worker.tiers", "worker.watermark.", "worker.eviction", "worker.heartbeat", "worker.scrub.",
	"worker.promote.", "worker.demote.", "executor.", "client.read", "client.writetype", "client.consistency",
	"client.block.", "client.replication.", "client.timeout", "client.keepalive", "client.prefetch",
}

// Settings returns the production configuration: Config, together with the scenario keys that are
// short for a configuration key.
func (s *Scenario) Settings() (*config.Config, error) {
	flat := map[string]any{}
	flatten(flat, "", s.Config)
	text, err := yaml.Marshal(flat)
	if err != nil {
		return nil, err
	}

	loaded, err := config.Parse("config", text)
	if err != nil {
		return nil, errors.New("config: " + dfs.DetailOf(err))
	}

	for _, key := range slices.Sorted(maps.Keys(flat)) {
		if !slices.ContainsFunc(simulatedKeys, func(prefix string) bool { return strings.HasPrefix(key, prefix) }) {
			err = errors.Join(err, fmt.Errorf("config: %s would have no effect in the simulator: remove it", key))
		}
	}

	c := loaded.Config
	defaults := cluster.DefaultSettings()

	// unset reports whether Config lacks key. If it has the key, the short form must be absent.
	unset := func(key, short string, hasShort bool) bool {
		if flat[key] != nil && hasShort {
			err = errors.Join(err, fmt.Errorf("%s is an alias for %s, and both are set: set one to null", short, key))
		}
		return flat[key] == nil
	}
	if unset("worker.tiers", "workerCache", s.WorkerCache != 0) {
		c.Worker.Tiers[0].Capacity = cmp.Or(config.Size(s.WorkerCache), defaults.Worker.Tiers[0].Capacity)
	}

	if unset("master.root.sync", "syncInterval", s.SyncInterval != 0) {
		c.Master.Root.Sync = defaults.Master.Root.Sync
		if s.SyncInterval > 0 {
			c.Master.Root.Sync = s.SyncInterval.String()
		}
	}

	if unset("master.session.timeout", "sessionTimeout", s.SessionTimeout != 0) && s.SessionTimeout > 0 {
		c.Master.Session.Timeout = s.SessionTimeout
		if flat["client.keepalive"] == nil {
			c.Client.KeepAlive = s.SessionTimeout / 2
		}
	}

	if unset("master.worker.lost.timeout", "workerLostAfter", s.WorkerLostAfter != 0) {
		c.Master.Worker.Lost.Timeout = cmp.Or(s.WorkerLostAfter, c.Master.Worker.Lost.Timeout)
	}
	if unset("client.block.size", "blockSize", s.BlockSize != 0) {
		c.Client.Block.Size = config.Size(s.BlockSize)
	}
	if unset("client.replication.durable", "replicas", s.Replicas != 0) {
		c.Client.Replication.Durable = max(s.Replicas, 1)
	}

	unset("client.writetype", "writeTypes", len(s.WriteTypes) > 0)
	return c, err
}

// Resolved returns a copy of the scenario whose short keys agree with c, the result of settings.
// Operations and oracles read those keys.
func (s Scenario) Resolved(c *config.Config) *Scenario {
	defaults := cluster.DefaultSettings()
	if total := cacheBytes(c); total != cacheBytes(defaults) {
		s.WorkerCache = Size(total)
	}
	if c.Master.Session.Timeout != defaults.Master.Session.Timeout {
		s.SessionTimeout = c.Master.Session.Timeout
	}
	if len(s.WriteTypes) == 0 && c.Client.WriteType != defaults.Client.WriteType {
		s.WriteTypes = map[string]int{c.Client.WriteType: 1}
	}

	interval, _ := dfs.ParseSyncInterval(c.Master.Root.Sync) // c is valid.
	if interval == dfs.SyncAuto {
		interval = dfs.MaxAutoSync
	}

	s.SyncInterval = max(interval, 0)
	s.WorkerLostAfter = c.Master.Worker.Lost.Timeout
	s.BlockSize = Size(c.Client.Block.Size)
	s.Replicas = c.Client.Replication.Durable
	return &s
}

// cacheBytes returns the capacity of one worker.
func cacheBytes(c *config.Config) (total int64) {
	for _, t := range c.Worker.Tiers {
		total += int64(t.Capacity)
	}
	return total
}

// Digest returns a hash of a valid scenario and of the model and traces that it refers to. Two runs
// of one program with the same digest and seed are identical.
func (s Scenario) Digest() (string, error) {
	s.Description = ""
	text, err := s.Text()
	h := sha256.New()
	_, _ = io.WriteString(h, text)
	flat := map[string]any{"model": s.Model}
	flatten(flat, "workload", s.Workload)

	for _, key := range slices.Sorted(maps.Keys(flat)) {
		if key != "model" && !strings.HasSuffix(key, ".trace") {
			continue
		}

		files, _, _ := trace.Files([]string{fmt.Sprint(flat[key])}) // The value need not be a path.
		for _, name := range files {
			f, openErr := os.Open(name)
			if openErr != nil {
				return "", openErr
			}

			_, readErr := io.Copy(h, f)
			err = errors.Join(err, readErr, f.Close())
		}
	}
	return fmt.Sprintf("%.10x", h.Sum(nil)), err
}
