//go:build e2e

package experiments

import (
	"context"
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/workloads"
)

// TestComputedRuns checks that the experiments on a computed bucket measure every value that their
// READMEs quote. Otherwise only a full run would show that one is missing.
func TestComputedRuns(t *testing.T) {
	for _, x := range []Experiment{imageNetScale(), training()} {
		t.Run(x.Name, func(t *testing.T) {
			r, err := x.Run(t.Context(), t.TempDir(), Options{Binary: testenv.Forebay(t), Quick: true})
			if err != nil {
				t.Fatal(err)
			}

			for _, s := range r.Samples {
				if strings.HasSuffix(s.Metric, "_per_s") && len(r.Values(s.Point, "p99_ms")) == 0 {
					t.Errorf("%v has %s, but no latency", s.Point, s.Metric)
				}
			}

			r.Manifest.Standard = true
			if _, err := x.readme(r, nil); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestQuickRuns runs the experiments that no other package's tests cover, without any peer.
// `make results QUICK=1` runs all of them.
func TestQuickRuns(t *testing.T) {
	for _, name := range []string{"FOREBAY_ALLUXIO", "FOREBAY_TORCH", "FOREBAY_TENSORFLOW", "FOREBAY_SDKS"} {
		t.Setenv(name, "")
	}

	selected, err := Select("guarantees", "alluxio", "applications")
	if err != nil {
		t.Fatal(err)
	}

	root := t.TempDir()
	for _, x := range selected {
		if _, err := x.Run(t.Context(), root, Options{Binary: testenv.Forebay(t), Quick: true}); err != nil {
			t.Error(err)
		}
	}

	for name, want := range map[string]string{
		"alluxio": "**Alluxio was not measured:**", "applications": "**PyTorch was not measured:**",
		"guarantees": "draw no conclusions",
	} {
		if text, _ := os.ReadFile(filepath.Join(root, name, readmeFile)); !strings.Contains(string(text), want) {
			t.Errorf("the README of %s lacks %q:\n%s", name, want, text)
		}
	}

	theirs := filepath.Join(root, readmeFile)
	if err := os.WriteFile(theirs, []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}

	err = WriteGallery(root)
	if text, _ := os.ReadFile(theirs); err != nil || string(text) != "mine" {
		t.Errorf("WriteGallery replaced a README that it had not generated: %v", err)
	}
}

// TestCacheAdvice checks that a cluster predicts the hit ratio of twice its cache within 5 points.
func TestCacheAdvice(t *testing.T) {
	const cacheBytes = 2 << 20
	w, err1 := workloads.Load("zipf", "files=600", "operations=1200", "seed=1", "threads=16")
	bed, err2 := testbed.New(testbed.Config{Binary: testenv.Forebay(t)}, harness.New("advice", nil, nil))
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = bed.Close() }()

	_, predictions, err1 := measureHitRatio(t.Context(), bed, w, cacheBytes)
	doubled, _, err2 := measureHitRatio(t.Context(), bed, w, 2*cacheBytes)
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}

	agrees := func(p admin.CachePrediction) bool { return p.Scale == 2 && math.Abs(p.HitRatio-doubled) <= 0.05 }
	if !slices.ContainsFunc(predictions, agrees) {
		t.Errorf("twice the cache has the hit ratio %.3f, but the advice was %+v", doubled, predictions)
	}
}

// measureHitRatio runs w on a new cluster. It returns the hit ratio that the client saw, and the
// cluster's advice.
func measureHitRatio(
	ctx context.Context, bed *testbed.Testbed, w *workloads.Workload, cacheBytes int64,
) (_ float64, _ []admin.CachePrediction, err error) {
	in, err := bed.Start(ctx,
		testbed.System{Kind: testbed.Forebay, Workers: 2, CacheBytes: cacheBytes, NoPrefetch: true}, w)
	if err != nil {
		return 0, nil, err
	}
	defer func() { err = errors.Join(err, in.Close()) }()

	if _, err := w.Run(ctx, host.NewReal(), in.Target, nil); err != nil {
		return 0, nil, err
	}

	advice, err := admin.For(in.Client).CacheAdvice(ctx, 0)
	if err != nil {
		return 0, nil, err
	}

	stats := in.Client.Stats()
	return float64(stats.BytesFromCache) / float64(stats.BytesRead), advice.Predictions, nil
}
