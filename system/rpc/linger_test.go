package rpc

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

const commit = 500 * time.Microsecond

// committing returns a fake master that handles one batch at a time, and delays each by the
// duration of a journal commit.
func committing() *fakeMetadata {
	m := &fakeMetadata{}
	m.answer = func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		_ = m.h.Sleep(ctx, commit)
		return echo(ctx, b)
	}
	return m
}

// threads runs one goroutine per pause function, each executing times operations. It returns each
// goroutine's total time and the longest latency.
func threads(
	t *testing.T, h host.Host, c *Coalescer, who *Caller, times int, pauses ...func() time.Duration,
) (took []time.Duration, longest time.Duration) {
	t.Helper()
	ctx := context.Background()
	began := h.Now()
	all := host.NewGroup(h, 0)
	took = make([]time.Duration, len(pauses))
	for i, pause := range pauses {
		_ = all.Go(ctx, "thread", func() error {
			for range times {
				_ = h.Sleep(ctx, pause())
				asked := h.Now()
				if _, err := c.Do(ctx, who, stat("/a")); err != nil {
					return err
				}
				longest = max(longest, h.Now().Sub(asked))
			}
			took[i] = h.Now().Sub(began)
			return nil
		})
	}

	if err := all.Wait(ctx); err != nil {
		t.Error(err)
	}
	return took, longest
}

func upTo(h host.Host, d time.Duration) func() time.Duration {
	return func() time.Duration { return time.Duration(h.Rand().Int64N(int64(d))) }
}

// TestThreadsShareCommits checks that concurrent mutations share batches if, and only if, Linger is
// set.
func TestThreadsShareCommits(t *testing.T) {
	for name, tt := range map[string]struct {
		linger  time.Duration
		session uint64
		shared  bool
	}{"mutations": {DefaultLinger, 1, true}, "reads": {DefaultLinger, 0, false}, "linger off": {0, 1, false}} {
		m := committing()
		withCoalescer(t, m, CoalescerConfig{Linger: tt.linger}, func(h host.Host, c *Coalescer) {
			threads(t, h, c, &Caller{Session: tt.session}, 500,
				slices.Repeat([]func() time.Duration{upTo(h, commit)}, 8)...)
		})
		if each := 8 * 500 / float64(len(m.sizes)); each > 7 != tt.shared {
			t.Errorf("%s: %.1f operations in a batch", name, each)
		}
	}
}

// TestLingeringCostsLittle checks that Linger never delays a single caller. If other callers are
// too infrequent to share batches, it must add little total time, and at most Linger to any
// mutation.
func TestLingeringCostsLittle(t *testing.T) {
	never := func() time.Duration { return 0 }
	for name, tt := range map[string]struct {
		others int
		pause  time.Duration
		slower float64
	}{"alone": {0, 0, 1}, "beside a slow one": {1, 8 * commit, 1.25},
		"beside many that come seldom": {30, 200 * commit, 1.25}} {
		var took, longest [2]time.Duration
		for i, linger := range []time.Duration{0, DefaultLinger} {
			withCoalescer(t, committing(), CoalescerConfig{Linger: linger}, func(h host.Host, c *Coalescer) {
				pauses := append([]func() time.Duration{never},
					slices.Repeat([]func() time.Duration{upTo(h, tt.pause)}, tt.others)...)
				all, wait := threads(t, h, c, &Caller{Session: 1}, 1000, pauses...)
				took[i], longest[i] = all[0], wait
			})
		}

		if float64(took[1]) > tt.slower*float64(took[0]) || longest[1] > longest[0]+DefaultLinger {
			t.Errorf("%s: a thread takes %v in place of %v, and a mutation up to %v in place of %v",
				name, took[1], took[0], longest[1], longest[0])
		}
	}
}

// TestHeldBatchesFinish checks that a batch that waits for more mutations is sent even if none
// arrive or its caller gives up, and that Close fails such a batch.
func TestHeldBatchesFinish(t *testing.T) {
	for name, tt := range map[string]struct {
		deadline time.Duration
		closed   bool
		sent     int
		want     dfs.Kind
	}{"no others arrive": {time.Hour, false, 1, dfs.Unknown},
		"given up": {commit / 4, false, 1, dfs.DeadlineExceeded}, "closed": {time.Hour, true, 0, dfs.Canceled}} {
		m := committing()
		withCoalescer(t, m, CoalescerConfig{Linger: DefaultLinger}, func(h host.Host, c *Coalescer) {
			who, pause := &Caller{Session: 1}, func() time.Duration { return commit / 10 }
			threads(t, h, c, who, 50, pause, pause, pause)

			before := len(m.sizes)
			h.Go("closer", func() {
				if _ = h.Sleep(context.Background(), commit/8); len(m.sizes) != before {
					t.Errorf("%s: it was not held", name)
				}
				if tt.closed {
					c.Close()
				}
			})

			ctx, cancel := h.WithTimeout(context.Background(), tt.deadline)
			defer cancel()

			_, err := c.Do(ctx, who, stat("/last"))
			_ = h.Sleep(context.Background(), DefaultLinger)
			if (err == nil) != (tt.want == dfs.Unknown) || dfs.KindOf(err) != tt.want ||
				len(m.sizes)-before != tt.sent {
				t.Errorf("%s: %v, and %d batches", name, err, len(m.sizes)-before)
			}
		})
	}
}
