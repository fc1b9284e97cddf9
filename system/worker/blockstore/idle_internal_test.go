package blockstore

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/internal/slots"
)

func newTestUsage(now time.Time, tiers int) usage {
	return newUsage(&usageNodes{entries: slots.NewTable((*entry).hash)}, now, tiers)
}

func anyBlock(dfs.BlockID) bool { return true }

// TestRecoveredBlocksAreIdleTogether checks that a job that resumes after a restart protects the
// blocks that it has not read yet.
func TestRecoveredBlocksAreIdleTogether(t *testing.T) {
	now := time.Unix(1e9, 0)
	u := newTestUsage(now, 1)
	first := u.entries.Add(entry{inode: 1})
	u.insertAs(holdsRecoveredBlocks, first, 0)
	u.insertAs(holdsRecoveredBlocks, u.entries.Add(entry{inode: 2}), 0)

	idle := func() dfs.InodeID {
		key, _ := u.idle(0, readBlocks, now, anyBlock)
		return key.File.Inode
	}
	if idle() != 1 {
		t.Error("a recovered block is not idle")
	}

	u.access(first, place{dir: storeDir{path: "train"}}, false, now)
	if idle() != 0 {
		t.Error("a block is idle just after another recovered block was read")
	}

	now = now.Add(idleAfter)
	if idle() == 0 {
		t.Error("no block became idle")
	}
}

// TestUsageAgainstAccesses applies random operations. No block may be idle within idleAfter of its
// last access, all must be found once they are idle, and nothing may remain after that.
func TestUsageAgainstAccesses(t *testing.T) {
	const tiers = 2
	rng := rand.New(rand.NewPCG(1, 2))
	now := time.Unix(1e9, 0)
	u := newTestUsage(now, tiers)
	blocks := make([]block, 300)
	for i := range blocks {
		blocks[i].slot = u.entries.Add(entry{position: uint32(i)})
	}
	accessed := map[*block]time.Time{}

	evict := func(tierIndex int, unread bool) bool {
		key, found := u.idle(tierIndex, directoryKey{unread: unread}.queue(), now, anyBlock)
		if !found {
			return false
		}

		b := &blocks[key.Index]
		at, tracked := accessed[b]
		if !tracked || now.Sub(at) < idleAfter || b.tier != tierIndex || b.unread != unread {
			t.Fatalf("at %v, got the block %+v, which was accessed at %v", now, b, at)
		}

		u.remove(b.slot)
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
			u.moved(b.slot, b.tier)
		case 2:
			u.remove(b.slot)
			delete(accessed, b)
		default:
			b.unread = !tracked && rng.IntN(2) == 0
			u.access(b.slot, b.place(&Ref{Name: fmt.Sprintf("%d/%d/file", i%5, i%60)}), !tracked, now)
			accessed[b] = now
		}
	}

	now = now.Add(idleAfter + tick)
	for evict(0, false) || evict(0, true) || evict(1, false) || evict(1, true) {
	}
	if len(accessed) > 0 || len(u.directories) > 0 || u.lists.Len() > 0 {
		t.Errorf("%d blocks were not found, and %d directories remain", len(accessed), len(u.directories))
	}
}
