package spec

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/random"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/worker/eviction"
)

// This file implements swarm testing (Groce et al. 2012): each seed enables a random subset of
// features. A fault that is always enabled would hide the bugs that occur only without it.

// SwarmSettle is the fault-free time before the final check of a generated scenario. It exceeds the
// cluster's own recovery times: a worker is declared lost after 10 s, and failed work is retried
// within 32 s.
const SwarmSettle = 45 * time.Second

// SweepSeeds is the default length of a sweep. Mutation tests measure what these seeds detect.
const SweepSeeds = 400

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
// Each operation, fault kind, buggify point, job and group of settings draws from its own stream,
// so adding one leaves the rest of each scenario unchanged. Changing the draws of one, or the list
// of profiles, does change the scenarios. Saved runs therefore include the text of the scenario.
func Swarm(seed uint64, kinds []string) *Scenario {
	return SwarmOf(seed, kinds, profiles[seed%uint64(len(profiles))])
}

// SwarmOf is like Swarm with a given profile.
func SwarmOf(seed uint64, kinds []string, p Profile) *Scenario {
	streams := &random.Streams{Seed: seed}
	faultOdds := namedFaultOdds
	if kinds == nil {
		kinds = SwarmFaults()
		faultOdds = anyFaultOdds
	}

	s := generalSwarm(streams, kinds, faultOdds)
	s.Description = "profile " + p.name
	if p.name != general.name {
		s.focus(streams, p, kinds)
	}

	s.swarmLimits(streams)
	if streams.OneIn("tiers", 4) {
		s.swarmTiers(streams.Of("tiers"))
	}

	s.Rollback = len(kinds) == len(FaultKinds) && streams.OneIn("rollback", rollbackOdds)
	if streams.OneIn("inode store", pebbleOdds) {
		s.InodeStore = InodeStorePebble
	}

	if streams.OneIn("policies", 3) { // This includes any policies that the program has registered.
		pick := func(key string, values []string) { s.setConfig(key, streams.Pick(key, values)) }
		pick("worker.eviction", eviction.Names())
		pick("master.placement", placement.Names())
		pick("worker.pack.threshold", []string{"0", "16KiB", "1MiB"})
	}
	return s
}

// Each constant gives the number of seeds of which one has a feature.
const (
	pebbleOdds     = 5  // the Pebble inode store
	rollbackOdds   = 4  // a rollback of the masters, if all fault kinds are allowed
	anyFaultOdds   = 10 // a certain fault kind, if all kinds are allowed
	namedFaultOdds = 2  // a fault kind that the caller has named
)

// generalSwarm generates a random scenario that may use any operation and any of the given fault
// kinds.
func generalSwarm(streams *random.Streams, kinds []string, faultOdds int) *Scenario {
	rng := streams.Of("cluster")
	s := &Scenario{
		Name: fmt.Sprintf("swarm-%d", streams.Seed), Masters: 1 + 2*rng.IntN(2), Workers: 1 + rng.IntN(5),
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

	s.Store.swarm(streams.Of("under store"))
	s.swarmTiming(streams.Of("timing"))
	s.swarmData(streams.Of("data"))

	for _, name := range SwarmOperations() {
		// These operations add stores or are slow to simulate, so only their own profiles have
		// them.
		ownProfile := slices.Contains([]string{"tenants", "snapshot", "tree", "broadcast"}, name)
		if !ownProfile && !slices.Contains(LongOperations, name) {
			s.swarmOperation(streams, name, 2.0/3, 20)
		}
	}

	quiet := streams.OneIn("quiet", 8) // some guarantees hold only without faults, so test those too
	if quiet {
		delete(s.Mix, "overwrite")
	}

	if len(s.Mix) == 0 {
		s.Mix["read"] = 1
	}

	for _, kind := range kinds {
		if rng := faultStream(streams, kind); rng.IntN(faultOdds) == 0 {
			s.Faults = append(s.Faults, s.swarmFault(rng, kind))
		}
	}

	if streams.OneIn("buggify", 2) {
		for _, path := range host.BuggifyPoints() {
			s.swarmBuggify(streams, path, 0.25)
		}
	}

	if quiet {
		s.Faults, s.Buggify = nil, nil
	}

	s.FollowerReads = s.Masters > 1 && streams.OneIn("follower reads", 3)
	if streams.OneIn("jobs", 4) {
		s.swarmJobs(streams)
	}
	if streams.OneIn("long operations", 3) {
		s.swarmLongOperations(streams)
	}
	return s
}

// swarmOperation adds an operation with the given probability, and a weight of at most limit.
func (s *Scenario) swarmOperation(streams *random.Streams, name string, probability float64, limit int) {
	if rng := operationStream(streams, name); rng.Float64() < probability {
		s.Mix[name] = 1 + rng.IntN(limit)
	}
}

// swarmBuggify enables a buggify point with the given probability.
func (s *Scenario) swarmBuggify(streams *random.Streams, path string, probability float64) {
	if streams.Of("buggify "+path).Float64() < probability && !slices.Contains(s.Buggify, path) {
		s.Buggify = append(s.Buggify, path)
	}
}

func operationStream(streams *random.Streams, name string) *rand.Rand {
	return streams.Of("operation " + name)
}

func faultStream(streams *random.Streams, kind string) *rand.Rand { return streams.Of("fault " + kind) }

// LongOperations lists the multi-step operations. Only some seeds enable them, because they take so
// long that few other operations would run.
var LongOperations = append([]string{
	"append", "read-ranges", "external-create", "dirtimes", "drain", "job", "lock", "mirror", "mount",
	"persist-status", "policy",
	"external-change", "external-symlink", "walk", "import", "quota", "cache-advice", "activity", "epoch",
	"external-walk", "read-shuffled",
	"atomic-write", "await-store", "external-overwrite", "share", "symlinks", "compaction", "migrate", "commit-output",
	"read-changing", "pin-cached", "external-rival", "external-checkpoint", "external-epoch",
}, FUSEOperations...)

// swarmLongOperations enables a random subset of LongOperations and, in half of the cases, the
// metadata cache.
func (s *Scenario) swarmLongOperations(streams *random.Streams) {
	s.MetadataCache = streams.OneIn("metadata cache", 2)
	for _, name := range LongOperations {
		s.swarmOperation(streams, name, 0.5, 30)
	}
}

// swarmJobs adds random jobs on the shared files. It may also add a replication policy, but only if
// the workers' caches have the default size, which leaves space for the extra replicas.
func (s *Scenario) swarmJobs(streams *random.Streams) {
	for _, j := range []Job{
		{Kind: job.Load}, {Kind: job.Free}, {Kind: job.Replicate}, {Kind: job.Consistency},
		{Kind: job.Copy, Target: "/copy"},
	} {
		if rng := streams.Of("job " + j.Kind); rng.IntN(2) == 0 {
			j.Path, j.At = "/shared", time.Duration(4+rng.IntN(int(s.Duration.Seconds())-10))*time.Second
			s.Jobs = append(s.Jobs, j)
		}
	}

	if rng := streams.Of("replication policy"); s.WorkerCache == 0 && rng.IntN(2) == 0 {
		s.Policies = []Policy{{Pattern: "/shared", Replicas: 1 + rng.Int32N(int32(min(s.Workers, 3)))}}
	}
}

// SetFaults replaces the scenario's faults with one of each given kind (nil means all), at times
// derived from seed.
func (s *Scenario) SetFaults(seed uint64, kinds []string) {
	if kinds == nil {
		kinds = SwarmFaults()
	}

	streams := &random.Streams{Seed: seed}
	s.Faults = nil
	for _, kind := range kinds {
		s.Faults = append(s.Faults, s.swarmFault(faultStream(streams, kind), kind))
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

// swarmTiers puts a small tier in front of each worker's cache, so that blocks spill, and are
// demoted and promoted.
func (s *Scenario) swarmTiers(rng *rand.Rand) {
	fast := config.Size(1+rng.IntN(2)) * dfs.PageSizeBytes
	slow := cmp.Or(config.Size(s.WorkerCache), cluster.DefaultSettings().Worker.Tiers[0].Capacity-fast)
	s.WorkerCache = 0
	s.setConfig("worker.tiers", fmt.Sprintf("MEM:mem:%v,SSD:ssd:%v", fast, slow))
	if rng.IntN(2) == 0 {
		s.setConfig("client.readtype", dfs.ReadCachePromote.String())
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
	if slices.Contains(stoppingFaults, kind) {
		f.Stop = []string{StopPowerCut, StopPowerCut, StopKill, StopAlternate}[rng.IntN(4)]
	}
	return f
}
