// Package spec reads, validates and generates scenarios: descriptions of a simulated cluster, its
// workload and its faults. It never runs one. docs/reference/simulator.md has the file format.
package spec

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/sim/scenarios"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/textfile"
)

// Scenario is the content of a scenario file. Sizes have units, as in Forebay's configuration. A
// scenario and a seed fully determine a run.
type Scenario struct {
	Name        string `yaml:"-"`
	Description string `yaml:"description,omitempty"`
	Masters     int    `yaml:"masters,omitempty"` // 1, 3 or 5; 0 means 3
	Workers     int    `yaml:"workers"`
	Clients     int    `yaml:"clients"`
	Racks       int    `yaml:"racks,omitempty"`
	// Duration is the length of the load. With Workload, it is only a limit, and 0 means 30
	// minutes.
	Duration time.Duration `yaml:"duration"`
	// MeasureFrom excludes the start of the run from the phase "all" of Report.Phases.
	MeasureFrom time.Duration `yaml:"measureFrom,omitempty"`
	// Config holds keys of the production configuration, as in forebay.yaml.
	Config   map[string]any `yaml:"config,omitempty"`
	Hardware Hardware       `yaml:"hardware,omitempty"`
	Network  Network        `yaml:"network,omitempty"`
	// Workload holds the keys of a generator from package workloads, which replaces Mix and Groups.
	Workload map[string]any `yaml:"workload,omitempty"`
	// Settle is the fault-free time between the end of the workload and the final check of all
	// files. Zero skips that check.
	Settle time.Duration `yaml:"settle,omitempty"`
	// Rollback ends the run by rolling the masters back to an older state, and reading files whose
	// discarded versions are still cached. It has no effect without Settle.
	Rollback bool `yaml:"rollback,omitempty"`
	// RecoverWithin, if not 0, is how soon after the last fault goodput must be back near the
	// offered load, and stay there.
	RecoverWithin time.Duration `yaml:"recoverWithin,omitempty"`

	Traffic `yaml:",inline"`

	Data `yaml:",inline"`

	Policies []Policy `yaml:"policies,omitempty"`
	Jobs     []Job    `yaml:"jobs,omitempty"`
	// Blocks is the total number of fake cached blocks on the workers, which show what full caches
	// cost the master.
	Blocks int        `yaml:"blocks,omitempty"`
	Store  UnderStore `yaml:"store,omitempty"`
	FUSE   FUSE       `yaml:"fuse,omitempty"`
	Faults []Fault    `yaml:"faults,omitempty"`

	Tuning `yaml:",inline"`
}

// Traffic says which operations the clients perform, and how often.
type Traffic struct {
	// Rate, Batch, Order, Hot, Zipf and Mix describe the load of all clients if Groups is empty.
	// See the type Workload for their meanings.
	Rate   float64        `yaml:"rate,omitempty"`
	Batch  int            `yaml:"batch,omitempty"`
	Order  string         `yaml:"order,omitempty"`
	Hot    Hot            `yaml:"hot,omitempty"`
	Zipf   float64        `yaml:"zipf,omitempty"`
	Mix    map[string]int `yaml:"mix,omitempty"`
	Groups []Group        `yaml:"groups,omitempty"`

	// RampUp is the time over which the clients start, evenly spaced.
	RampUp time.Duration `yaml:"rampUp,omitempty"`
	// DatasetSnapshot makes stat, read and list reach the shared files through a dataset snapshot.
	DatasetSnapshot bool `yaml:"datasetSnapshot,omitempty"`
}

// Data describes the files that clients read and write, and how they are cached.
type Data struct {
	Files     int  `yaml:"files,omitempty"`
	FileSize  Size `yaml:"fileSize,omitempty"`
	LargeSize Size `yaml:"largeSize,omitempty"` // size limit for large writes; 0 means 4 MiB
	// BlockSize applies to files that clients write; 0 selects the cluster's default.
	BlockSize   Size `yaml:"blockSize,omitempty"`
	WorkerCache Size `yaml:"workerCache,omitempty"`
	// Replicas is the number of workers that must store an ASYNC_THROUGH write before it is
	// acknowledged; 0 means 1.
	Replicas int `yaml:"replicas,omitempty"`
	// Registers is the number of shared counters that test linearizability; 0 means 1.
	Registers  int            `yaml:"registers,omitempty"`
	WriteTypes map[string]int `yaml:"writeTypes,omitempty"`
	Tables     Tables         `yaml:"tables,omitempty"` // Tables are the large files that the scan operation reads.
}

// Tuning selects features, costs and timeouts of the cluster and its clients.
type Tuning struct {
	MetadataCache bool `yaml:"metadataCache,omitempty"` // enable the clients' metadata cache, as FUSE mounts do
	FollowerReads bool `yaml:"followerReads,omitempty"` // every second client reads from followers

	// Metadata sync interval of the root mount; 0 selects the production default. After Resolved,
	// it is the bound on staleness, or 0 if there is none.
	SyncInterval time.Duration `yaml:"syncInterval,omitempty"`
	InodeStore   string        `yaml:"inodeStore,omitempty"` // heap (default) or pebble

	Buggify []string       `yaml:"buggify,omitempty"` // buggify points to enable (see host.NewBuggify)
	Limits  map[string]int `yaml:"limits,omitempty"`  // values of limits, by name (see host.NewLimit)

	// Model selects the costs: empty for model.Default, "rough" for world.DefaultCPU, or else the
	// path or the text of a file that `forebay-lab calibrate` wrote.
	Model string `yaml:"model,omitempty"`
	// CostScale multiplies the CPU time of the masters, so that each client and worker loads them
	// as that many would; 0 means 1.
	CostScale float64 `yaml:"costScale,omitempty"`

	// Zero values select the cluster's defaults.
	SessionTimeout  time.Duration `yaml:"sessionTimeout,omitempty"`
	WorkerLostAfter time.Duration `yaml:"workerLostAfter,omitempty"`
	SnapshotEntries int           `yaml:"snapshotEntries,omitempty"` // journal entries between snapshots
}

// The values of Scenario.InodeStore.
const (
	inodeStoreHeap   = "heap"
	InodeStorePebble = "pebble"
)

// Size is a number of bytes that is written with a unit in YAML.
type Size int64

// UnmarshalYAML implements yaml.Unmarshaler.
func (s *Size) UnmarshalYAML(n *yaml.Node) error {
	size, err := config.ParseSize(n.Value)
	*s = Size(size)
	return err
}

// Upper bounds on scenario values. Larger ones are probably typos.
const (
	maxWorkers   = 10_000
	maxClients   = 100_000
	maxFiles     = 10_000_000
	MaxDuration  = 24 * time.Hour
	maxRegisters = 1000
	maxWeight    = 1000
	maxFileSize  = 1 << 30
	maxBlocks    = 1_000_000_000
)

// Load reads a scenario from a file. If there is no such file and name contains no dot or slash, it
// loads the built-in scenario of that name.
func Load(name string) (*Scenario, error) {
	text, err := textfile.Read(name)
	noFile := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EISDIR)
	if noFile && !strings.ContainsAny(name, "/.") {
		text, err = scenarios.Files.ReadFile(name + ".yaml")
		if err != nil {
			return nil, fmt.Errorf("unknown scenario %q: want a file, or one of %s", name, strings.Join(Names(), ", "))
		}
	}

	if err != nil {
		return nil, fmt.Errorf("read scenario: %w", err)
	}

	s, err := Parse(text)
	if err != nil {
		return nil, fmt.Errorf("scenario %q: %w", name, err)
	}

	s.Name = strings.TrimSuffix(path.Base(name), ".yaml")
	return s, nil
}

// Names returns the sorted names of the built-in scenarios.
func Names() []string {
	var names []string
	entries, _ := scenarios.Files.ReadDir(".") // an embedded FS cannot fail
	for _, e := range entries {
		names = append(names, strings.TrimSuffix(e.Name(), ".yaml"))
	}
	return names
}

// Parse decodes and validates a scenario. Unknown keys are errors, to catch typos.
func Parse(text []byte) (*Scenario, error) {
	s := &Scenario{}
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	if err := d.Decode(s); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return s, s.Check()
}

// Check validates the scenario and reports all errors at once. It also sets the default number of
// masters, so it must be called before a run.
func (s *Scenario) Check() error {
	if s.Masters == 0 {
		s.Masters = 3
	}
	if s.Duration == 0 && s.Workload != nil {
		s.Duration = MaxSamples * time.Second
	}

	err := errors.Join(checkRange("masters", s.Masters, 1, 5), checkRange("workers", s.Workers, 1, maxWorkers),
		checkRange("clients", s.Clients, 1, maxClients),
		checkRange("racks", s.Racks, 0, maxWorkers), checkRange("files", s.Files, 0, maxFiles),
		checkRange("replicas", s.Replicas, 0, s.Workers),
		checkRange("snapshotEntries", s.SnapshotEntries, 0, 1_000_000),
		checkTimeout("sessionTimeout", s.SessionTimeout), checkTimeout("workerLostAfter", s.WorkerLostAfter),
		checkRange("registers", s.Registers, 0, maxRegisters), checkRange("fileSize", int(s.FileSize), 0, maxFileSize),
		checkRange("largeSize", int(s.LargeSize), 0, maxFileSize))

	if s.Masters%2 == 0 {
		err = errors.Join(err,
			fmt.Errorf("masters is %d: want 1, 3 or 5, because an even number adds no fault tolerance", s.Masters))
	}
	if s.Duration <= 0 || s.Duration > MaxDuration {
		err = errors.Join(err, fmt.Errorf("duration is %v: want more than 0 and at most %v", s.Duration, MaxDuration))
	}
	if s.MeasureFrom < 0 || (s.MeasureFrom > 0 && s.MeasureFrom >= s.Duration) {
		err = errors.Join(err, fmt.Errorf("measureFrom is %v: want a time within the duration", s.MeasureFrom))
	}
	if s.Settle < 0 || s.Settle > MaxDuration {
		err = errors.Join(err, fmt.Errorf("settle is %v: want 0 to %v", s.Settle, MaxDuration))
	}
	if s.BlockSize < 0 || s.BlockSize%dfs.PageSizeBytes != 0 {
		err = errors.Join(err, fmt.Errorf("blockSize is %d: want a multiple of 1 MiB, or 0", s.BlockSize))
	}
	if s.WorkerCache != 0 && s.WorkerCache < dfs.PageSizeBytes {
		err = errors.Join(err, fmt.Errorf("workerCache is %d: want at least one page (1 MiB), or 0", s.WorkerCache))
	}
	if s.SyncInterval < 0 {
		err = errors.Join(err, fmt.Errorf("syncInterval is %v: want more than 0, or 0 for the default", s.SyncInterval))
	}
	if s.InodeStore != "" && s.InodeStore != inodeStoreHeap && s.InodeStore != InodeStorePebble {
		err = errors.Join(err,
			fmt.Errorf("inodeStore is %q: want %s or %s", s.InodeStore, inodeStoreHeap, InodeStorePebble))
	}

	_, storeErr := s.Store.Resolve()
	if s.Model != "" { // The default model is valid, and slow to parse.
		_, costsErr := s.Costs()
		err = errors.Join(err, costsErr)
	}

	_, configErr := s.Settings()
	return errors.Join(err, configErr, s.checkHardware(),
		checkRange("tables.count", s.Tables.Count, 0, maxTables),
		checkRange("tables.size", int(s.Tables.Size), min(s.Tables.Count, 1), maxTableSize),
		checkRange("blocks", s.Blocks, 0, maxBlocks), storeErr, s.checkGroups(), s.checkWriteTypes(), s.checkFaults(),
		s.FUSE.check(), s.checkBuggify(), s.checkLimits(), s.validatePolicies(), s.validateJobs(),
		s.checkRecovery(), s.checkStart())
}

// checkStart validates the keys that delay the clients' first operations.
func (s *Scenario) checkStart() error {
	switch {
	case s.RampUp < 0 || (s.RampUp > 0 && s.RampUp >= s.Duration):
		return fmt.Errorf("rampUp is %v: want a time within the duration", s.RampUp)
	case s.Workload != nil && (s.RampUp > 0 || s.DatasetSnapshot):
		return errors.New("rampUp and datasetSnapshot cannot be combined with workload: use mix or groups")
	case s.DatasetSnapshot && s.Files == 0:
		return errors.New("datasetSnapshot needs shared files: set files")
	}
	return nil
}

// RoughModel is the value of Scenario.Model that selects uncalibrated costs. They are faster to
// simulate and do not change with a new calibration, so searches for bugs use them.
const RoughModel = "rough"

// Costs returns the calibrated model, or nil for RoughModel.
func (s *Scenario) Costs() (m *model.Model, err error) {
	switch {
	case s.Model == RoughModel:
	case s.Model == "":
		m = model.Default()
	case strings.HasPrefix(strings.TrimSpace(s.Model), "{"):
		m, err = model.Parse([]byte(s.Model))
	default:
		m, err = model.Load(s.Model)
	}

	if err != nil {
		return nil, fmt.Errorf("model: %w", err)
	}
	return m, nil
}

// zones returns the zones that contain a rack (see Cluster.NodeConfig).
func (s *Scenario) zones() []string { return []string{"z0", "z1", "z2"}[:min(max(s.Racks, 1), 3)] }

// checkRange returns an error unless low <= value <= high.
func checkRange(key string, value, low, high int) error {
	if value < low || value > high {
		return fmt.Errorf("%s is %d: want %d to %d", key, value, low, high)
	}
	return nil
}

// checkTimeout validates a timeout override. Timeouts below three seconds would expire in a healthy
// cluster.
func checkTimeout(key string, d time.Duration) error {
	if d != 0 && (d < 3*time.Second || d > MaxDuration) {
		return fmt.Errorf("%s is %v: want 3s to %v, or 0 for the default", key, d, MaxDuration)
	}
	return nil
}

// checkMix validates a map from operation names to weights. It iterates in key order, so that the
// error message is deterministic.
func checkMix(where string, mix map[string]int) (err error) {
	total := 0
	for _, name := range slices.Sorted(maps.Keys(mix)) {
		if !slices.Contains(OperationNames(), name) {
			err = errors.Join(err,
				fmt.Errorf("%smix has %q: want %s", where, name, strings.Join(OperationNames(), ", ")))
		}
		err = errors.Join(err, checkRange(where+"mix."+name, mix[name], 0, maxWeight))
		total += max(mix[name], 0)
	}

	if total == 0 {
		err = errors.Join(err, fmt.Errorf("%smix is empty: give at least one operation a weight", where))
	}
	return err
}

// checkWriteTypes validates the write type weights. A weight of 0 disables a type, and an empty map
// means CACHE_THROUGH.
func (s *Scenario) checkWriteTypes() (err error) {
	for _, name := range slices.Sorted(maps.Keys(s.WriteTypes)) {
		if _, bad := dfs.ParseWriteType(name); bad != nil {
			err = errors.Join(err, fmt.Errorf("writeTypes: %w", bad))
		}
		err = errors.Join(err, checkRange("writeTypes."+name, s.WriteTypes[name], 0, maxWeight))
	}
	return err
}

// checkBuggify checks that all named buggify points are compiled in.
func (s *Scenario) checkBuggify() (err error) {
	for _, p := range s.Buggify {
		if !slices.Contains(host.BuggifyPoints(), p) {
			err = errors.Join(err, fmt.Errorf("buggify has %q: want %q", p, host.BuggifyPoints()))
		}
	}
	return err
}

// MarshalYAML implements yaml.Marshaler. It uses the largest unit that represents the size exactly.
func (s Size) MarshalYAML() (any, error) { return config.Size(s).String(), nil }

// Text returns the scenario as YAML that Parse accepts, so that a generated scenario can be saved,
// edited and rerun.
func (s *Scenario) Text() (string, error) {
	text, err := yaml.Marshal(s)
	if err != nil {
		return "", fmt.Errorf("scenario %q: %w", s.Name, err)
	}
	return string(text), nil
}

// LockLease returns the duration of the lease under which a client holds its file locks.
func (s *Scenario) LockLease() time.Duration {
	const longest = 30 * time.Second
	return min(longest, cmp.Or(s.SessionTimeout, longest))
}

// WarmUp is the time for the cluster to start before the workload begins. It is part of the
// scenario's duration, and faults may occur during it.
const WarmUp = 3 * time.Second

// LargeSizeLimit returns the exclusive upper bound on the size of files written by write-large.
func (s *Scenario) LargeSizeLimit() Size { return cmp.Or(s.LargeSize, 4*dfs.PageSizeBytes) }

// MaxSamples covers half an hour at the minimum step of one second.
const MaxSamples = 1800
