//go:build e2e

package node

import (
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/security/transport"
	"github.com/forebay/forebay/system/testenv"
)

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

// TestProfiles checks that profiles are served only if the configuration enables them.
func TestProfiles(t *testing.T) {
	for on, want := range map[bool]int{true: http.StatusOK, false: http.StatusNotFound} {
		d, err := startHTTP(config.HTTP{Address: "127.0.0.1:0", Profiles: on},
			new(transport.Transport), metrics.New(), nil, nil)
		if err != nil {
			t.Fatal(err)
		}

		for path, want := range map[string]int{
			"/debug/pprof/heap": want, "/debug/pprof/profile?seconds=1": want, "/healthz": http.StatusOK,
		} {
			answer, err := testenv.HTTPClient().Get("http://" + d.Addr() + path)
			if err != nil {
				t.Fatal(err)
			}
			_ = answer.Body.Close()
			if answer.StatusCode != want {
				t.Errorf("profiles %v: %s returns %d, want %d", on, path, answer.StatusCode, want)
			}
		}
		d.close()
	}
}
