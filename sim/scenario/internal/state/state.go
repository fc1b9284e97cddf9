// Package state holds what the operations, faults and checks of one simulated run share: the
// cluster, the oracles, and the record of what faults have done.
package state

import (
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/trace"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// State is what the operations, faults and checks of one run share. The simulator runs one
// goroutine at a time, so State needs no lock. Its memory use stays bounded however long the
// simulation lasts.
type State struct {
	Spec       *spec.Scenario
	Settings   *config.Config
	WriteTypes []dfs.WriteType // each repeated according to its weight

	World   *world.World
	Cluster *cluster.Cluster
	Store   ufs.Store // direct access to the under store, without latency or faults
	Trace   *trace.Recorder

	Stores []*store.Store // Cluster.Store, and those from AddStore

	Oracles
	Faults FaultHistory
	Disks  *Disks
	FUSE   *FUSE // nil until an operation needs the FUSE mounts

	Working  int             // users that have not finished
	Guests   int             // clients whose tokens get revoked, so that their sessions remain until they expire
	Draining bool            // an operation or a fault is decommissioning a worker
	hottest  *blockstore.Ref // the first shared file; nil until it is opened
}

// Oracles holds the expected state of the files that users share, and the violations found so far.
type Oracles struct {
	Violations *oracle.Log
	Registers  *oracle.Registers
	Creates    *oracle.ExclusiveCreates
	Pins       *oracle.Pins
	Names      map[string]*oracle.Name // by path; nil until their directory exists
	Exclusion  oracle.MutualExclusion
	Foreign    oracle.Foreign
	Outputs    oracle.OutputOrder
	Durable    oracle.Durability
	Appends    appendLog

	// LastRead holds the time of each file's last read, for as long as the blocks that the read
	// cached may not have been reported to the master.
	LastRead map[dfs.InodeID]time.Duration

	ContendedIndeterminate bool            // a directory operation in ContendedDir had an unknown outcome
	ContendedFailedWrites  map[string]bool // names of files in ContendedDir whose writes failed
}

// SharedLogs is the number of files that all users append to. It is small, so that appends often
// conflict.
const SharedLogs = 2

// appendLog holds, for each shared log, the records whose appends were acknowledged.
type appendLog [SharedLogs][]string

// ContendedDir is the directory in which all users create, rename and remove the same few
// subdirectories and write uniquely named files. Individual results are unpredictable, but the
// namespace and the under store must agree at the end.
const ContendedDir = dfs.Path("/crowd")

// LocksDir has the files that all users lock.
const LocksDir = dfs.Path("/locks")

// FaultHistory records what faults have done, so that operations and checks can excuse the effects.
type FaultHistory struct {
	Injected        int           // number of faults so far
	DaemonCrashes   int           // those of them that only crash FUSE daemons
	Until           time.Duration // when the last of them ends
	StoreFaultUntil time.Duration // when the last under-store fault ends
	DriftUntil      time.Duration // when the last clock drift ends
	JumpUntil       time.Duration // when the last clock jump on a master ends
	MaxClockOffset  time.Duration // maximum offset between two clocks caused by drift
	Moved           []oracle.Disk // disks that an operator's mistake has attached to another worker
	MovedUntil      time.Duration // when the last fault that moved a disk ends
	WipedUntil      time.Duration // when the masters last stop serving another cluster

	StoreFaults store.Faults // the faults that the under stores have now
	// OnStoreChange, if not nil, is called whenever a node has changed an under store.
	OnStoreChange func(by *world.Node)
}

// New creates the cluster and the oracles of a valid scenario.
func New(s *spec.Scenario, w *world.World, log *slog.Logger) *State {
	settings, _ := s.Settings() // Scenario.Check has validated them.
	s, w.Net.Topology = s.Resolved(settings), s.Network.Topology()
	r := &State{Spec: s, Settings: settings, World: w}
	r.ContendedFailedWrites = map[string]bool{}
	r.LastRead = map[dfs.InodeID]time.Duration{}
	r.Violations = &oracle.Log{Now: w.Sched.Elapsed, Mix: w.Sched.MixText}
	r.Registers, r.Creates, r.Pins = oracle.NewRegisters(r.Violations, max(s.Registers, 1)),
		oracle.NewExclusiveCreates(r.Violations), oracle.NewPins(r.Violations)
	r.Exclusion.Log, r.Foreign.Log = r.Violations, r.Violations
	r.Outputs.Log = r.Violations
	model, _ := s.Store.Resolve() // Scenario.Check has validated both models.
	costs, _ := s.Costs()
	r.Cluster = cluster.New(w, cluster.Config{
		Masters: s.Masters, Workers: s.Workers, Racks: s.Racks, Log: log, Settings: settings,
		SnapshotEntries: s.SnapshotEntries, Pebble: s.InodeStore == spec.InodeStorePebble,
		Hardware: cluster.Hardware{
			Cores: s.Hardware.Cores, MasterCores: s.Hardware.MasterCores, NICBytes: float64(s.Hardware.NIC),
			DiskBytes: float64(s.Hardware.Disk),
		},
		Jobs: s.NeedsJobs(), SyntheticBlocks: (s.Blocks + s.Workers - 1) / s.Workers,
		Store: model, Model: costs,
	})

	for _, n := range r.Cluster.Masters {
		n.ScaleCPU(max(s.CostScale, 1))
	}

	if s.Store.Bucket {
		r.Cluster.Store.MakeBucket()
	}

	r.Store = r.Cluster.Store
	r.exposeToFaults(r.Cluster.Store)
	r.Disks = &Disks{w: w, cluster: r.Cluster, durable: &r.Durable}
	r.Disks.watchDisks()

	for _, name := range spec.ExpandWeights(slices.Sorted(maps.Keys(s.WriteTypes)), s.WriteTypes) {
		t, _ := dfs.ParseWriteType(name) // Scenario.Check has validated the name.
		r.WriteTypes = append(r.WriteTypes, t)
	}
	return r
}

// AddStore creates another under store, which gets the same faults as Cluster.Store, and returns
// the URI by which to mount it.
func (r *State) AddStore(name string) (_ *store.Store, uri string, _ error) {
	s, uri, err := r.Cluster.AddStore(name)
	if err == nil {
		r.exposeToFaults(s)
	}
	return s, uri, err
}

func (r *State) exposeToFaults(s *store.Store) {
	r.Stores = append(r.Stores, s)
	_ = s.SetFaults(r.Faults.StoreFaults) // Scenario.Check has validated them.
	s.OnChange(func(by *world.Node) {
		if r.Faults.OnStoreChange != nil {
			r.Faults.OnStoreChange(by)
		}
	})
}

// MustSucceed reports whether no operation has a reason to fail: there were no faults, no buggify
// points are enabled, the caches cannot fill up, and the under store has no limits or errors.
func (r *State) MustSucceed() bool {
	return r.Spec.Settle > 0 && r.FaultFree() && r.Spec.WorkerCache == 0 && r.Spec.Store.Unlimited()
}

// FaultFree reports whether the run has had no faults and has no buggify points enabled.
func (r *State) FaultFree() bool { return r.Faults.Injected == 0 && len(r.Spec.Buggify) == 0 }

// ActiveAt reports whether a fault that ends at until was still active at t. An until of 0 means
// that there was no fault.
func ActiveAt(until, t time.Duration) bool { return until > 0 && until >= t }

// StoreHealthySince reports whether no under-store fault was active since t. During such a fault,
// the leader serves reads from the namespace without syncing.
func (r *State) StoreHealthySince(t time.Duration) bool {
	return !ActiveAt(r.Faults.StoreFaultUntil, t)
}
