package spec

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/sim/random"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// A Profile restricts a randomly generated scenario to one area of the system, such as locks or
// failover. It runs a few kinds of operations at a high rate, under a few kinds of faults.
//
// Profiles are needed because an unrestricted scenario spreads a few hundred operations over dozens
// of kinds, and overlapping faults block most of them. Such a scenario rarely triggers a bug that
// needs two particular operations close together.
type Profile struct {
	name string
	// The operations and faults that every seed of the profile has.
	operations, faults []string
	// Each seed adds a random subset of these operations and faults.
	moreOperations, moreFaults []string
	// Each seed also has one of these faults.
	oneOf []string
	// configure adjusts sizes and settings. It may be nil.
	configure func(s *Scenario, rng *rand.Rand)
	// If jobs is set, each seed adds random jobs.
	jobs bool
	// Each buggify point whose name contains one of these strings is enabled with
	// buggifyProbability.
	buggify            []string
	buggifyProbability float64
	// If calmOdds is not 0, one seed in that many has no faults and no buggify points. Some
	// guarantees hold only then.
	calmOdds int
}

var general = Profile{name: "general"}

var leaderFaults = []string{
	KindKillLeader, KindCutLeader, "pause-leader", "deny-leader-inbound", KindDelayReplies, KindResignLeader,
}

// profiles lists the profiles. Seed n uses profiles[n%len(profiles)], so that even a short range of
// seeds runs each of them.
var profiles = slices.Concat(
	commonProfiles, []Profile{fuseProfile, permissionsProfile, jobsProfile, jobsProfile},
	commonProfiles, []Profile{snapshotsProfile, permissionsProfile, peersProfile, leasesProfile},
	[]Profile{fuseProfile, jobsProfile, jobsProfile, jobsProfile, freshnessProfile},
)

var commonProfiles = []Profile{
	general,
	{
		name:       "cache-pressure",
		operations: []string{"write", "overwrite", "read", "remove"},
		moreOperations: []string{
			"pin", "free", "persist", "replace", "rename", "read-ranges", "write-large",
			"read-changing",
		},
		moreFaults: []string{
			KindAimedCorruption, "restart-worker", "slow-disk", "full-disk", "cut-worker", KindOutage,
			KindKillLeader, "pause-leader",
		},
		configure: func(s *Scenario, rng *rand.Rand) {
			s.Workers, s.Clients = 1+rng.IntN(3), 2+rng.IntN(3)
			s.Files = 100
			s.FileSize = Size(30_000 + rng.IntN(30_000))
			s.LargeSize = 300 << 10
			s.WorkerCache = Size(1+rng.IntN(2)) * dfs.PageSizeBytes
			s.WriteTypes = weights(rng, dfs.WriteAsyncThrough, dfs.WriteCacheThrough, dfs.WriteMustCache)
		},
	},
	{
		name:           "locks",
		operations:     []string{"lock", "register-write", "register-read"},
		moreOperations: []string{"contended-create", "stat"},
		// Inject only one of these two faults. A failover renews all lock leases, so killing the
		// leader would keep an isolated client's lease from expiring.
		oneOf:      []string{KindKillLeader, "isolate-client"},
		moreFaults: append([]string{"cut-client", "isolate-client", "lossy-network", KindCutZone}, leaderFaults...),
		configure: func(s *Scenario, rng *rand.Rand) {
			s.Masters = 3
			s.Workers = 1 + rng.IntN(2)
			s.Clients = 4 + rng.IntN(4)
			s.Mix["lock"] *= 3
			// Use short leases, so that they can expire during a fault.
			s.SessionTimeout = time.Duration(3+rng.IntN(2)) * time.Second
		},
	},
	general,
	{
		name:       "store-errors",
		operations: []string{"write", "overwrite", "rename", "remove", "read", "mkdir"},
		moreOperations: []string{
			"replace", "movedir", "rmtree", "list", "contended-rename", "persist", "job", "mirror",
			"contended-create",
			"chmod", "append", "pipeline", "overlapping-writes", "abort-write",
		},
		oneOf:      []string{KindLostReplies, KindCrashAfterChange},
		moreFaults: []string{KindBrownout, KindOutage, KindKillLeader, "restart-worker"},
		configure: func(s *Scenario, rng *rand.Rand) {
			if rng.IntN(2) == 0 {
				s.Store.Model = storeObject
			}
		},
	},
	fuseProfile,
	{
		name:           "decommission",
		operations:     []string{"write", "overwrite", "read"},
		moreOperations: []string{"rename", "replace", "remove", "write-large", "mkdir", "movedir", "persist"},
		faults:         []string{KindRetireWorker},
		moreFaults: []string{
			KindKillLeader, "restart-worker", "cut-worker", "slow-connection", "cut-client", KindOutage,
		},
		configure: func(s *Scenario, rng *rand.Rand) {
			s.Workers = 3 + rng.IntN(2)
			s.Clients = 2 + rng.IntN(3)
			s.Replicas = 1 + rng.IntN(2)
			s.WriteTypes = weights(rng, dfs.WriteMustCache, dfs.WriteAsyncThrough)
			s.Rate /= 2
		},
	},
	general,
	{
		name:           "disks",
		operations:     []string{"write", "overwrite", "read"},
		moreOperations: []string{"write-large", "persist", "pin", "remove", "read-ranges", "abort-write"},
		oneOf:          []string{"lossy-fsync", KindAimedCorruption, "restart-worker"},
		moreFaults: []string{
			"kill-all", "restart-worker", "failing-disk", "silent-corruption", "wipe-worker", KindOutage,
		},
		configure: func(s *Scenario, rng *rand.Rand) {
			s.Workers, s.Clients = 1+rng.IntN(3), 2+rng.IntN(2)
			s.WriteTypes = weights(rng, dfs.WriteMustCache, dfs.WriteAsyncThrough, dfs.WriteCacheThrough)
			if rng.IntN(2) == 0 { // files of several blocks
				s.BlockSize, s.LargeSize = dfs.PageSizeBytes, 3*dfs.PageSizeBytes
				s.Mix["write-large"], s.Rate = 1, s.Rate/3
			}
		},
	},
	{
		name:       "failover",
		operations: []string{"write", "rename", "remove", "stat", "mkdir", "pipeline"},
		moreOperations: []string{
			"overwrite", "replace", "movedir", "rmtree", "xattr", "chmod", "list", "contended-rename",
			"register-write", "register-read",
			"contended-create",
			"append", "dirtimes", "overlapping-writes",
		},
		oneOf:      []string{KindKillLeader, KindKillLeader, KindDelayReplies, "cut-client"},
		moreFaults: append([]string{"cut-client", "isolate-client", "lossy-network", "kill-all"}, leaderFaults...),
		configure: func(s *Scenario, rng *rand.Rand) {
			s.Masters = max(s.Masters, 3)
			if rng.IntN(3) == 0 { // Sessions expire while their clients wait for a response.
				s.SessionTimeout = 3 * time.Second
			}
		},
	},
	{
		name:       "external-writer",
		operations: []string{"external-create"},
		moreOperations: []string{
			"external-change", "external-symlink", "epoch", "external-overwrite", "atomic-write", "read-changing",
			"external-walk", "external-rival",
		},
		moreFaults: []string{KindLostReplies, KindBrownout, KindKillLeader, "restart-worker", "cut-client"},
		configure: func(s *Scenario, _ *rand.Rand) {
			s.Mix["external-change"]++
			s.Rate /= 2
		},
		calmOdds: 3,
	},
	{
		name:       "multi-step",
		operations: []string{"write", "job", "commit-output"},
		moreOperations: []string{
			"mirror", "mount", "walk", "read-ranges", "persist-status", "drain", "mkdir",
			"denied-access", "load-metadata", "migrate", "policy", "pin-cached", "read-changing",
		},
		moreFaults: []string{KindKillLeader, "restart-worker", KindBrownout, "cut-worker", "pause-worker"},
		jobs:       true,
		calmOdds:   3,
	},
	{
		name:           "operator-errors",
		operations:     []string{"write", "overwrite", "read", "stat"},
		moreOperations: []string{"rename", "remove", "register-write", "register-read", "list", "pin"},
		oneOf: []string{
			"wipe-master", "wipe-majority", "lose-majority", "wipe-masters", "swap-workers",
			"swap-tiers", "clone-worker",
		},
		moreFaults: []string{KindKillLeader, "restart-worker", "wipe-master"},
		configure: func(s *Scenario, rng *rand.Rand) {
			s.Workers, s.Rate = 2+rng.IntN(2), s.Rate/2
			s.WriteTypes = weights(rng, dfs.WriteMustCache, dfs.WriteAsyncThrough, dfs.WriteCacheThrough)
		},
	},
	{
		name:       "imports",
		operations: []string{"import", "quota", "share"},
		moreOperations: []string{
			"write", "mkdir", "movedir", "rmtree", "load-metadata", "contended-rename",
		},
		moreFaults: append([]string{"restart-worker", KindBrownout, KindLostReplies, "kill-all", "wipe-master"},
			leaderFaults...),
		oneOf:     []string{KindKillLeader, KindCutLeader, KindBrownout},
		configure: func(s *Scenario, _ *rand.Rand) { s.Rate /= 4 },
		// The trees are small, so make the code treat them as large ones.
		buggify:            []string{"its cursor"},
		buggifyProbability: 0.75,
	},
}

var permissionsProfile = Profile{
	name:       "permissions",
	operations: []string{"tenants"},
	moreFaults: []string{
		KindKillLeader, KindCutLeader, "pause-leader", "cut-client", "restart-worker", "stall-disk",
	},
	configure: func(s *Scenario, rng *rand.Rand) { s.Workers = 1 + rng.IntN(2) },
}

var jobsProfile = Profile{
	name:       "jobs",
	operations: []string{"tree"},
	oneOf: []string{
		KindCrashAfterChange, KindCrashAfterChange, KindKillLeader, "restart-worker", KindLostReplies, KindBrownout,
		KindAimedCorruption, KindDelayReplies,
	},
	moreFaults: []string{"cut-worker", "pause-worker", KindOutage},
	calmOdds:   2,
	configure: func(s *Scenario, rng *rand.Rand) {
		s.Duration = 30 * time.Second
		s.Workers, s.Clients = 1+rng.IntN(3), 2+rng.IntN(2)
		s.Rate = 0.5
	},
}

var snapshotsProfile = Profile{
	name:       "snapshots",
	operations: []string{"snapshot"},
	oneOf:      FaultNames(),
	moreFaults: []string{KindKillLeader, "restart-worker", "cut-client", KindLostReplies, KindBrownout},
	calmOdds:   6,
	configure: func(s *Scenario, rng *rand.Rand) {
		s.Duration = 45 * time.Second // A removal takes more than 10 s.
		s.Workers, s.Clients = 2+rng.IntN(2), 2+rng.IntN(2)
		s.Rate /= 4
	},
}

// peersProfile covers the traffic between workers: broadcasts, and the handovers that follow when a
// worker leaves or returns.
var peersProfile = Profile{
	name:           "peers",
	operations:     []string{"read", "pin"},
	moreOperations: []string{"write", "overwrite", "free", "remove"},
	oneOf:          []string{"restart-worker", "pause-worker", "cut-worker", "slow-connection", KindRetireWorker},
	moreFaults: []string{
		"wipe-worker", "cut-worker", "slow-connection", "stall-disk", "silent-corruption", KindKillLeader, KindBrownout,
	},
	calmOdds: 4,
	configure: func(s *Scenario, rng *rand.Rand) {
		s.Workers, s.Clients = 3+rng.IntN(4), 3
		s.Rate = 2
		s.Mix["broadcast"] = 10
		s.WorkerLostAfter = 5 * time.Second
		s.Hardware.NIC = 50 << 20 // Slow links let faults and changes hit a transfer.
		if rng.IntN(4) == 0 {
			s.WorkerCache = Size(6+rng.IntN(10)) * dfs.PageSizeBytes
		}
	},
	buggify:            []string{"to a peer", "block is hot"},
	buggifyProbability: 0.5,
}

// ProfileNames lists the profiles of a sweep.
func ProfileNames() (names []string) {
	for _, p := range profiles {
		if !slices.Contains(names, p.name) {
			names = append(names, p.name)
		}
	}
	return names
}

// ProfileNamed returns the profile with the given name, if there is one.
func ProfileNamed(name string) (Profile, bool) {
	i := slices.IndexFunc(profiles, func(p Profile) bool { return p.name == name })
	return profiles[max(i, 0)], i >= 0
}

// focus replaces the load and the faults of a general scenario with those of a profile. Only faults
// of the given kinds are used.
func (s *Scenario) focus(streams *random.Streams, p Profile, kinds []string) {
	rng := streams.Of("profile")
	s.Duration = 20 * time.Second
	s.Rate = 15 + 25*rng.Float64()
	s.Clients = 3 + rng.IntN(3)
	s.FileSize = Size(1 + rng.IntN(8000))
	s.LargeSize = 100 << 10
	s.WorkerCache = 0
	s.Jobs = nil
	s.Policies = nil
	s.Faults = nil
	s.Mix = map[string]int{}
	s.MetadataCache = rng.IntN(3) == 0

	for _, name := range p.operations {
		s.Mix[name] = 10 + operationStream(streams, name).IntN(20)
	}

	for _, name := range p.moreOperations {
		s.swarmOperation(streams, name, 0.5, 10)
	}

	if p.configure != nil {
		p.configure(s, rng)
	}
	s.Replicas = min(s.Replicas, s.Workers)
	if p.jobs {
		s.swarmJobs(streams)
	}

	for _, path := range host.BuggifyPoints() {
		if slices.ContainsFunc(p.buggify, func(part string) bool { return strings.Contains(path, part) }) {
			s.swarmBuggify(streams, path, p.buggifyProbability)
		}
	}

	s.focusFaults(streams, p, kinds)
	if p.calmOdds > 0 && streams.OneIn("calm", p.calmOdds) {
		s.Faults, s.Buggify = nil, nil
	}
}

// focusFaults adds those faults of a profile that have one of the given kinds.
func (s *Scenario) focusFaults(streams *random.Streams, p Profile, kinds []string) {
	main := slices.Clone(p.faults)
	if len(p.oneOf) > 0 {
		main = append(main, streams.Pick("main fault", p.oneOf))
	}

	for _, kind := range kinds {
		rng := faultStream(streams, kind)
		switch {
		case slices.Contains(main, kind): // A main fault starts early and repeats.
			f := s.swarmFault(rng, kind)
			f.At, f.For = WarmUp+f.At/5, min(f.For+time.Second, 6*time.Second)
			f.Every = f.For + time.Second + time.Duration(rng.Int64N(int64(3*time.Second)))
			s.Faults = append(s.Faults, f)
		case slices.Contains(p.moreFaults, kind) && rng.IntN(4) == 0:
			s.Faults = append(s.Faults, s.swarmFault(rng, kind))
		}
	}
}

// weights gives each write type a random weight.
func weights(rng *rand.Rand, types ...dfs.WriteType) map[string]int {
	all := map[string]int{}
	for _, t := range types {
		all[t.String()] = 1 + rng.IntN(4)
	}
	return all
}

// leasesProfile has clients cache one directory while they change it.
var leasesProfile = Profile{
	name:       "leases",
	operations: []string{"shared-names"},
	oneOf:      []string{"cut-client", "isolate-client", "slow-connection"},
	moreFaults: append([]string{"cut-client", "lossy-network"}, leaderFaults...),
	configure: func(s *Scenario, _ *rand.Rand) {
		s.Workers, s.MetadataCache = 1, true
	},
	buggify:            []string{"counts as busy"},
	buggifyProbability: 0.1,
}

// freshnessProfile has another program change stores whose sync interval is "auto".
var freshnessProfile = Profile{
	name:           "freshness",
	operations:     []string{"external-checkpoint", "external-epoch"},
	moreOperations: []string{"fuse-external"},
	oneOf: []string{
		KindKillLeader, KindCutLeader, KindDelayReplies, "cut-client", KindOutage, KindBrownout, KindStallStore,
	},
	moreFaults: append([]string{"isolate-client", "restart-worker", KindCrashDaemon, "clock-jump"}, leaderFaults...),
	configure: func(s *Scenario, rng *rand.Rand) {
		s.Workers, s.Clients = 1+rng.IntN(2), 2+rng.IntN(2)
		s.MetadataCache = rng.IntN(2) == 0
		s.FUSE.Leases = rng.IntN(2) == 0
		if s.Mix["fuse-external"] > 0 {
			s.Mix["fuse-external"] += 20
		}
	},
	calmOdds: 6,
}
