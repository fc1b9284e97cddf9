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

// TestGCPercent checks that the computed GOGC allows garbageBytes of garbage for a small heap, and
// approaches 100 for a large one.
func TestGCPercent(t *testing.T) {
	for live, want := range map[uint64]int{
		0: 3000, 1 << 20: 3000, 8 << 20: 1600, 32 << 20: 400, 64 << 20: 200, 100 << 20: 128, 128 << 20: 100,
		256 << 20: 50, 512 << 20: 75, 4 << 30: 97,
	} {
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

// TestSentinelIsCollected checks that a gcSentinel is finalized even if neighboring allocations
// stay alive. Otherwise GC tuning would stop permanently.
func TestSentinelIsCollected(t *testing.T) {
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
			t.Fatalf("%d of %d sentinels were finalized", i, made)
		}
	}
	runtime.KeepAlive(live)
}

// TestTuneMemory checks that GOGC follows the live heap unless the environment sets it. It runs in
// a subprocess because the setting is global.
func TestTuneMemory(t *testing.T) {
	if role := os.Getenv("FOREBAY_TEST_TUNE"); role != "" {
		tuneMemory(&config.Default().Master)
		// Large enough that the test's other allocations do not affect the result.
		held := make([]byte, 256<<20)
		want := 50
		if role == "set" {
			want = 70
		}

		got := 0
		for range 200 { // Finalizers run shortly after the collection.
			runtime.GC()
			got = debug.SetGCPercent(want)
			if max(got-want, want-got) <= 2 { // The packages' own variables count too.
				break
			}
			debug.SetGCPercent(got)
			time.Sleep(5 * time.Millisecond)
		}

		runtime.KeepAlive(held)
		if max(got-want, want-got) > 2 {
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
