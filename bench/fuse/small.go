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

// The passes over the small files, in their order.
const (
	firstEpoch = "list and read 100 KiB files, first epoch"
	warm       = "read 100 KiB files, warm"
	later      = "read 100 KiB files, warm, after a second" // as from epoch to epoch: the kernel has the pages, and asks the mount whether they are right
	evicted    = "read 100 KiB files, evicted"
	afterwards = "read 100 KiB files, warm, after they were evicted"
)

// smallRuns has the targets take turns. Each run has a new mount, since what a mount does depends on what it has seen. So there is nothing to warm up.
func (b *bench) smallRuns(ctx context.Context, standing []Target, servers []server) error {
	for run := 1; run <= b.cfg.Runs; run++ {
		for _, t := range standing {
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
			if err := b.anew(ctx, s, func(t Target) error { return b.passes(ctx, t, run) }); err != nil {
				return err
			}
		}
	}
	return nil
}

// passes reads the small files of a target of which the kernel has no pages, again and again.
func (b *bench) passes(ctx context.Context, t Target, run int) error {
	// known is for how long the kernel believes what a mount has told it of a file.
	const known = 1100 * time.Millisecond
	dir := filepath.Join(t.Dir, "small")
	for _, pass := range []string{firstEpoch, warm, later, evicted, afterwards} {
		read, err := func() (int64, int64, error) { return b.readSmall(dir) }, ctx.Err()
		switch {
		case err != nil:
		case pass == firstEpoch:
			read, err = func() (int64, int64, error) { return b.epoch(dir, run) }, b.recall(t)
		case pass == later:
			time.Sleep(known)
		case pass == evicted:
			if err = b.recall(t); err == nil {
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

// epoch lists the files and reads them in an order drawn by lot, as a training job does. Each run has another order, and all targets the same.
func (b *bench) epoch(dir string, run int) (ops, size int64, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != b.cfg.Files {
		return 0, 0, fmt.Errorf("%s has %d files, want %d: %w", dir, len(entries), b.cfg.Files, err)
	}
	order := rand.New(rand.NewPCG(7, uint64(run))).Perm(len(entries))
	var next atomic.Int64
	ops, _, err = b.each(dir, func(string) error { return same(filepath.Join(dir, entries[order[next.Add(1)-1]].Name()), b.small) })
	return ops, ops * b.cfg.fileBytes(), err
}

func (b *bench) readSmall(dir string) (ops, size int64, err error) {
	ops, _, err = b.each(dir, func(path string) error { return same(path, b.small) })
	return ops, ops * b.cfg.fileBytes(), err
}
