package rpc

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// afterPause runs body with a Coalescer whose stream has been closed as idle.
func afterPause(t *testing.T, body func(h host.Host, m *fakeMetadata, c *Coalescer)) {
	t.Helper()
	m := &fakeMetadata{}
	withCoalescer(t, m, CoalescerConfig{}, func(h host.Host, c *Coalescer) {
		if _, err := c.Do(context.Background(), &Caller{}, stat("/first")); err != nil {
			t.Error(err)
		}
		_ = h.Sleep(context.Background(), time.Minute)
		body(h, m, c)
	})
}

// hang makes the master respond to probes and streamed batches, but not to unary operations.
func (m *fakeMetadata) hang() {
	m.answer = func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		if b.BatchId != 0 {
			return echo(ctx, b)
		}
		return nil, status.FromContextError(m.h.Sleep(ctx, time.Hour)).Err()
	}
}

// TestUnaryErrors checks that unary calls return the same errors as the stream.
func TestUnaryErrors(t *testing.T) {
	notFound := ErrorToProto(dfs.Errorf(dfs.NotFound, "stat", "", "none"))
	notLeader := ErrorToProto(dfs.Errorf(dfs.NotLeader, "stat", "", "another"))
	for name, tt := range map[string]struct {
		answer *pb.ResultBatch
		err    error
		want   dfs.Kind
	}{
		"of the operation": {answer: &pb.ResultBatch{Results: []*pb.Result{{Error: notFound}}}, want: dfs.NotFound},
		"of the batch":     {answer: &pb.ResultBatch{Error: notLeader}, want: dfs.NotLeader},
		"no result":        {answer: &pb.ResultBatch{}, want: dfs.Unknown},
		"cut off":          {err: status.Error(codes.Canceled, "the server stops"), want: dfs.Unavailable},
		"wrong address":    {err: status.Error(codes.Unimplemented, "no such service"), want: dfs.UnsupportedFeature},
	} {
		afterPause(t, func(_ host.Host, m *fakeMetadata, c *Coalescer) {
			m.answer = func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) { return tt.answer, tt.err }
			if _, err := c.Do(context.Background(), &Caller{}, stat("/a")); err == nil ||
				dfs.KindOf(err) != tt.want || m.opened != 1 {
				t.Errorf("%s: %v, want %v; %d streams", name, err, tt.want, m.opened)
			}
		})
	}
}

// TestUnaryCancellation checks that a unary call ends on a deadline, on Close, and when the master
// is paused.
func TestUnaryCancellation(t *testing.T) {
	for name, tt := range map[string]struct {
		deadline, closed, within time.Duration
		paused                   bool
		want                     dfs.Kind
	}{
		"the caller's time": {deadline: time.Second, within: time.Second, want: dfs.DeadlineExceeded},
		"no deadline":       {within: DefaultCallTimeout, want: dfs.Unavailable},
		"closed":            {closed: time.Second, within: time.Second, want: dfs.Canceled},
		"a paused master":   {paused: true, within: 4 * DefaultProbeInterval, want: dfs.Unavailable},
	} {
		afterPause(t, func(h host.Host, m *fakeMetadata, c *Coalescer) {
			ctx := context.Background()
			began := h.Now()
			m.hang()
			if tt.paused {
				m.execute = func(ctx context.Context) error { return h.Sleep(ctx, time.Hour) }
			}

			if tt.deadline > 0 {
				var cancel context.CancelFunc
				ctx, cancel = h.WithTimeout(ctx, tt.deadline)
				defer cancel()
			}

			if tt.closed > 0 {
				h.Go("close", func() {
					_ = h.Sleep(ctx, tt.closed)
					c.Close()
				})
			}

			_, err := c.Do(ctx, &Caller{}, stat("/a"))
			if took := h.Now().Sub(began); !dfs.IsKind(err, tt.want) || took > tt.within {
				t.Errorf("%s: %v after %v, want %v within %v", name, err, took, tt.want, tt.within)
			}
		})
	}
}

// TestUnaryThenStream checks that a client that was idle goes back to using the stream when it
// becomes busy, and that a slow unary call does not block other operations.
func TestUnaryThenStream(t *testing.T) {
	ctx := context.Background()
	afterPause(t, func(_ host.Host, m *fakeMetadata, c *Coalescer) {
		m.answer = func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
			if b.Session != 7 || b.AckedBelow != 3 || b.TimeoutNs <= 0 {
				t.Errorf("the master gets %v", b)
			}
			return echo(ctx, b)
		}

		for i, want := range []int{1, 2, 2} {
			r, err := c.Do(ctx, &Caller{Session: 7, AckedBelow: func() uint64 { return 3 }}, stat("/a"))
			if err != nil || r.Status.Path != "/a" || m.opened != want {
				t.Errorf("operation %d: %v, %v; %d streams, want %d", i, r, err, m.opened, want)
			}
		}
	})

	afterPause(t, func(h host.Host, m *fakeMetadata, c *Coalescer) {
		m.hang()
		h.Go("slow", func() { _, _ = c.Do(ctx, &Caller{}, stat("/slow")) })
		_ = h.Sleep(ctx, 5*time.Second)
		if _, err := c.Do(ctx, &Caller{}, stat("/a")); err != nil {
			t.Error(err)
		}
	})
}
