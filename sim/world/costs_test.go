package world

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	testpb "google.golang.org/grpc/interop/grpc_testing"

	"github.com/forebay/forebay/system/host"
)

// fixedCosts implements Costs with constant values and records the charged messages.
type fixedCosts struct {
	seen                         []Message
	send, receive, serve, wakeup time.Duration
	start, idle                  time.Duration
	spread, spin                 float64
}

func (p *fixedCosts) Message(m Message) time.Duration {
	p.seen = append(p.seen, m)
	switch {
	case m.Server:
		return p.serve
	case m.Sends:
		return p.send
	}
	return p.receive
}
func (p *fixedCosts) Wakeup() time.Duration                   { return p.wakeup }
func (p *fixedCosts) Start(queue time.Duration) time.Duration { return p.start + queue/2 }
func (p *fixedCosts) Idle(time.Duration) time.Duration        { return p.idle }
func (p *fixedCosts) Spin() float64                           { return p.spin }
func (p *fixedCosts) Spread() float64                         { return p.spread }

// TestCostsOfACall checks that each endpoint is charged, on its own cores, for the request and the
// response.
func TestCostsOfACall(t *testing.T) {
	p := newPair(t, 1)
	costs := &fixedCosts{send: 3 * time.Millisecond, receive: 5 * time.Millisecond, serve: 7 * time.Millisecond}
	p.w.Costs = costs

	p.run(func(c client) {
		before := p.w.Sched.Elapsed()
		if err := p.call(c, time.Minute); err != nil {
			t.Error(err)
		}

		// The client and the server each send and receive once. The network adds less than a
		// millisecond.
		want := (3 + 5 + 2*7) * time.Millisecond
		if took := p.w.Sched.Elapsed() - before; took < want || took > want+3*time.Millisecond {
			t.Errorf("a call took %v, want about %v", took, want)
		}
		if p.client.CPUTime() != 8*time.Millisecond || p.server.CPUTime() != 14*time.Millisecond {
			t.Errorf("charged %v and %v", p.client.CPUTime(), p.server.CPUTime())
		}
	})

	order := []struct{ server, sends bool }{{false, true}, {true, false}, {true, true}, {false, false}}
	if len(costs.seen) != len(order) {
		t.Fatalf("charged for %d messages", len(costs.seen))
	}

	for i, m := range costs.seen {
		if m.Server != order[i].server || m.Sends != order[i].sends || m.Body == nil ||
			m.Method != "/grpc.testing.TestService/UnaryCall" || m.Bytes < frameBytes {
			t.Errorf("message %d: %+v", i, m)
		}
	}
}

// TestCostsOfAStream checks that each endpoint is charged once for opening a stream and once per
// message.
func TestCostsOfAStream(t *testing.T) {
	p := newPair(t, 1)
	costs := &fixedCosts{}
	p.w.Costs = costs

	p.run(func(c client) {
		s, err := c.FullDuplexCall(background)
		if err != nil {
			t.Error(err)
			return
		}

		for range 3 {
			if err := s.Send(&testpb.StreamingOutputCallRequest{}); err != nil {
				t.Error(err)
			}
			if _, err := s.Recv(); err != nil {
				t.Error(err)
			}
		}
	})

	begun, messages := map[bool]int{}, map[[2]bool]int{}
	for _, m := range costs.seen {
		if m.Body == nil {
			begun[m.Server]++
		} else {
			messages[[2]bool{m.Server, m.Sends}]++
		}
	}

	if begun[false] != 1 || begun[true] != 1 {
		t.Errorf("stream openings by endpoint: %v", begun)
	}

	for _, end := range [][2]bool{{false, false}, {false, true}, {true, false}, {true, true}} {
		if messages[end] != 3 {
			t.Errorf("server %v, sending %v: %d messages", end[0], end[1], messages[end])
		}
	}
}

// TestIdle checks that the idle cost is charged to an idle receiver but not to a busy one.
func TestIdle(t *testing.T) {
	p := newPair(t, 1)
	p.w.Costs = &fixedCosts{
		send: time.Millisecond, receive: time.Millisecond, serve: time.Millisecond, idle: 4 * time.Millisecond,
	}

	p.run(func(c client) {
		before := p.w.Sched.Elapsed()
		if err := p.call(c, time.Minute); err != nil {
			t.Error(err)
		}
		if took := p.w.Sched.Elapsed() - before; took < 12*time.Millisecond || took > 15*time.Millisecond {
			t.Errorf("a call took %v", took)
		}
		if p.client.CPUTime() != 6*time.Millisecond || p.server.CPUTime() != 6*time.Millisecond {
			t.Errorf("an idle client and server used %v and %v", p.client.CPUTime(), p.server.CPUTime())
		}

		_ = p.client.Sleep(background, time.Second)
		p.server.Go("busy", func() { _ = p.server.Compute(background, time.Second) })
		_ = p.client.Sleep(background, time.Millisecond)
		before = p.server.CPUTime()
		if err := p.call(c, time.Minute); err != nil {
			t.Error(err)
		}
		if used := p.server.CPUTime() - before; used != 2*time.Millisecond {
			t.Errorf("a busy server used %v more", used)
		}
	})
}

// TestSyncTransactions checks that a sync on an idle disk starts a file system transaction, and
// that a sync during a transaction waits for the next one.
func TestSyncTransactions(t *testing.T) {
	m := NewMachine(1)
	for _, c := range []struct{ at, takes, want time.Duration }{
		{0, 5, 5},   // the first transaction ends at 5
		{1, 5, 9},   // the second runs from 5 to 10
		{4, 7, 6},   // joins the second
		{5, 5, 10},  // the second has started, so the third ends at 15
		{12, 5, 8},  // the third has started, so the fourth ends at 20
		{100, 3, 3}, // the disk is idle
		{103, 4, 4}, // idle again
		{200, 1, 1},
	} {
		if got := m.sync(c.at, c.takes); got != c.want {
			t.Errorf("at %d: %d, want %d", c.at, got, c.want)
		}
	}
}

// TestSpreadOfCosts checks that Costs.Spread varies message costs deterministically without
// changing their mean.
func TestSpreadOfCosts(t *testing.T) {
	used := func(seed uint64, spread float64) time.Duration {
		p := newPair(t, seed)
		p.w.Costs = &fixedCosts{serve: time.Millisecond, spread: spread}
		p.run(func(c client) {
			for range 1000 {
				if err := p.call(c, time.Minute); err != nil {
					t.Error(err)
				}
			}
		})
		return p.server.CPUTime()
	}

	if even := used(1, 0); even != 2*time.Second {
		t.Errorf("without a spread %v", even)
	}

	one := used(1, 0.5)
	if one < 1900*time.Millisecond || one > 2100*time.Millisecond || one == 2*time.Second {
		t.Errorf("with a spread %v, want about 2s", one)
	}
	if used(1, 0.5) != one || used(2, 0.5) == one {
		t.Error("the spread is not determined by the seed")
	}
}

// TestSharedMachine checks that only nodes on the same machine compete for its cores.
func TestSharedMachine(t *testing.T) {
	for _, c := range []struct {
		on   *Machine
		want time.Duration
	}{{NewMachine(2), 100 * time.Millisecond}, {NewMachine(1), 200 * time.Millisecond}, {nil, 25 * time.Millisecond}} {
		w := New(1)
		var ends []time.Duration
		for _, name := range []string{"a", "b", "c", "d"} {
			n := w.NewNode(name, NodeConfig{Cores: 2, On: c.on})
			for range 5 {
				n.Go("work", func() {
					_ = n.Compute(background, 10*time.Millisecond)
					ends = append(ends, w.Sched.Elapsed())
				})
			}
		}

		_ = w.Sched.Run(time.Second)
		w.Close()
		if last := ends[len(ends)-1]; len(ends) != 20 || last < c.want || last > c.want+5*time.Millisecond {
			t.Errorf("%d of 20 ended, the last at %v, want %v", len(ends), last, c.want)
		}
	}
}

// TestWakeupAndStartCosts checks that a woken goroutine must wait for a core, and that a new
// goroutine is delayed but uses no CPU time.
func TestWakeupAndStartCosts(t *testing.T) {
	w := New(1)
	defer w.Close()

	w.Costs = &fixedCosts{wakeup: 2 * time.Millisecond, start: 7 * time.Millisecond}
	n := w.NewNode("n", NodeConfig{Cores: 1})
	e := n.NewEvent()
	var woke []time.Duration
	for range 3 {
		n.Go("waiter", func() {
			if err := e.Wait(background); err != nil {
				t.Error(err)
			}
			woke = append(woke, w.Sched.Elapsed())
		})
	}

	w.Sched.After(20*time.Millisecond, e.Set)
	n.Go("late", func() {
		if at := w.Sched.Elapsed(); at != 7*time.Millisecond {
			t.Errorf("a goroutine created at 0 started at %v", at)
		}
		_ = n.Sleep(background, 50*time.Millisecond)
		before := w.Sched.Elapsed()
		if err := e.Wait(background); err != nil || w.Sched.Elapsed() != before {
			t.Errorf("waiting for a set event took until %v: %v", w.Sched.Elapsed(), err)
		}
	})

	if err := w.Sched.Run(time.Second); err != nil {
		t.Fatal(err)
	}

	for i, at := range woke {
		if want := 20*time.Millisecond + time.Duration(i+1)*2*time.Millisecond; at != want {
			t.Errorf("waiter %d resumed at %v, want %v", i, at, want)
		}
	}

	if n.CPUTime() != 6*time.Millisecond {
		t.Errorf("charged %v", n.CPUTime())
	}
}

// TestStartWhenBusy checks that the start delay depends on the current wait for a core.
func TestStartWhenBusy(t *testing.T) {
	w := New(1)
	defer w.Close()

	w.Costs = &fixedCosts{start: time.Millisecond}
	n := w.NewNode("n", NodeConfig{Cores: 1})
	n.Go("busy", func() { _ = n.Compute(background, 20*time.Millisecond) }) // starts at 1 ms

	w.Sched.After(11*time.Millisecond, func() {
		n.Go("late", func() {
			if at := w.Sched.Elapsed(); at != 17*time.Millisecond {
				// The goroutine is created at 11 ms, and waits 1 ms plus half of the 10 ms for
				// which the core is still busy.
				t.Errorf("it began at %v", at)
			}
		})
	})

	if err := w.Sched.Run(time.Second); err != nil {
		t.Fatal(err)
	}
}

// TestGroupCommit checks that concurrent syncs share one file system transaction, that their data
// is written sequentially, and that their CPU time is charged.
func TestGroupCommit(t *testing.T) {
	w := New(1)
	defer w.Close()

	disk := DiskConfig{Rate: 1e6, ReadRate: 1e15, Op: 1, Sync: 5 * time.Millisecond, GroupCommit: true,
		CPU: DiskCPU{Create: time.Millisecond, KiB: 2 * time.Millisecond, Sync: 3 * time.Millisecond}}
	on := NewMachine(4)
	var ends []time.Duration
	var nodes []*Node
	for _, name := range []string{"a", "b", "c", "d"} {
		n := w.NewNode(name, NodeConfig{On: on, Disk: disk})
		nodes = append(nodes, n)

		n.Go("write", func() {
			f, err := n.FS().Create("f", vfs.WriteCategoryUnspecified)
			if err == nil {
				_, err = f.Write(make([]byte, 1024))
			}
			if err == nil {
				err = f.Sync()
			}

			_ = n.Sleep(background, 0)
			if err != nil {
				t.Error(err)
			}
			ends = append(ends, w.Sched.Elapsed())
		})
	}

	if err := w.Sched.Run(time.Second); err != nil {
		t.Fatal(err)
	}

	// Each node uses 6 ms of CPU and 1 ms for its bytes. The first sync takes 5 ms, and the others
	// share the next 5 ms.
	if first, last := ends[0], ends[3]; first < 11*time.Millisecond || first > 13*time.Millisecond ||
		ends[1] != last || last-first != 5*time.Millisecond {
		t.Errorf("the syncs ended at %v", ends)
	}
	if nodes[2].CPUTime() != 6*time.Millisecond {
		t.Errorf("charged %v", nodes[2].CPUTime())
	}

	began := w.Sched.Elapsed()
	nodes[0].Go("flush", func() {
		g := host.NewGroup(nodes[0], 0)
		for _, n := range nodes {
			_ = g.Go(background, "flush", func() error { return n.Flush(background, 10*time.Millisecond) })
		}
		if err := g.Wait(background); err != nil || w.Sched.Elapsed()-began < 40*time.Millisecond {
			t.Errorf("four flushes of 10 ms on one disk took %v: %v", w.Sched.Elapsed()-began, err)
		}
	})

	if err := w.Sched.Run(2 * time.Second); err != nil {
		t.Fatal(err)
	}
}

// TestCrashOnASharedMachine checks that a crash does not clear the queue of a shared disk.
func TestCrashOnASharedMachine(t *testing.T) {
	w := New(1)
	defer w.Close()

	on := NewMachine(1)
	a, b := w.NewNode("a", NodeConfig{On: on}), w.NewNode("b", NodeConfig{On: on})
	b.Go("flush", func() { _ = b.Flush(background, 50*time.Millisecond) })
	w.Sched.After(time.Millisecond, a.Crash)

	w.Sched.After(2*time.Millisecond, func() {
		b.Go("second", func() {
			if err := b.Flush(background, time.Millisecond); err != nil || w.Sched.Elapsed() != 51*time.Millisecond {
				t.Errorf("a flush behind another ended at %v: %v", w.Sched.Elapsed(), err)
			}
		})
	})

	if err := w.Sched.Run(time.Second); err != nil {
		t.Fatal(err)
	}
}

// TestLogNormal checks the median and the 90th percentile, and that a zero spread draws no random
// number.
func TestLogNormal(t *testing.T) {
	w := New(1)
	defer w.Close()

	rng := w.Stream("spread")
	above, far := 0, 0
	const draws = 20_000
	for range draws {
		switch d := LogNormal(rng, time.Millisecond, 0.5); {
		case d > 1898*time.Microsecond: // exp(0.5*1.2816)
			far++
			above++
		case d > time.Millisecond:
			above++
		}
	}

	if above < draws*48/100 || above > draws*52/100 || far < draws*9/100 || far > draws*11/100 {
		t.Errorf("of %d draws %d were above the median and %d above the 90th percentile", draws, above, far)
	}

	next := w.Stream("spread")
	if LogNormal(next, time.Second, 0) != time.Second || next.Uint64() != w.Stream("spread").Uint64() {
		t.Error("a zero spread drew a random number or changed the duration")
	}
}

// TestSpin checks that the CPU time that threads spend spinning (Costs.Spin) adds no latency, and
// is not charged on a busy machine.
func TestSpin(t *testing.T) {
	for busy, want := range map[bool]time.Duration{false: 200 * time.Millisecond, true: 150 * time.Millisecond} {
		p := newPair(t, 1)
		p.w.Costs = &fixedCosts{serve: 100 * time.Millisecond, spin: 0.25}

		if busy {
			p.server.on = NewMachine(1)
			// The overhead makes the machine still count as busy when the work ends.
			p.server.on.Slack = 0.001
		}

		p.run(func(c client) {
			before := p.w.Sched.Elapsed()
			err := p.call(c, time.Minute)
			if took := p.w.Sched.Elapsed() - before; err != nil ||
				took.Truncate(10*time.Millisecond) != 150*time.Millisecond || p.server.CPUTime() != want {
				t.Errorf("busy %v: a call took %v, and %v of the server: %v", busy, took, p.server.CPUTime(), err)
			}
		})
	}
}

// TestQueueSpread checks that QueueSpread reorders work without changing the mean wait.
func TestQueueSpread(t *testing.T) {
	const pieces = 2000
	w := New(1)
	defer w.Close()

	n := w.NewNode("n", NodeConfig{Cores: 1})
	n.on.QueueSpread = 0.5
	var sum, last time.Duration
	overtaken := 0
	for range pieces {
		took := n.core(0, time.Millisecond)
		if took < last {
			overtaken++
		}
		sum, last = sum+took, took
	}

	if mean := sum / pieces; overtaken < pieces/4 || mean.Round(100*time.Millisecond) != time.Second ||
		n.Queue() != pieces*time.Millisecond {
		t.Errorf("%d overtook, the mean is %v, and the core is busy for %v", overtaken, mean, n.Queue())
	}
}

// TestCostOfNewFiles checks that OpenReadWrite is charged the create cost only for new files.
func TestCostOfNewFiles(t *testing.T) {
	w := New(1)
	defer w.Close()

	n := w.NewNode("n", NodeConfig{Disk: DiskConfig{CPU: DiskCPU{Create: time.Millisecond}}})
	n.Go("open", func() {
		for _, name := range []string{"a", "b", "a"} {
			if _, err := n.FS().OpenReadWrite(name, ""); err != nil {
				t.Error(err)
			}
		}
	})

	if err := w.Sched.Run(time.Second); err != nil || n.CPUTime() != 2*time.Millisecond {
		t.Errorf("two new files cost %v: %v", n.CPUTime(), err)
	}
}
