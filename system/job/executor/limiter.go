package executor

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// limiter enforces one attempt's share (its quota) of the job's limits on bytes and requests per
// second. A nil limiter imposes no limit.
//
// It is a token bucket that allows debt: a request of any size proceeds if the balance is not
// negative, and later requests wait until the debt is paid. The burst is one second's worth plus
// one request.
type limiter struct {
	h        host.Host
	rate     float64 // the job's bytes per second, or 0 for no limit
	requests float64 // the job's requests per second, or 0

	queue *host.Mutex // held while waiting, so that callers proceed in order

	mu                        sync.Mutex
	quota                     uint32
	byteTokens, requestTokens *flow.Limiter
}

// maxLimiterWait bounds each sleep of a waiting caller, because the task's share of the rate limit
// may grow meanwhile.
const maxLimiterWait = time.Second

// newLimiter returns a limiter for the fraction quota/job.FullQuota of the job's rate limits, or
// nil if the job has none. The token bucket starts empty; if each attempt began with a full bucket,
// many short attempts could exceed the limit.
func newLimiter(h host.Host, spec *proto.JobSpec, quota uint32) *limiter {
	if spec.MaxRate <= 0 && spec.MaxRequests <= 0 {
		return nil
	}
	b := &limiter{
		h: h, rate: float64(spec.MaxRate), requests: float64(spec.MaxRequests), queue: host.NewMutex(h),
		byteTokens: flow.NewLimiter(h, 0, 0), requestTokens: flow.NewLimiter(h, 0, 0),
	}
	b.setQuota(quota)
	return b
}

// setQuota changes the limiter's share of the job's rate limits, in units of 1/job.FullQuota.
func (b *limiter) setQuota(quota uint32) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.quota = quota
	part := float64(quota) / job.FullQuota
	b.byteTokens.SetRate(b.rate*part, b.rate*part)
	b.requestTokens.SetRate(b.requests*part, b.requests*part)
}

// currentQuota returns the limiter's share of the job's rate limits, in units of 1/job.FullQuota.
func (b *limiter) currentQuota() uint32 {
	if b == nil {
		return 0
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.quota
}

// take blocks until the given bytes and requests are allowed, or ctx ends. Callers proceed in
// arrival order, and a canceled call consumes nothing.
func (b *limiter) take(ctx context.Context, bytes, requests int64) error {
	if b == nil {
		return nil
	}
	if err := b.queue.Lock(ctx); err != nil {
		return err
	}
	defer b.queue.Unlock()

	for {
		wait := b.tryTake(bytes, requests)
		if wait == 0 {
			return nil
		}
		if err := b.h.Sleep(ctx, wait); err != nil {
			return err
		}
	}
}

// tryTake consumes the tokens and returns 0, or returns how long to wait. A call for zero bytes is
// not delayed by the byte limit, nor a call for zero requests by the request limit.
func (b *limiter) tryTake(bytes, requests int64) (wait time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()

	delay := func(tokens *flow.Limiter, rate float64, cost int64) time.Duration {
		if rate == 0 || cost == 0 {
			return 0
		}
		if b.quota == 0 {
			return maxLimiterWait
		}
		if d := tokens.Delay(); d > 0 {
			return min(d+time.Millisecond, maxLimiterWait)
		}
		return 0
	}

	wait = max(delay(b.byteTokens, b.rate, bytes), delay(b.requestTokens, b.requests, requests))
	if wait == 0 {
		b.byteTokens.Charge(float64(bytes))
		b.requestTokens.Charge(float64(requests))
	}
	return wait
}

// requestsFor estimates the under-store requests needed to read or write a file of the given size.
func requestsFor(bytes int64) int64 {
	return max((bytes+jobclient.PacedBytes-1)/jobclient.PacedBytes, 1)
}

// fetches returns the hook that the client calls before a worker fetches data, or nil if there is
// no limit. The hook charges the whole range to the rate limit in advance, and refunds the bytes
// that turn out to be cached already.
func (b *limiter) fetches() jobclient.Throttle {
	if b == nil {
		return nil
	}

	return func(ctx context.Context, bytes int64) (func(int64), error) {
		return func(fetched int64) {
			b.byteTokens.Refund(float64(max(bytes-fetched, 0)))
			if fetched == 0 {
				b.requestTokens.Refund(1)
			}
		}, b.take(ctx, bytes, 1)
	}
}

// writer returns w with each Write subject to the limit.
func (b *limiter) writer(ctx context.Context, w io.Writer) io.Writer {
	if b == nil {
		return w
	}
	return &limitedWriter{ctx, b, w}
}

type limitedWriter struct {
	ctx context.Context
	b   *limiter
	w   io.Writer
}

// Write implements io.Writer.
func (p *limitedWriter) Write(data []byte) (int, error) {
	if err := p.b.take(p.ctx, int64(len(data)), 0); err != nil {
		return 0, err
	}
	return p.w.Write(data)
}
