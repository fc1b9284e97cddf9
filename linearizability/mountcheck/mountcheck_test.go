package mountcheck

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/testenv"
)

var testConfig = Config{Duration: 2 * time.Second, Wait: 5 * time.Second, Timeout: 3 * time.Second}

// runOn runs all tests on one directory through two faults, and checks that nothing is left. The
// mounts are slow enough to keep the number of operations small.
func runOn(t *testing.T, a, b fault) *Report {
	t.Helper()
	dir := t.TempDir()
	base := slowBy(30 * time.Millisecond)(Dir(dir))
	r, err := Run(t.Context(), a(base), b(base), testConfig)
	if err != nil {
		t.Fatal(err)
	}

	wantEmpty(t, dir)
	return r
}

func wantEmpty(t *testing.T, dir string) {
	t.Helper()
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("the run has left %v (%v)", left, err)
	}
}

func correct(m Mount) Mount { return m }

// TestPlantedFaults checks that each fault is reported as what it is, and as nothing else.
func TestPlantedFaults(t *testing.T) {
	testenv.Virtual(t, func(t *testing.T) {
		more := []planted{
			{"endless cache", cacheFor(time.Hour), NoBoundFound, map[Kind][]string{StaleRead: {"overwrite"}}},
			{"cached listings", cacheListings, BoundedStaleness, map[Kind][]string{StaleRead: {"list"}}},
			{"expiring files", expireFiles, NoModel, map[Kind][]string{VanishedFile: {"create"}}},
			{"error at close", dropWrites(unix.EIO), Linearizable, nil},
			{"error after the effect", failAfterEffect, Linearizable, nil},
			{"cache by size", cacheBySize, NoBoundFound, map[Kind][]string{StaleRead: {"same-size"}}},
			{"mkdir -p", ignoreExistingDirs, CloseToOpen, map[Kind][]string{TwoWinners: {"mkdir"}}},
			{"full disk", fillDisk, TooFewOperations, nil},
			{"slow", slowBy(time.Second), TooFewOperations, nil},
		}

		for _, p := range slices.Concat(plantedAnomalies, more) {
			p.check(t, runOn(t, p.fault, p.fault))
		}
	})
}

// TestDelay checks that a known delay is measured, and compared with an expected bound.
func TestDelay(t *testing.T) {
	testenv.Virtual(t, func(t *testing.T) {
		const delay = 3 * time.Second
		r := runOn(t, correct, cacheFor(delay))
		low, high := r.Delay.AtLeastSeconds, r.Delay.AtMostSeconds
		if low < 2.7 || low > 3 || high < 2.9 || high > 3.3 {
			t.Errorf("the delay is %v, want about %v", r.Delay, delay)
		}

		for text, holds := range map[string]bool{"4s": true, "2s": false, "close-to-open": false} {
			e, err := ParseExpectation(text)
			if violated, _ := r.Compare(e); err != nil || (len(violated) == 0) != holds {
				t.Errorf("%s is violated by %v (%v)", text, violated, err)
			}
		}
	})
}

// TestWitness checks that a witness names the mounts, the change, and what was seen and expected.
func TestWitness(t *testing.T) {
	testenv.Virtual(t, func(t *testing.T) {
		text := runOn(t, correct, cacheFor(time.Hour)).String()
		for _, want := range []string{
			"stale read in the test overwrite, file overwrite-", "overwrote it with version 2",
			"B opened and read it: version 1", "expected: version 2", "not visible within 5 s",
		} {
			if !strings.Contains(text, want) {
				t.Errorf("the report lacks %q:\n%s", want, text)
			}
		}
	})
}

// TestUnsupported checks that a refused operation is neither an anomaly nor a pass.
func TestUnsupported(t *testing.T) {
	testenv.Virtual(t, func(t *testing.T) {
		r := runOn(t, correct, lockResult(unix.ENOSYS))
		violated, undecided := r.Compare(Expectation{Model: Linearizable})
		unsupported := r.names(func(t Result) bool { return t.Verdict == Unsupported })

		locks := []string{"flock", "fcntl"}
		if violated != nil || !slices.Equal(undecided, locks) || !slices.Equal(unsupported, locks) {
			t.Errorf("violated %v, undecided %v:\n%v", violated, undecided, r)
		}
	})
}

// TestBrokenMount checks that a run ends in time, and does not pass, if a mount hangs or dies.
func TestBrokenMount(t *testing.T) {
	for name, hang := range map[string]time.Duration{"dead": 0, "hung": time.Hour} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			start := time.Now()
			r := runOn(t, correct, func(m Mount) Mount {
				return hooks{Mount: m, open: func(name string, flag int) (File, error) {
					if time.Since(start) < testConfig.Duration*3/4 {
						return m.Open(name, flag)
					}
					time.Sleep(hang)
					return nil, unix.ENOTCONN
				}}
			})

			planted{verdict: TooFewOperations}.check(t, r)
			if took := time.Since(start); took > 20*time.Second {
				t.Errorf("the run took %v", took)
			}
			time.Sleep(hang) // Virtual time must outlast the abandoned calls.
		})
	}
}

// TestDifferentStores checks that two unrelated directories are refused, and left empty.
func TestDifferentStores(t *testing.T) {
	testenv.Virtual(t, func(t *testing.T) {
		a, b := t.TempDir(), t.TempDir()
		_, err := Run(t.Context(), Dir(a), Dir(b), testConfig)
		if err == nil || !strings.Contains(err.Error(), "same directory of one store") {
			t.Errorf("got %v", err)
		}

		if _, err := Run(t.Context(), Dir(a), Dir(b+"/absent"), testConfig); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("with a path that does not exist, got %v", err)
		}

		wantEmpty(t, a)
		wantEmpty(t, b)
	})
}

// TestInterrupt checks that a canceled run gives no verdict, and removes its files.
func TestInterrupt(t *testing.T) {
	testenv.Virtual(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()

		dir := t.TempDir()
		if r, err := Run(ctx, Dir(dir), Dir(dir), testConfig); r != nil || !errors.Is(err, ctx.Err()) {
			t.Errorf("got %v and %v", r, err)
		}
		wantEmpty(t, dir)
	})
}
