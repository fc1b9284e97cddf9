package blockstore

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// TestRecoveredBlocksAreIdleTogether checks that a job that resumes after a restart protects the
// blocks that it has not read yet.
func TestRecoveredBlocksAreIdleTogether(t *testing.T) {
	now := time.Unix(1e9, 0)
	u := newUsage(now, 1)
	f := &file{}
	first := &block{index: 1}
	second := &block{index: 2}
	u.recovered(f, first)
	u.recovered(f, second)

	idle := func() *block { return u.idle(0, false, now, func(dfs.BlockID) bool { return true }) }
	if idle() != first {
		t.Error("a recovered block is not idle")
	}

	u.access(&Ref{Name: "train/1"}, f, first, false, now)
	if idle() != nil {
		t.Error("a block is idle just after another recovered block was read")
	}

	now = now.Add(idleAfter)
	if idle() == nil {
		t.Error("no block became idle")
	}
}

// TestUsageAgainstAccesses applies random operations. No block may be idle within idleAfter of its
// last access, all must be found once they are idle, and nothing may remain after that.
func TestUsageAgainstAccesses(t *testing.T) {
	const tiers = 2
	rng := rand.New(rand.NewPCG(1, 2))
	now := time.Unix(1e9, 0)
	u := newUsage(now, tiers)
	f := &file{}
	blocks := make([]block, 300)
	accessed := map[*block]time.Time{}

	evict := func(tierIndex int, unread bool) bool {
		b := u.idle(tierIndex, unread, now, func(dfs.BlockID) bool { return true })
		if b == nil {
			return false
		}
		at, tracked := accessed[b]
		if !tracked || now.Sub(at) < idleAfter || b.tier != tierIndex || b.unread != unread {
			t.Fatalf("at %v, got the block %+v, which was accessed at %v", now, b, at)
		}

		u.remove(b)
		delete(accessed, b)
		return true
	}

	for range 20_000 {
		now = now.Add(time.Duration(rng.IntN(4000)) * time.Millisecond)
		i := rng.IntN(len(blocks))
		b := &blocks[i]
		switch _, tracked := accessed[b]; rng.IntN(5) {
		case 0:
			evict(rng.IntN(tiers), rng.IntN(2) == 0)
		case 1:
			b.tier = rng.IntN(tiers)
			u.moved(b)
		case 2:
			u.remove(b)
			delete(accessed, b)
		default:
			b.unread = !tracked && rng.IntN(2) == 0
			u.access(&Ref{Name: fmt.Sprintf("%d/%d/file", i%5, i%60)}, f, b, !tracked, now)
			accessed[b] = now
		}
	}

	now = now.Add(idleAfter)
	for evict(0, false) || evict(0, true) || evict(1, false) || evict(1, true) {
	}
	if len(accessed) > 0 || len(u.directories) > 0 {
		t.Errorf("%d blocks were not found, and %d directories remain", len(accessed), len(u.directories))
	}
}
