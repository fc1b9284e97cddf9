// Package nemesis injects faults into a cluster of real masters while clients use it. It kills and
// pauses processes, partitions and delays the network, transfers leadership and interrupts
// snapshots. Each fault is recorded in the history with its start and end time.
//
// Only one fault is active at a time, and a majority stays healthy except in an outage, which kills
// all masters. Each fault is healed, even if the run ends first, and a leader must be elected
// before the next one starts. A cluster that stays unavailable therefore has a bug, and a violation
// can be attributed to one fault.
//
// The seed determines the sequence of faults but not their exact timing. In practice this
// reproduces a violation within a few runs.
//
// # Mechanisms
//
// Process faults use signals. Network faults use proxies in front of the servers' ports, because
// firewall rules need root and affect both directions of a connection. Disk and clock faults use
// package powerloss.
package nemesis

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Fault kinds.
const (
	Kill  = "kill"  // SIGKILL, then a restart with the same data
	Pause = "pause" // SIGSTOP and SIGCONT
	// Stall pauses a master while its peers' responses are held back, and delivers those responses
	// just after it resumes.
	Stall    = "stall"
	Isolate  = "isolate"   // a two-way partition of a minority
	Deaf     = "deaf"      // a master can send but not receive
	Mute     = "mute"      // a master can receive but not send
	Slow     = "slow"      // all traffic between masters is delayed
	Transfer = "transfer"  // a leadership transfer
	Snapshot = "snapshot"  // a master is killed during or just after a snapshot
	Outage   = "outage"    // all masters are killed at once
	Power    = "power"     // an outage that also loses unsynced writes
	Wipe     = "wipe"      // a master restarts with an empty disk
	Replace  = "replace"   // a master is removed, erased and added again
	Loss     = "loss"      // packet loss between masters
	DiskSlow = "disk-slow" // a master's syncs are delayed
	DiskFull = "disk-full" // a master's writes fail with ENOSPC
	Clock    = "clock"     // a master's clock jumps forward or backward, and later back
)

// Fault kinds for clusters that serve data. A schedule has them only if they are named.
const (
	KillWorker    = "kill-worker"
	PauseWorker   = "pause-worker" // delays the worker's requests to the under store, too
	KillGateway   = "kill-gateway"
	KillDaemon    = "kill-daemon"    // SIGKILL of a FUSE daemon, which its supervisor replaces
	IsolateWorker = "isolate-worker" // a worker reaches only the under store
	IsolateMount  = "isolate-mount"  // a FUSE mount reaches no master or worker
)

// Fault kinds between a cluster and its under store. A schedule has them only if they are named.
const (
	IsolateStore = "isolate-store" // all requests are held, and delivered late
	HoldWrites   = "hold-writes"   // writes are held, and delivered late
	HoldReplies  = "hold-replies"  // the store applies writes, but its replies are held
	LoseWrites   = "lose-writes"   // packet loss of writes and their replies
	KillSender   = "kill-sender"   // a worker is killed, and its write is delivered long afterwards
)

var dataFaults = []weightedFault{
	{KillWorker, 4}, {PauseWorker, 3}, {KillGateway, 1}, {KillDaemon, 3}, {IsolateWorker, 3}, {IsolateMount, 4},
	{IsolateStore, 2}, {HoldWrites, 3}, {HoldReplies, 3}, {LoseWrites, 4}, {KillSender, 3},
}

// maxJumpMs limits clock jumps, so that they never expire a client's session. A jump in one
// direction followed by one in the other, plus the minute for which clients work on one directory,
// must stay below the session timeout. The master removes the open files of an expired session, and
// the model does not describe that.
const maxJumpMs = 4 * 60_000

// weightedFault is a fault kind with its relative frequency.
type weightedFault struct {
	name   string
	weight int
}

var faults = []weightedFault{
	{Kill, 4}, {Pause, 5}, {Stall, 6}, {Isolate, 4}, {Deaf, 2}, {Mute, 2}, {Slow, 2}, {Transfer, 3}, {Snapshot, 3},
	{Outage, 1}, {Power, 2},
	{Wipe, 2}, {Replace, 2}, {Loss, 2}, {DiskSlow, 2}, {DiskFull, 2}, {Clock, 2},
}

// Step is one fault in a schedule.
type Step struct {
	After    time.Duration // delay since the previous fault was healed
	Fault    string
	Leader   bool // target the current leader instead of Node
	Node     int
	Duration time.Duration
	// Delay depends on the fault. For Slow it is the added network latency, and for DiskSlow it
	// determines the added sync latency. For Snapshot it is the longest wait between requesting the
	// snapshot and killing the master. For Stall, responses are held back for half of it before the
	// pause.
	Delay    time.Duration
	Jump     time.Duration // for Clock
	LossRate float64       // fraction of chunks lost, for Loss
	Seed     uint64        // seeds the fault's own random choices
}

// Schedule generates an endless sequence of faults from a seed. Every kind occurs once before any
// is repeated.
type Schedule struct {
	rng     *rand.Rand
	masters int
	faults  []weightedFault
	first   []int
}

// NewSchedule returns a schedule of the fault kinds in only, or of all kinds if only is empty.
// Equal arguments produce equal steps. An unknown kind is an error.
func NewSchedule(seed uint64, masters int, only ...string) (*Schedule, error) {
	s := &Schedule{rng: rand.New(rand.NewPCG(seed, 0x6e656d65736973)), masters: masters, faults: faults}
	if len(only) > 0 {
		s.faults = nil
	}

	known := slices.Concat(faults, dataFaults)
	for _, name := range only {
		i := slices.IndexFunc(known, func(f weightedFault) bool { return f.name == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown fault %q: want any of %s", name, strings.Join(Names(), ","))
		}
		s.faults = append(s.faults, known[i])
	}

	s.first = s.rng.Perm(len(s.faults))
	return s, nil
}

// Names returns the kinds of all faults of masters.
func Names() (all []string) {
	for _, f := range faults {
		all = append(all, f.name)
	}
	return all
}

// Next returns the next step.
func (s *Schedule) Next() Step {
	millis := func(minimum, maximum int) time.Duration {
		return time.Duration(minimum+s.rng.IntN(maximum-minimum+1)) * time.Millisecond
	}
	return Step{
		After: millis(200, 1200), Fault: s.choose(), Leader: s.rng.IntN(3) > 0, Node: s.rng.IntN(s.masters),
		Duration: millis(100, 2500), Delay: millis(1, 100),
		Jump: millis(-maxJumpMs, maxJumpMs), LossRate: 0.01 + 0.09*s.rng.Float64(), Seed: s.rng.Uint64(),
	}
}

// choose returns the kind of the next fault. It first returns every kind once, in random order, and
// after that draws kinds by weight.
func (s *Schedule) choose() string {
	if len(s.first) > 0 {
		f := s.faults[s.first[0]].name
		s.first = s.first[1:]
		return f
	}

	all := 0
	for _, f := range s.faults {
		all += f.weight
	}

	at := s.rng.IntN(all)
	for _, f := range s.faults {
		at -= f.weight
		if at < 0 {
			return f.name
		}
	}
	panic("unreachable: at is below the sum of all weights")
}
