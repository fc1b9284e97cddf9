package world

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestComputeCanceled checks that Compute honors its context, that the core stays reserved
// afterwards, and that zero work takes no time.
func TestComputeCanceled(t *testing.T) {
	w := New(1)
	defer w.Close()

	n := w.NewNode("n", NodeConfig{Cores: 1})
	n.Go("task", func() {
		if err := n.Compute(background, 0); err != nil || w.Sched.Elapsed() != 0 {
			t.Errorf("no work: %v at %v", err, w.Sched.Elapsed())
		}

		ctx, cancel := n.WithTimeout(background, time.Second)
		defer cancel()

		if err := n.Compute(ctx, time.Minute); !errors.Is(err, context.DeadlineExceeded) ||
			w.Sched.Elapsed() != time.Second {
			t.Errorf("%v at %v", err, w.Sched.Elapsed())
		}
		if err := n.Compute(ctx, 0); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("no work under an ended context: %v", err)
		}
		if err := n.Compute(background, time.Second); err != nil || w.Sched.Elapsed() != 61*time.Second {
			t.Errorf("%v at %v", err, w.Sched.Elapsed())
		}
	})

	if err := w.Sched.Run(time.Hour); err != nil {
		t.Error(err)
	}
	if d := DefaultCPU("/forebay.v1.Files/Stat", 10_240) - DefaultCPU("/forebay.v1.Files/Stat",
		0); d != 10*perKiloByte {
		t.Errorf("10 KiB cost %v", d)
	}
	if DefaultCPU(blockStreams+"Heartbeat", 0) != heartbeatCost {
		t.Error("a heartbeat's cost")
	}
}

// TestSkew checks that clock skew between a client and a server does not affect RPC deadlines.
func TestSkew(t *testing.T) {
	for _, skew := range []time.Duration{-time.Hour, 0, time.Hour} {
		p := newPair(t, 1)
		p.steady()
		p.server.SetSkew(skew)
		p.echo.delay = time.Minute

		p.run(func(c client) {
			if err := p.call(c, 10*time.Second); status.Code(err) != codes.DeadlineExceeded ||
				p.w.Sched.Elapsed() != 10*time.Second {
				t.Errorf("skew %v: %v at %v", skew, err, p.w.Sched.Elapsed())
			}

			_ = p.client.Sleep(background, time.Second)
			if p.echo.canceled != 1 {
				t.Errorf("skew %v: the handler did not end in time", skew)
			}
			if err := p.call(c, 2*time.Minute); err != nil {
				t.Errorf("skew %v: %v", skew, err)
			}
		})
	}
}

// TestHistoriesUnderFaults checks that each fault gives a distinct history that is determined by
// the seed.
func TestHistoriesUnderFaults(t *testing.T) {
	faults := map[string]func(p *pair){
		"none": func(*pair) {},
		"loss": func(p *pair) { p.w.Net.Loss = 0.3 },
		"slow": func(p *pair) { p.w.Net.Slow = func(string, string) float64 { return 3 } },
		"skew": func(p *pair) { p.server.SetSkew(time.Second) },
		"cut":  func(p *pair) { p.w.Net.Cut("client", "server"); p.w.Sched.After(4*time.Second, p.w.Net.HealAll) },
		"crash": func(p *pair) {
			p.server.Crash()
			p.w.Sched.After(2*time.Second, func() { p.server.Restart(); p.serve() })
		},
		"cpu": func(p *pair) { p.w.CPU = DefaultCPU },
	}

	history := func(seed uint64, fault func(p *pair)) uint64 {
		p := newPair(t, seed)
		p.w.Sched.After(time.Second, func() { fault(p) })

		p.run(func(c client) {
			for range 50 {
				err := p.call(c, 3*time.Second)
				p.w.Sched.Mix(uint64(status.Code(err)))
				p.w.Sched.Mix(uint64(p.server.Now().UnixNano()))
				_ = p.client.Sleep(background, time.Duration(p.client.Rand().IntN(200))*time.Millisecond)
			}
		})
		return p.w.Sched.History()
	}

	seen := map[uint64]string{}
	for name, fault := range faults {
		one := history(1, fault)
		if history(1, fault) != one || history(2, fault) == one {
			t.Errorf("%s: the history is not determined by the seed", name)
		}
		if other, ok := seen[one]; ok {
			t.Errorf("%s and %s have the same history", name, other)
		}
		seen[one] = name
	}
}

// TestRandomSources checks that a node's random source is independent of other activity and changes
// on restart.
func TestRandomSources(t *testing.T) {
	draw := func(bother func(w *World)) (node, next uint64) {
		w := New(9)
		defer w.Close()
		n := w.NewNode("n", NodeConfig{})
		bother(w)
		node = n.Rand().Uint64()
		n.Crash()
		n.Restart()
		return node, n.Rand().Uint64()
	}

	one, two := draw(func(*World) {})
	three, four := draw(func(w *World) {
		m := w.NewNode("m", NodeConfig{})
		m.Rand().Uint64()
		w.Net.SendDatagram(m, m, "x", 1, func() {})
		_ = w.Net.latency(m.nic, m.nic)
	})
	if one != three || two != four || one == two {
		t.Errorf("%x %x, with other activity %x %x", one, two, three, four)
	}
}

// TestRestartWhileAlive checks that restarting a running node panics and that Crash is idempotent.
func TestRestartWhileAlive(t *testing.T) {
	w := New(1)
	defer w.Close()

	n := w.NewNode("n", NodeConfig{Zone: "z"})
	n.Crash()
	n.Crash()
	if n.Alive() || n.Zone() != "z" || n.Name() != "n" || len(w.Nodes()) != 1 {
		t.Errorf("%+v", n)
	}

	n.Restart()
	defer func() {
		if recover() == nil || !n.Alive() {
			t.Error("a running node was restarted")
		}
	}()
	n.Restart()
}
