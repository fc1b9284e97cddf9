package kernelcache

import (
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestTrackerIsBounded checks that the tracked paths and the queues are bounded, and that no
// invalidation is lost at the bound.
func TestTrackerIsBounded(t *testing.T) { testenv.Virtual(t, testTrackerIsBounded) }

func testTrackerIsBounded(t *testing.T) {
	tr := NewTracker(nil)
	now := time.Now()
	fill := func() (tracked int) {
		for tracked <= maxTracked &&
			tr.track(dfs.Path(fmt.Sprint("/", tracked)), grant{node: &inode.Node{ID: uint64(tracked)}, granted: now}) {
			tracked++
		}
		return tracked
	}

	first := fill()
	tr.invalidate(dfs.Root, true)
	whileFull := fill()
	sent := len(tr.names.drain())
	again := fill()
	if first != maxTracked || whileFull != 0 || sent != maxTracked || again != maxTracked {
		t.Errorf("tracked %d, then %d while %d were queued, then %d", first, whileFull, sent, again)
	}

	tr.sweep(now.Add(maxTimeout))
	if len(tr.tracked) != maxTracked {
		t.Error("live grants were swept")
	}

	tr.sweep(now.Add(time.Hour))
	if len(tr.tracked) != 0 {
		t.Error("expired grants were not swept")
	}
}

// TestInvalidationIsRepeated checks that each invalidation is sent twice.
func TestInvalidationIsRepeated(t *testing.T) { testenv.Virtual(t, testInvalidationIsRepeated) }

func testInvalidationIsRepeated(t *testing.T) {
	d, sent := &queue{wake: make(chan struct{}, 1)}, make(chan uint64, 2)
	go d.run(t.Context().Done(), func(id uint64, _ inode.Dentry) { sent <- id })
	d.add(7, inode.Dentry{})
	for range 2 {
		select {
		case <-sent:
		case <-time.After(20 * time.Second):
			t.Fatal("the invalidation was not sent twice")
		}
	}
}
