package fetch

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/tier"
)

// unit is the block and page size. It is small because vfs.Mem is slow under the race detector.
const unit = 64 << 10

// stallFixture is a fetcher in virtual time that has enough buffer memory for only two readers.
type stallFixture struct {
	t       *testing.T
	v       *hosttest.Virtual
	fetcher *Fetcher
	store   *blockstore.Store
	tasks   *host.Group
}

func content(inode uint64) []byte {
	return bytes.Repeat([]byte(fmt.Sprintf("%07d\n", inode)), 8*unit/8)
}

// inVirtualTime runs main with a fetcher, and then checks that no memory, fetches or waiters
// remain.
func inVirtualTime(t *testing.T, capacity int64, main func(s *stallFixture)) {
	t.Helper()
	v := hosttest.NewVirtual(1)
	err := v.Run(func() {
		s := &stallFixture{t: t, v: v, tasks: host.NewGroup(v, 0)}
		under := mem.New(v)
		for inode := uint64(1); inode <= 8; inode++ {
			w, err := under.Create(context.Background(), fmt.Sprint("f", inode), ufs.CreateOptions{})
			if err == nil {
				_, err = w.Write(content(inode))
			}
			if err == nil {
				_, err = w.Commit(context.Background(), ufs.CommitOptions{Mode: 0o644})
			}
			if err != nil {
				t.Error(err)
			}
		}

		var err error
		s.store, err = blockstore.Open(context.Background(), v,
			blockstore.Config{ScrubBytesPerSecond: -1, FillWait: time.Millisecond,
				Tiers: []tier.Config{{Name: "MEM", Dir: "/mem", CapacityBytes: capacity}}})
		if err != nil {
			t.Error(err)
			return
		}

		slow := ufs.Faults(v, under,
			ufs.FaultOptions{LatencyMin: 20 * time.Millisecond, LatencyMax: 20 * time.Millisecond})
		s.fetcher = New(v,
			Config{Store: s.store, MaxBytes: 4 * unit, MaxRunBytes: 2 * unit, StallTimeout: 4 * time.Second,
				Mount: func(context.Context, dfs.MountID) (ufs.Store, error) { return slow, nil }})
		main(s)
		_ = s.tasks.Wait(context.Background())

		for s.fetcher.InFlight() > 0 {
			_ = v.Sleep(context.Background(), time.Millisecond)
		}

		_ = v.Sleep(context.Background(), s.fetcher.c.StallTimeout)
		f := s.fetcher
		if f.memory.Held() != 0 || len(f.holders) != 0 || f.waiting != 0 || f.reclaiming {
			t.Errorf("at the end: %d bytes held by %d readers, %d waiting, reclaimer running: %v",
				f.memory.Held(), len(f.holders), f.waiting, f.reclaiming)
		}

		f.Close()
		s.store.Close()
	})
	if err != nil {
		t.Error(err)
	}
}

// read reads and verifies a whole file in a new goroutine, calling pause before it consumes each
// piece.
func (s *stallFixture) read(ctx context.Context, inode uint64, pause func(piece int)) (done host.Event, result *error) {
	done = s.v.NewEvent()
	result = new(error)
	_ = s.tasks.Go(context.Background(), "reader", func() error {
		want := content(inode)
		ref := &proto.FileRef{
			Inode: inode, Version: 1, Length: int64(len(want)), BlockSize: unit, MountId: 1,
			UfsPath: fmt.Sprint("f", inode), Persisted: true,
		}
		next, pieces := int64(0), 0
		*result = s.fetcher.Read(ctx, Request{File: ref, Length: ref.Length}, func(p Piece) error {
			if pause != nil {
				pause(pieces)
			}
			pieces++
			if p.Offset != next || !bytes.Equal(p.Data, want[p.Offset:p.Offset+int64(len(p.Data))]) {
				s.t.Errorf("file %d: a piece at %d, want %d, or other bytes", inode, p.Offset, next)
			}
			next += int64(len(p.Data))
			return nil
		})
		if *result == nil && next != ref.Length {
			s.t.Errorf("file %d: %d bytes", inode, next)
		}

		done.Set()
		return nil
	})
	return done, result
}

// TestStalledReadersLoseMemory checks that when stalled readers hold all buffer memory, another
// reader gets memory soon after StallTimeout, and the stalled readers later resume with correct
// data. It runs with a large and a small store.
func TestStalledReadersLoseMemory(t *testing.T) {
	for _, capacity := range []int64{64 * unit, 16 * unit} {
		inVirtualTime(t, capacity, func(s *stallFixture) {
			proceed := s.v.NewEvent()
			stall := func(piece int) {
				if piece == 0 {
					_ = proceed.Wait(context.Background())
				}
			}

			_, first := s.read(context.Background(), 1, stall)
			_, second := s.read(context.Background(), 2, stall)
			_ = s.v.Sleep(context.Background(), time.Second)
			if free := s.fetcher.memory.TryAcquire(1, unit); free {
				t.Error("the stalled readers do not hold all memory")
				s.fetcher.memory.Release(1, unit)
			}

			began := s.v.Now()
			third, err := s.read(context.Background(), 3, nil)
			if waitErr := third.Wait(context.Background()); waitErr != nil || *err != nil {
				t.Errorf("a reader beside stalled ones: %v, %v", waitErr, *err)
			}
			if took := s.v.Now().Sub(began); took > 7*time.Second || took < 2*time.Second {
				t.Errorf("it took %v", took)
			}
			if n := s.fetcher.Counters.ReclaimedBytes.Load(); n != 4*unit {
				t.Errorf("%d bytes reclaimed, want all", n)
			}

			proceed.Set()
			_ = s.tasks.Wait(context.Background())
			if *first != nil || *second != nil {
				t.Errorf("the stalled readers: %v, %v", *first, *second)
			}
		})
	}
}

// TestSlowReadersKeepMemory checks that memory is not reclaimed from readers that make slow
// progress, nor from a stalled reader while no other reader is waiting for memory.
func TestSlowReadersKeepMemory(t *testing.T) {
	inVirtualTime(t, 64*unit, func(s *stallFixture) {
		slow := func(int) { _ = s.v.Sleep(context.Background(), 3*time.Second) }
		for inode := uint64(1); inode <= 5; inode++ {
			s.read(context.Background(), inode, slow)
		}

		_ = s.tasks.Wait(context.Background())
		if n := s.fetcher.Counters.ReclaimedBytes.Load(); n != 0 {
			t.Errorf("%d bytes were taken from slow readers", n)
		}

		done, err := s.read(context.Background(), 6, func(piece int) {
			if piece == 0 {
				_ = s.v.Sleep(context.Background(), time.Hour)
			}
		})

		_ = s.v.Sleep(context.Background(), time.Minute)
		if s.fetcher.memory.Held() != 2*unit || s.fetcher.reclaiming {
			t.Errorf("a lone stalled reader holds %d bytes, reclaimer running: %v",
				s.fetcher.memory.Held(), s.fetcher.reclaiming)
		}
		if waitErr := done.Wait(context.Background()); waitErr != nil || *err != nil {
			t.Error(waitErr, *err)
		}
	})
}

// TestMemoryWaitTimesOut checks that a reader whose deadline passes while it waits for memory
// returns DeadlineExceeded and leaks nothing.
func TestMemoryWaitTimesOut(t *testing.T) {
	inVirtualTime(t, 64*unit, func(s *stallFixture) {
		proceed := s.v.NewEvent()
		for inode := uint64(1); inode <= 2; inode++ {
			s.read(context.Background(), inode, func(int) { _ = proceed.Wait(context.Background()) })
		}

		_ = s.v.Sleep(context.Background(), time.Second)
		ctx, cancel := s.v.WithTimeout(context.Background(), time.Second)
		defer cancel()

		done, err := s.read(ctx, 3, nil)
		_ = done.Wait(context.Background())
		if !dfs.IsKind(*err, dfs.DeadlineExceeded) {
			t.Errorf("got %v", *err)
		}
		proceed.Set()
	})
}

// TestStallsAtRandom checks that readers with random stalls and deadlines get correct data or
// DeadlineExceeded, and leak no memory.
func TestStallsAtRandom(t *testing.T) {
	for seed := range uint64(4) {
		inVirtualTime(t, []int64{64, 16}[seed%2]*unit, func(s *stallFixture) {
			r := rand.New(rand.NewPCG(seed, 5))
			for range 12 {
				limit := time.Duration(1+r.IntN(120)) * time.Second
				ctx, cancel := s.v.WithTimeout(context.Background(), limit)
				done, err := s.read(ctx, 1+r.Uint64N(8), func(int) {
					if r.IntN(4) == 0 {
						_ = s.v.Sleep(context.Background(), time.Duration(r.Int64N(int64(10*time.Second))))
					}
				})

				_ = s.tasks.Go(context.Background(), "check", func() error {
					defer cancel()
					_ = done.Wait(context.Background())
					if *err != nil && !dfs.IsKind(*err, dfs.DeadlineExceeded) {
						t.Errorf("seed %d: %v", seed, *err)
					}
					return nil
				})
				_ = s.v.Sleep(context.Background(), time.Duration(r.Int64N(int64(2*time.Second))))
			}
		})
	}
}
