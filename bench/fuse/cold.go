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

// This file is what is measured on mounts that are new.

const (
	uncachedStat = "stat, uncached"
	shuffledStat = "stat, uncached, shuffled"
	coldSmall    = "read 100 KiB files, cold"
	coldLarge    = "read 1 GiB, cold"
	hugeListing  = "list a huge directory"
)

// uncachedRuns has the servers take turns.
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

// coldRun is the one run of each server.
func (b *bench) coldRun(ctx context.Context, servers []server) error {
	b.cfg.Rec.Note("cold reads have one run")
	for _, s := range servers {
		if err := b.cold(ctx, s, 1); err != nil {
			return err
		}
	}
	return nil
}

// uncached asks for statuses that neither the kernel nor the daemon has seen. The local disk and peers have no such row: only
// dropping the caches of the whole machine would make them forget.
func (b *bench) uncached(ctx context.Context, s server, run int) error {
	err := b.anew(ctx, s, func(t Target) error {
		return b.measure(t, uncachedStat, run, func() (int64, int64, error) { return b.stat(filepath.Join(t.Dir, "small")) })
	})
	if err != nil {
		return err
	}
	order := rand.New(rand.NewPCG(7, uint64(run))).Perm(b.cfg.Files) // which nobody can foresee
	return b.anew(ctx, s, func(t Target) error {
		return b.measure(t, shuffledStat, run, func() (int64, int64, error) {
			return int64(len(order)), 0, shared(len(order), threads, func(i int) error {
				_, err := os.Stat(filepath.Join(t.Dir, "small", name(order[i])))
				return err
			})
		})
	})
}

// cold reads what only the under store's disk has. For the local disk that is the row "evicted".
// The masters still know the files: it is the bytes that are cold. No other mount runs by now, which could have a file lent.
func (b *bench) cold(ctx context.Context, s server, run int) error {
	if err := b.free(ctx); err != nil {
		return err
	}
	if err := b.evict(b.native()); err != nil {
		return err
	}
	return b.anew(ctx, s, func(t Target) error {
		if err := b.measure(t, coldSmall, run, func() (int64, int64, error) { return b.readSmall(filepath.Join(t.Dir, "small")) }); err != nil {
			return err
		}
		return b.measure(t, coldLarge, run, func() (int64, int64, error) { return b.readLarge(filepath.Join(t.Dir, "large")) })
	})
}

// load fills the worker before any mount asks it. A mount that has found nothing there reads by streams for its next thousand requests, and
// lends the kernel only what it has read from the worker's files: the first counted run would be one without passthrough.
func (b *bench) load(ctx context.Context) error {
	const callers = 64 // whose requests travel together
	var files []*dfs.FileStatus
	for s, err := range b.client.List(ctx, "/small") {
		if err != nil {
			return err
		}
		files = append(files, s)
	}
	if len(files) != b.cfg.Files {
		return dfs.Errorf(dfs.NotFound, "load", "/small", "it has %d files, want %d", len(files), b.cfg.Files)
	}
	large, err := b.client.Stat(ctx, "/large")
	if err != nil {
		return err
	}
	files = append(files, large)
	err = shared(len(files), callers, func(i int) error {
		_, err := b.client.Cache(ctx, files[i], 1)
		return err
	})
	return errors.Join(err, syncAll(b.under))
}

// free empties the worker. Its folder is looked at, since what the master knows is a heartbeat old; for the same reason Free is repeated.
func (b *bench) free(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	dir, looks := b.c.Nodes("worker")[0].Dir(), 0
	return dfs.Wrap(until(ctx, func() (empty bool, err error) {
		if !holdsData(dir) {
			return true, nil
		}
		if looks++; looks%10 == 1 {
			_, err = b.client.Free(ctx, dfs.Root, true, false)
		}
		return false, err
	}), "wait for the worker to drop what it has in", dir)
}

// holdsData tells whether there is a backing file below a worker's folder.
func holdsData(dir string) (found bool) {
	_ = filepath.WalkDir(dir, func(path string, _ os.DirEntry, _ error) error { // what goes meanwhile is no error
		if found = filepath.Ext(path) == ".data"; found {
			return filepath.SkipAll
		}
		return nil
	})
	return found
}

// listings lists a huge directory once on each target. The cluster has one of its own, made by a client: to take the local one over from the
// under store would be another measurement.
func (b *bench) listings(ctx context.Context, servers []server) error {
	if b.cfg.Entries == 0 {
		return nil
	}
	const callers = 256 // whose creates travel together
	if err := errors.Join(os.Mkdir(filepath.Join(b.under, "huge"), 0o755), b.client.Mkdir(ctx, "/ours")); err != nil {
		return err
	}
	if err := errors.Join(
		shared(b.cfg.Entries, 1, func(i int) error { return os.WriteFile(filepath.Join(b.under, "huge", name(i)), nil, 0o644) }),
		shared(b.cfg.Entries, callers, func(i int) error {
			_, err := b.client.CreateEmpty(ctx, dfs.Path("/ours/"+name(i)), client.WithWriteType(dfs.WriteMustCache))
			return err
		}),
	); err != nil {
		return err
	}
	b.cfg.Rec.Note("the huge listing has one run")
	for _, s := range b.cfg.wanted(append(slices.Clone(servers), dataset)) {
		if err := b.anew(ctx, s, b.listHuge); err != nil {
			return err
		}
	}
	return b.listHuge(b.native())
}

// listHuge notes the daemon's memory on the way: if that is constant, the second half of the listing adds nothing.
// The kernel remembers the entries that come with attributes until it needs the memory, and a daemon has to keep a node for each of those.
func (b *bench) listHuge(t Target) error {
	dir := filepath.Join(t.Dir, "huge")
	if t.ours {
		dir = filepath.Join(t.Dir, "ours")
	}
	before, half, most := t.megabytes(), 0, 0
	err := b.measure(t, hugeListing, 1, func() (int64, int64, error) {
		return int64(b.cfg.Entries), 0, listNames(dir, b.cfg.Entries, func(before int) {
			if most = max(most, t.megabytes()); before <= b.cfg.Entries/2 {
				half = most
			}
		})
	})
	if err == nil && len(t.Daemons) > 0 {
		b.cfg.Rec.Note("%s, %s: the daemon has %d MB before, at most %d up to half of the %d entries, and %d up to the end", hugeListing, t.Name, before, half, b.cfg.Entries, most)
	}
	return err
}

// listNames reads a directory in batches without keeping them, and tells after each how many entries came before it.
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

// megabytes is the resident memory of the daemon that the kernel talks to (proc(5)); 0 without one.
func (t Target) megabytes() int {
	var size, resident int
	if len(t.Daemons) > 0 {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", t.Daemons[0])) // that it is gone is cpu's to tell
		_, _ = fmt.Sscan(string(text), &size, &resident)
	}
	return resident * os.Getpagesize() / 1e6
}
