package rpc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	pb "github.com/forebay/forebay/system/proto"
)

// fakeMetadata is an in-memory Metadata stub whose behavior is set by the test.
type fakeMetadata struct {
	h    host.Host
	open func() error                   // called when a stream is opened
	send func(*pb.OperationBatch) error // called when a batch is sent
	// answer returns the response to a batch. If both results are nil, there is no response.
	answer  func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error)
	execute func(context.Context) error // called for probes and unary calls

	opened int
	sizes  []int // sizes of the batches sent
}

func (m *fakeMetadata) Execute(
	ctx context.Context, b *pb.OperationBatch, _ ...grpc.CallOption,
) (*pb.ResultBatch, error) {
	if m.execute != nil {
		if err := m.execute(ctx); err != nil {
			return nil, err
		}
	}
	if len(b.Operations) > 0 && m.execute == nil {
		return m.answer(ctx, b)
	}
	return &pb.ResultBatch{}, nil
}

func (m *fakeMetadata) Stream(
	ctx context.Context, _ ...grpc.CallOption,
) (grpc.BidiStreamingClient[pb.OperationBatch, pb.ResultBatch], error) {
	m.opened++
	if m.open != nil {
		if err := m.open(); err != nil {
			return nil, err
		}
	}
	return &fakeStream{m: m, ctx: ctx, sent: host.NewQueue[*pb.OperationBatch](m.h, 100)}, nil
}

type fakeStream struct {
	grpc.ClientStream
	m    *fakeMetadata
	ctx  context.Context
	sent *host.Queue[*pb.OperationBatch]
}

func (s *fakeStream) Send(b *pb.OperationBatch) error {
	s.m.sizes = append(s.m.sizes, len(b.Operations))
	if s.m.send != nil {
		if err := s.m.send(b); err != nil {
			return err
		}
	}
	return s.sent.Send(s.ctx, b)
}

func (s *fakeStream) Recv() (*pb.ResultBatch, error) {
	for {
		b, err := s.sent.Recv(s.ctx)
		if err != nil {
			return nil, err
		}
		if answer, err := s.m.answer(s.ctx, b); answer != nil || err != nil {
			return answer, err
		}
	}
}

// echo responds to each operation with its path.
func echo(_ context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
	r := &pb.ResultBatch{BatchId: b.BatchId}
	for _, op := range b.Operations {
		r.Results = append(r.Results, &pb.Result{Status: &pb.FileStatus{Path: op.GetGetStatus().GetPath()}})
	}
	return r, nil
}

func stat(path string) *pb.Operation {
	return &pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: &pb.GetStatus{Path: path}}}
}

// withCoalescer runs body in virtual time, closes the Coalescer, and checks that it has leaked
// nothing.
func withCoalescer(t *testing.T, m *fakeMetadata, cfg CoalescerConfig, body func(h host.Host, c *Coalescer)) {
	t.Helper()
	v := hosttest.NewVirtual(1)
	m.h = v
	if m.answer == nil {
		m.answer = echo
	}

	err := v.Run(func() {
		c := NewCoalescer(v, m, cfg)
		defer func() {
			c.Close()
			c.Close()
			_ = v.Sleep(context.Background(), time.Hour)

			if held := c.slots.Held(); held != 0 || len(c.inFlight) != 0 || len(c.queue) != 0 ||
				len(c.forming) != 0 || c.sending {
				t.Errorf("after Close: %d slots, %d in flight, %d queued, %d forming, sending %v",
					held, len(c.inFlight), len(c.queue), len(c.forming), c.sending)
			}

			if g := c.lingering; g.active != 0 || g.waiting != 0 || len(g.held) != 0 || g.end != nil {
				t.Errorf("after Close, mutations still linger: %+v", g)
			}
		}()
		body(v, c)
	})
	if err != nil {
		t.Error(err)
	}
}

// TestCoalescerBreakage checks the error kind for each way in which a stream can fail, and that the
// next call succeeds.
func TestCoalescerBreakage(t *testing.T) {
	once := func(f func() error) func() error {
		done := false
		return func() error {
			if done {
				return nil
			}
			done = true
			return f()
		}
	}

	first := func(
		bad func(b *pb.OperationBatch) (*pb.ResultBatch, error),
	) func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		done := false
		return func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
			if done {
				return echo(ctx, b)
			}
			done = true
			return bad(b)
		}
	}

	for name, tt := range map[string]struct {
		m    *fakeMetadata
		kind dfs.Kind
	}{
		"cannot be opened": {&fakeMetadata{open: once(func() error {
			return status.Error(codes.Unavailable, "refused")
		})}, dfs.Unavailable},
		"opening is denied": {&fakeMetadata{open: once(func() error {
			return status.Error(codes.PermissionDenied, "no")
		})}, dfs.PermissionDenied},
		"opening times out": {&fakeMetadata{open: once(func() error {
			return context.DeadlineExceeded
		})}, dfs.Unavailable},
		"cannot be sent on": {&fakeMetadata{send: func() func(*pb.OperationBatch) error {
			f := once(func() error { return io.EOF })
			return func(*pb.OperationBatch) error { return f() }
		}()}, dfs.Unavailable},
		"ends": {&fakeMetadata{answer: first(func(*pb.OperationBatch) (*pb.ResultBatch, error) {
			return nil, io.EOF
		})}, dfs.Unavailable},
		"breaks": {&fakeMetadata{answer: first(func(*pb.OperationBatch) (*pb.ResultBatch, error) {
			return nil, status.Error(codes.Unknown, "goaway")
		})}, dfs.Unavailable},
		"exceeds a limit": {&fakeMetadata{answer: first(func(*pb.OperationBatch) (*pb.ResultBatch, error) {
			return nil, status.Error(codes.ResourceExhausted, "message larger than max")
		})}, dfs.Unavailable},
		"has a reason": {&fakeMetadata{answer: first(func(*pb.OperationBatch) (*pb.ResultBatch, error) {
			return nil, ToStatus(dfs.Errorf(dfs.UnsupportedFeature, "stream", "", "use a newer build"))
		})}, dfs.UnsupportedFeature},
		"answers what was not asked": {&fakeMetadata{answer: first(func(b *pb.OperationBatch) (*pb.ResultBatch, error) {
			return &pb.ResultBatch{BatchId: b.BatchId + 77}, nil
		})}, dfs.Unavailable},
		"answers too much": {&fakeMetadata{answer: first(func(b *pb.OperationBatch) (*pb.ResultBatch, error) {
			return &pb.ResultBatch{BatchId: b.BatchId, Results: []*pb.Result{{}, {}}}, nil
		})}, dfs.Unknown},
		"answers nothing": {&fakeMetadata{answer: first(func(b *pb.OperationBatch) (*pb.ResultBatch, error) {
			return &pb.ResultBatch{BatchId: b.BatchId}, nil
		})}, dfs.Unknown},
		"refuses the batch": {&fakeMetadata{answer: first(func(b *pb.OperationBatch) (*pb.ResultBatch, error) {
			return &pb.ResultBatch{
				BatchId: b.BatchId, Error: ErrorToProto(dfs.Errorf(dfs.NotLeader, "execute", "", "x")),
			}, nil
		})}, dfs.NotLeader},
	} {
		withCoalescer(t, tt.m, CoalescerConfig{}, func(h host.Host, c *Coalescer) {
			ctx, cancel := h.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			who := &Caller{Identity: &pb.Identity{User: "ann"}}
			if _, err := c.Do(ctx, who, stat("/a")); !dfs.IsKind(err, tt.kind) {
				t.Errorf("%s: got %v, want %v", name, err, tt.kind)
			}
			r, err := c.Do(ctx, who, stat("/b"))
			if err != nil || r.Status.Path != "/b" {
				t.Errorf("%s: the next call: %v", name, err)
			}
		})
	}
}

// TestCoalescerDuplicateResponse checks that a second response to one batch breaks the stream
// without affecting other results.
func TestCoalescerDuplicateResponse(t *testing.T) {
	var last *pb.ResultBatch
	m := &fakeMetadata{answer: func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		if last == nil {
			last, _ = echo(ctx, b)
			return last, nil
		}
		if again := last; again.BatchId != 0 {
			last = &pb.ResultBatch{}
			return again, nil
		}
		return echo(ctx, b)
	}}

	withCoalescer(t, m, CoalescerConfig{}, func(h host.Host, c *Coalescer) {
		ctx, cancel := h.WithTimeout(context.Background(), time.Minute)
		defer cancel()

		who := &Caller{}
		if r, err := c.Do(ctx, who, stat("/a")); err != nil || r.Status.Path != "/a" {
			t.Errorf("the first: %v", err)
		}
		if _, err := c.Do(ctx, who, stat("/b")); !dfs.IsKind(err, dfs.Unavailable) {
			t.Errorf("the second: got %v", err)
		}
		if r, err := c.Do(ctx, who, stat("/c")); err != nil || r.Status.Path != "/c" || m.opened != 2 {
			t.Errorf("the third: %v, %d streams", err, m.opened)
		}
	})
}

// TestCoalescerBounds checks the limits on queued operations, batch size and batches in flight.
func TestCoalescerBounds(t *testing.T) {
	const operations, inFlight, queue = 3, 2, 10
	unanswered, most := 0, 0
	m := &fakeMetadata{}
	m.send = func(*pb.OperationBatch) error {
		unanswered++
		most = max(most, unanswered)
		return nil
	}

	m.answer = func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		_ = m.h.Sleep(ctx, 10*time.Millisecond)
		unanswered--
		return echo(ctx, b)
	}

	withCoalescer(t, m,
		CoalescerConfig{BatchOperations: operations, BatchesInFlight: inFlight, QueueOperations: queue}, func(
			h host.Host, c *Coalescer,
		) {
			g := host.NewGroup(h, 0)
			whos := []*Caller{{}, {}, {}}
			for i := range 200 {
				_ = g.Go(context.Background(), "caller", func() error {
					path := fmt.Sprint("/", i)
					r, err := c.Do(context.Background(), whos[i%3], stat(path))
					if err == nil && r.Status.Path != path {
						err = fmt.Errorf("asked for %s, got %s", path, r.Status.Path)
					}
					if held := c.slots.Held(); held > queue {
						t.Errorf("%d operations, the bound is %d", held, queue)
					}
					return err
				})
			}

			if err := g.Wait(context.Background()); err != nil {
				t.Error(err)
			}
			if most > inFlight {
				t.Errorf("%d batches in flight, the bound is %d", most, inFlight)
			}

			for _, n := range m.sizes {
				if n > operations || n == 0 {
					t.Errorf("a batch of %d operations, the bound is %d", n, operations)
				}
			}
		})
}

// TestBatchTimeout checks that a batch carries its callers' longest timeout, or the default if one
// of them has no deadline.
func TestBatchTimeout(t *testing.T) {
	for name, tt := range map[string]struct {
		callers []time.Duration // 0 means no deadline
		want    time.Duration
	}{
		"one":         {[]time.Duration{time.Second}, time.Second},
		"the longest": {[]time.Duration{time.Second, 5 * time.Second, 2 * time.Second}, 5 * time.Second},
		"one without": {[]time.Duration{time.Second, 0}, 9 * time.Second},
		"none":        {[]time.Duration{0}, 9 * time.Second},
	} {
		var told time.Duration
		m := &fakeMetadata{send: func(b *pb.OperationBatch) error {
			if len(b.Operations) == len(tt.callers) {
				told = time.Duration(b.TimeoutNs)
			}
			return nil
		}}

		block := true
		m.open = func() error { // A slow open makes all callers share one batch.
			if block {
				block = false
				return m.h.Sleep(context.Background(), time.Millisecond)
			}
			return nil
		}

		withCoalescer(t, m, CoalescerConfig{CallTimeout: 9 * time.Second}, func(h host.Host, c *Coalescer) {
			g := host.NewGroup(h, 0)
			who := &Caller{}
			for _, d := range tt.callers {
				ctx := context.Background()
				if d > 0 {
					bounded, cancel := h.WithTimeout(ctx, d+time.Millisecond) // Opening takes 1 ms.
					defer cancel()
					ctx = bounded
				}
				_ = g.Go(context.Background(), "caller", func() error {
					_, err := c.Do(ctx, who, stat("/a"))
					return err
				})
			}

			if err := g.Wait(context.Background()); err != nil {
				t.Error(err)
			}
			if told != tt.want {
				t.Errorf("%s: timeout %v, want %v", name, told, tt.want)
			}
		})
	}
}

// TestProbes checks that a silent server is probed and abandoned within four intervals, that any
// response to a probe counts as alive, and that an idle stream is not probed.
func TestProbes(t *testing.T) {
	for name, tt := range map[string]struct {
		probe func(h host.Host, ctx context.Context) error
		dies  bool
	}{
		"silent":    {func(h host.Host, ctx context.Context) error { return h.NewEvent().Wait(ctx) }, true},
		"alive":     {func(host.Host, context.Context) error { return nil }, false},
		"complains": {func(host.Host, context.Context) error { return status.Error(codes.Internal, "x") }, false},
	} {
		for way, call := range map[string]func(ctx context.Context, c *Coalescer) error{
			"stream": func(ctx context.Context, c *Coalescer) error {
				_, err := c.Do(ctx, &Caller{}, stat("/a"))
				return err
			},
			"call": func(ctx context.Context, c *Coalescer) error {
				_, err := c.Call(ctx, &pb.OperationBatch{TimeoutNs: 1, Operations: []*pb.Operation{stat("/a")}})
				return err
			},
		} {
			probes, calls := 0, 0
			m := &fakeMetadata{answer: func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
				return nil, nil
			}}
			m.execute = func(ctx context.Context) error {
				calls++
				if way == "call" && calls == 1 { // The call itself gets no response.
					return m.h.NewEvent().Wait(ctx)
				}
				probes++
				return tt.probe(m.h, ctx)
			}

			withCoalescer(t, m, CoalescerConfig{ProbeInterval: time.Second}, func(h host.Host, c *Coalescer) {
				_ = h.Sleep(context.Background(), time.Minute)
				if probes != 0 {
					t.Errorf("%s, %s: an idle server was probed", name, way)
				}

				ctx, cancel := h.WithTimeout(context.Background(), 20*time.Second)
				defer cancel()

				began := h.Now()
				err := call(ctx, c)
				spent := h.Now().Sub(began)
				if tt.dies && (!dfs.IsKind(err, dfs.Unavailable) || spent > 4*time.Second) {
					t.Errorf("%s, %s: %v after %v", name, way, err, spent)
				}
				if !tt.dies &&
					(!dfs.IsKind(err, dfs.DeadlineExceeded) || spent != 20*time.Second || probes < 5 || probes > 7) {
					t.Errorf("%s, %s: %v after %v and %d probes", name, way, err, spent, probes)
				}
			})
		}
	}
}

// TestIdleStreams checks that an unused stream is closed, and that a stream in use stays open
// however slow the server is.
func TestIdleStreams(t *testing.T) {
	for name, tt := range map[string]struct {
		takes, pause time.Duration
		onStream     int
	}{
		"in use":        {0, 900 * time.Millisecond, 5},
		"idle":          {0, 6 * time.Second, 1},
		"slow":          {10 * time.Second, 900 * time.Millisecond, 5},
		"slow and idle": {10 * time.Second, 12 * time.Second, 1},
	} {
		open := 0
		m := &fakeMetadata{}
		m.answer = func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
			if err := m.h.Sleep(ctx, tt.takes); err != nil {
				return nil, err
			}
			return echo(ctx, b)
		}

		withCoalescer(t, m, CoalescerConfig{}, func(h host.Host, c *Coalescer) {
			for range 5 {
				if _, err := c.Do(context.Background(), &Caller{}, stat("/a")); err != nil {
					t.Errorf("%s: %v", name, err)
				}
				c.mu.Lock()
				if c.stream != nil {
					open++
				}
				c.mu.Unlock()
				_ = h.Sleep(context.Background(), tt.pause)
			}

			_ = h.Sleep(context.Background(), 3*time.Second)
			if m.opened != 1 || open != tt.onStream || c.stream != nil {
				t.Errorf("%s: %d streams were opened for %d operations, want one for %d; in the end %v",
					name, m.opened, open, tt.onStream, c.stream)
			}
		})
	}
}

// TestProbeIntervalAdapts checks that a slow server is probed less often, and that the interval
// recovers once it is fast again.
func TestProbeIntervalAdapts(t *testing.T) {
	probes, takes := 0, 9*time.Second
	m := &fakeMetadata{execute: func(context.Context) error { probes++; return nil }}
	m.answer = func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		if err := m.h.Sleep(ctx, takes); err != nil {
			return nil, err
		}
		return echo(ctx, b)
	}

	withCoalescer(t, m, CoalescerConfig{ProbeInterval: time.Second}, func(h host.Host, c *Coalescer) {
		during := func(operations int) int {
			before := probes
			for range operations {
				if _, err := c.Do(context.Background(), &Caller{}, stat("/a")); err != nil {
					t.Error(err)
				}
			}
			return probes - before
		}

		first, later := during(1), during(10)
		if first != 3 || later > 22 {
			// The first operation is probed after about 1, 3 and 7 s, and later ones every 4 s.
			t.Errorf("%d probes in the first operation, %d in ten more", first, later)
		}

		takes = 100 * time.Millisecond
		if again := during(1000); again != 0 || c.probeScale != 1 {
			t.Errorf("%d probes of a fast server; scale %v", again, c.probeScale)
		}
	})
}

// TestSlowCallKeepsProbeInterval checks that a slow Call does not delay the detection of a dead
// server.
func TestSlowCallKeepsProbeInterval(t *testing.T) {
	gone, probes := false, 0
	m := &fakeMetadata{answer: func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) { return nil, nil }}
	m.execute = func(ctx context.Context) error {
		probes++
		if gone {
			return m.h.NewEvent().Wait(ctx)
		}
		if probes == 1 { // The first Execute is the slow call, not a probe.
			return m.h.Sleep(ctx, time.Minute)
		}
		return nil
	}

	withCoalescer(t, m, CoalescerConfig{ProbeInterval: time.Second}, func(h host.Host, c *Coalescer) {
		if _, err := c.Call(context.Background(),
			&pb.OperationBatch{Operations: []*pb.Operation{stat("/a")}}); err != nil || probes < 5 || probes > 20 {
			t.Errorf("a call of a minute: %v, %d probes", err, probes)
		}
		gone = true
		began := h.Now()
		_, err := c.Do(context.Background(), &Caller{}, stat("/a"))
		if spent := h.Now().Sub(began); !dfs.IsKind(err, dfs.Unavailable) || spent > 4*time.Second {
			t.Errorf("%v after %v, want Unavailable after 3 s", err, spent)
		}
	})
}

// TestPageBufferShared checks that concurrent Ref and Free never let two live buffers share memory.
func TestPageBufferShared(t *testing.T) {
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			rnd := rand.New(rand.NewPCG(1, uint64(i)))
			for range 200 {
				b := NewPageBuffer(1 + rnd.IntN(pageBufferBytes))
				mark := byte(rnd.Uint32())
				b.Bytes()[0], b.Bytes()[len(b.Bytes())-1] = mark, mark
				holders := rnd.IntN(4)
				var held sync.WaitGroup
				for range holders {
					b.Ref()
					held.Go(func() {
						if b.Bytes()[0] != mark || b.Bytes()[len(b.Bytes())-1] != mark {
							t.Error("another buffer shares this memory")
						}
						b.Free()
					})
				}

				if b.Bytes()[0] != mark {
					t.Error("another buffer shares this memory")
				}

				held.Wait()
				b.Free()
			}
		})
	}

	wg.Wait()
	b := NewPageBuffer(2 << 20)
	b.Free()
	defer func() {
		if r := recover(); r == nil || !strings.Contains(fmt.Sprint(r), "freed page buffer") {
			t.Errorf("a reference to a freed buffer: %v", r)
		}
	}()
	b.Ref()
}

// countingConn counts calls to Close.
type countingConn struct {
	host.Conn
	closed *int
	fails  bool
}

func (c *countingConn) Close() error {
	*c.closed++
	if c.fails {
		return errors.New("close failed")
	}
	return nil
}

// dialer is a host that implements only Dial.
type dialer struct {
	host.Host
	dial func(string) (host.Conn, error)
}

func (d dialer) Dial(target string, _ ...grpc.DialOption) (host.Conn, error) { return d.dial(target) }

// TestPoolOwnership checks that concurrent callers share a connection, that the limit holds, and
// that each connection is closed once.
func TestPoolOwnership(t *testing.T) {
	closed, dials := 0, 0
	d := dialer{dial: func(target string) (host.Conn, error) {
		dials++
		if target == "bad" {
			return nil, errors.New("no port")
		}
		return &countingConn{closed: &closed, fails: target == "c:1"}, nil
	}}

	p := NewPool(d, 2)
	var wg sync.WaitGroup
	got := make([]host.Conn, 16)
	for i := range got {
		wg.Go(func() { got[i], _ = p.Get("a:1") })
	}

	wg.Wait()
	for _, c := range got {
		if c != got[0] || c == nil {
			t.Fatal("callers got different connections")
		}
	}

	if _, err := p.Get("bad"); !dfs.IsKind(err, dfs.InvalidArgument) || !strings.Contains(err.Error(), "host:port") {
		t.Errorf("a bad address: %v", err)
	}
	if _, err := p.Get("b:1"); err != nil || dials != 3 {
		t.Errorf("a second address: %v, %d dials (a bad address must not use a slot)", err, dials)
	}
	if _, err := p.Get("c:1"); !dfs.IsKind(err, dfs.ResourceExhausted) {
		t.Errorf("over the bound: %v", err)
	}

	p.Drop("a:1")
	p.Drop("a:1")
	p.Drop("never")
	if _, err := p.Get("c:1"); err != nil || closed != 1 {
		t.Errorf("after a drop: %v, %d closed", err, closed)
	}
	if err := p.Close(); err == nil || closed != 3 {
		t.Errorf("close: %v, %d closed of 3; want an error", err, closed)
	}
	if err := p.Close(); err != nil || closed != 3 {
		t.Errorf("a second close: %v, %d closed", err, closed)
	}
	if _, err := p.Get("a:1"); !dfs.IsKind(err, dfs.Canceled) {
		t.Errorf("a closed pool: %v", err)
	}
}
