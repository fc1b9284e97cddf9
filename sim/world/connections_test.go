package world

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"
)

// TestDialing checks the error and the latency of a first call for each state of the peer.
func TestDialing(t *testing.T) {
	for _, c := range []struct {
		name   string
		before func(p *pair)
		target string
		code   codes.Code
		text   string
		took   time.Duration // took is the minimum latency. The call may take up to 10 ms longer.
	}{
		{"served", func(*pair) {}, "server:1", codes.OK, "", 2 * time.Millisecond},
		{"no such host", func(*pair) {}, "unknown:1", codes.Unavailable, "no such host", 0},
		{"no such port", func(*pair) {}, "server:2", codes.Unavailable, "refused", 2 * time.Millisecond},
		{"dead", func(p *pair) { p.server.Crash() }, "server:1", codes.Unavailable, "refused", 2 * time.Millisecond},
		{"restarted without a server", func(p *pair) {
			p.server.Crash()
			p.server.Restart()
		}, "server:1", codes.Unavailable, "refused", 2 * time.Millisecond},
		{"not serving yet", func(p *pair) {
			_, _ = p.server.Listen("server:3")
		}, "server:3", codes.Unavailable, "refused", 2 * time.Millisecond},
		{"outbound cut", func(p *pair) {
			p.w.Net.Cut("client", "server")
		}, "server:1", codes.Unavailable, "timed out", connectTimeout},
		{"inbound cut", func(p *pair) {
			p.w.Net.Cut("server", "client")
		}, "server:1", codes.Unavailable, "timed out", connectTimeout},
		{"dies meanwhile", func(p *pair) {
			p.w.Sched.After(time.Millisecond, p.server.Crash)
		}, "server:1", codes.Unavailable, "refused", 2 * time.Millisecond},
		{"restarts meanwhile", func(p *pair) {
			p.w.Sched.After(time.Millisecond, func() { p.server.Crash(); p.server.Restart(); p.serve() })
		}, "server:1", codes.OK, "", 2 * time.Millisecond},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newPair(t, 1)
			p.steady()
			c.before(p)

			p.run(func(client) {
				conn, err := p.client.Dial(c.target)
				if err != nil {
					t.Fatal(err)
				}
				err = p.call(testpb.NewTestServiceClient(conn), time.Minute)
				took := p.w.Sched.Elapsed()
				if status.Code(err) != c.code || !strings.Contains(fmt.Sprint(err), c.text) || took < c.took ||
					took > c.took+10*time.Millisecond {
					t.Errorf("%v after %v", err, took)
				}
			})
		})
	}
}

// TestDialingIsShared checks that concurrent calls share one connection attempt, and that another
// call takes over when the first times out.
func TestDialingIsShared(t *testing.T) {
	p := newPair(t, 1)
	p.w.Net.Topology = Topology{Far: 100 * time.Millisecond}

	p.run(func(c client) {
		results := map[int]error{}
		for i, timeout := range []time.Duration{
			50 * time.Millisecond, 80 * time.Millisecond, time.Minute, time.Minute,
		} {
			p.client.Go("caller", func() { results[i] = p.call(c, timeout) })
		}

		_ = p.client.Sleep(background, 90*time.Millisecond)
		for i := range 2 {
			if status.Code(results[i]) != codes.DeadlineExceeded {
				t.Errorf("call %d: %v", i, results[i])
			}
		}

		_ = p.client.Sleep(background, time.Minute)
		if len(results) != 4 || results[2] != nil || results[3] != nil {
			t.Errorf("%v", results)
		}
		if n := len(p.w.Net.sessions); n != 1 {
			t.Errorf("%d connections were made", n)
		}
	})
}

// TestCloseWhileDialing checks that calls fail with Canceled if the connection is closed during or
// before the handshake.
func TestCloseWhileDialing(t *testing.T) {
	p := newPair(t, 1)
	p.w.Net.Topology = Topology{Far: 100 * time.Millisecond}

	p.run(func(client) {
		conn, _ := p.client.Dial("server:1")
		c := testpb.NewTestServiceClient(conn)
		var errs []error
		for range 2 {
			p.client.Go("caller", func() { errs = append(errs, p.call(c, time.Minute)) })
		}

		_ = p.client.Sleep(background, 50*time.Millisecond)
		if err := conn.Close(); err != nil {
			t.Error(err)
		}

		_ = p.client.Sleep(background, time.Second)
		errs = append(errs, p.call(c, time.Minute))
		for i, err := range errs {
			if status.Code(err) != codes.Canceled {
				t.Errorf("call %d: %v", i, err)
			}
		}

		if len(errs) != 3 || p.echo.calls != 0 {
			t.Errorf("%d calls ended, %d were served", len(errs), p.echo.calls)
		}
		p.checkIdle()
	})
}

// TestCloseWithCalls checks that Close fails calls immediately at the client, cancels their
// handlers after one network latency, and is idempotent.
func TestCloseWithCalls(t *testing.T) {
	p := newPair(t, 1)
	p.steady()
	p.echo.delay = time.Hour

	p.run(func(client) {
		conn, _ := p.client.Dial("server:1")
		c := testpb.NewTestServiceClient(conn)
		var unary, streaming error
		p.client.Go("unary", func() { unary = p.call(c, time.Minute) })
		stream := p.open(background, c)
		p.client.Go("stream", func() { _, streaming = stream.Recv() })
		_ = p.client.Sleep(background, time.Second)
		_ = conn.Close()
		_ = conn.Close()
		_ = p.client.Sleep(background, 500*time.Microsecond)
		if status.Code(unary) != codes.Unavailable || status.Code(streaming) != codes.Unavailable {
			t.Errorf("%v, %v", unary, streaming)
		}

		_ = p.client.Sleep(background, time.Millisecond)
		if p.echo.canceled != 2 {
			t.Errorf("%d of 2 handlers were canceled", p.echo.canceled)
		}
		p.checkIdle()
	})
}

// TestLostCancellation checks that a handler is canceled by the keepalive or a reset even if the
// client's cancellation message is lost.
func TestLostCancellation(t *testing.T) {
	for name, end := range map[string]struct {
		giveUp func(p *pair, close func() error, cancel func())
		lost   func(p *pair)
		within time.Duration
	}{
		"canceled, then partitioned": {func(_ *pair, _ func() error, cancel func()) {
			cancel()
		}, func(*pair) {}, keepaliveTimeout},
		"closed, then partitioned": {func(_ *pair, closed func() error, _ func()) {
			_ = closed()
		}, func(*pair) {}, keepaliveTimeout},
		"canceled, then crashed": {func(_ *pair, _ func() error, cancel func()) { cancel() },
			func(p *pair) { p.w.Net.HealAll(); p.client.Crash() }, time.Second},
		"closed, then crashed": {func(_ *pair, closed func() error, _ func()) { _ = closed() },
			func(p *pair) { p.w.Net.HealAll(); p.client.Crash() }, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t, 1)
			p.client.Go("client", func() {
				conn, _ := p.client.Dial("server:1")
				ctx, cancel := p.client.WithCancel(background)
				_ = p.open(ctx, testpb.NewTestServiceClient(conn))
				p.w.Net.Cut("client", "server")
				end.giveUp(p, conn.Close, cancel)
				p.w.Sched.After(time.Millisecond, func() { end.lost(p) })
				_ = p.client.Sleep(background, time.Hour)
			})

			if err := p.w.Sched.Run(end.within + 10*time.Second/10 + 100*time.Millisecond); err != nil {
				t.Fatal(err)
			}
			if p.echo.canceled != 1 {
				t.Errorf("%d handlers ended", p.echo.canceled)
			}
			p.checkIdle()
		})
	}
}

// TestClientDiesWithStreams checks that a client's crash cancels the handlers of its streams and no
// others.
func TestClientDiesWithStreams(t *testing.T) {
	p := newPair(t, 1)
	p.steady()
	other := p.w.NewNode("other", NodeConfig{})

	p.client.Go("client", func() {
		conn, _ := p.client.Dial("server:1")
		c := testpb.NewTestServiceClient(conn)
		for range 5 {
			p.open(background, c)
		}
		_ = p.client.Sleep(background, time.Hour)
	})

	answers := 0
	other.Go("other", func() {
		conn, _ := other.Dial("server:1")
		stream := p.open(background, testpb.NewTestServiceClient(conn))
		_ = other.Sleep(background, time.Minute)
		if stream.Send(&testpb.StreamingOutputCallRequest{Payload: payload(1)}) == nil {
			if _, err := stream.Recv(); err == nil {
				answers++
			}
		}
	})

	p.w.Sched.After(time.Second, p.client.Crash)
	if err := p.w.Sched.Run(time.Second + 900*time.Microsecond); err != nil || p.echo.canceled != 0 {
		t.Errorf("%v; %d handlers were canceled before the reset could arrive", err, p.echo.canceled)
	}
	if err := p.w.Sched.Run(2 * time.Minute); err != nil || p.echo.canceled != 5 || answers != 1 {
		t.Errorf("%v; %d handlers of 5 ended, the other client had %d answers", err, p.echo.canceled, answers)
	}
}

// TestCrashDuringPartition checks that the keepalive detects a partitioned peer's crash, and that
// its restarted server is reachable afterwards.
func TestCrashDuringPartition(t *testing.T) {
	p := newPair(t, 1)
	p.steady()

	p.run(func(c client) {
		stream := p.open(background, c)
		p.w.Net.Partition([]string{"client"}, []string{"server"})
		p.w.Sched.After(time.Second, p.server.Crash)
		p.w.Sched.After(2*time.Second, func() { p.server.Restart(); p.serve() })
		began := p.w.Sched.Elapsed()
		_, err := stream.Recv()
		if took := p.w.Sched.Elapsed() - began; status.Code(err) != codes.Unavailable || took < 10*time.Second ||
			took > keepaliveTimeout+2*time.Second {
			t.Errorf("%v after %v", err, took)
		}

		p.w.Net.HealAll()
		if err := p.call(c, time.Second); err != nil {
			t.Errorf("after the restart: %v", err)
		}
	})
}

// TestOldIncarnation checks that a connection created before a restart cannot be used after it.
func TestOldIncarnation(t *testing.T) {
	p := newPair(t, 1)
	var old client
	p.client.Go("first incarnation", func() {
		conn, _ := p.client.Dial("server:1")
		old = testpb.NewTestServiceClient(conn)
		_ = p.call(old, time.Second)
	})

	p.w.Sched.After(time.Minute, func() { p.client.Crash(); p.client.Restart() })
	if err := p.w.Sched.Run(2 * time.Minute); err != nil {
		t.Fatal(err)
	}

	p.run(func(c client) {
		if err := p.call(old, time.Second); status.Code(err) != codes.Canceled ||
			!strings.Contains(err.Error(), "earlier incarnation") {
			t.Errorf("%v", err)
		}
		if err := p.call(c, time.Second); err != nil {
			t.Error(err)
		}
	})
}

// TestStopWithStreams checks that Stop waits for streams until its context ends and then cancels
// them, and that clients reconnect to the next server.
func TestStopWithStreams(t *testing.T) {
	p := newPair(t, 1)
	p.steady()

	s := p.server.servers["server:1"]
	p.run(func(c client) {
		polite, rude := p.open(background, c), p.open(background, c)
		var stopped time.Duration
		p.server.Go("stop", func() {
			ctx, cancel := p.server.WithTimeout(background, 10*time.Second)
			defer cancel()
			s.Stop(ctx)
			stopped = p.w.Sched.Elapsed()
			p.serve()
		})

		_ = p.client.Sleep(background, time.Second)
		_ = polite.Send(&testpb.StreamingOutputCallRequest{Payload: payload(1)}) // open streams continue
		if _, err := polite.Recv(); err != nil {
			t.Errorf("an open stream during Stop: %v", err)
		}
		if err := p.call(c, time.Second); status.Code(err) != codes.Unavailable {
			t.Errorf("a new call: %v", err)
		}

		_ = polite.CloseSend()
		if _, err := polite.Recv(); !errors.Is(err, io.EOF) {
			t.Errorf("a stream that ends in time: %v", err)
		}
		if _, err := rude.Recv(); err == nil || errors.Is(err, io.EOF) || p.w.Sched.Elapsed() < 10*time.Second {
			t.Errorf("a stream that outlasts Stop: %v at %v", err, p.w.Sched.Elapsed())
		}

		_ = p.client.Sleep(background, 2*time.Second)
		if stopped < 10*time.Second || stopped > 11*time.Second+10*time.Millisecond {
			t.Errorf("stopped at %v", stopped)
		}
		if err := p.call(c, time.Second); err != nil || p.echo.calls != 1 {
			t.Errorf("the next server: %v, %d calls", err, p.echo.calls)
		}
	})
}

// TestHandlerIgnoresContext checks that Stop abandons a handler that ignores cancellation, and that
// its response is dropped.
func TestHandlerIgnoresContext(t *testing.T) {
	p := newPair(t, 1)
	p.steady()

	p.server.servers["server:1"].methods["/grpc.testing.TestService/UnaryCall"] = &method{
		unary: func(any, context.Context, func(any) error, grpc.UnaryServerInterceptor) (any, error) {
			_ = p.server.Sleep(background, 30*time.Minute)
			return &testpb.SimpleResponse{}, nil
		},
	}

	s := p.server.servers["server:1"]
	p.run(func(c client) {
		p.server.Go("stop", func() {
			_ = p.server.Sleep(background, time.Second)
			ctx, cancel := p.server.WithTimeout(background, time.Second)
			defer cancel()
			s.Stop(ctx)
			if at := p.w.Sched.Elapsed(); at != 2*time.Second+cancelGrace {
				t.Errorf("stopped at %v", at)
			}
		})

		if err := p.call(c, 2*time.Hour); status.Code(err) != codes.Unavailable ||
			!strings.Contains(err.Error(), "server stopped") {
			t.Errorf("%v", err)
		}

		_ = p.client.Sleep(background, 40*time.Minute)
		p.checkIdle()
	})
}
