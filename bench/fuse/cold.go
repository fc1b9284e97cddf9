package fuse

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// Names of the measurements that need a new FUSE mount.

const (
	uncachedStat = "stat, uncached"
	shuffledStat = "stat, uncached, shuffled"
	coldSmall    = "read 100 KiB files, cold"
	coldLarge    = "read 1 GiB, cold"
	hugeListing  = "list a huge directory"
)

// uncachedRuns measures uncached stats, alternating between the servers.
func (b *bench) uncachedRuns(ctx context.Context, servers []server) error {
	for run := 1; run <= b.cfg.Runs; run++ {
		for _, s := range servers {
			if s.once && run != 1 {
				continue
			}
			if err := b.uncached(ctx, s, run); err != nil {
				return err
			}
		}
	}
	return nil
}

// coldRun measures cold reads once per server.
func (b *bench) coldRun(ctx context.Context, servers []server) error {
	b.cfg.Rec.Note("cold reads have one run")
	for _, s := range servers {
		if err := b.cold(ctx, s, 1); err != nil {
			return err
		}
	}
	return nil
}

// uncached stats files that neither the kernel nor the daemon has cached. The local disk and peers
// are not measured, because that would require dropping the whole machine's caches.
func (b *bench) uncached(ctx context.Context, s server, run int) error {
	err := b.withNewMount(ctx, s, func(t Target) error {
		return b.measure(t, uncachedStat, run, func() (int64, int64, error) {
			return b.stat(filepath.Join(t.Dir, "small"))
		})
	})
	if err != nil {
		return err
	}
	// Random order prevents the daemon from prefetching attributes.
	order := rand.New(rand.NewPCG(7, uint64(run))).Perm(b.cfg.Files)
	return b.withNewMount(ctx, s, func(t Target) error {
		return b.measure(t, shuffledStat, run, func() (int64, int64, error) {
			return int64(len(order)), 0, partitioned(len(order), threads, func(i int) error {
				_, err := os.Stat(filepath.Join(t.Dir, "small", name(order[i])))
				return err
			})
		})
	})
}

// cold measures reads of files whose data is only on the under store's disk; the masters still have
// their metadata. The comparable measurement for the local disk is the one named "evicted". No
// other FUSE mount may be running, because it could keep a cached file open and so prevent the
// worker from freeing that file.
func (b *bench) cold(ctx context.Context, s server, run int) error {
	if err := b.free(ctx); err != nil {
		return err
	}
	if err := b.evict(b.native()); err != nil {
		return err
	}
	return b.withNewMount(ctx, s, func(t Target) error {
		if err := b.measure(t, coldSmall, run, func() (int64, int64, error) {
			return b.readSmall(filepath.Join(t.Dir, "small"))
		}); err != nil {
			return err
		}
		return b.measure(t, coldLarge, run, func() (int64, int64, error) {
			return b.readLarge(filepath.Join(t.Dir, "large"))
		})
	})
}

// load caches the data set in the worker before any FUSE mount reads it. If a FUSE mount finds a
// file missing from the local worker, it stops trying to open the worker's files directly for its
// next thousand requests. The first measured run would then not use FUSE passthrough.
func (b *bench) load(ctx context.Context) error {
	const callers = 64 // enough for requests to be batched
	var files []*dfs.FileStatus
	for s, err := range b.client.List(ctx, "/small") {
		if err != nil {
			return err
		}
		files = append(files, s)
	}
	if len(files) != b.cfg.Files {
		return dfs.Errorf(dfs.NotFound, "load", "/small", "found %d files, want %d", len(files), b.cfg.Files)
	}
	large, err := b.client.Stat(ctx, "/large")
	if err != nil {
		return err
	}
	files = append(files, large)
	err = partitioned(len(files), callers, func(i int) error {
		_, err := b.client.Cache(ctx, files[i], 1)
		return err
	})
	return errors.Join(err, syncAll(b.under))
}

// free empties the worker's cache. The master learns of newly cached blocks only with the next
// heartbeat, so one Free call can miss some. free therefore repeats the call until the worker's
// directory holds no data.
func (b *bench) free(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, backgroundTimeout)
	defer cancel()
	dir, polls := b.c.Nodes("worker")[0].Dir(), 0
	return dfs.Wrap(poll(ctx, func() (empty bool, err error) {
		if !holdsData(dir) {
			return true, nil
		}
		if polls++; polls%10 == 1 {
			_, err = b.client.Free(ctx, "/", true, false)
		}
		return false, err
	}), "wait for the worker to free its cache in", dir)
}

// holdsData reports whether a worker's directory contains any data file.
func holdsData(dir string) (found bool) {
	// Files may disappear during the walk.
	_ = filepath.WalkDir(dir, func(path string, _ os.DirEntry, _ error) error {
		if found = filepath.Ext(path) == ".data"; found {
			return filepath.SkipAll
		}
		return nil
	})
	return found
}

// listings measures listing a huge directory, once on each file system under test. Forebay's
// directory is created through a client, so that loading metadata from the under store is not
// measured.
func (b *bench) listings(ctx context.Context, servers []server) error {
	if b.cfg.Entries == 0 {
		return nil
	}
	const callers = 256 // enough for creates to be batched
	if err := errors.Join(os.Mkdir(filepath.Join(b.under, "huge"), 0o755), b.client.Mkdir(ctx, "/ours")); err != nil {
		return err
	}
	if err := errors.Join(
		partitioned(b.cfg.Entries, 1, func(i int) error {
			return os.WriteFile(filepath.Join(b.under, "huge", name(i)), nil, 0o644)
		}),
		partitioned(b.cfg.Entries, callers, func(i int) error {
			_, err := b.client.CreateEmpty(ctx, "/ours/"+name(i), client.WithWriteType(dfs.WriteMustCache))
			return err
		}),
	); err != nil {
		return err
	}
	b.cfg.Rec.Note("the huge listing has one run")
	for _, s := range b.cfg.wanted(append(slices.Clone(servers), dataset)) {
		if err := b.withNewMount(ctx, s, b.listHuge); err != nil {
			return err
		}
	}
	return b.listHuge(b.native())
}

// listHuge lists the huge directory, and adds a note with the FUSE daemon's memory usage at the
// start, in the middle and at the end. Memory grows because the daemon must keep a node for each
// entry that the kernel caches.
func (b *bench) listHuge(t Target) error {
	dir := filepath.Join(t.Dir, "huge")
	if t.isForebay {
		dir = filepath.Join(t.Dir, "ours")
	}
	before, half, peak := t.megabytes(), 0, 0
	err := b.measure(t, hugeListing, 1, func() (int64, int64, error) {
		return int64(b.cfg.Entries), 0, listNames(dir, b.cfg.Entries, func(before int) {
			if peak = max(peak, t.megabytes()); before <= b.cfg.Entries/2 {
				half = peak
			}
		})
	})
	if err == nil && len(t.Daemons) > 0 {
		b.cfg.Rec.Note("%s, %s: the daemon uses %d MB at the start, at most %d for the first half of the %d "+
			"entries, and at most %d overall", hugeListing, t.Name, before, half, b.cfg.Entries, peak)
	}
	return err
}

// listNames reads a directory in batches and verifies its entry count. After each batch it calls
// batch with the number of earlier entries.
func listNames(dir string, want int, batch func(before int)) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	for n := 0; ; {
		names, err := f.Readdirnames(4096)
		batch(n)
		if n += len(names); errors.Is(err, io.EOF) && n == want {
			return nil
		} else if err != nil {
			return fmt.Errorf("list %s: %d entries of %d: %w", dir, n, want, err)
		}
	}
}

// megabytes returns the resident memory of the file system's FUSE daemon in MB, or 0 if there is no
// daemon.
func (t Target) megabytes() int {
	var size, resident int
	if len(t.Daemons) > 0 {
		// On error the result is 0; Target.cpu reports a daemon that exited.
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", t.Daemons[0]))
		_, _ = fmt.Sscan(string(text), &size, &resident)
	}
	return resident * os.Getpagesize() / 1e6
}
