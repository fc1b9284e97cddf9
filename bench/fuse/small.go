package fuse

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"
)

// The passes over the small files, in order.
const (
	firstEpoch = "list and read 100 KiB files, first epoch"
	warm       = "read 100 KiB files, warm"
	// In this pass the kernel still has the pages, but the cached attributes have expired and must
	// be revalidated, as happens between the epochs of a training job.
	warmRevalidated   = "read 100 KiB files, warm, after a second"
	evicted           = "read 100 KiB files, evicted"
	warmAfterEviction = "read 100 KiB files, warm, after they were evicted"
)

// smallRuns measures reads of the small files, alternating between the file systems under test. A
// FUSE mount's behavior depends on earlier reads, so each run uses a new mount and there is no
// warm-up run.
func (b *bench) smallRuns(ctx context.Context, permanent []Target, servers []server) error {
	for run := 1; run <= b.cfg.Runs; run++ {
		for _, t := range permanent {
			if err := b.evict(t); err != nil {
				return err
			}
			if err := b.passes(ctx, t, run); err != nil {
				return err
			}
		}
		for _, s := range servers {
			if s.once && run != 1 {
				continue
			}
			if err := b.withNewMount(ctx, s, func(t Target) error { return b.passes(ctx, t, run) }); err != nil {
				return err
			}
		}
	}
	return nil
}

// passes runs all passes over the small files, which must not be in the page cache at the start.
func (b *bench) passes(ctx context.Context, t Target, run int) error {
	// attrTimeout is slightly longer than the kernel's attribute cache timeout.
	const attrTimeout = 1100 * time.Millisecond
	dir := filepath.Join(t.Dir, "small")
	for _, pass := range []string{firstEpoch, warm, warmRevalidated, evicted, warmAfterEviction} {
		read, err := func() (int64, int64, error) { return b.readSmall(dir) }, ctx.Err()
		switch {
		case err != nil:
		case pass == firstEpoch:
			read, err = func() (int64, int64, error) { return b.epoch(dir, run) }, b.warmBackingFiles(t)
		case pass == warmRevalidated:
			time.Sleep(attrTimeout)
		case pass == evicted:
			if err = b.warmBackingFiles(t); err == nil {
				err = b.evict(t)
			}
		}
		if err == nil {
			err = b.measure(t, pass, run, read)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// epoch lists the files and reads them in random order, as a training job does. The order depends
// only on run.
func (b *bench) epoch(dir string, run int) (ops, size int64, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != b.cfg.Files {
		return 0, 0, fmt.Errorf("%s has %d files, want %d: %w", dir, len(entries), b.cfg.Files, err)
	}
	order := rand.New(rand.NewPCG(7, uint64(run))).Perm(len(entries))
	var next atomic.Int64
	ops, _, err = b.each(dir, func(string) error {
		return verifyFile(filepath.Join(dir, entries[order[next.Add(1)-1]].Name()), b.small)
	})
	return ops, ops * b.cfg.fileBytes(), err
}

func (b *bench) readSmall(dir string) (ops, size int64, err error) {
	ops, _, err = b.each(dir, func(path string) error { return verifyFile(path, b.small) })
	return ops, ops * b.cfg.fileBytes(), err
}
