package linearizability

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/load"
	"github.com/forebay/forebay/linearizability/nemesis"
	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
)

// simulatedFaults lists the fault kinds that Simulate supports. A simulated crash always loses
// unsynced writes.
var simulatedFaults = []string{
	nemesis.Kill, nemesis.Pause, nemesis.Isolate, nemesis.Deaf, nemesis.Mute, nemesis.Power, nemesis.Clock,
}

// The timeout and polling interval, in virtual time, for electing a leader and for stopping the
// clients.
const (
	simulatedTimeout = 30 * time.Second
	simulatedStep    = 20 * time.Millisecond
)

// SimulatedSchedule returns the fault schedule that Simulate uses for cfg. It fails if cfg names an
// unsupported fault kind.
func SimulatedSchedule(cfg Config) (*nemesis.Schedule, error) {
	return limitedSchedule(cfg.Seed, cfg, simulatedFaults)
}

// Simulate is like Run, but runs production masters with a simulated journal in virtual time, and
// has no CLI client. It needs no binary. The same cfg produces a byte-identical history.
func Simulate(ctx context.Context, cfg Config, out io.Writer) error {
	schedule, err := SimulatedSchedule(cfg)
	if err != nil {
		return err
	}

	w := world.New(cfg.Seed)
	defer w.Close()

	s := &simulation{
		Cluster: cluster.New(w, cluster.Config{Masters: cfg.Masters}),
		record: history.NewWriter(out,
			history.Header{Seed: cfg.Seed, Masters: cfg.Masters, Clients: cfg.Groups * cfg.Clients, Simulated: true}),
	}

	s.run(ctx, cfg, schedule)
	return errors.Join(s.err, s.record.Close())
}

// simulation alternates between advancing virtual time and injecting or healing a fault.
type simulation struct {
	*cluster.Cluster
	record *history.Writer
	err    error // the first error, after which time stops
}

func (s *simulation) now() int64 { return int64(s.World.Sched.Elapsed()) }

// run starts the clients after a leader is elected and stops them after the last fault, as a real
// run does. It injects one fault at a time, and fails if no leader is elected after a fault.
func (s *simulation) run(ctx context.Context, cfg Config, schedule *nemesis.Schedule) {
	hasLeader := func() bool { return s.Leader() >= 0 }
	s.await(ctx, "no leader", hasLeader)

	n := s.World.NewNode("clients", s.NodeConfig(0))
	loadCtx, stop := n.WithCancel(context.Background())
	ended := n.NewEvent()
	var loadErr error
	n.Go("load", func() {
		loadErr = load.Run(loadCtx, load.Config{
			Host: n, Seed: cfg.Seed, Groups: cfg.Groups, Clients: cfg.Clients, Record: s.record, Now: s.now,
			ThinkTime: cfg.ThinkTime,
			Connect: func(first int, timeout time.Duration) (*client.Client, error) {
				return s.ClientOn(n, preferMaster(first, timeout))
			},
		})
		ended.Set()
	})

	end := s.World.Sched.Elapsed() + cfg.Duration - settleTime
	left := func() time.Duration { return end - s.World.Sched.Elapsed() }
	for s.err == nil && left() > 0 {
		step := schedule.Next()
		s.advance(ctx, min(step.After, left()))
		if cfg.NoFaults || s.err != nil || left() <= 0 {
			continue
		}

		f := &history.Fault{Fault: step.Fault, Begin: s.now()}
		heal := s.inject(step, f)
		s.advance(ctx, min(step.Duration, left()))
		if s.err == nil {
			heal()
		}

		f.End = s.now()
		s.record.Fault(f)
		s.await(ctx, "no leader after "+f.String(), hasLeader)
	}

	s.advance(ctx, settleTime)
	stop()
	s.await(ctx, "clients did not stop", ended.IsSet)
	s.err = errors.Join(s.err, loadErr)
}

// advance runs the simulation for d.
func (s *simulation) advance(ctx context.Context, d time.Duration) {
	if s.err == nil {
		s.err = errors.Join(s.World.Sched.Run(s.World.Sched.Elapsed()+d), ctx.Err())
	}
}

// await runs the simulation until cond holds. On timeout it fails the run with the given message.
func (s *simulation) await(ctx context.Context, message string, cond func() bool) {
	for waited := time.Duration(0); s.err == nil && !cond(); waited += simulatedStep {
		if waited >= simulatedTimeout {
			s.err = fmt.Errorf("%s within %v", message, simulatedTimeout)
		}
		s.advance(ctx, simulatedStep)
	}
}

// inject starts a fault and records its target in f. Partitions affect only links between masters,
// so clients can still reach an isolated master.
func (s *simulation) inject(step nemesis.Step, f *history.Fault) (heal func()) {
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

// crash crashes the given masters simultaneously.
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
