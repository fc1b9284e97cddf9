package executor

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// TestLimiter checks that concurrent callers get the rate of the tighter limit, for any request
// size.
func TestLimiter(t *testing.T) {
	for _, test := range []struct {
		name            string
		spec            *proto.JobSpec
		quota           uint32
		bytes, requests int64 // per call
		pieces          int64 // calls expected in a minute
	}{
		{"bytes", &proto.JobSpec{MaxRate: 1000}, job.FullQuota, 100, 1, 600},
		{"calls larger than one second's quota", &proto.JobSpec{MaxRate: 1000}, job.FullQuota, 10_000, 1, 6},
		{"requests", &proto.JobSpec{MaxRate: 1000, MaxRequests: 3}, job.FullQuota, 100, 1, 180},
		{"a tenth", &proto.JobSpec{MaxRate: 1000}, job.FullQuota / 10, 100, 1, 60},
		{"calls that use only the unlimited resource", &proto.JobSpec{MaxRate: 1}, job.FullQuota, 0, 5, 60_000},
		{"zero quota", &proto.JobSpec{MaxRate: 1000}, 0, 100, 1, 0},
	} {
		v := hosttest.NewVirtual(1)
		got := int64(0)
		if err := v.Run(func() {
			b := newLimiter(v, test.spec, test.quota)
			ctx, cancel := v.WithTimeout(context.Background(), time.Minute)
			defer cancel()

			g := host.NewGroup(v, 0)
			for range 20 {
				_ = g.Go(ctx, "ask", func() error {
					for b.take(ctx, test.bytes, test.requests) == nil {
						got++
						if test.bytes == 0 && v.Sleep(ctx, 20*time.Millisecond) != nil {
							break
						}
					}
					return nil
				})
			}
			_ = g.Wait(context.Background())
		}); err != nil {
			t.Error(err)
		}

		if got < test.pieces*95/100 || got > test.pieces*105/100+2 {
			t.Errorf("%s: %d calls in a minute, want %d", test.name, got, test.pieces)
		}
	}
}

// TestQuotaGrows checks that a waiting caller proceeds sooner when the task's share of the rate
// limit grows, and that bytes that were already cached do not count against the limit.
func TestQuotaGrows(t *testing.T) {
	v := hosttest.NewVirtual(1)
	if err := v.Run(func() {
		ctx := context.Background()
		began := v.Now()
		b := newLimiter(v, &proto.JobSpec{MaxRate: 1000, MaxRequests: 10}, 1)
		_ = b.take(ctx, 1_000_000, 1) // At this quota, repaying these bytes would take more than an hour.
		v.Go("report", func() {
			_ = v.Sleep(ctx, 4*time.Second)
			b.setQuota(job.FullQuota)
		})
		_ = b.take(ctx, 1, 0)
		if took := v.Now().Sub(began); took < 1000*time.Second || took > 1006*time.Second {
			t.Errorf("take returned after %v, want 1000s to 1006s", took)
		}

		began = v.Now()
		turn := b.fetches()
		for range 1000 {
			spent, err := turn(ctx, 100_000)
			if err != nil {
				t.Error(err)
			}
			spent(0)
		}

		if took := v.Now().Sub(began); took > time.Second {
			t.Errorf("already cached data was throttled for %v, want at most 1s", took)
		}
	}); err != nil {
		t.Error(err)
	}

	var none *limiter
	none.setQuota(1)
	if none.take(t.Context(), 1<<60, 1<<60) != nil || none.fetches() != nil || none.currentQuota() != 0 {
		t.Error("a nil limiter imposes a limit")
	}
}

// TestRefundIsNoBurst checks that tokens refunded to the rate limiter cannot accumulate beyond one
// second's worth.
func TestRefundIsNoBurst(t *testing.T) {
	const rate, piece, turns = 1000, 5000, 20
	for _, test := range []struct {
		name     string
		spec     *proto.JobSpec
		bytes    int64 // per later call
		requests int64
		most     int64 // calls allowed in the next ten seconds
	}{
		{"bytes", &proto.JobSpec{MaxRate: rate}, rate / 10, 0, 10*10 + 10 + 1},
		{"requests", &proto.JobSpec{MaxRequests: 2}, 0, 1, 10*2 + 2 + 1},
	} {
		v := hosttest.NewVirtual(1)
		if err := v.Run(func() {
			ctx := context.Background()
			b := newLimiter(v, test.spec, job.FullQuota)
			turn := b.fetches()
			var under []func(int64)
			for range turns {
				spent, err := turn(ctx, piece)
				if err != nil {
					t.Error(err)
				}
				under = append(under, spent)
			}

			for _, spent := range under {
				spent(0)
			}

			ctx, cancel := v.WithTimeout(ctx, 10*time.Second)
			defer cancel()

			got := int64(0)
			for b.take(ctx, test.bytes, test.requests) == nil {
				got++
			}

			if got > test.most || got < test.most*8/10 {
				t.Errorf("%s: %d calls in ten seconds, want just under %d", test.name, got, test.most)
			}
		}); err != nil {
			t.Error(err)
		}
	}
}

// TestLimiterCancellation checks that a canceled call consumes nothing, and that setting the clock
// back is harmless.
func TestLimiterCancellation(t *testing.T) {
	v := hosttest.NewVirtual(1)
	if err := v.Run(func() {
		ctx := context.Background()
		clock := &setBackHost{Host: v}
		b := newLimiter(clock, &proto.JobSpec{MaxRate: 1000}, job.FullQuota)
		_ = b.take(ctx, 5000, 0)
		short, cancel := v.WithTimeout(ctx, time.Second)
		defer cancel()

		var kept strings.Builder
		for _, err := range []error{b.take(short, 1<<40, 0), writes(b.writer(short, &kept), "late")} {
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("throttled call past its deadline = %v, want DeadlineExceeded", err)
			}
		}

		if _, err := b.fetches()(short, 1<<40); err == nil || kept.Len() > 0 {
			t.Errorf("after the deadline: err = %v, wrote %q; want an error and no data", err, kept.String())
		}

		began := v.Now()
		if err := writes(b.writer(ctx, &kept), "in time"); err != nil || kept.String() != "in time" {
			t.Errorf("%q was written, %v", kept.String(), err)
		}
		if took := v.Now().Sub(began); took < 3900*time.Millisecond || took > 4100*time.Millisecond {
			t.Errorf("call after canceled calls waited %v, want about 4s", took)
		}

		clock.back = time.Hour
		began = v.Now()
		_ = b.take(ctx, 2000, 0)
		_ = b.take(ctx, 1, 0)
		if took := v.Now().Sub(began); took < time.Second || took > 3*time.Second {
			t.Errorf("after setting the clock back, take waited %v, want 1s to 3s", took)
		}
	}); err != nil {
		t.Error(err)
	}
}

func writes(w io.Writer, text string) error {
	_, err := io.WriteString(w, text)
	return err
}

// setBackHost is a host whose clock can be set back.
type setBackHost struct {
	host.Host
	back time.Duration
}

func (h *setBackHost) Now() time.Time { return h.Host.Now().Add(-h.back) }
