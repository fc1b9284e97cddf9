package admin

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// CacheAdvice predicts how the cluster's reads would have fared with other cache capacities.
type CacheAdvice struct {
	Workers   int   `json:"workers"` // that contributed
	ReadBytes int64 `json:"readBytes"`
	// HitRatio is the measured fraction of ReadBytes that came from the cache. Unlike the
	// predictions, it counts first reads of written, loaded and prefetched data as hits.
	HitRatio    float64           `json:"hitRatio"`
	Predictions []CachePrediction `json:"predictions"` // by ascending capacity; empty if nothing was read
	Problems    []string          `json:"problems"`    // one for each worker that is left out
}

// CachePrediction describes the cluster if every worker had Scale times its capacity.
type CachePrediction struct {
	Scale         float64 `json:"scale"`
	CapacityBytes int64   `json:"capacityBytes"`
	HitRatio      float64 `json:"hitRatio"`   // a fraction of the bytes read
	StoreBytes    int64   `json:"storeBytes"` // fetched from under stores
}

// CacheAdvice adds up the miss-ratio curves of the live workers. It waits for the given window, and
// covers the reads during it. If window is 0, it covers all reads since each worker started. It
// fails if no worker responds. The caller must have the admin or gateway role.
func (c *Client) CacheAdvice(ctx context.Context, window time.Duration) (*CacheAdvice, error) {
	const op = "get cache advice"
	advice := &CacheAdvice{Predictions: []CachePrediction{}}
	var mu sync.Mutex
	var cached int64
	missed := map[float64]int64{} // by scale
	problems, err := c.onWorkers(ctx, op, func(w *Worker, stub pb.DataClient) error {
		curve, err := c.curveDuring(ctx, stub, window)
		if err != nil {
			return err
		}

		mu.Lock()
		defer mu.Unlock()

		advice.Workers++
		advice.ReadBytes, cached = advice.ReadBytes+curve.ReadBytes, cached+curve.CachedBytes

		for _, p := range curve.Points {
			i, found := slices.BinarySearchFunc(advice.Predictions, p.Scale,
				func(have CachePrediction, scale float64) int { return cmp.Compare(have.Scale, scale) })
			if !found {
				advice.Predictions = slices.Insert(advice.Predictions, i, CachePrediction{Scale: p.Scale})
			}
			advice.Predictions[i].CapacityBytes += int64(p.Scale * float64(w.CapacityBytes()))
			advice.Predictions[i].StoreBytes += p.FetchedBytes
			missed[p.Scale] += p.MissedBytes
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	advice.Problems = problems
	if advice.ReadBytes == 0 {
		advice.Predictions = advice.Predictions[:0]
		return advice, nil
	}

	advice.HitRatio = float64(cached) / float64(advice.ReadBytes)
	for i, p := range advice.Predictions { // Misses are extrapolated, so they can exceed the reads.
		advice.Predictions[i].HitRatio = max(0, 1-float64(missed[p.Scale])/float64(advice.ReadBytes))
	}
	return advice, nil
}

// curveDuring returns a worker's curve for the coming window, or since its start if window is 0.
func (c *Client) curveDuring(
	ctx context.Context, worker pb.DataClient, window time.Duration,
) (*pb.MissRatioCurve, error) {
	h := c.view.Conn.Host
	get := func() (*pb.MissRatioCurve, error) {
		bounded, cancel := h.WithTimeout(ctx, workerProbeTimeout)
		defer cancel()
		curve, err := worker.GetMissRatioCurve(bounded, &pb.GetMissRatioCurveRequest{})
		return curve, rpc.FromStatus(err)
	}

	before, err := get()
	if err != nil || window <= 0 {
		return before, err
	}

	if err := h.Sleep(ctx, window); err != nil {
		return nil, err
	}

	after, err := get()
	if err != nil {
		return nil, err
	} else if after.Started != before.Started || len(after.Points) != len(before.Points) {
		return nil, dfs.Errorf(dfs.Unavailable, "", "", "the worker restarted during the window")
	}

	after.ReadBytes -= before.ReadBytes
	after.CachedBytes -= before.CachedBytes

	for i, p := range before.Points {
		after.Points[i].MissedBytes -= p.MissedBytes
		after.Points[i].FetchedBytes -= p.FetchedBytes
	}
	return after, nil
}

// onWorkers calls do for all live workers at once, and describes each failure and each lost
// worker. It returns an error only if there is no worker for which do succeeded.
func (c *Client) onWorkers(
	ctx context.Context, op string, do func(*Worker, pb.DataClient) error,
) (problems []string, err error) {
	workers, err := c.Workers(ctx)
	if err != nil {
		return nil, err
	}

	workers = slices.DeleteFunc(workers, func(w Worker) bool { return !w.Live && w.Decommissioning })
	live := slices.IndexFunc(workers, func(w Worker) bool { return w.Live })
	if live < 0 {
		return nil, dfs.Errorf(dfs.Unavailable, op, "", "the cluster has no live worker: see `forebay admin report`")
	}

	h, errs := c.view.Conn.Host, make([]error, len(workers))
	group := host.NewGroup(h, 0)
	for i := range workers {
		if !workers[i].Live {
			errs[i] = dfs.Errorf(dfs.Unavailable, op, "", "the worker is lost")
			continue
		}

		_ = group.Go(context.WithoutCancel(ctx), "call-worker", func() error { // The group has no limit.
			conn, err := h.Dial(workers[i].Address)
			errs[i] = err
			if err == nil {
				defer conn.Close()
				errs[i] = do(&workers[i], pb.NewDataClient(conn))
			}
			return nil
		})
	}

	_ = group.Wait(context.WithoutCancel(ctx)) // Each call has a deadline.
	problems = []string{}
	for i, w := range workers {
		if errs[i] != nil {
			problems = append(problems, fmt.Sprintf("worker %s at %s: %s", w.ID, w.Address, dfs.DetailOf(errs[i])))
		}
	}

	if len(problems) == len(workers) {
		return nil, dfs.Wrap(errs[live], op, workers[live].Address)
	}
	return problems, nil
}

// MaxTracedReads limits a Trace. It is also the length of the longest trace that can be replayed.
const MaxTracedReads = 10_000_000

// Trace holds the reads that workers served during some time.
type Trace struct {
	Sample   float64          // the fraction of the files that was traced
	Reads    []*pb.TracedRead // ordered by time
	Problems []string         // the reasons why reads are missing
}

// TraceReads records all reads of the given fraction of the files, on the workers that are live
// when it starts. If ctx ends, a worker fails or MaxTracedReads is reached, it returns the reads so
// far and a problem. Only admins may call it.
func (c *Client) TraceReads(ctx context.Context, duration time.Duration, sample float64) (*Trace, error) {
	const op = "trace reads"
	t := &Trace{Sample: sample}
	var mu sync.Mutex
	var dropped int64
	add := func(r *pb.TraceReadsResponse) error {
		mu.Lock()
		defer mu.Unlock()
		if len(t.Reads)+len(r.Reads) > MaxTracedReads {
			return dfs.Errorf(dfs.ResourceExhausted, op, "", "the trace is full: trace a smaller sample")
		}
		t.Reads, dropped = append(t.Reads, r.Reads...), dropped+r.Dropped
		return nil
	}

	problems, err := c.onWorkers(ctx, op, func(_ *Worker, stub pb.DataClient) error {
		bounded, cancel := c.view.Conn.Host.WithTimeout(ctx, duration+workerProbeTimeout)
		defer cancel()

		stream, err := stub.TraceReads(bounded, &pb.TraceReadsRequest{DurationNs: int64(duration), Sample: sample})
		for err == nil {
			var response *pb.TraceReadsResponse
			response, err = stream.Recv()
			if errors.Is(err, io.EOF) {
				return nil
			} else if err == nil {
				err = add(response)
			}
		}
		return rpc.FromStatus(err)
	})

	t.Problems = problems
	if err != nil && len(t.Reads) == 0 {
		return nil, err
	} else if ctx.Err() != nil {
		t.Problems = []string{"the trace was interrupted"}
	} else if err != nil {
		t.Problems = []string{"the trace ended early: " + dfs.DetailOf(err)}
	}

	if dropped > 0 {
		t.Problems = append(t.Problems, fmt.Sprintf("workers dropped %d reads: trace a smaller sample", dropped))
	}

	slices.SortStableFunc(t.Reads, func(a, b *pb.TracedRead) int { return cmp.Compare(a.TimeNs, b.TimeNs) })
	return t, nil
}

// WriteCSV writes the trace in the format of the workload "replay". Each version of a file is named
// after its inode number, so the output reveals no paths.
func (t *Trace) WriteCSV(w io.Writer) error {
	out := bufio.NewWriter(w) // Flush reports any error.
	if t.Sample < 1 {
		fmt.Fprintf(out, "# sample %v: multiply cache capacities by this when you replay the trace\n", t.Sample)
	}

	for _, p := range t.Problems {
		fmt.Fprintf(out, "# incomplete: %q\n", p)
	}

	fmt.Fprintln(out, "time_s,op,path,offset,length")
	for _, r := range t.Reads {
		fmt.Fprintf(out, "%.6f,read,%d/%d-v%d,%d,%d\n",
			time.Duration(r.TimeNs).Seconds(), r.Inode/1000, r.Inode, r.Version, r.Offset, r.Length)
	}
	return out.Flush()
}
