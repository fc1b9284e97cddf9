package tier_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/worker/tier"
)

// TestWatermarks checks the default watermarks and the exact usage at which each is exceeded.
func TestWatermarks(t *testing.T) {
	for _, test := range []struct{ high, low, wantHigh, wantLow float64 }{
		{0, 0, tier.DefaultHigh, tier.DefaultLow}, {.5, 0, .5, .5}, {0, .1, tier.DefaultHigh, .1},
		{1, 1, .98, .98}, {.9, .2, .9, .2},
	} {
		tr, err := tier.Open(hosttest.NewVirtual(1),
			tier.Config{Name: "SSD", Dir: "/d", CapacityBytes: 100 * mib, High: test.high, Low: test.low})
		if err != nil {
			t.Fatal(err)
		}

		high, low := int64(test.wantHigh*100*mib), int64(test.wantLow*100*mib)
		at := func(used int64) {
			tr.Release(tr.Used())
			if !tr.Reserve(used) {
				t.Fatalf("%+v: %d bytes are too many", test, used)
			}
		}

		for _, step := range []struct {
			used              int64
			overHigh, overLow bool
		}{{low, false, false}, {high, false, high > low}} {
			at(step.used)
			if tr.OverHigh() != step.overHigh || tr.OverLow() != step.overLow {
				t.Errorf("%+v at %d: over high %v, over low %v", test, step.used, tr.OverHigh(), tr.OverLow())
			}
		}

		at(low)
		if low < tr.Usable() && (!tr.Reserve(1) || !tr.OverLow()) {
			t.Errorf("%+v: a byte over the low mark does not count", test)
		}

		at(high)
		if !tr.BelowHigh(0) || tr.BelowHigh(1) || (high < tr.Usable() && (!tr.Reserve(1) || !tr.OverHigh())) {
			t.Errorf("%+v: a byte over the high mark does not count", test)
		}
	}
}

// TestBadFilesModel compares RecordFileError with a reference implementation on random histories.
func TestBadFilesModel(t *testing.T) {
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 3))
		tr := open(t, 2*mib)
		now := time.Unix(1_700_000_000, 0)
		last := map[string]time.Time{}
		for step := range 200 {
			now = now.Add(time.Duration(r.Int64N(int64(4 * time.Minute))))
			file := fmt.Sprint("f", r.IntN(8))

			for name, at := range last {
				if now.Sub(at) > tier.BadWindow {
					delete(last, name)
				}
			}

			last[file] = now
			want := len(last) >= tier.MaxBadFiles
			if got := tr.RecordFileError(now, file); got != want {
				t.Fatalf("seed %d, step %d: %v with %d bad files", seed, step, got, len(last))
			}
			if want { // The tier would be failed now.
				break
			}
		}
	}
}

// failingDir is a file system whose MkdirAll fails.
type failingDir struct {
	vfs.FS
	err error
}

func (f failingDir) MkdirAll(string, os.FileMode) error { return f.err }

// failingHost is a host with a failingDir.
type failingHost struct {
	*hosttest.Virtual
	err error
}

func (h failingHost) FileSystem() host.FileSystem { return failingDir{disk.Of(h.Virtual), h.err} }

// TestOpenOnABadDisk checks the error kind when the directory cannot be created.
func TestOpenOnABadDisk(t *testing.T) {
	for cause, kind := range map[error]dfs.Kind{
		errors.New("broken"): dfs.Unavailable, context.Canceled: dfs.Canceled,
		dfs.Errorf(dfs.NoSpace, "mkdir", "/d", "full"): dfs.NoSpace,
	} {
		tr, err := tier.Open(failingHost{hosttest.NewVirtual(1), cause},
			tier.Config{Name: "SSD", Dir: "/d", CapacityBytes: mib})
		if tr != nil || !dfs.IsKind(err, kind) {
			t.Errorf("%v: %v, %v, want %v", cause, tr, err, kind)
		}
	}
}

// TestInfo checks the status and reservations of a tier that is over its capacity.
func TestInfo(t *testing.T) {
	tr := open(t, 10*mib)
	tr.ForceReserve(12 * mib)
	if i := tr.Info(); i.Name != "MEM" || i.CapacityBytes != 10*mib || i.UsedBytes != 12*mib || i.Failed {
		t.Errorf("reported %v", i)
	}
	if tr.Reserve(0) || tr.BelowHigh(0) || !tr.OverHigh() {
		t.Error("an overcommitted tier has space")
	}

	tr.Release(12*mib - tr.Usable())
	if !tr.Reserve(0) || tr.Reserve(1) {
		t.Error("an exactly full tier must accept 0 bytes and reject 1")
	}
}
