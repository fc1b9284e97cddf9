package sched

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// This test runs random programs of tasks, events, timers and contexts on the scheduler and on a
// naive reference implementation, and compares their traces. The programs avoid simultaneous events
// wherever the order would matter, so the seed has no effect.

// op is one instruction of a task.
type op struct {
	kind int
	d    time.Duration // duration of a sleep, a timer or a Spend
	n    int           // index of an event, context or timer
}

const (
	opSleep  = iota // sleep for d under context n
	opWait          // wait for event n under the task's context
	opSet           // set event n
	opSpend         // spend d
	opCancel        // cancel context n
	opTimer         // set event n after d
	opStop          // stop timer n, if it exists
	opKinds
)

const (
	modelTasks    = 6
	modelEvents   = 5
	modelContexts = 5
)

// program lists the instructions of each task. Task i waits under context i modulo modelContexts.
type program struct {
	tasks     [modelTasks][]op
	deadlines [modelContexts]time.Duration // 0 means none; each context is a child of the previous one
}

// randomProgram returns a random program. Durations come from so large a range that ties are
// practically impossible.
func randomProgram(rng *rand.Rand) program {
	var p program
	unique := func() time.Duration { return time.Duration(1 + rng.Int64N(1<<50)) }
	for i := range p.deadlines {
		if rng.IntN(2) == 0 {
			p.deadlines[i] = unique() * 4
		}
	}

	for i := range p.tasks {
		p.tasks[i] = append(p.tasks[i], op{opSleep, unique(), -1}) // stagger the starts
		for range rng.IntN(20) {
			o := op{rng.IntN(opKinds), unique(), rng.IntN(5)}
			p.tasks[i] = append(p.tasks[i], o)
			if o.kind == opSleep || o.kind == opWait {
				// Sleep after each wait, so that tasks that were woken at the same instant continue
				// at different times.
				p.tasks[i] = append(p.tasks[i], op{opSleep, unique(), -1})
			}
		}
	}
	return p
}

// onScheduler runs a program on the scheduler.
func onScheduler(p program, seed uint64) []string {
	s := New(seed)
	defer s.Teardown()

	g := s.NewGroup("g")
	events := make([]*Event, modelEvents)
	for i := range events {
		events[i] = s.NewEvent()
	}

	contexts, cancels := make([]Context, modelContexts), make([]context.CancelFunc, modelContexts)
	up := Context(context.Background())
	for i, d := range p.deadlines {
		if d > 0 {
			up, cancels[i] = s.WithTimeout(up, time.Unix(Epoch, 0), d)
		} else {
			up, cancels[i] = s.WithCancel(up)
		}
		contexts[i] = up
	}

	timers := make([]*Timer, modelEvents)
	var trace []string
	for i, ops := range p.tasks {
		g.Go(fmt.Sprint("t", i), func() {
			for at, o := range ops {
				var err error
				switch o.kind {
				case opSleep:
					ctx := Context(context.Background())
					if o.n >= 0 {
						ctx = contexts[o.n]
					}
					err = s.Sleep(ctx, o.d)
				case opWait:
					err = events[o.n].Wait(contexts[i%modelContexts])
				case opSet:
					events[o.n].Set()
				case opSpend:
					s.Spend(o.d)
				case opCancel:
					cancels[o.n]()
				case opTimer:
					if timers[o.n] == nil {
						timers[o.n] = s.After(o.d, events[o.n].Set)
					}
				case opStop:
					if timers[o.n] != nil {
						timers[o.n].Stop()
					}
				}
				trace = append(trace, line(i, at, s.Elapsed(), err))
			}
		})
	}

	err := s.Run(1 << 62)
	var d *Deadlock
	if err != nil && !errors.As(err, &d) {
		trace = append(trace, err.Error())
	}
	if d != nil {
		trace = append(trace, "waiting: "+strings.Join(d.Waiting, ","))
	}
	return trace
}

func line(task, at int, now time.Duration, err error) string {
	return fmt.Sprintf("%020d t%d.%d: %v", now, task, at, err)
}

// reference is the naive reference scheduler.
type reference struct {
	p        program
	now      time.Duration
	moments  []moment
	set      [modelEvents]bool
	ended    [modelContexts]error
	timers   [modelEvents]int // 0 unset, 1 pending, 2 fired or stopped
	tasks    [modelTasks]refTask
	trace    []string
	sequence int
}

type refTask struct {
	at         int
	debt       time.Duration
	busy       time.Duration // earliest time at which it may resume
	parked     bool
	event      int // the awaited event, or -1 in a sleep
	context    int // -1 if none
	generation int
}

type moment struct {
	at       time.Duration
	sequence int
	do       func()
}

func (r *reference) later(at time.Duration, do func()) {
	r.sequence++
	r.moments = append(r.moments, moment{at, r.sequence, do})
}

func onReference(p program) []string {
	r := &reference{p: p}
	for i, d := range p.deadlines {
		if d > 0 {
			r.later(d, func() { r.end(i, context.DeadlineExceeded, r.now) })
		}
	}

	for i := range r.tasks {
		r.later(0, func() { r.resume(i) })
	}

	for len(r.moments) > 0 {
		least := slices.MinFunc(r.moments, func(a, b moment) int {
			if a.at != b.at {
				return int(a.at - b.at)
			}
			return a.sequence - b.sequence
		})
		r.moments = slices.DeleteFunc(r.moments, func(m moment) bool { return m.sequence == least.sequence })
		r.now = max(r.now, least.at)
		least.do()
	}

	waits := 0
	for _, t := range r.tasks {
		if t.parked {
			waits++
		}
	}

	if waits > 0 {
		var names []string
		for i, t := range r.tasks {
			if t.parked {
				names = append(names, fmt.Sprintf("g/t%d", i))
			}
		}
		r.trace = append(r.trace, "waiting: "+strings.Join(names, ","))
	}
	return r.trace
}

// end cancels context n and its descendants.
func (r *reference) end(n int, err error, at time.Duration) {
	for c := n; c < modelContexts; c++ {
		if r.ended[c] == nil {
			r.ended[c] = err
			for i := range r.tasks {
				if t := &r.tasks[i]; t.parked && t.context == c {
					r.wake(i, at)
				}
			}
		}
	}
}

func (r *reference) wake(i int, at time.Duration) {
	generation := r.tasks[i].generation
	r.later(max(at, r.tasks[i].busy), func() {
		if t := &r.tasks[i]; t.parked && t.generation == generation {
			r.resume(i)
		}
	})
}

func (r *reference) setEvent(n int, at time.Duration) {
	if r.set[n] {
		return
	}
	r.set[n] = true
	for i := range r.tasks {
		if t := &r.tasks[i]; t.parked && t.event == n {
			r.wake(i, at)
		}
	}
}

// resume runs a task until it blocks or finishes.
func (r *reference) resume(i int) {
	t := &r.tasks[i]
	t.generation++

	if t.parked {
		t.parked, t.debt = false, 0
		var err error
		switch {
		case t.event >= 0 && r.set[t.event]:
		case t.context >= 0:
			err = r.ended[t.context]
		}
		r.record(i, err)
	}

	for t.at < len(r.p.tasks[i]) {
		if r.do(i, r.p.tasks[i][t.at]) {
			t.parked, t.busy = true, r.now+t.debt
			return
		}
	}
}

func (r *reference) record(i int, err error) {
	t := &r.tasks[i]
	r.trace = append(r.trace, line(i, t.at, r.now+t.debt, err))
	t.at++
}

// do executes one instruction and reports whether the task blocks.
func (r *reference) do(i int, o op) (waits bool) {
	t := &r.tasks[i]
	local := r.now + t.debt
	switch o.kind {
	case opSleep:
		if o.n >= 0 && r.ended[o.n] != nil {
			r.record(i, r.ended[o.n])
			return false
		}

		t.event, t.context = -1, o.n
		generation := t.generation
		r.later(local+o.d, func() {
			if t.parked && t.generation == generation {
				r.resume(i)
			}
		})
		return true
	case opWait:
		c := i % modelContexts
		switch {
		case r.set[o.n]:
		case r.ended[c] != nil:
			r.record(i, r.ended[c])
			return false
		default:
			t.event, t.context = o.n, c
			return true
		}
	case opSet:
		r.setEvent(o.n, local)
	case opSpend:
		t.debt += o.d
	case opCancel:
		r.end(o.n, context.Canceled, local)
	case opTimer:
		if r.timers[o.n] == 0 {
			r.timers[o.n] = 1
			r.later(local+o.d, func() {
				if r.timers[o.n] == 1 {
					r.timers[o.n] = 2
					r.setEvent(o.n, r.now)
				}
			})
		}
	case opStop:
		if r.timers[o.n] == 1 {
			r.timers[o.n] = 2
		}
	}

	r.record(i, nil)
	return false
}

// TestAgainstReference checks that thousands of random programs produce the same trace on the
// scheduler and on the reference.
func TestAgainstReference(t *testing.T) {
	lines, ends := 0, map[string]int{}
	for seed := range uint64(3000) {
		p := randomProgram(rand.New(rand.NewPCG(seed, 77)))
		want := onReference(p)
		got := onScheduler(p, seed)
		slices.Sort(want) // simultaneous wakeups have no fixed order
		slices.Sort(got)

		if !slices.Equal(got, want) {
			for i := range min(len(got), len(want)) {
				if got[i] != want[i] {
					t.Fatalf("program %d: line %d: %q, want %q", seed, i, got[i], want[i])
				}
			}
			t.Fatalf("program %d: %d lines, want %d", seed, len(got), len(want))
		}

		lines += len(want)
		for _, l := range want {
			for _, end := range []string{"canceled", "deadline", "waiting"} {
				if strings.Contains(l, end) {
					ends[end]++
				}
			}
		}
	}

	if lines < 20_000 || ends["canceled"] < 100 || ends["deadline"] < 100 || ends["waiting"] < 50 {
		t.Errorf("%d lines, %v: the programs cover too little", lines, ends)
	}
}
