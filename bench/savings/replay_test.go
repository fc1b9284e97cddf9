//go:build integration

package savings

import (
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/workloads/trace"
)

func TestMain(m *testing.M) {
	remotestore.RunIfChild()
	os.Exit(m.Run())
}

var starting sync.Mutex

// compare is Compare, but lets only one case start at a time. Filling a store takes much CPU, and
// reads that wait over a second for their first listing send their own lookups.
func compare(t *testing.T, plan *trace.Plan, c ReplayConfig) (*Comparison, error) {
	starting.Lock()
	unlock := sync.OnceFunc(starting.Unlock)
	defer unlock()

	c.Started = func() { time.AfterFunc(3*time.Second, unlock) }
	return Compare(t.Context(), plan, c)
}

// TestPredictionMatchesReplay checks what the guide claims, on real clusters with caches that are
// smaller and larger than the data. If whole objects are read, the predicted requests and bytes are
// within Tolerance. For reads of ranges, the bytes are a lower bound: readahead is not modeled.
func TestPredictionMatchesReplay(t *testing.T) {
	binary := testenv.Forebay(t)
	dir := "/dev/shm" // On a disk, filling one store stalls the clusters of the other cases.
	if harness.CheckSpace(dir, 3<<30, "") != nil {
		dir = t.TempDir()
	}

	for _, shape := range Shapes {
		for _, percent := range []int64{25, 200} {
			t.Run(fmt.Sprintf("%s-%d", shape.Name, percent), func(t *testing.T) {
				t.Parallel()
				plan, err := shape.Plan(t.Context(), dfs.MinAutoSync*4/3, 1)
				if err != nil {
					t.Fatal(err)
				}

				config := ReplayConfig{
					CacheBytes:   int64(shape.Objects) * shape.ObjectBytes * percent / 100,
					SyncInterval: dfs.SyncAuto, Binary: binary, Dir: dir,
				}
				c, err := compare(t, plan, config)
				if err != nil {
					t.Fatal(err)
				}

				t.Log(c)
				if shape.RangeBytes == 0 && !c.Agrees() {
					t.Errorf("the prediction is off by more than %v%%", 100*Tolerance)
				}
				if shape.RangeBytes > 0 && c.ByteError() > 0 {
					t.Error("the predicted bytes are not a lower bound")
				}
			})
		}
	}
}
