package blockstore

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/testenv"
)

// TestReserveTakesTheFastest checks that a new block uses the fastest tier with space, an existing
// block stays on its tier, and a failed reservation names a writable tier to wait for.
func TestReserveTakesTheFastest(t *testing.T) { testenv.Virtual(t, testReserveTakesTheFastest) }

func testReserveTakesTheFastest(t *testing.T) {
	const mib = 1 << 20
	broken := errors.New("broken")
	for _, tt := range []struct {
		name  string
		used  [2]int64
		setup func(s *Store)
		on    int // the block's tier, or -1 for a new block
		tier  int
		ok    bool
	}{
		{"empty", [2]int64{}, nil, -1, 0, true},
		{"exactly full", [2]int64{3 * mib, 0}, nil, -1, 0, true},
		{"full", [2]int64{4 * mib, 0}, nil, -1, 1, true},
		{"both full", [2]int64{4 * mib, 4 * mib}, nil, -1, 0, false},
		{"failed", [2]int64{}, func(s *Store) { s.tiers[0].Fail(broken) }, -1, 1, true},
		{"failed, the other full", [2]int64{0, 4 * mib}, func(s *Store) { s.tiers[0].Fail(broken) }, -1, 1, false},
		{"read-only, the other full", [2]int64{0, 4 * mib}, func(s *Store) {
			s.tiers[0].SetReadOnly(broken)
		}, -1, 1, false},
		{"on the slow one", [2]int64{}, nil, 1, 1, true},
		{"on the fast one, which is full", [2]int64{4 * mib, 0}, nil, 0, 0, false},
	} {
		s := openStore(t, vfs.NewMem(), 4*mib, 4*mib)
		for i, used := range tt.used {
			if !s.tiers[i].Reserve(used) {
				t.Fatal(tt.name)
			}
		}

		if tt.setup != nil {
			tt.setup(s)
		}

		var b *block
		if tt.on >= 0 {
			b = &block{tier: tt.on}
		}

		s.index.mu.Lock()
		tier, ok := s.space.reserve(b, mib)
		s.index.mu.Unlock()

		if tier != tt.tier || ok != tt.ok {
			t.Errorf("%s: tier %d, %v; want %d, %v", tt.name, tier, ok, tt.tier, tt.ok)
		}
	}
}

// TestDemotionRateLimit checks the limit on bytes demoted per second. The limit must hold for any
// block size and keep working after the clock is set back. Nothing is charged to it if the slower
// tier is full.
func TestDemotionRateLimit(t *testing.T) { testenv.Virtual(t, testDemotionRateLimit) }

func testDemotionRateLimit(t *testing.T) {
	const mib = 1 << 20
	s := openStore(t, vfs.NewMem(), 4*mib, 64*mib)
	s.config.DemoteBytesPerSecond = 10 * mib

	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	move := func(bytes int64) (moved int64) {
		for range 50 {
			if s.space.demotionTarget(0, bytes) == 1 {
				moved += bytes
			}
		}
		return moved
	}

	s.space.demoteLimiter = moveLimiter{at: s.h.Now().Add(time.Minute)} // as after the clock was set back
	if moved := move(3*mib) + move(mib); moved != 10*mib {
		t.Errorf("%d MiB in the first second", moved/mib)
	}

	s.space.demoteLimiter.at = s.space.demoteLimiter.at.Add(-time.Minute)
	if moved := move(4 * mib); moved != 8*mib {
		t.Errorf("%d MiB in the next", moved/mib)
	}
	if s.space.demotionTarget(1, mib) != -1 {
		t.Error("there is a tier below the last")
	}

	s.space.demoteLimiter.at = s.space.demoteLimiter.at.Add(-time.Minute)
	if !s.tiers[1].Reserve(64*mib) || move(mib) != 0 || s.space.demoteLimiter.spent != 0 {
		t.Errorf("to a full tier: %d bytes of the budget are spent", s.space.demoteLimiter.spent)
	}
}
