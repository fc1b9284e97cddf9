package node

import (
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"github.com/forebay/forebay/system/config"
)

// TestGCPercent: there may be garbageBytes of garbage, and in a large heap nearly as much as lives.
func TestGCPercent(t *testing.T) {
	for live, want := range map[uint64]int{0: 3000, 1 << 20: 3000, 8 << 20: 1600, 32 << 20: 400, 64 << 20: 200, 100 << 20: 128, 128 << 20: 100, 256 << 20: 50, 512 << 20: 75, 4 << 30: 97} {
		if got := gcPercent(live, 0); got != want {
			t.Errorf("%d bytes live: %d%%, want %d%%", live, got, want)
		}
	}
	for stacks, want := range map[uint64]int{64 << 20: 100, 192 << 20: 50, 4 << 30: minGCPercent} {
		if got := gcPercent(64<<20, stacks); got != want {
			t.Errorf("%d bytes of stacks: %d%%, want %d%%", stacks, got, want)
		}
	}
}

// TestCollectedAlone: what is to be found by each collection is found, whatever was made beside it and lives on. Otherwise the pace would stay
// where it was for good.
func TestCollectedAlone(t *testing.T) {
	const made = 50
	var live []*int64
	found := make(chan struct{}, made)
	for range made {
		live = append(live, new(int64))
		runtime.SetFinalizer(&gcSentinel{}, func(*gcSentinel) { found <- struct{}{} })
		live = append(live, new(int64))
	}
	runtime.GC()
	for i := range made {
		select {
		case <-found:
		case <-time.After(5 * time.Second):
			t.Fatalf("%d of %d were found", i, made)
		}
	}
	runtime.KeepAlive(live)
}

// TestTuneMemory: the collector's pace follows what lives, unless the environment has set it. It is tried in a process of its own, since it
// would change that of all tests.
func TestTuneMemory(t *testing.T) {
	if role := os.Getenv("FOREBAY_TEST_TUNE"); role != "" {
		tuneMemory(&config.Default().Master)
		held := make([]byte, 256<<20) // with the little else that lives it rounds to the same
		want := 50
		if role == "set" {
			want = 70
		}
		got := 0
		for range 200 { // finalizers run a moment after the collection
			runtime.GC()
			if got = debug.SetGCPercent(want); got == want {
				break
			}
			debug.SetGCPercent(got)
			time.Sleep(5 * time.Millisecond)
		}
		runtime.KeepAlive(held)
		if got != want {
			t.Errorf("%d%%, want %d%%", got, want)
		}
		return
	}
	for role, gogc := range map[string]string{"free": "", "set": "70"} {
		cmd := exec.Command(os.Args[0], "-test.run=^TestTuneMemory$")
		cmd.Env = append(os.Environ(), "FOREBAY_TEST_TUNE="+role, "GOGC="+gogc)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", role, err, out)
		}
	}
}
