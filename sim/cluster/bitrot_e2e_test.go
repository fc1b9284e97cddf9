//go:build e2e

package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// bitRotCluster is a cluster whose workers' disks flip bits, together with the expected file
// contents.
type bitRotCluster struct {
	*testCluster
	rng   *rand.Rand
	types map[dfs.Path]dfs.WriteType
	want  map[dfs.Path][]byte
	paths []dfs.Path
	lost  int // reads that reported the loss of unpersisted data
	right int
	bad   int64 // checksum failures counted by workers that have since restarted
}

func newBitRotCluster(t *testing.T, seed uint64, faults world.DiskFaults) *bitRotCluster {
	r := &bitRotCluster{
		testCluster: newTestCluster(t, seed, Config{Workers: 3, Racks: 3, WorkerBytes: 24 << 20}),
		rng:         rand.New(rand.NewPCG(seed, 0x207)),
		types:       map[dfs.Path]dfs.WriteType{}, want: map[dfs.Path][]byte{},
	}

	for _, n := range r.c.Workers {
		if err := n.SetDiskFaults(faults); err != nil {
			t.Fatal(err)
		}
	}
	return r
}

// writeAll writes n files of up to 3 pages, so that not all of them fit in a worker's cache.
func (r *bitRotCluster) writeAll(prefix string, n int, as dfs.WriteType) {
	r.t.Helper()
	r.step("write", func(ctx context.Context) error {
		for i := range n {
			p := dfs.Path(fmt.Sprintf("/%s%d", prefix, i))
			data := make([]byte, 1+r.rng.IntN(3<<20))
			for at := range data {
				data[at] = byte(at>>8) ^ byte(at) ^ byte(i*31)
			}

			if err := r.client.WriteFile(ctx, string(p), data, client.WithWriteType(as)); err != nil {
				return fmt.Errorf("%s: %w", p, err)
			}

			r.paths = append(r.paths, p)
			r.types[p] = as
			r.want[p] = data
		}
		return nil
	})
}

// check verifies one read. It must return the right bytes; only a read of unpersisted data may
// instead report corruption or loss.
func (r *bitRotCluster) check(p dfs.Path, got, want []byte, err error) error {
	switch {
	case err == nil && bytes.Equal(got, want):
		r.right++
	case err == nil:
		return fmt.Errorf("%s: %d WRONG bytes of %d without an error", p, len(got), len(want))
	case r.types[p] != dfs.WriteCacheThrough && r.types[p] != dfs.WriteThrough &&
		(dfs.IsKind(err, dfs.Corrupted) || dfs.IsKind(err, dfs.DataLost)):
		r.lost++
	default:
		return fmt.Errorf("%s (%v): %w", p, r.types[p], err)
	}
	return nil
}

// readAll reads every file, either completely or a random range.
func (r *bitRotCluster) readAll() {
	r.t.Helper()
	r.step("read", func(ctx context.Context) error {
		for _, p := range r.paths {
			want := r.want[p]
			if r.rng.IntN(2) == 0 {
				got, err := r.client.ReadFile(ctx, string(p))
				if err := r.check(p, got, want, err); err != nil {
					return err
				}
				continue
			}

			if err := r.readRange(ctx, p, want); err != nil {
				return err
			}
		}
		return nil
	})
}

func (r *bitRotCluster) readRange(ctx context.Context, p dfs.Path, want []byte) error {
	f, err := r.client.Open(ctx, string(p))
	if err != nil {
		return r.check(p, nil, want, err)
	}
	defer func() { _ = f.Close() }()

	from := r.rng.IntN(len(want))
	got := make([]byte, 1+r.rng.IntN(len(want)-from))
	n, err := f.ReadAt(got, int64(from))
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return r.check(p, got[:n], want[from:from+len(got)], err)
}

// badPages returns the number of checksum failures, including those before worker restarts.
func (r *bitRotCluster) badPages() int64 {
	n := r.bad
	for _, w := range r.c.workers {
		n += w.Store().Counters.BadPages.Load()
	}
	return n
}

func (r *bitRotCluster) restart(i int) {
	r.t.Helper()
	r.bad += r.c.workers[i].Store().Counters.BadPages.Load()
	r.c.Workers[i].Crash()
	r.advance(100 * time.Millisecond)
	r.c.Workers[i].Restart()
	r.c.StartWorker(i)
	r.advance(3 * time.Second)
}

func (r *bitRotCluster) bits() (n uint64) {
	for _, w := range r.c.Workers {
		n += w.FlippedBits()
	}
	return n
}

// TestBitRot checks that bit flips on workers' disks never cause a read to return wrong data, even
// across restarts. Persisted files must stay readable. An unpersisted file may be reported as lost
// if it was corrupted on disk, but not if a bit flipped only during a read.
func TestBitRot(t *testing.T) {
	for _, kind := range []struct {
		name   string
		faults world.DiskFaults
		loses  bool
	}{
		{"reads", world.DiskFaults{RotReads: 0.1}, false},
		{"writes", world.DiskFaults{RotWrites: 0.2}, true},
		{"both, heavily", world.DiskFaults{RotReads: 5, RotWrites: 5}, true},
	} {
		t.Run(kind.name, func(t *testing.T) {
			var bits uint64
			var bad int64
			var right, lost int
			for seed := range uint64(3) {
				r := newBitRotCluster(t, seed, kind.faults)
				r.writeAll("through", 4, dfs.WriteThrough)
				r.writeAll("both", 8, dfs.WriteCacheThrough)
				r.writeAll("async", 3, dfs.WriteAsyncThrough)
				r.writeAll("cache", 3, dfs.WriteMustCache)

				for round := range 3 {
					r.readAll()
					r.restart(round)
				}

				r.readAll()
				bits = bits + r.bits()
				bad = bad + r.badPages()
				right = right + r.right
				lost = lost + r.lost
			}

			t.Logf("%d bits flipped, %d checksum failures, %d correct reads, %d reported losses",
				bits, bad, right, lost)

			// Checksums also fail without bit rot, because a crash tears unsynced cached pages.
			if bits == 0 || right == 0 || (bad == 0 && kind.loses) || (lost > 0) != kind.loses {
				t.Error("the counts do not match the injected faults")
			}
		})
	}
}
