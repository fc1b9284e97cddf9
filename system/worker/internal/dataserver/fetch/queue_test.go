package fetch_test

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

// TestGuessesAdaptToTheStore checks how many guesses run at a time once their number has settled.
func TestGuessesAdaptToTheStore(t *testing.T) { testenv.Virtual(t, testGuessesAdaptToTheStore) }

func testGuessesAdaptToTheStore(t *testing.T) {
	const guesses = 2000
	for _, c := range []struct{ storeSlots, least, most int }{{1000, 128, 128}, {4, 4, 24}} {
		f := setup(t, mib, nil)
		slots := make(chan struct{}, c.storeSlots)
		var running, ended, settled atomic.Int64
		var wg sync.WaitGroup
		wg.Add(guesses)

		guess := func() bool {
			defer wg.Done()
			running.Add(1)
			slots <- struct{}{}
			time.Sleep(30 * time.Millisecond)
			<-slots

			if ended.Add(1) == guesses/2 {
				time.Sleep(time.Millisecond) // The others that have just ended are replaced.
				settled.Store(running.Load())
			}
			running.Add(-1)
			return true
		}

		if err := f.fetcher.Enqueue(1, slices.Repeat([]fetch.Guess{guess}, guesses)); err != nil {
			t.Fatal(err)
		}
		wg.Wait()
		if got := int(settled.Load()); got < c.least || got > c.most {
			t.Errorf("%+v: %d guesses at a time", c, got)
		}
	}
}

// TestMissesDoNotQueue checks that a full queue refuses guesses, and delays no reader.
func TestMissesDoNotQueue(t *testing.T) { testenv.Virtual(t, testMissesDoNotQueue) }

func testMissesDoNotQueue(t *testing.T) {
	f := setup(t, mib, nil)
	release := make(chan struct{})
	defer close(release)

	batch := slices.Repeat([]fetch.Guess{func() bool { <-release; return false }}, 3000)
	mount := dfs.MountID(f.ref.MountId)
	if err := f.fetcher.Enqueue(mount, batch); err != nil {
		t.Fatal(err)
	}
	if err := f.fetcher.Enqueue(mount, batch); !dfs.IsKind(err, dfs.ResourceExhausted) {
		t.Errorf("got %v, want ResourceExhausted", err)
	}
	f.shortRead(0, mib, mib)
}
