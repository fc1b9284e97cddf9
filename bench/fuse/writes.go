package fuse

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// writes measures sequential writes of a 64 MiB file on each file system. It writes once in 4 KiB
// pieces, like a log, and once in 1 MiB pieces, like a checkpoint.
func (b *bench) writes(ctx context.Context, servers []server) error {
	for run := range b.cfg.Runs + 1 {
		// The first write is a warm-up.
		write := func(t Target) error {
			return errors.Join(b.write(t, 0, 2<<20), b.write(t, run, pieceBytes), b.write(t, run, 1<<20))
		}
		if err := write(b.native()); err != nil {
			return err
		}
		for _, s := range servers {
			if s.once && run != 1 {
				continue
			}
			if err := b.withNewMount(ctx, s, write); err != nil {
				return err
			}
		}
	}
	return nil
}

// write writes a file in pieces of the given size and records two rows: the time of the writes
// alone, and the time including close. Forebay makes the data durable in close, whereas a local
// disk does not.
func (b *bench) write(t Target, run, piece int) error {
	content := b.large[:len(b.large)/16]
	path, name := filepath.Join(t.Dir, fmt.Sprintf("written-%d-%d", b.mounts, piece)),
		fmt.Sprintf("write in pieces of %d KiB", piece>>10)
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer f.Close()
	ops, size := int64((len(content)+piece-1)/piece), int64(len(content))
	err = b.measure(t, name+" and close", run, func() (int64, int64, error) {
		err := b.measure(t, name, run, func() (int64, int64, error) {
			for p := range slices.Chunk(content, piece) {
				if _, err := f.Write(p); err != nil {
					return 0, 0, err
				}
			}
			return ops, size, nil
		})
		return ops, size, errors.Join(err, f.Close())
	})
	return errors.Join(err, verifyFile(path, content), os.Remove(path))
}
