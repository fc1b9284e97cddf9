package world

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	testpb "google.golang.org/grpc/interop/grpc_testing"
)

// TestReserveNIC checks that transfers queue only behind those of the same node and direction.
func TestReserveNIC(t *testing.T) {
	w := New(1)
	defer w.Close()

	n, other := w.NewNode("n", NodeConfig{NIC: 1e6}), w.NewNode("other", NodeConfig{NIC: 1e6})
	var got []time.Duration
	n.Go("test", func() {
		got = append(got, n.ReserveNIC(1000, true), n.ReserveNIC(500, true), n.ReserveNIC(250, false),
			other.ReserveNIC(100, true))
		_ = n.Sleep(background, time.Millisecond)
		got = append(got, n.ReserveNIC(1000, true))
		_ = n.Sleep(background, time.Second)
		got = append(got, n.ReserveNIC(1000, true))
	})

	_ = w.Sched.Run(time.Minute)
	ms := func(x float64) time.Duration { return time.Duration(x * float64(time.Millisecond)) }
	if want := []time.Duration{ms(1), ms(1.5), ms(0.25), ms(0.1), ms(1.5), ms(1)}; !slices.Equal(got, want) {
		t.Errorf("took %v, want %v", got, want)
	}
	if w.Net.Messages != 0 || w.Net.Bytes != 0 {
		t.Errorf("%d messages of %d bytes were counted between nodes", w.Net.Messages, w.Net.Bytes)
	}
}

// TestNICIsShared checks that RPCs queue behind under-store traffic on the NICs of both the client
// and the server.
func TestNICIsShared(t *testing.T) {
	for _, link := range []struct {
		name   string
		server bool // server selects the server's NIC instead of the client's as the one that is kept busy.
		out    bool
		slow   bool // whether the call must be delayed
	}{
		{"the client's, out", false, true, true},
		{"the client's, in: the response", false, false, true},
		{"the server's, in", true, false, true},
		{"the server's, out: the response", true, true, true},
		{"none", false, false, false},
	} {
		p := newPair(t, 1)
		p.run(func(c testpb.TestServiceClient) {
			if err := p.call(c, time.Minute); err != nil { // connects
				t.Error(err)
			}

			n := p.client
			if link.server {
				n = p.server
			}
			if link.slow {
				n.ReserveNIC(defaultNICBytes, link.out)
			}

			began := p.w.Sched.Elapsed()
			if err := p.call(c, time.Minute); err != nil {
				t.Error(err)
			}
			if took := p.w.Sched.Elapsed() - began; (took >= time.Second) != link.slow || took > 1100*time.Millisecond {
				t.Errorf("with a second queued on %s NIC, a call took %v", link.name, took)
			}
			if n.ReserveNIC(0, true) > 0 || n.ReserveNIC(0, false) > 0 {
				t.Errorf("%s: the NIC is still busy", link.name)
			}
		})
	}
}

// TestNICDirections checks that a message is delayed only by traffic in the same direction.
func TestNICDirections(t *testing.T) {
	for _, link := range []struct{ sender, out, late bool }{
		{true, true, true}, {true, false, false}, {false, true, false}, {false, false, true},
	} {
		p := newPair(t, 1)
		n := p.server
		if link.sender {
			n = p.client
		}

		n.ReserveNIC(defaultNICBytes, link.out)
		var took time.Duration
		p.w.Net.SendDatagram(p.client, p.server, "late", 100, func() { took = p.w.Sched.Elapsed() })
		if err := p.w.Sched.Run(10 * time.Second); err != nil || took == 0 || (took >= time.Second) != link.late {
			t.Errorf("%v; %+v: a message took %v", err, link, took)
		}
	}
}

// TestNICRates checks that a new rate applies only to new transfers, that a negative rate is
// unlimited, and that zero panics.
func TestNICRates(t *testing.T) {
	w := New(1)
	defer w.Close()

	n := w.NewNode("n", NodeConfig{})
	if n.NICRate() != defaultNICBytes {
		t.Errorf("a card of %v", n.NICRate())
	}

	n.SetNICRate(1e6)
	one := n.ReserveNIC(1e6, true)
	n.SetNICRate(1e3)
	two := n.ReserveNIC(1e3, true)
	if one != time.Second || two != 2*time.Second || n.NICRate() != 1e3 {
		t.Errorf("%v, then %v behind it at %v bytes a second", one, two, n.NICRate())
	}

	n.SetNICRate(-1)
	if took := n.ReserveNIC(1<<40, false); took != 0 {
		t.Errorf("an unlimited NIC took %v", took)
	}
	defer func() {
		if recover() == nil {
			t.Error("a rate of 0 was accepted")
		}
	}()
	n.SetNICRate(0)
}

// TestNICIsFair checks that connections share a NIC equally, and that unused bandwidth goes to the
// others.
func TestNICIsFair(t *testing.T) {
	const rate = 100e6
	type flow struct {
		peerRate float64
		bytes    int
		seconds  float64
	}

	for name, flows := range map[string][]flow{
		"alone":                     {{rate, 100e6, 1}},
		"equals":                    {{rate, 100e6, 3}, {rate, 100e6, 3}, {rate, 100e6, 3}},
		"a short one behind a long": {{rate, 300e6, 3.5}, {rate, 50e6, 1}},
		"a call beside a transfer":  {{rate, 100e6, 1}, {rate, 100, 0}},
		"a slow peer":               {{rate / 10, 20e6, 2}, {rate, 90e6, 1}},
	} {
		for _, out := range []bool{true, false} {
			w := New(1)
			hub := w.NewNode("hub", NodeConfig{NIC: rate})
			took := make([]float64, len(flows))
			for i, f := range flows {
				p := &pipe{
					net: w.Net, from: w.NewNode(fmt.Sprint("peer", i), NodeConfig{NIC: f.peerRate}).nic, to: hub.nic,
				}
				if out {
					p.from, p.to = p.to, p.from
				}

				half := false
				p.send(f.bytes/2, func() { half = true })

				p.send(f.bytes/2, func() {
					if half { // in order
						took[i] = w.Sched.Elapsed().Seconds()
					}
				})
			}

			if err := w.Sched.Run(time.Minute); err != nil {
				t.Fatal(err)
			}

			for i, f := range flows {
				if took[i] == 0 || math.Abs(took[i]-f.seconds) > 0.01 {
					t.Errorf("%s, out %v: flow %d took %.3f s, want %v", name, out, i, took[i], f.seconds)
				}
			}
			w.Close()
		}
	}
}
