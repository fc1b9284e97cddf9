package blockstore

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestWaitForSpace checks that waitForSpace fails immediately if space cannot become available,
// respects its timeout, and always subtracts its request from bytesWanted before it returns.
func TestWaitForSpace(t *testing.T) { testenv.Virtual(t, testWaitForSpace) }

func testWaitForSpace(t *testing.T) {
	const mib = 1 << 20
	ended, cancel := context.WithCancel(t.Context())
	cancel()

	for _, tt := range []struct {
		name    string
		ctx     context.Context
		bytes   int64
		setup   func(s *Store)
		limit   time.Duration
		free    int64 // bytes freed during the wait
		ok      bool
		instant bool
	}{
		{"more than the capacity", t.Context(), 5 * mib, nil, time.Minute, 0, false, true},
		{"read-only tier", t.Context(), mib, func(s *Store) {
			s.tiers[0].SetReadOnly(errors.New("read-only"))
		}, time.Minute, 0, false, true},
		{"canceled context", ended, mib, nil, time.Minute, 0, false, true},
		{"timeout", t.Context(), mib, nil, 10 * time.Millisecond, 0, false, false},
		{"space is freed", t.Context(), mib, nil, time.Minute, mib, true, false},
	} {
		s := openStore(t, vfs.NewMem(), 4*mib)
		if !s.tiers[0].Reserve(4 * mib) {
			t.Fatal("cannot reserve space on an empty tier")
		}

		if tt.setup != nil {
			tt.setup(s)
		}

		if tt.free > 0 {
			go func() {
				for waits := false; !waits; time.Sleep(time.Millisecond) {
					s.index.mu.Lock()
					waits = s.space.bytesWanted[0] > 0
					s.index.mu.Unlock()
				}
				s.tiers[0].Release(tt.free)
				s.index.mu.Lock()
				room := s.index.spaceFreed
				s.index.mu.Unlock()
				room.Set()
			}()
		}

		began := time.Now()
		ok := s.space.waitForSpace(tt.ctx, 0, tt.bytes, tt.limit)
		if took := time.Since(began); ok != tt.ok || took > 20*time.Second ||
			(!tt.instant && !tt.ok && took < tt.limit) {
			t.Errorf("%s: %v after %v", tt.name, ok, took)
		}

		s.index.mu.Lock()
		if s.space.bytesWanted[0] != 0 {
			t.Errorf("%s: bytesWanted is still %d", tt.name, s.space.bytesWanted[0])
		}
		s.index.mu.Unlock()
	}
}

// TestAppendDuplicate checks that appendDuplicate groups recovered pages by block.
func TestAppendDuplicate(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 6))
	g := geometry{4 * dfs.PageSizeBytes, 100 * dfs.PageSizeBytes}
	var duplicates []*block
	want := map[uint32]int{}
	for block := range uint32(25) {
		for page := range 4 {
			if r.IntN(3) > 0 {
				continue
			}
			duplicates = appendDuplicate(duplicates,
				&recoveredPage{block: block, page: page, bytes: dfs.PageSizeBytes}, g)
			want[block]++
		}
	}

	if len(duplicates) != len(want) {
		t.Fatalf("%d blocks of pages, want %d", len(duplicates), len(want))
	}

	for i, b := range duplicates {
		if _, end := g.blockSpan(b.index); b.pages != want[b.index] || b.writtenEnd > end ||
			(i > 0 && b.index <= duplicates[i-1].index) {
			t.Errorf("block %d has %d pages up to %d, want %d", b.index, b.pages, b.writtenEnd, want[b.index])
		}
	}
}
