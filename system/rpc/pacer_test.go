package rpc

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// TestCallsFollowQueueDelay checks that a client sends one call at a time to a master that reports
// a long wait for admission, and many to one that is merely slow to answer.
func TestCallsFollowQueueDelay(t *testing.T) {
	for delay, allowed := range map[time.Duration][2]int{0: {initialWindow, 200}, time.Second: {1, 1}} {
		withCoalescer(t, &fakeMetadata{}, CoalescerConfig{}, func(h host.Host, c *Coalescer) {
			ctx := context.Background()
			p := c.pacer
			running := 0
			finished := 0
			most := 0
			calls := host.NewGroup(h, 0)
			for range 200 {
				_ = calls.Go(ctx, "call", func() error {
					slot, err := p.acquire(ctx)
					if err != nil {
						return err
					}
					defer p.release(slot)

					running++
					if finished >= 2*initialWindow {
						most = max(most, running)
					}
					_ = h.Sleep(ctx, time.Second/2)
					running--
					finished++
					p.observe(&pb.ResultBatch{QueueDelayNs: int64(delay)})
					return nil
				})
			}

			if err := calls.Wait(ctx); err != nil || most < allowed[0] || most > allowed[1] {
				t.Errorf("with a delay of %v, %d calls ran at once, want %v (%v)", delay, most, allowed, err)
			}
		})
	}
}

// TestRefusalPausesAllCalls checks that a refusal holds back a client's other operations too.
func TestRefusalPausesAllCalls(t *testing.T) {
	const asked = 2 * time.Second
	withCoalescer(t, &fakeMetadata{answer: echo}, CoalescerConfig{}, func(h host.Host, c *Coalescer) {
		for way, call := range map[string]func(context.Context) error{
			"batch": func(ctx context.Context) error { _, err := c.Do(ctx, &Caller{}, stat("/a")); return err },
			"call":  func(ctx context.Context) error { _, err := c.pacer.acquire(ctx); return err },
		} {
			c.pacer.observe(&pb.ResultBatch{Error: &pb.Error{RetryAfterNs: int64(asked)}})
			began := h.Now()
			err := call(context.Background())
			if took := h.Now().Sub(began); err != nil || took < asked || took > 2*asked+pacerTick {
				t.Errorf("%s: got %v after %v, want success after %v to twice that", way, err, took, asked)
			}
		}
	})
}

// silentMaster answers only probes and the renewals of sessions.
type silentMaster struct {
	fakeMetadata

	probes   []time.Duration // how long each probe takes; the last value repeats
	probeErr error
	calls    int // the other calls that it has received
}

func (m *silentMaster) Execute(
	ctx context.Context, batch *pb.OperationBatch, _ ...grpc.CallOption,
) (*pb.ResultBatch, error) {
	if !IsUrgent(batch) {
		m.calls++
		return nil, m.h.Sleep(ctx, time.Hour)
	}
	if len(batch.Operations) > 0 {
		return &pb.ResultBatch{}, nil
	}

	takes := m.probes[0]
	if len(m.probes) > 1 {
		m.probes = m.probes[1:]
	}
	return &pb.ResultBatch{Error: ErrorToProto(m.probeErr)}, m.h.Sleep(ctx, takes)
}

// TestSilentMaster checks what becomes of a burst of calls that get no response. They must all
// start if the master is well, be held back if it is overloaded, and fail together if it is gone.
func TestSilentMaster(t *testing.T) {
	const (
		burst = 200
		fast  = time.Millisecond
		slow  = 600 * time.Millisecond
	)

	for name, test := range map[string]struct {
		probes   []time.Duration
		probeErr error
		reported time.Duration // the queueing delay before the burst
		replaced bool

		seconds    int // the length of the test
		wantHeld   bool
		wantFailed int
	}{
		"a hung store":           {probes: []time.Duration{fast}, seconds: 3},
		"one slow probe":         {probes: []time.Duration{slow, fast}, seconds: 11},
		"an overload that ended": {probes: []time.Duration{fast}, reported: slow, seconds: 11},
		"an overloaded master":   {probes: []time.Duration{3 * time.Second}, seconds: 30, wantHeld: true},
		"a hung master":          {probes: []time.Duration{time.Hour}, seconds: 14, wantHeld: true, wantFailed: burst},
		"a queue that has grown": {
			probes: []time.Duration{fast}, reported: 2 * congestedDelay, seconds: 5, wantHeld: true,
		},
		"a replaced master": {
			probes: []time.Duration{time.Hour}, replaced: true, seconds: 3, wantHeld: true, wantFailed: burst,
		},
		"a deposed master": {
			probes: []time.Duration{fast}, probeErr: &dfs.Error{Kind: dfs.NotLeader},
			seconds: 2, wantHeld: true, wantFailed: burst - initialWindow,
		},
	} {
		m := &silentMaster{probes: test.probes, probeErr: test.probeErr}
		cfg := CoalescerConfig{
			CallTimeout: 2 * time.Second, // A slower probe does not show that the master is gone.
			Replaced:    func(context.Context) bool { return test.replaced },
		}
		withCoalescer(t, &m.fakeMetadata, cfg, func(h host.Host, c *Coalescer) {
			c.master = m
			c.pacer.observe(&pb.ResultBatch{QueueDelayNs: int64(test.reported)})
			ctx, cancel := h.WithCancel(context.Background())
			call := func(operation *pb.Operation) error {
				_, err := c.Call(ctx, &pb.OperationBatch{Operations: []*pb.Operation{operation}})
				return err
			}

			failed := 0
			group := host.NewGroup(h, 0)
			for range burst {
				_ = group.Go(ctx, "call", func() error {
					if kind := dfs.KindOf(call(stat("/a"))); kind == dfs.Unavailable || kind == dfs.NotLeader {
						failed++
					}
					return nil
				})
			}

			for second := range test.seconds {
				_ = h.Sleep(ctx, time.Second)
				if second%10 == 9 { // The quick answer must not be taken for the end of an overload.
					_ = call(&pb.Operation{Kind: &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAlive{}}})
				}
			}

			if (test.wantHeld && m.calls > 3*initialWindow) || (!test.wantHeld && m.calls != burst) {
				t.Errorf("%s: %d of %d calls were sent", name, m.calls, burst)
			}
			if failed != test.wantFailed {
				t.Errorf("%s: %d calls failed, want %d", name, failed, test.wantFailed)
			}
			cancel()
			_ = group.Wait(context.Background())
		})
	}
}
