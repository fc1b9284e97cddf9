package mountreads

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// passthroughBytes is the default of forebay mount --passthrough-min-size.
	passthroughBytes = 4 << 20
	// smallInterval is the average time between two replacements of a small file.
	smallInterval = 400 * time.Millisecond
	// busyDir holds all files but quietFiles quiet ones. It changes so often that the leader grants
	// no cache leases in it, so an open of any path through it asks the leader.
	busyDir    = "busy"
	quietFiles = 2
)

// largeIntervals holds the time between two replacements of each large file. The longest lets a
// mount start passthrough, which it avoids for some seconds after a replacement.
var largeIntervals = []time.Duration{3 * time.Second, 9 * time.Second}

// file is a file under test. One goroutine replaces it, so its versions are totally ordered.
type file struct {
	id        int
	name      string
	large     bool
	quiet     bool // the file is not in busyDir
	interval  time.Duration
	replacers []Replacer
	rng       *rand.Rand

	// latest is the number of the last version whose write has returned.
	latest atomic.Int64
	// acknowledged is the number of the oldest version that an open may return.
	acknowledged atomic.Int64
	// The keys of failed are the numbers of versions whose write has failed. Such a write can still
	// take effect after later ones, so an open may return its version at any time.
	failed sync.Map
}

// newFiles returns a small file for each replacer, two small files for all replacers, the quiet
// files, and lastly the large files, which are also for all replacers.
func newFiles(cfg Config) []*file {
	var files []*file
	add := func(name string, interval time.Duration, replacers ...Replacer) *file {
		id := len(files)
		f := &file{
			id: id, name: fmt.Sprintf("%s/%d-%s", busyDir, id, name), interval: interval, replacers: replacers,
			rng: rand.New(rand.NewPCG(cfg.Seed, uint64(id))),
		}
		files = append(files, f)
		return f
	}

	for _, r := range cfg.Replacers {
		add(r.Name, smallInterval, r)
	}

	for range 2 {
		add("mixed", smallInterval, cfg.Replacers...)
	}

	for range quietFiles {
		f := add("quiet", smallInterval, cfg.Replacers[0])
		f.name = path.Base(f.name)
		f.quiet = true
	}

	for _, interval := range largeIntervals {
		add("large", interval, cfg.Replacers...).large = true
	}
	return files
}

// keepReplacing replaces the file until ctx ends.
func (f *file) keepReplacing(ctx context.Context, report *Report) {
	for pause(ctx, f.nextDelay()) {
		r := f.replacers[f.rng.IntN(len(f.replacers))]
		report.addReplacement(r.Name, f.replace(ctx, r))
		if r.Refresh == nil {
			continue
		}

		// Forebay serves a cached version for the whole sync interval. Show it the new version, and
		// sometimes replace that before it is cached, which leaves only stale metadata.
		if r.Refresh(ctx, f.name) == nil && f.rng.IntN(2) == 0 {
			report.addReplacement(r.Name, f.replace(ctx, r))
		}
	}
}

func (f *file) nextDelay() time.Duration {
	if f.large {
		return f.interval
	}
	return time.Duration(f.rng.Int64N(int64(2 * f.interval)))
}

// replace writes the next version. The write finishes even if ctx ends.
func (f *file) replace(ctx context.Context, r Replacer) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()

	v := version{file: f.id, number: int(f.latest.Load()) + 1, lengthBytes: f.nextLength()}
	err := r.Replace(ctx, f.name, v.encode(nil))
	f.latest.Add(1)

	if err != nil {
		f.failed.Store(v.number, true)
		return err
	}

	if r.Refresh == nil {
		f.acknowledged.Store(int64(v.number))
	}
	return nil
}

// nextLength returns a random length in bytes. The first version of a large file is above the
// passthrough size, and a few later ones are below it.
func (f *file) nextLength() int {
	n := f.rng.IntN(100)
	switch {
	case f.large && (n < 85 || f.latest.Load() == 0):
		return passthroughBytes + f.rng.IntN(2<<20)
	case f.large, n < 5:
		return cellBytes + f.rng.IntN(3<<19)
	case n < 20:
		return cellBytes + f.rng.IntN(256<<10)
	case n < 75:
		return cellBytes + f.rng.IntN(20<<10)
	}
	return cellBytes + f.rng.IntN(200)
}
