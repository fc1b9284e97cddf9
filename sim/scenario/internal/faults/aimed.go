package faults

import (
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/world"
)

// This file has the faults that wait for a moment at which they do the most harm. A fault at a
// random time would rarely hit it.

// crashAfterChange stops the leader, or sometimes the worker, right after some of their changes to
// an under store, and restarts it soon. The journal then lacks a change that the store has.
func crashAfterChange(in *Injector, f spec.Fault, n int) func() {
	const changesPerCrash, downtime = 8, 200 * time.Millisecond
	rng := in.World.Stream(fmt.Sprint(f.Kind, f.At, n))
	busy := false
	crash := func(by *world.Node) {
		restart := in.stopAuthor(by, rng.IntN(2) == 0, f.Kills(n))
		in.Faults.Until = max(in.Faults.Until, in.World.Sched.Elapsed()+downtime)
		in.World.Sched.After(downtime, func() {
			restart()
			busy = false
		})
	}

	in.Faults.OnStoreChange = func(by *world.Node) {
		if !busy && !in.operatorErrorActive && rng.IntN(changesPerCrash) == 0 {
			busy = true
			in.World.Sched.After(0, func() { crash(by) })
		}
	}
	return func() { in.Faults.OnStoreChange = nil }
}

// stopAuthor stops the master that has changed a store. If a worker has, it stops either that or
// the leader, which has asked for the change.
func (in *Injector) stopAuthor(by *world.Node, preferLeader, kill bool) (restart func()) {
	if i := slices.Index(in.Cluster.Workers, by); i >= 0 && !preferLeader {
		in.stopWorker(i, kill)
		return func() { in.restart(i) }
	}

	i := slices.Index(in.Cluster.Masters, by)
	if i < 0 {
		i = slices.Index(in.Cluster.Masters, in.leaderNode(0))
	}
	in.stopMaster(i, kill)
	return func() { in.restartMaster(i) }
}

// aimCorruption makes users damage cached files that are about to be read or persisted. See
// state.Disks.Aim.
func aimCorruption(in *Injector, _ spec.Fault, _ int) func() {
	in.Disks.Aiming++
	return func() { in.Disks.Aiming-- }
}

// delayReplies delays messages by up to several hundred milliseconds: in turn those to the leader
// from the other masters, those from the leader, and those from the workers. Requests then overlap
// with the responses to earlier ones.
func delayReplies(in *Injector, f spec.Fault, n int) func() {
	const maxFactor = 1000 // The usual latency is at most 0.5 ms.
	leader := in.leaderNode(n).Name()
	among := func(nodes []*world.Node, name string) bool {
		return slices.ContainsFunc(nodes, func(n *world.Node) bool { return n.Name() == name })
	}

	links := []func(from, to string) bool{
		func(from, to string) bool { return to == leader && among(in.Cluster.Masters, from) },
		func(from, to string) bool { return from == leader && !among(in.Cluster.Masters, to) },
		func(from, _ string) bool { return among(in.Cluster.Workers, from) },
	}
	delayed := links[(int(f.At/time.Millisecond)+n)%len(links)]

	rng := in.World.Stream(fmt.Sprint(f.Kind, f.At, n))
	in.World.Net.Slow = func(from, to string) float64 {
		if delayed(from, to) {
			return 1 + maxFactor*rng.Float64()
		}
		return 1
	}
	return func() { in.World.Net.Slow = nil }
}
