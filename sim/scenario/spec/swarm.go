package spec

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/worker/admission"
	"github.com/forebay/forebay/system/worker/eviction"
)

// This file implements swarm testing (Groce et al. 2012): each seed enables a random subset of
// features. A fault that is always enabled would hide the bugs that occur only without it.

// SwarmSettle is the fault-free time before the final check of a generated scenario. It exceeds the
// cluster's own recovery times: a worker is declared lost after 10 s, and failed work is retried
// within 32 s.
const SwarmSettle = 45 * time.Second

// SwarmOperations returns all operations except scan, which needs tables and only measures
// performance.
func SwarmOperations() []string {
	return slices.DeleteFunc(OperationNames(), func(name string) bool { return name == "scan" })
}

// SwarmFaults returns the fault kinds from which Swarm chooses by default.
func SwarmFaults() []string { return FaultNames() }

// Swarm generates the scenario for a seed: a small cluster with a random subset of the operations,
// the write types and the given fault kinds (nil means all). The seed also selects a profile, which
// may narrow the scenario to one area.
//
// Swarm uses its own random source, so changes to production code do not affect the scenarios.
// Adding an operation, a fault kind or a random draw to this package does change them. Saved runs
// therefore include the text of the scenario, not just the seed.
func Swarm(seed uint64, kinds []string) *Scenario {
	return SwarmOf(seed, kinds, profiles[seed%uint64(len(profiles))])
}

// SwarmOf is like Swarm with a given profile.
func SwarmOf(seed uint64, kinds []string, p Profile) *Scenario {
	rng := rand.New(rand.NewPCG(seed, 0x5a77))
	if kinds == nil {
		kinds = SwarmFaults()
	}

	s := generalSwarm(seed, rng, kinds)
	s.Description = "profile " + p.name
	if p.configure != nil {
		s.focus(rng, p, kinds)
	}
	if rng.IntN(pebbleOdds) == 0 {
		s.InodeStore = InodeStorePebble
	}

	if rng.IntN(3) == 0 { // This includes any policies that the program has registered.
		pick := func(names []string) string { return names[rng.IntN(len(names))] }
		s.setConfig("worker.eviction", pick(eviction.Names()))
		s.setConfig("worker.admission", pick(admission.Names()))
		s.setConfig("master.placement", pick(placement.Names()))
		s.setConfig("worker.pack.threshold", pick([]string{"0", "16KiB", "1MiB"}))
	}
	return s
}

// One seed in pebbleOdds runs its masters on the Pebble inode store.
const pebbleOdds = 5

// generalSwarm generates a random scenario that may use any operation and any of the given fault
// kinds.
func generalSwarm(seed uint64, rng *rand.Rand, kinds []string) *Scenario {
	s := &Scenario{
		Name: fmt.Sprintf("swarm-%d", seed), Masters: 1 + 2*rng.IntN(2), Workers: 1 + rng.IntN(5),
		Clients: 2 + rng.IntN(8), Racks: 3, Duration: 30 * time.Second, Settle: SwarmSettle,
		Traffic: Traffic{Rate: 3 + 7*rng.Float64(), Mix: map[string]int{}},
		Data: Data{
			Files: 1 + rng.IntN(60), FileSize: Size(1 + rng.IntN(40_000)), Registers: 1 + rng.IntN(6),
		},
		Tuning: Tuning{Model: RoughModel},
	}

	if rng.IntN(12) == 0 {
		s.Masters = 5
	}

	s.Store.swarm(seed)
	s.swarmTiming(rng)
	s.swarmData(rng)

	for _, name := range SwarmOperations() {
		// Two operations add stores and one is slow to simulate, so only their own profiles have
		// them.
		ownProfile := name == "tenants" || name == "snapshot" || name == "broadcast"
		if !ownProfile && !slices.Contains(LongOperations, name) && rng.IntN(3) > 0 {
			s.Mix[name] = 1 + rng.IntN(20)
		}
	}

	quiet := rng.IntN(8) == 0 // some guarantees hold only without faults, so test those too
	if quiet {
		delete(s.Mix, "overwrite")
	}

	if len(s.Mix) == 0 {
		s.Mix["read"] = 1
	}

	for _, kind := range kinds {
		if rng.IntN(2+len(kinds)/5) == 0 {
			s.Faults = append(s.Faults, s.swarmFault(rng, kind))
		}
	}

	if rng.IntN(2) == 0 {
		for _, path := range host.BuggifyPoints() {
			if rng.IntN(4) == 0 {
				s.Buggify = append(s.Buggify, path)
			}
		}
	}

	if quiet {
		s.Faults, s.Buggify = nil, nil
	}

	s.FollowerReads = s.Masters > 1 && rng.IntN(3) == 0
	if rng.IntN(4) == 0 {
		s.swarmJobs(rng)
	}
	if rng.IntN(3) == 0 {
		s.swarmLongOperations(rng)
	}
	return s
}

// LongOperations lists the multi-step operations. Only some seeds enable them, because they take so
// long that few other operations would run.
var LongOperations = append([]string{
	"append", "read-ranges", "external-create", "dirtimes", "drain", "job", "link", "lock", "mirror", "mount",
	"persist-status",
	"external-change", "external-symlink", "walk", "import", "quota", "cache-advice", "activity", "epoch",
	"atomic-write", "external-overwrite", "share", "symlinks", "compaction",
}, FUSEOperations...)

// swarmLongOperations enables a random subset of LongOperations and, in half of the cases, the
// metadata cache.
func (s *Scenario) swarmLongOperations(rng *rand.Rand) {
	s.MetadataCache = rng.IntN(2) == 0
	for _, name := range LongOperations {
		if rng.IntN(2) == 0 {
			s.Mix[name] = 1 + rng.IntN(30)
		}
	}
}

// swarmJobs adds random jobs on the shared files. It may also add a replication policy, but only if
// the workers' caches have the default size, which leaves space for the extra replicas.
func (s *Scenario) swarmJobs(rng *rand.Rand) {
	for _, j := range []Job{
		{Kind: job.Load}, {Kind: job.Free}, {Kind: job.Replicate}, {Kind: job.Consistency},
		{Kind: job.Copy, Target: "/copy"},
	} {
		if rng.IntN(2) == 0 {
			j.Path, j.At = "/shared", time.Duration(4+rng.IntN(int(s.Duration.Seconds())-10))*time.Second
			s.Jobs = append(s.Jobs, j)
		}
	}

	if s.WorkerCache == 0 && rng.IntN(2) == 0 {
		s.Policies = []Policy{{Pattern: "/shared", Replicas: 1 + rng.Int32N(int32(min(s.Workers, 3)))}}
	}
}

// SetFaults replaces the scenario's faults with one of each given kind (nil means all), at times
// derived from seed.
func (s *Scenario) SetFaults(seed uint64, kinds []string) {
	if kinds == nil {
		kinds = SwarmFaults()
	}
	rng := rand.New(rand.NewPCG(seed, 0xfa17))
	s.Faults = nil
	for _, kind := range kinds {
		s.Faults = append(s.Faults, s.swarmFault(rng, kind))
	}
}

// swarmTiming randomly shortens timeouts and intervals, so that events that normally take minutes
// occur within a run. Each setting keeps its default in some seeds, because other bugs appear only
// with long timeouts.
func (s *Scenario) swarmTiming(rng *rand.Rand) {
	if rng.IntN(2) == 0 {
		s.SnapshotEntries = 5 + rng.IntN(60)
	}
	if rng.IntN(2) == 0 {
		s.WorkerLostAfter = 5 * time.Second
	}
	if rng.IntN(3) == 0 {
		s.Store.Model = storeObject
	}
	if rng.IntN(4) == 0 {
		s.SessionTimeout = 12 * time.Second
	}
	if rng.IntN(2) == 0 {
		s.swarmSync(rng)
	}
}

// swarmSync replaces the default sync interval, which outlasts most runs.
func (s *Scenario) swarmSync(rng *rand.Rand) {
	s.SyncInterval = []time.Duration{300 * time.Millisecond, 2 * time.Second, 0}[rng.IntN(3)]
	if s.SyncInterval == 0 {
		s.setConfig("master.root.sync", "never")
	}
}

func (s *Scenario) setConfig(key string, value any) {
	if s.Config == nil {
		s.Config = map[string]any{}
	}
	s.Config[key] = value
}

// swarmData chooses write types and sizes. In half of the seeds, the caches are small enough to
// force eviction.
func (s *Scenario) swarmData(rng *rand.Rand) {
	s.WriteTypes = map[string]int{}
	for _, t := range []dfs.WriteType{
		dfs.WriteCacheThrough, dfs.WriteMustCache, dfs.WriteThrough, dfs.WriteAsyncThrough,
	} {
		if rng.IntN(3) > 0 {
			s.WriteTypes[t.String()] = 1 + rng.IntN(3)
		}
	}

	if rng.IntN(2) == 0 {
		s.BlockSize = Size(1+rng.IntN(3)) * dfs.PageSizeBytes
	}
	if rng.IntN(3) > 0 { // Usually limit the size of large files, which are slow to simulate.
		s.LargeSize = 200 << 10
	}

	if rng.IntN(2) == 0 {
		s.WorkerCache = 4*s.LargeSize + Size(1+rng.IntN(2))*dfs.PageSizeBytes
		if s.LargeSize == 0 {
			s.WorkerCache = Size(8+rng.IntN(24)) * dfs.PageSizeBytes
		}
	}

	if rng.IntN(2) == 0 {
		s.Replicas = 1 + rng.IntN(min(2, s.Workers))
	}
}

// swarmFault returns a fault with random timing. The fault starts in the first half of the
// workload, so that its effects have time to show. Half of the faults repeat, but never overlap
// themselves.
func (s *Scenario) swarmFault(rng *rand.Rand, kind string) Fault {
	between := func(low, high time.Duration) time.Duration { return low + time.Duration(rng.Int64N(int64(high-low))) }
	f := Fault{
		Kind: kind, At: between(4*time.Second, 15*time.Second), For: between(100*time.Millisecond, 6*time.Second),
	}
	if rng.IntN(6) == 0 {
		f.For = between(6*time.Second, 18*time.Second) // longer than the session timeout of some seeds
	}
	if kind == KindBrownout {
		f.Slow, f.Errors = 1+20*rng.Float64(), 0.3*rng.Float64()
	}
	if kind == KindCutZone {
		f.Zone = s.zones()[rng.IntN(len(s.zones()))]
	}
	if rng.IntN(2) == 0 {
		f.Every = between(f.For+time.Second, f.For+12*time.Second)
	}
	return f
}
