package spec

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Fault kinds that validation or measurement treats specially.
const (
	KindCutZone    = "cut-zone"
	KindKillLeader = "kill-leader"
	KindCutLeader  = "cut-leader"

	KindCrashAfterChange = "crash-after-store-change"
	KindAimedCorruption  = "aimed-corruption"
	KindDelayReplies     = "delay-replies"
	KindResignLeader     = "resign-leader"
)

// countedFaults lists the kinds that support Fault.Count.
var countedFaults = []string{
	"restart-worker", "wipe-worker", "pause-worker", "slow-worker", "slow-disk", "stall-disk", "slow-connection",
}

// The values of Fault.Stop.
const (
	StopPowerCut = ""     // the disk loses some or all of its unsynced writes
	StopKill     = "kill" // as with SIGKILL, the disk keeps all writes, but they are still not synced
	// StopAlternate kills a node at one occurrence of the fault, and cuts its power at the next.
	// That loses what the restarted process has found on its disk and failed to sync.
	StopAlternate = "alternate"
)

// stoppingFaults lists the kinds that support Fault.Stop.
var stoppingFaults = []string{"restart-worker", KindKillLeader, "kill-masters", "kill-all", KindCrashAfterChange}

// Kills reports whether the n-th occurrence of f kills processes instead of cutting the power.
func (f Fault) Kills(n int) bool { return f.Stop == StopKill || (f.Stop == StopAlternate && n%2 == 0) }

// ParseFaults parses a --faults flag: "all", "none", or a comma-separated list of fault kinds. It
// returns nil for "all". The result is sorted and deduplicated.
func ParseFaults(text string) ([]string, error) {
	switch text {
	case "all":
		return nil, nil
	case "none":
		return []string{}, nil
	}

	kinds := strings.Split(text, ",")
	for _, kind := range kinds {
		if !slices.Contains(FaultNames(), kind) {
			return nil, fmt.Errorf("faults: unknown kind %q: want all, none, or some of %s",
				kind, strings.Join(FaultNames(), ", "))
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(kinds))), nil
}

// KindRetireWorker is the only fault that needs jobs.
const KindRetireWorker = "retire-worker"

// Fault schedules a fault that starts at At and lasts for For. If Every is set, the fault starts
// again at that interval, and overlaps itself if For is longer. Zone applies only to the cut-zone
// fault.
type Fault struct {
	At    time.Duration `yaml:"at"`
	Every time.Duration `yaml:"every,omitempty"` // 0 means once
	For   time.Duration `yaml:"for,omitempty"`
	Kind  string        `yaml:"kind"`
	Zone  string        `yaml:"zone,omitempty"`
	// Count is the number of workers that the fault affects at once (see countedFaults); 0 means 1.
	Count int `yaml:"count,omitempty"`
	// Stop says how a fault of a kind in stoppingFaults stops its nodes. See StopPowerCut.
	Stop string `yaml:"stop,omitempty"`
	// Slow, Errors and Capacity apply only to a brownout of the under store. Slow multiplies its
	// latencies, Errors is the additional fraction of requests that fail, and Capacity scales down
	// its request limits.
	Slow     float64 `yaml:"slow,omitempty"`
	Errors   float64 `yaml:"errors,omitempty"`
	Capacity float64 `yaml:"capacity,omitempty"`
}

// checkFaults validates the faults, numbering them from 1 in errors. A fault may last beyond the
// scenario's duration; it is then ended early, before the final check.
func (s *Scenario) checkFaults() (err error) {
	for i, f := range s.Faults {
		if !slices.Contains(FaultKinds, f.Kind) {
			err = errors.Join(err,
				fmt.Errorf("fault %d has kind %q: want %s", i+1, f.Kind, strings.Join(FaultNames(), ", ")))
		}
		if f.At < 0 || f.Every < 0 || f.For < 0 {
			err = errors.Join(err, fmt.Errorf("fault %d: times must not be negative", i+1))
		}
		if f.Every > 0 && f.Every < time.Millisecond {
			err = errors.Join(err, fmt.Errorf("fault %d: every is %v: want 1ms or more, or 0 for once", i+1, f.Every))
		}
		if f.Kind == KindCutZone && !slices.Contains(s.zones(), f.Zone) {
			err = errors.Join(err, fmt.Errorf("fault %d: zone %q has no machines: want %s, or more racks",
				i+1, f.Zone, strings.Join(s.zones(), ", ")))
		}
		if f.Count != 0 && (f.Count < 0 || f.Count > s.Workers || !slices.Contains(countedFaults, f.Kind)) {
			err = errors.Join(err, fmt.Errorf("fault %d: count is %d: want 1 to the number of workers, and one of "+
				"the kinds %s", i+1, f.Count, strings.Join(countedFaults, ", ")))
		}

		knownStop := f.Stop == StopKill || f.Stop == StopAlternate
		if f.Stop != StopPowerCut && (!knownStop || !slices.Contains(stoppingFaults, f.Kind)) {
			err = errors.Join(err, fmt.Errorf("fault %d: stop is %q: want %s or %s, and one of the kinds %s",
				i+1, f.Stop, StopKill, StopAlternate, strings.Join(stoppingFaults, ", ")))
		}

		if bad := f.checkStore(); bad != nil {
			err = errors.Join(err, fmt.Errorf("fault %d: %w", i+1, bad))
		}
	}
	return err
}

// FaultKinds lists the values of Fault.Kind.
var FaultKinds = []string{
	"restart-worker", KindCutZone, "lossy-network", "deny-leader-inbound", KindBrownout, KindOutage,
	KindLostReplies, "isolate-client", "cut-client", KindKillLeader, KindCutLeader, "kill-all", "wipe-worker",
	"pause-leader", "pause-worker", "cut-worker", "drift", "clock-jump", "slow-connection", "slow-disk",
	"full-disk", "failing-disk", "wipe-master", "wipe-majority", "lose-majority", "wipe-masters", "swap-workers",
	"swap-tiers", "clone-worker", "lossy-fsync", KindRetireWorker, "silent-corruption", KindCrashDaemon,
	KindStallStore, "stall-disk", "stall-leader-disk", "slow-leader", "slow-worker", "kill-masters", "drain-worker",
	KindCrashAfterChange, KindAimedCorruption, KindDelayReplies, KindResignLeader,
}

// FaultNames returns the sorted fault kinds.
func FaultNames() []string { return slices.Sorted(slices.Values(FaultKinds)) }
