package world

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"
)

type (
	duplex = grpc.BidiStreamingClient[testpb.StreamingOutputCallRequest, testpb.StreamingOutputCallResponse]
	client = testpb.TestServiceClient
)

// open opens an echo stream and completes one round trip, so that the handler is running.
func (p *pair) open(ctx context.Context, c client) duplex {
	p.t.Helper()
	stream, err := c.FullDuplexCall(ctx)
	if err == nil {
		err = stream.Send(&testpb.StreamingOutputCallRequest{Payload: payload(1)})
	}
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		p.t.Fatal(err)
	}
	return stream
}

// handle replaces the handler of a streaming method.
func (p *pair) handle(name string, handler grpc.StreamHandler) {
	p.server.servers["server:1"].methods["/grpc.testing.TestService/"+name] = &method{
		stream: &grpc.StreamDesc{Handler: handler},
	}
}

// steady sets a constant network latency of one millisecond between all nodes.
func (p *pair) steady() {
	p.w.Net.Topology = Topology{Rack: time.Millisecond, Zone: time.Millisecond, Far: time.Millisecond}
}

// checkIdle checks that no handlers or connections are left.
func (p *pair) checkIdle() {
	p.t.Helper()
	for addr, s := range p.server.servers {
		if len(s.open) > 0 {
			p.t.Errorf("%d handlers of %s are left", len(s.open), addr)
		}
	}
	if n := len(p.w.Net.sessions); n > 0 {
		p.t.Errorf("%d connections are left", n)
	}
}

// TestPipesUnderCuts checks that a pipe delivers each message once and in order, never during a
// cut, and never after it is closed.
func TestPipesUnderCuts(t *testing.T) {
	for seed := range uint64(200) {
		w := New(seed)
		rng := rand.New(rand.NewPCG(seed, 8))
		a, b := w.NewNode("a", NodeConfig{}), w.NewNode("b", NodeConfig{})
		w.Net.Loss, w.Net.Topology.Jitter = []float64{0, 0.3, 1}[rng.IntN(3)], 5
		pipe := &pipe{net: w.Net, from: a.nic, to: b.nic}
		var got []int
		const messages = 100
		left := 0
		for i := range messages {
			w.Sched.After(time.Duration(i)*200*time.Millisecond, func() {
				left++
				pipe.send(rng.IntN(100_000), func() {
					got = append(got, i)
					if w.Net.isCut(a.nic, b.nic) {
						t.Fatalf("seed %d: message %d arrived over a cut link", seed, i)
					}
				})
			})
		}

		for range 20 {
			w.Sched.After(time.Duration(rng.Int64N(int64(20*time.Second))), func() {
				switch rng.IntN(4) {
				case 0:
					w.Net.Cut("a", "b")
				case 1:
					w.Net.Cut("b", "a") // the reverse direction must have no effect
				case 2:
					w.Net.Heal("a", "b")
				default:
					w.Net.HealAll()
				}
			})
		}

		w.Sched.After(20*time.Second, w.Net.HealAll)
		if err := w.Sched.Run(20*time.Second + maxRetransmit + 200*time.Millisecond); err != nil {
			t.Fatal(err)
		}
		if len(got) != messages || !slices.IsSorted(got) || left != messages {
			t.Fatalf("seed %d: arrived %v", seed, got)
		}

		pipe.send(1, func() { t.Error("a closed pipe delivered") })
		pipe.closed = true
		pipe.send(1, func() { t.Error("a closed pipe delivered") })
		if err := w.Sched.Run(time.Hour); err != nil {
			t.Error(err)
		}
		w.Close()
	}
}

// TestKeepaliveRestartsWithCut checks that the keepalive timeout counts from the start of the
// current cut, and breaks only the affected connections.
func TestKeepaliveRestartsWithCut(t *testing.T) {
	p := newPair(t, 1)
	p.steady()

	third := p.w.NewNode("third", NodeConfig{})
	p.run(func(c client) {
		conn, _ := third.Dial("server:1")
		bystander := p.open(background, testpb.NewTestServiceClient(conn))
		stream := p.open(background, c)
		began := p.w.Sched.Elapsed()
		at := func(d time.Duration, f func()) { p.w.Sched.After(d, f) }
		p.w.Net.Cut("client", "server")
		at(10*time.Second, func() { p.w.Net.Cut("client", "server") })
		at(12*time.Second, func() { p.w.Net.Heal("client", "server") })
		at(13*time.Second, func() { p.w.Net.Cut("client", "server") })
		_, err := stream.Recv()
		if took := p.w.Sched.Elapsed() - began; status.Code(err) != codes.Unavailable ||
			took != 13*time.Second+keepaliveTimeout {
			t.Errorf("%v after %v", err, took)
		}
		if bystander.Send(&testpb.StreamingOutputCallRequest{Payload: payload(1)}) != nil {
			t.Error("another client's connection broke")
		}
		if _, err := bystander.Recv(); err != nil {
			t.Error(err)
		}
	})
}

// TestFlowControlBothWays checks that a server's Send blocks at the stream window without blocking
// other calls, and fails when the client cancels.
func TestFlowControlBothWays(t *testing.T) {
	p := newPair(t, 1)
	sent, ended := 0, error(nil)
	p.handle("StreamingOutputCall", func(_ any, stream grpc.ServerStream) error {
		for {
			ended = stream.SendMsg(&testpb.StreamingOutputCallResponse{Payload: payload(1 << 20)})
			if ended != nil {
				return ended
			}
			sent++
		}
	})

	p.run(func(c client) {
		ctx, cancel := p.client.WithCancel(background)
		stream, err := c.StreamingOutputCall(ctx, &testpb.StreamingOutputCallRequest{})
		if err != nil {
			t.Fatal(err)
		}

		_ = p.client.Sleep(background, time.Minute)
		full := sent
		if full < windowBytes>>20 || full > windowBytes>>20+1 {
			t.Errorf("%d MiB were sent to a stalled reader", full)
		}

		if err := p.call(c, time.Second); err != nil {
			t.Errorf("another call of the connection: %v", err)
		}

		for range 4 {
			if _, err := stream.Recv(); err != nil {
				t.Error(err)
			}
		}

		_ = p.client.Sleep(background, time.Minute)
		if sent < full+2 || sent > full+4 {
			t.Errorf("%d MiB more were sent for 4 that were read", sent-full)
		}

		cancel()
		_ = p.client.Sleep(background, time.Minute)
		if status.Code(ended) != codes.Canceled {
			t.Errorf("the handler's send ended with %v", ended)
		}
	})
}

// TestSendIsCanceled checks that a Send blocked on flow control returns when its context or the
// call ends.
func TestSendIsCanceled(t *testing.T) {
	p := newPair(t, 1)
	p.handle("FullDuplexCall", func(_ any, stream grpc.ServerStream) error {
		_ = p.server.Sleep(stream.Context(), 10*time.Second) // never reads
		return status.Error(codes.Aborted, "enough")
	})

	p.run(func(c client) {
		for _, x := range []struct {
			timeout time.Duration
			want    codes.Code
		}{{5 * time.Second, codes.DeadlineExceeded}, {time.Minute, codes.Aborted}} {
			ctx, cancel := p.client.WithTimeout(background, x.timeout)
			stream, err := c.FullDuplexCall(ctx)
			if err != nil {
				t.Fatal(err)
			}

			began := p.w.Sched.Elapsed()
			for err == nil {
				err = stream.Send(&testpb.StreamingOutputCallRequest{Payload: payload(1 << 20)})
			}

			took := p.w.Sched.Elapsed() - began
			if took < min(x.timeout, 10*time.Second)-time.Second || took > min(x.timeout, 10*time.Second)+time.Second {
				t.Errorf("the send ended after %v: %v", took, err)
			}

			if _, err := stream.Recv(); status.Code(err) != x.want {
				t.Errorf("the stream ended with %v, want %v", err, x.want)
			}
			cancel()
		}
	})
}

// TestTopology checks the latency between racks and zones, and the effects of Jitter and Slow.
func TestTopology(t *testing.T) {
	w := New(1)
	defer w.Close()

	top := Topology{Rack: 100 * time.Microsecond, Zone: 300 * time.Microsecond, Far: time.Millisecond}
	w.Net.Topology = top
	at := func(name, rack, zone string) *nic { return w.NewNode(name, NodeConfig{Rack: rack, Zone: zone}).nic }
	here := at("here", "r1", "z1")
	near := at("near", "r1", "z1")
	zone := at("zone", "r2", "z1")
	far := at("far", "r3", "z2")
	twin := at("twin", "r1", "z2")
	for _, c := range []struct {
		to   *nic
		want time.Duration
	}{{here, top.Rack / 4}, {near, top.Rack}, {zone, top.Zone}, {far, top.Far}, {twin, top.Far}} {
		// Racks in different zones are distinct despite equal names.
		if got := w.Net.latency(here, c.to); got != c.want {
			t.Errorf("to %s: %v, want %v", c.to.node, got, c.want)
		}
	}

	w.Net.Slow = func(from, to string) float64 {
		switch {
		case from == "here" && to == "far":
			return 10
		case to == "zone":
			return -1
		}
		return 1
	}

	if out, back := w.Net.latency(here, far), w.Net.latency(far, here); out != 10*top.Far || back != top.Far {
		t.Errorf("slow link: %v outbound, %v inbound", out, back)
	}
	if d := w.Net.latency(here, zone); d != 0 {
		t.Errorf("a multiplier below zero: %v", d)
	}

	w.Net.Slow, w.Net.Topology.Jitter = nil, 0.5
	sum := time.Duration(0)
	for range 10_000 {
		d := w.Net.latency(here, far)
		if d < top.Far {
			t.Fatalf("jitter made a message faster: %v", d)
		}
		sum += d
	}

	if mean := sum / 10_000; mean < 1450*time.Microsecond || mean > 1550*time.Microsecond {
		t.Errorf("mean latency %v with a jitter of 0.5, want 1.5 ms", mean)
	}
}

// TestNICSharing checks that flows share the sender's and the receiver's NIC, that the two
// directions are independent, and that loopback and unlimited NICs take no time.
func TestNICSharing(t *testing.T) {
	const mb = 1_000_000
	for _, c := range []struct {
		name  string
		flows [][2]int // from, to
		rate  float64
		want  time.Duration // until ten 1 MB messages of each flow have arrived
	}{
		{"one flow", [][2]int{{0, 1}}, 1e9, 10 * time.Millisecond},
		{"two senders to one", [][2]int{{0, 2}, {1, 2}}, 1e9, 20 * time.Millisecond},
		{"one to two", [][2]int{{0, 1}, {0, 2}}, 1e9, 20 * time.Millisecond},
		{"there and back", [][2]int{{0, 1}, {1, 0}}, 1e9, 10 * time.Millisecond},
		{"apart", [][2]int{{0, 1}, {2, 3}}, 1e9, 10 * time.Millisecond},
		{"to oneself", [][2]int{{0, 0}}, 1e9, 0},
		{"without a limit", [][2]int{{0, 1}, {2, 1}}, -1, 0},
	} {
		w := New(1)
		w.Net.Topology = Topology{}
		var nodes []*Node
		for i := range 4 {
			nodes = append(nodes, w.NewNode(fmt.Sprint("n", i), NodeConfig{NIC: c.rate}))
		}

		last := time.Duration(0)
		arrived := 0
		for _, f := range c.flows {
			pipe := &pipe{net: w.Net, from: nodes[f[0]].nic, to: nodes[f[1]].nic}
			for range 10 {
				pipe.send(mb, func() { last = w.Sched.Elapsed(); arrived++ })
			}
		}

		if err := w.Sched.Run(time.Minute); err != nil {
			t.Fatal(err)
		}
		if arrived != 10*len(c.flows) || last.Round(time.Microsecond) != c.want {
			t.Errorf("%s: %d arrived, the last at %v, want %v", c.name, arrived, last, c.want)
		}
		if w.Net.Messages != uint64(arrived) || w.Net.Bytes != uint64(arrived*mb) {
			t.Errorf("%s: counted %d messages, %d bytes", c.name, w.Net.Messages, w.Net.Bytes)
		}
		w.Close()
	}
}

// TestSlowLinkIsIsolated checks that a slow link to a node does not delay other links to it.
func TestSlowLinkIsIsolated(t *testing.T) {
	w := New(1)
	defer w.Close()

	a := w.NewNode("a", NodeConfig{})
	b := w.NewNode("b", NodeConfig{})
	c := w.NewNode("c", NodeConfig{})

	w.Net.Slow = func(from, _ string) float64 {
		if from == "b" {
			return 1e6
		}
		return 1
	}

	var slow, quick time.Duration
	w.Net.SendDatagram(b, a, "slow", 1000, func() { slow = w.Sched.Elapsed() })
	w.Net.SendDatagram(c, a, "quick", 1000, func() { quick = w.Sched.Elapsed() })
	if err := w.Sched.Run(time.Hour); err != nil || slow < 10*time.Second || quick > time.Millisecond || quick == 0 {
		t.Errorf("%v; the slow message took %v, the other %v", err, slow, quick)
	}
}

// TestSendDatagram checks the conditions under which a datagram is delivered or dropped.
func TestSendDatagram(t *testing.T) {
	for _, c := range []struct {
		name  string
		setup func(w *World, a, b *Node)
		want  int
	}{
		{"well", func(*World, *Node, *Node) {}, 1},
		{"lost", func(w *World, _, _ *Node) { w.Net.Loss = 1 }, 0},
		{"cut", func(w *World, _, _ *Node) { w.Net.Cut("a", "b") }, 0},
		{"cut the other way", func(w *World, _, _ *Node) { w.Net.Cut("b", "a") }, 1},
		{"cut when it left, healed when it arrives", func(w *World, _, _ *Node) {
			w.Net.Cut("a", "b")
			w.Sched.After(time.Microsecond, w.Net.HealAll)
		}, 1},
		{"cut when it arrives", func(w *World, _, _ *Node) {
			w.Sched.After(time.Microsecond, func() { w.Net.Cut("a", "b") })
		}, 0},
		{"the sender is dead", func(_ *World, a, _ *Node) { a.Crash() }, 0},
		{"the sender dies after it left", func(w *World, a, _ *Node) { w.Sched.After(time.Microsecond, a.Crash) }, 1},
		{"the receiver is dead", func(_ *World, _, b *Node) { b.Crash() }, 0},
		{"the receiver restarts meanwhile", func(w *World, _, b *Node) {
			w.Sched.After(time.Microsecond, func() { b.Crash(); b.Restart() })
		}, 0},
	} {
		w := New(1)
		a, b := w.NewNode("a", NodeConfig{}), w.NewNode("b", NodeConfig{})
		arrived := 0
		c.setup(w, a, b)

		w.Net.SendDatagram(a, b, "letter", 100, func() {
			arrived++
			if err := b.Sleep(background, time.Second); err != nil {
				// The callback runs in a goroutine, so it must be allowed to sleep.
				t.Error(err)
			}
		})

		if err := w.Sched.Run(time.Minute); err != nil {
			t.Fatal(err)
		}
		if arrived != c.want {
			t.Errorf("%s: arrived %d times, want %d", c.name, arrived, c.want)
		}
		w.Close()
	}
}

// TestDatagramsReorder checks that datagrams can be reordered, are lost at the configured rate, and
// use NIC bandwidth.
func TestDatagramsReorder(t *testing.T) {
	w := New(1)
	defer w.Close()

	a, b := w.NewNode("a", NodeConfig{NIC: 1e9}), w.NewNode("b", NodeConfig{NIC: 1e9})
	w.Net.Topology = Topology{Rack: time.Millisecond, Jitter: 1}
	var got []int
	for i := range 1000 {
		w.Net.SendDatagram(a, b, "letter", 10, func() { got = append(got, i) })
	}

	if err := w.Sched.Run(time.Minute); err != nil || len(got) != 1000 || slices.IsSorted(got) {
		t.Errorf("%v; %d arrived, in order %v", err, len(got), slices.IsSorted(got))
	}

	w.Net.Loss, got = 0.5, nil
	for i := range 1000 {
		w.Net.SendDatagram(a, b, "letter", 10, func() { got = append(got, i) })
	}

	if err := w.Sched.Run(2 * time.Minute); err != nil || len(got) < 400 || len(got) > 600 {
		t.Errorf("%v; %d of 1000 arrived at 50%% loss", err, len(got))
	}

	w.Net.Loss, w.Net.Topology = 0, Topology{}
	var took time.Duration
	began := w.Sched.Elapsed()
	w.Net.SendDatagram(a, b, "parcel", 50_000_000, func() { took = w.Sched.Elapsed() - began })
	if err := w.Sched.Run(time.Hour); err != nil || took != 50*time.Millisecond {
		t.Errorf("%v; 50 MB took %v, want 50 ms", err, took)
	}
}

func payload(size int) *testpb.Payload { return &testpb.Payload{Body: bytes.Repeat([]byte{7}, size)} }
