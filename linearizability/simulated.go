package linearizability

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/load"
	"github.com/forebay/forebay/linearizability/nemesis"
	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
)

// simulatedFaults are the kinds that Simulate has. A simulated crash always loses what was not synced.
var simulatedFaults = []string{nemesis.Kill, nemesis.Pause, nemesis.Isolate, nemesis.Deaf, nemesis.Mute, nemesis.Power, nemesis.Clock}

// Virtual times: how long a cluster may take to lead and clients to end, and how often that is looked at.
const (
	simulatedWithin = 30 * time.Second
	simulatedStep   = 20 * time.Millisecond
)

// SimulatedSchedule is the faults that Simulate makes of cfg, or an error for a kind that it does not have.
func SimulatedSchedule(cfg Config) (*nemesis.Schedule, error) {
	if len(cfg.Faults) == 0 {
		cfg.Faults = simulatedFaults
	}
	for _, name := range cfg.Faults {
		if !slices.Contains(simulatedFaults, name) {
			return nil, fmt.Errorf("there is no simulated fault %q: want some of %s", name, strings.Join(simulatedFaults, ","))
		}
	}
	return nemesis.NewSchedule(cfg.Seed, cfg.Masters, cfg.Faults...)
}

// Simulate is Run in the simulator: the same clients, but for that of the command line, on production masters with the simulator's
// journal. Times are virtual and no binary is needed. The same cfg gives the same history, byte for byte.
func Simulate(ctx context.Context, cfg Config, out io.Writer) error {
	schedule, err := SimulatedSchedule(cfg)
	if err != nil {
		return err
	}
	w := world.New(cfg.Seed)
	defer w.Close()
	s := &simulation{
		Cluster: cluster.New(w, cluster.Config{Masters: cfg.Masters}),
		record:  history.NewWriter(out, history.Header{Seed: cfg.Seed, Masters: cfg.Masters, Clients: cfg.Groups * cfg.Clients, Simulated: true}),
	}
	s.run(ctx, cfg, schedule)
	return errors.Join(s.err, s.record.Close())
}

// simulation is its own nemesis: it lets the world run for a while, and breaks things while that stands still.
type simulation struct {
	*cluster.Cluster
	record *history.Writer
	err    error // the first; no time passes after it
}

func (s *simulation) now() int64 { return int64(s.World.Sched.Elapsed()) }

// run has the order of a real one: clients begin once a master leads, and outlast the last fault.
// Faults come one at a time, and the next only when a master leads again: a cluster that does not come back fails the run.
func (s *simulation) run(ctx context.Context, cfg Config, schedule *nemesis.Schedule) {
	leads := func() bool { return s.Leader() >= 0 }
	s.await(ctx, "no master leads", leads)
	n := s.World.NewNode("clients", s.Place(0))
	working, stop := n.WithCancel(context.Background())
	ended := n.NewEvent()
	var loaded error
	n.Go("load", func() {
		loaded = load.Run(working, load.Config{
			Host: n, Seed: cfg.Seed, Groups: cfg.Groups, Clients: cfg.Clients, Record: s.record, Now: s.now, Pause: cfg.Pause,
			Connect: func(first int, notice time.Duration) (*client.Client, error) {
				return s.ClientOn(n, beginAt(first, notice))
			},
		})
		ended.Set()
	})
	end := s.World.Sched.Elapsed() + cfg.Duration - settle
	left := func() time.Duration { return end - s.World.Sched.Elapsed() }
	for s.err == nil && left() > 0 {
		step := schedule.Next()
		if s.pass(ctx, min(step.After, left())); cfg.Calm || s.err != nil || left() <= 0 {
			continue
		}
		f := &history.Fault{Fault: step.Fault, Begin: s.now()}
		heal := s.inflict(step, f)
		if s.pass(ctx, min(step.For, left())); s.err == nil {
			heal()
		}
		f.End = s.now()
		s.record.Fault(f)
		s.await(ctx, "no master leads after "+f.String(), leads)
	}
	s.pass(ctx, settle)
	stop()
	s.await(ctx, "the clients do not end", ended.IsSet)
	s.err = errors.Join(s.err, loaded)
}

// pass lets the world run.
func (s *simulation) pass(ctx context.Context, d time.Duration) {
	if s.err == nil {
		s.err = errors.Join(s.World.Sched.Run(s.World.Sched.Elapsed()+d), ctx.Err())
	}
}

// await lets the world run until something is so, and fails the run with a complaint when that takes too long.
func (s *simulation) await(ctx context.Context, complaint string, so func() bool) {
	for waited := time.Duration(0); s.err == nil && !so(); waited += simulatedStep {
		if waited >= simulatedWithin {
			s.err = fmt.Errorf("%s within %v", complaint, simulatedWithin)
		}
		s.pass(ctx, simulatedStep)
	}
}

// inflict begins a fault and notes in f whom it meets. Cuts are between masters alone: clients go on asking one that is cut off.
func (s *simulation) inflict(step nemesis.Step, f *history.Fault) (heal func()) {
	target := s.Masters[step.Node]
	if leader := s.Leader(); step.Leader && leader >= 0 {
		target = s.Masters[leader]
	}
	f.Node = target.Name()
	switch step.Fault {
	case nemesis.Kill:
		return s.crash(target)
	case nemesis.Power:
		f.Node = "all"
		return s.crash(s.Masters...)
	case nemesis.Pause:
		target.Pause()
		return target.Resume
	case nemesis.Clock:
		f.Node += fmt.Sprintf(" by %v", step.Jump)
		target.SetSkew(step.Jump)
		return func() { target.SetSkew(0) }
	}
	for _, other := range s.Masters {
		if other != target && step.Fault != nemesis.Deaf {
			s.World.Net.Cut(target.Name(), other.Name())
		}
		if other != target && step.Fault != nemesis.Mute {
			s.World.Net.Cut(other.Name(), target.Name())
		}
	}
	return s.World.Net.HealAll
}

// crash ends masters at one moment.
func (s *simulation) crash(masters ...*world.Node) (restart func()) {
	for _, n := range masters {
		s.CrashMaster(slices.Index(s.Masters, n))
	}
	return func() {
		for _, n := range masters {
			n.Restart()
			s.StartMaster(slices.Index(s.Masters, n))
		}
	}
}
