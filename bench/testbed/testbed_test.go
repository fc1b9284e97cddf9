//go:build e2e

package testbed

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/workloads"
)

func TestMain(m *testing.M) {
	remotestore.RunIfChild()
	os.Exit(m.Run())
}

// small holds the overrides that make each built-in workload take a fraction of a second.
var small = map[string]string{
	"checkpoint":           "shardSize=300KB interval=0s",
	"large-reads":          "fileSize=3MB",
	"log-append":           "initialSize=10KB records=3",
	"mdtest-easy":          "files=12 threads=4",
	"mdtest-hard":          "files=12",
	"zipf":                 "scale=0.02",
	"mixed":                "scale=0.04 rate=2000 mix.scan=5",
	"mlperf-retinanet":     "scale=0.00005",
	"mlperf-resnet50":      "scale=0.003 samplesPerFile=10",
	"mlperf-unet3d":        "scale=0.05 sampleSize=1MB sampleStddev=400KB stepTime=1ms",
	"model-load":           "shardSize=1MB tensorSize=300KB",
	"olap":                 "scale=0.1 chunkSize=8KB",
	"recommendation":       "batches=1 batch=4 maxRows=1000",
	"replay":               "speed=0",
	"tf-records":           "files=5 samplesPerFile=6",
	"tf-small-files":       "files=20 filesPerDirectory=8",
	"training-and-queries": "scale=0.02 workloads.queries.chunkSize=8KB",
}

func load(t *testing.T, name string) *workloads.Workload {
	t.Helper()
	w, err := workloads.Load(name, strings.Fields(small[name])...)
	if err != nil || small[name] == "" {
		t.Fatalf("%s has no small form: %v", name, err)
	}
	return w
}

// open returns a testbed, and checks at the end of the test that it leaves no files.
func open(t *testing.T) (*Testbed, *harness.Result) {
	r := harness.New("test", nil, nil)
	dir := t.TempDir()
	b, err := New(Config{Binary: testenv.Forebay(t), Dir: dir}, r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		err := b.Close()
		if left, _ := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("Close left %v: %v", left, err)
		}
	})
	return b, r
}

// TestEveryWorkloadOnEveryTarget runs each built-in workload on each kind of target. All targets
// must report the same phases, and the results must be plottable.
func TestEveryWorkloadOnEveryTarget(t *testing.T) {
	names := workloads.Names()
	if testing.Short() {
		names = []string{"replay"}
	}

	b, r := open(t)
	for _, name := range names {
		t.Run(name, func(t *testing.T) {
			r.Samples = nil
			var trials []Trial
			for _, kind := range []Kind{Direct, Forebay, FUSE, Local, Simulated} {
				trials = append(trials, Trial{Workload: load(t, name), System: Of(kind)})
			}

			if err := b.Run(t.Context(), 1, false, trials...); err != nil {
				t.Fatal(err)
			}

			for _, phase := range r.Cases() {
				if n := len(r.Series(phase, "wall_s")); n != len(trials) {
					t.Errorf("the phase %s has %d of %d targets", phase, n, len(trials))
				}
			}

			for _, f := range Figures(r) {
				if _, err := plot.Render(f); err != nil {
					t.Error(err)
				}
			}
		})
	}

	for system, why := range r.Manifest.Missing {
		t.Logf("skipped %s: %s", system, why)
	}
}

// TestEveryRunStartsCold checks the store's counts: in each run, a cache reads the whole data set
// in the first epoch and nothing in the second.
func TestEveryRunStartsCold(t *testing.T) { checkColdStarts(t, Direct, Forebay, FUSE, Simulated) }

func checkColdStarts(t *testing.T, kinds ...Kind) {
	b, r := open(t)
	w := load(t, "tf-small-files")
	_, bytes, _ := w.Size()
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			if err := b.Available(Of(kind)); err != nil {
				testenv.Missing(t, "%v", err)
			}
			if err := b.Run(t.Context(), 2, false, Trial{Workload: w, System: Of(kind)}); err != nil {
				t.Fatal(err)
			}

			for epoch, cached := range []bool{false, kind != Direct} {
				read := r.Values(harness.Point{Case: "epoch", System: Of(kind).Name, X: float64(epoch + 1)},
					"store_read_mb")
				if len(read) != 2 || (cached && slices.Max(read) > 0.01) ||
					(!cached && slices.Min(read) < float64(bytes)/1e6) {
					t.Errorf("epoch %d read %v MB from the store; the data set has %d bytes", epoch+1, read, bytes)
				}
			}
		})
	}
}

// TestExternalTargets runs workloads on a user's directory, bucket and cluster, and checks that
// each is left with exactly the file that it had before.
func TestExternalTargets(t *testing.T) {
	owner, _ := open(t)
	cluster, err := owner.Start(t.Context(), Of(Forebay), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()

	t.Setenv("AWS_ACCESS_KEY_ID", remotestore.AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", remotestore.SecretKey)

	b, _ := open(t)
	for _, spec := range []string{
		t.TempDir(), "s3://data/a/b?endpoint=" + owner.store.Endpoint,
		"forebay://" + cluster.Cluster.Masters()[0] + "/data/c",
	} {
		s, err := Parse("mine=" + spec)
		if err != nil {
			t.Fatal(err)
		}

		c, _ := s.location.connect()
		defer c.close()

		root, _ := c.targetFor(".", 0)
		theirs := io.NewSectionReader(strings.NewReader("x"), 0, 1)
		if err := errors.Join(root.Mkdir(t.Context(), "."), root.Write(t.Context(), "theirs", theirs)); err != nil {
			t.Fatal(err)
		}

		for _, name := range []string{"replay", "checkpoint", "training-and-queries"} {
			if err := b.Run(t.Context(), 1, false, Trial{Workload: load(t, name), System: s}); err != nil {
				t.Errorf("%s: %v", spec, err)
			}
		}

		// An interrupted run cleans up too.
		ctx, cancel := context.WithCancel(t.Context())
		interrupt := func(*workloads.Phase) (string, float64) { cancel(); return "", 0 }
		if err := b.Run(ctx, 1, false, Trial{Workload: load(t, "mdtest-easy"), System: s, At: interrupt}); err == nil {
			t.Errorf("%s: an interrupted run succeeded", spec)
		}
		if left, err := root.List(t.Context(), "."); err != nil || !slices.Equal(left, []string{"theirs"}) {
			t.Errorf("%s holds %v: %v", spec, left, err)
		}
	}
}

// TestChangedObjectFails checks that a run fails if another program changes the data set.
func TestChangedObjectFails(t *testing.T) {
	b, r := open(t)
	w := load(t, "tf-small-files")
	if err := b.FillBucket(t.Context(), w); err != nil {
		t.Fatal(err)
	}

	bucket, _ := b.Direct()
	other, _ := workloads.Load("tf-small-files", "files=1", "seed=2")
	if err := other.Populate(t.Context(), host.NewReal(), bucket, nil); err != nil {
		t.Fatal(err)
	}

	err := b.Run(t.Context(), 1, false, Trial{Workload: w, System: Of(Forebay)})
	if !errors.Is(err, workloads.ErrWrongData) || slices.Contains(r.Cases(), "epoch") {
		t.Errorf("%v; the recorded phases are %v", err, r.Cases())
	}
}

// TestDeadWorkerFails checks that a run ends with the worker's log if the worker dies.
func TestDeadWorkerFails(t *testing.T) {
	b, _ := open(t)
	w := load(t, "tf-small-files")
	for _, kind := range []Kind{Forebay, FUSE} {
		if b.Available(Of(kind)) != nil {
			continue
		}

		in, err := b.Start(t.Context(), Of(kind), w)
		if err != nil {
			t.Fatal(err)
		}

		in.Cluster.Nodes("worker")[0].Kill()
		err = b.Measure(t.Context(), in, Trial{Workload: w, System: Of(kind)}, 1)
		if closeErr := in.Close(); closeErr != nil || err == nil || !strings.Contains(err.Error(), "w1 exited") {
			t.Errorf("%s: %v; Close returned %v", kind, err, closeErr)
		}
	}
}

// TestMissingPeer checks that a peer that is not installed is recorded as missing, and that a run
// without any system fails.
func TestMissingPeer(t *testing.T) {
	b, r := open(t)
	b.cfg.Binary = filepath.Join(t.TempDir(), "forebay")
	t.Setenv("PATH", "")
	w := load(t, "mdtest-easy")
	peer := Trial{Workload: w, System: Of(Rclone)}
	if err := b.Run(t.Context(), 1, false, peer); err == nil {
		t.Error("a run without any system succeeded")
	}
	if err := b.Run(t.Context(), 1, false, peer, Trial{Workload: w, System: Of(Local)}); err != nil {
		t.Fatal(err)
	}
	if bars := r.Panel("", "create", 0, "files_per_s").Bars; len(bars) != 2 || !bars[1].Missing {
		t.Errorf("the bars are %+v", bars)
	}
}
