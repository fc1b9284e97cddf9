package experiments

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/content"
)

// tally holds the work, the time and the store's traffic of one or more passes.
type tally struct {
	items, bytes, seconds float64
	requests, storeBytes  float64
	latencies             []time.Duration // of the files, training steps or queries of one pass
}

// pass does a bounded amount of work on a system, such as one epoch.
type pass func(context.Context, *testbed.Instance) (tally, error)

// sampler prepares a system, and runs one pass on it.
type sampler func(context.Context) (tally, error)

// on returns a sampler that runs p on a system as it is, and counts the store's traffic.
func (e *env) on(in *testbed.Instance, p pass) sampler {
	return func(ctx context.Context) (tally, error) {
		ctx, cancel := context.WithTimeout(ctx, stallTimeout)
		defer cancel()

		m := harness.Metrics{}
		stop := e.bed.WatchStore(nil)
		t, err := p(ctx, in)
		stop(m)

		t.requests = m["store_requests"]
		t.storeBytes = 1e6 * m["store_read_mb"]
		return t, err
	}
}

// onNew is like on, but starts a system with an empty cache for each pass.
func (e *env) onNew(s testbed.System, p pass) sampler {
	return func(ctx context.Context) (tally, error) {
		in, err := e.bed.Start(ctx, s, nil)
		if err != nil {
			return tally{}, err
		}

		t, err := e.on(in, p)(ctx)
		return t, errors.Join(err, in.Close())
	}
}

// afterDrop is like on, but drops the kernel's caches before each pass.
func (e *env) afterDrop(in *testbed.Instance, p pass) sampler {
	return func(ctx context.Context) (tally, error) {
		if err := e.dropCaches(); err != nil {
			return tally{}, err
		}
		return e.on(in, p)(ctx)
	}
}

// timedTrial returns a trial that repeats passes until they add up to harness.MinPhase, and records
// their rate as UNIT_per_s, with their latencies. A quick run makes one pass.
func (e *env) timedTrial(ctx context.Context, at harness.Point, unit string, next sampler) func(run int) error {
	return func(run int) error {
		var sum tally
		var latencies harness.Latencies
		passes := 0.0
		for passes == 0 || (!e.Quick && sum.seconds < harness.MinPhase.Seconds()) {
			t, err := next(ctx)
			if err != nil {
				return fmt.Errorf("%v: %w", at, err)
			}

			passes++
			sum.items += t.items
			sum.bytes += t.bytes
			sum.seconds += t.seconds
			sum.requests += t.requests
			sum.storeBytes += t.storeBytes
			latencies.Record(t.latencies...)
		}

		m := harness.Metrics{
			unit + "_per_s": sum.items / sum.seconds, "wall_s": sum.seconds, "passes": passes,
			"store_requests_each": sum.requests / sum.items, "store_read_mb_each": sum.storeBytes / 1e6 / sum.items,
		}
		if sum.bytes > 0 {
			m["mb_per_s"] = sum.bytes / 1e6 / sum.seconds
		}

		latencies.AddTo(m)
		e.result.Add(at, run, m)
		return nil
	}
}

// warmUntilFlat repeats passes until their rate is flat, and records the curve. A quick run makes
// one pass.
func (e *env) warmUntilFlat(ctx context.Context, name, system, unit string, next sampler) error {
	if e.Quick {
		_, err := next(ctx)
		return err
	}

	const maxRounds = 30
	rates, err := harness.WarmUp(ctx, maxRounds, func() (float64, error) {
		t, err := next(ctx)
		return t.items / t.seconds, err
	})
	if err != nil {
		return fmt.Errorf("%s on %s: %w", name, system, err)
	}

	for i, rate := range rates {
		at := harness.Point{Case: "warm-up, " + name, System: system, X: float64(i + 1)}
		e.result.Add(at, 1, harness.Metrics{unit + "_per_s": rate})
	}
	return nil
}

// fileSet is a list of files of one size, with generated contents.
type fileSet struct {
	names     []string
	fileBytes int64
	threads   int
	// consume, if not nil, is called after each file. Its time is not part of the file's latency.
	consume func(context.Context) error
}

// shuffled returns the same files in a new order.
func (s fileSet) shuffled(rng *rand.Rand) fileSet {
	names := make([]string, len(s.names))
	for i, from := range rng.Perm(len(names)) {
		names[i] = s.names[from]
	}
	s.names = names
	return s
}

// each calls do for all files, in order and in parallel.
func (s fileSet) each(ctx context.Context, do func(ctx context.Context, name string) error) (tally, error) {
	latencies := make([]time.Duration, len(s.names))
	began := time.Now()
	err := workloads.Parallel(ctx, host.NewReal(), s.threads, len(s.names), func(ctx context.Context, i int) error {
		began := time.Now()
		err := do(ctx, s.names[i])
		latencies[i] = time.Since(began)
		if err != nil || s.consume == nil {
			return err
		}
		return s.consume(ctx)
	})

	files := float64(len(s.names))
	return tally{
		items: files, bytes: files * float64(s.fileBytes), seconds: time.Since(began).Seconds(), latencies: latencies,
	}, err
}

// write is a pass that writes all files.
func (s fileSet) write(ctx context.Context, in *testbed.Instance) (tally, error) {
	return s.each(ctx, func(ctx context.Context, name string) error {
		return in.Target.Write(ctx, name, io.NewSectionReader(content.Of(name, 0), 0, s.fileBytes))
	})
}

// read is a pass that reads and verifies all files.
func (s fileSet) read(ctx context.Context, in *testbed.Instance) (tally, error) {
	return s.each(ctx, func(ctx context.Context, name string) error { return s.readFile(ctx, in.Target, name) })
}

var readBuffers = sync.Pool{New: func() any { return new([1 << 20]byte) }}

func (s fileSet) readFile(ctx context.Context, t workloads.Target, name string) error {
	f, err := t.Open(ctx, name)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	buffer := readBuffers.Get().(*[1 << 20]byte)
	defer readBuffers.Put(buffer)

	for offset := int64(0); offset < s.fileBytes; offset += int64(len(buffer)) {
		part := buffer[:min(int64(len(buffer)), s.fileBytes-offset)]
		if _, err := io.ReadFull(f, part); err != nil {
			return fmt.Errorf("read %s: %w", name, err)
		}
		if content.Of(name, 0).FirstMismatch(part, offset) >= 0 {
			return fmt.Errorf("read %s: %w", name, workloads.ErrWrongData)
		}
	}
	return nil
}
