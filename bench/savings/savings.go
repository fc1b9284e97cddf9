// Package savings predicts what a bucket's requests would cost behind Forebay with its default
// settings, and checks such a prediction on a real cluster.
//
// Reads and writes run through the modeled cache of package missratio, which moves no data, so logs
// may have any volume. Formulas give the other requests. Prefetching is not modeled.
package savings

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/trace"
)

// Traffic counts the requests to a store, and the bytes of its responses.
type Traffic struct {
	Gets    int64 `json:"gets"`
	Heads   int64 `json:"heads"`
	Lists   int64 `json:"lists"`
	Puts    int64 `json:"puts"` // including POST and COPY
	Deletes int64 `json:"deletes"`
	Bytes   int64 `json:"bytes"`
}

// Requests returns the number of all requests.
func (t Traffic) Requests() int64 { return t.Gets + t.Heads + t.Lists + t.Puts + t.Deletes }

// Add adds others to t.
func (t *Traffic) Add(others ...Traffic) {
	for _, o := range others {
		t.Gets += o.Gets
		t.Heads += o.Heads
		t.Lists += o.Lists
		t.Puts += o.Puts
		t.Deletes += o.Deletes
		t.Bytes += o.Bytes
	}
}

// Prices are in dollars. As on AWS's bills, a GB has 2^30 bytes, and a DELETE is free.
type Prices struct {
	Get      float64 `json:"getPer1000"`  // also HEAD
	List     float64 `json:"listPer1000"` // also PUT, POST and COPY
	Transfer float64 `json:"transferPerGB"`
	Cache    float64 `json:"cachePerGBMonth"`
	Servers  float64 `json:"serversPerMonth"`
}

// DefaultPrices are AWS's list prices of 2025 in us-east-1, for S3 Standard read from within its
// region, and a cache on EBS gp3. See https://aws.amazon.com/s3/pricing and /ebs/pricing.
var DefaultPrices = Prices{Get: 0.0004, List: 0.005, Cache: 0.08}

const (
	gigabyte = 1 << 30
	month    = 730 * time.Hour
	// minCacheBytes is the smallest cache that the model describes.
	minCacheBytes = 4 << 20
)

// Cost is in dollars per month, at the pace of the trace.
type Cost struct {
	Requests float64 `json:"requests"`
	Transfer float64 `json:"transfer"`
	Cache    float64 `json:"cache"` // storage and servers
	Total    float64 `json:"total"`
}

func (p Prices) monthly(t Traffic, period time.Duration, cacheBytes int64) (c Cost) {
	periods := float64(month) / float64(period)
	c.Requests = periods * (float64(t.Gets+t.Heads)*p.Get + float64(t.Lists+t.Puts)*p.List) / 1000
	c.Transfer = periods * float64(t.Bytes) / gigabyte * p.Transfer
	if cacheBytes > 0 {
		c.Cache = float64(cacheBytes)/gigabyte*p.Cache + p.Servers
	}

	c.Total = c.Requests + c.Transfer + c.Cache
	return c
}

// Estimate is the outcome with one size of cache.
type Estimate struct {
	CacheBytes int64   `json:"cacheBytes"`
	HitRatio   float64 `json:"hitRatio"` // the share of reads that find all their bytes cached
	Store      Traffic `json:"store"`
	Cost       Cost    `json:"dollarsPerMonth"`

	// These are the parts of Store.
	Fetches Traffic `json:"fetches,omitzero"`
	Overhead
}

// Overhead holds the requests that do not depend on the size of the cache.
type Overhead struct {
	Metadata  Traffic `json:"metadata,omitzero"` // lookups, listings and their revalidation
	Writes    Traffic `json:"writes,omitzero"`
	Health    Traffic `json:"healthChecks,omitzero"`
	Unchanged Traffic `json:"unchanged,omitzero"` // the requests that no cache affects
}

// Config configures a report.
type Config struct {
	CacheBytes   []int64       // by default, powers of two up to one that holds all the data
	SyncInterval time.Duration // of the mount; a new one has dfs.SyncAuto
	Prices       Prices
	// Progress, if not nil, is called concurrently with each further fraction of the work.
	Progress func(fraction float64)
}

// Check validates the configuration.
func (c Config) Check() error {
	for _, price := range []float64{c.Prices.Get, c.Prices.List, c.Prices.Transfer, c.Prices.Cache, c.Prices.Servers} {
		if !(price >= 0 && price <= 1e9) { // also rejects NaN
			return fmt.Errorf("a price is %v: want 0 to a billion dollars", price)
		}
	}

	if len(c.CacheBytes) > 0 && slices.Min(c.CacheBytes) < minCacheBytes {
		return fmt.Errorf("a cache has %d bytes: want at least 4MiB, and a unit, as in 10GiB", slices.Min(c.CacheBytes))
	}
	return nil
}

// Report compares caches of several sizes with none.
type Report struct {
	Answer      string        `json:"answer"`
	Duration    time.Duration `json:"durationNs"`
	Objects     int64         `json:"objects"`
	DataBytes   int64         `json:"dataBytes"`
	Prices      Prices        `json:"prices"`
	NoCache     Estimate      `json:"noCache"`
	Caches      []Estimate    `json:"caches"` // smallest first
	Assumptions []string      `json:"assumptions"`
	Replay      *Comparison   `json:"replay,omitempty"`
}

// Analyze predicts the traffic and the cost for each size of cache.
func Analyze(ctx context.Context, plan *trace.Plan, c Config) (*Report, error) {
	if err := c.Check(); err != nil {
		return nil, err
	}
	if plan.Duration == 0 || plan.UnknownSizes > plan.Counts[trace.Read]/2 {
		return nil, errors.New("costs need a trace that spans some time and has sizes: " +
			"name their columns with --columns, or get only hit ratios from 'forebay-lab cache --trace'")
	}

	r := &Report{Duration: plan.Duration, Prices: c.Prices}
	overhead, err := r.count(ctx, plan, c.SyncInterval)
	if err != nil {
		return nil, err
	}

	sizes := slices.Compact(slices.Sorted(slices.Values(c.CacheBytes)))
	if len(sizes) == 0 {
		sizes = r.defaultSizes()
	}

	const maxParallel = 4 // Each model needs memory for all objects.
	r.Caches = make([]Estimate, len(sizes))
	err = workloads.Parallel(ctx, host.NewReal(), min(runtime.GOMAXPROCS(0), maxParallel), len(sizes),
		func(ctx context.Context, i int) error {
			e, err := predict(ctx, plan, sizes[i], c.stepper(plan.Operations()*len(sizes)))
			e.Overhead = overhead
			e.Store.Add(e.Fetches, e.Metadata, e.Writes, e.Health, e.Unchanged)
			e.Cost = c.Prices.monthly(e.Store, r.Duration, e.CacheBytes)
			r.Caches[i] = e
			return err
		})
	if err != nil {
		return nil, err
	}

	r.Answer = r.answer()
	r.Assumptions = assumptions(plan, c, overhead.Unchanged)
	return r, nil
}

// stepper returns a function that counts one of the given number of steps.
func (c Config) stepper(steps int) func() {
	const batch = 256
	done := 0
	return func() {
		done++
		if done%batch == 0 && c.Progress != nil {
			c.Progress(batch / float64(steps))
		}
	}
}

var oneRequest = [...]Traffic{
	trace.Get: {Gets: 1}, trace.Head: {Heads: 1}, trace.ListPage: {Lists: 1}, trace.Put: {Puts: 1},
	trace.Delete: {Deletes: 1},
}

// count describes the trace itself, and returns the overhead that it has with any cache.
func (r *Report) count(ctx context.Context, plan *trace.Plan, syncInterval time.Duration) (Overhead, error) {
	for _, f := range plan.Files {
		if f.Initial || f.Changed {
			r.Objects++
			r.DataBytes += max(f.Size, f.Written)
		}
	}

	overhead := Overhead{Health: healthChecks(plan.Duration)}
	metadata := newRevalidation(plan, syncInterval)
	for o, err := range plan.All() {
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return Overhead{}, err
		}

		t := oneRequest[o.Request]
		t.Bytes = o.Sent
		r.NoCache.Store.Add(t)
		if o.Op == trace.Other || o.Op == trace.Copy {
			overhead.Unchanged.Add(t)
		}

		overhead.Writes.Add(writeRequests(o))
		metadata.add(o)
	}

	r.NoCache.Cost = r.Prices.monthly(r.NoCache.Store, r.Duration, 0)
	overhead.Metadata = metadata.finish()
	return overhead, nil
}

// defaultSizes returns consecutive powers of two up to one that holds all the data. The hot part of
// the data can be far smaller, so wider steps lead down to a cache that costs next to nothing.
func (r *Report) defaultSizes() []int64 {
	const consecutive, wideStep, objectOverheadBytes = 8, 8, 512
	enough := float64(r.DataBytes+r.Objects*objectOverheadBytes) / config.Default().Worker.Watermark.Low
	sizes := []int64{minCacheBytes, 2 * minCacheBytes}
	for last := sizes[1]; float64(last) < min(enough, 1<<60); last *= 2 {
		sizes = append(sizes, 2*last)
	}

	sizes = sizes[max(len(sizes)-consecutive, 0):]
	for sizes[0] > wideStep*gigabyte {
		sizes = slices.Insert(sizes, 0, sizes[0]/wideStep)
	}
	return sizes
}

// Cheapest returns the cache with the lowest cost.
func (r *Report) Cheapest() Estimate {
	return slices.MinFunc(r.Caches, func(a, b Estimate) int { return cmp.Compare(a.Cost.Total, b.Cost.Total) })
}
