// Package nemesis breaks a cluster of real masters while clients work on it: it kills them, stops them for a while, cuts and slows
// what they say to each other, moves the leadership, and takes snapshots at bad moments. What it does follows from a seed, and is
// written into the run's history with the times at which it happened.
//
// A majority is always left alone but for an outage, in which all are killed at once, with or without a loss of power; and each fault is healed before the next one
// begins, so that a cluster which does not come back is the cluster's fault.
//
// # How faults are made
//
// Processes get signals, which no process can refuse. The network is a proxy before each master's journal, through which
// a direction can be held or slowed alone: rules of a firewall would need root, and would meet both directions of a
// connection. Disks are slow, full or lose what was not synced, and clocks jump, by way of package power.
//
// INV-1: one fault at a time. Two of them could take a majority away, and the cluster would be right not to answer.
//
// INV-2: a fault is healed by whoever made it, also when the run ends in its middle, and the cluster must lead again
// before the next: a violation is then looked for behind one fault, and not behind all before it.
//
// INV-3: what happens follows from the seed, and when it happens from the machine. A seed brings back the order of the
// faults, which has been enough to meet a violation again within a few runs.
package nemesis

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// The faults.
const (
	Kill     = "kill"      // SIGKILL, and a start on what is left
	Pause    = "pause"     // SIGSTOP and SIGCONT
	Stall    = "stall"     // Pause while answers of the others are under way, which arrive just after it
	Isolate  = "isolate"   // a minority and the others do not hear each other
	Deaf     = "deaf"      // a master hears none of the others, and is heard
	Mute     = "mute"      // a master is not heard, and hears
	Slow     = "slow"      // what masters say comes late
	Transfer = "transfer"  // the leadership goes to another
	Snapshot = "snapshot"  // of a master, which is killed while it may still be at it
	Outage   = "outage"    // all masters are killed at once
	Power    = "power"     // an outage in which the disks lose what was not synced
	Wipe     = "wipe"      // a master loses its disk, and starts with empty folders
	Replace  = "replace"   // a master leaves the quorum, and comes back with empty folders
	Loss     = "loss"      // some of what masters say is lost
	DiskSlow = "disk-slow" // a master's syncs take long
	DiskFull = "disk-full" // a master can write nothing
	Clock    = "clock"     // a master's clock jumps ahead or back, and later to the right time
)

// maxJumpMs keeps any two readings of a clock less than a session's timeout apart, with the age of a subject on top. A leader whose clock
// jumps further ends sessions and drops the files that they were writing: a change that no client asked for, and no model has.
const maxJumpMs = 4 * 60_000

// share is how often a fault comes, among the others of a schedule.
type share struct {
	name string
	of   int
}

var faults = []share{
	{Kill, 4}, {Pause, 5}, {Stall, 6}, {Isolate, 4}, {Deaf, 2}, {Mute, 2}, {Slow, 2}, {Transfer, 3}, {Snapshot, 3}, {Outage, 1}, {Power, 2},
	{Wipe, 2}, {Replace, 2}, {Loss, 2}, {DiskSlow, 2}, {DiskFull, 2}, {Clock, 2},
}

// Step is one fault of a schedule.
type Step struct {
	After  time.Duration // since the fault before was healed
	Fault  string
	Leader bool // it meets whoever leads then, and otherwise Node
	Node   int
	For    time.Duration
	Delay  time.Duration // of Slow and DiskSlow; half of it Stall waits for answers; of Snapshot, between the order and the kill
	Jump   time.Duration // of Clock
	Share  float64       // of Loss
	Seed   uint64        // of what the fault draws while it lasts
}

// Schedule gives the faults of a seed, one after the other without end. Every kind comes once before any comes again by chance.
type Schedule struct {
	rng     *rand.Rand
	masters int
	faults  []share
	first   []int
}

// NewSchedule begins one, of some kinds of faults alone when only names any. The same arguments give the same steps. An unknown
// kind is an error that lists what there is.
func NewSchedule(seed uint64, masters int, only ...string) (*Schedule, error) {
	s := &Schedule{rng: rand.New(rand.NewPCG(seed, 0x6e656d65736973)), masters: masters, faults: faults}
	if len(only) > 0 {
		s.faults = nil
	}
	for _, name := range only {
		i := slices.IndexFunc(faults, func(f share) bool { return f.name == name })
		if i < 0 {
			return nil, fmt.Errorf("there is no fault %q: want some of %s", name, strings.Join(Names(), ","))
		}
		s.faults = append(s.faults, faults[i])
	}
	s.first = s.rng.Perm(len(s.faults))
	return s, nil
}

// Names are all kinds of faults.
func Names() (all []string) {
	for _, f := range faults {
		all = append(all, f.name)
	}
	return all
}

// Next is the next fault.
func (s *Schedule) Next() Step {
	millis := func(least, most int) time.Duration {
		return time.Duration(least+s.rng.IntN(most-least+1)) * time.Millisecond
	}
	return Step{
		After: millis(200, 1200), Fault: s.choose(), Leader: s.rng.IntN(3) > 0, Node: s.rng.IntN(s.masters),
		For: millis(100, 2500), Delay: millis(1, 100),
		Jump: millis(-maxJumpMs, maxJumpMs), Share: 0.01 + 0.09*s.rng.Float64(), Seed: s.rng.Uint64(),
	}
}

// choose takes the rest of the first round, in which every kind comes once, and then draws by the shares.
func (s *Schedule) choose() string {
	if len(s.first) > 0 {
		f := s.faults[s.first[0]].name
		s.first = s.first[1:]
		return f
	}
	all := 0
	for _, f := range s.faults {
		all += f.of
	}
	at := s.rng.IntN(all)
	for _, f := range s.faults {
		if at -= f.of; at < 0 {
			return f.name
		}
	}
	panic("unreachable: at is below the sum of all shares")
}
