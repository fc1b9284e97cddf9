package experiments

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/keys"
)

type adviceScenario struct {
	Files int       `yaml:"files"` // of 16 KiB
	Cache keys.Size `yaml:"cache"` // of the cluster that gives the advice
	Runs  int       `yaml:"runs"`
}

// maxAdviceError is the error, in percentage points, beyond which the experiment fails.
const maxAdviceError = 5

func cacheAdvice() Experiment {
	return define(Experiment{
		Name: "cache-advice", Suite: SuiteMain, Question: "Does cache-advice predict the effect of doubling the cache?",
	}, adviceScenario{2000, 8 << 20, 3}, adviceScenario{600, 2 << 20, 1}, runAdvice,
		func(r *harness.Result) []plot.Figure {
			return []plot.Figure{&plot.Lines{
				Name: "curve", Title: "Hit ratio of a real cluster under a Zipf load", LogX: true,
				X: "capacity, relative to the cluster that gave the advice", Y: "hit ratio (%)",
				Series: r.Series("zipf", "hit_ratio_pct"),
			}}
		})
}

func runAdvice(ctx context.Context, e *env, s adviceScenario) error {
	return harness.Repeat(ctx, s.Runs, false, func(run int) error {
		w, err := workloads.Load("zipf", fmt.Sprint("files=", s.Files), fmt.Sprint("operations=", 2*s.Files),
			fmt.Sprint("seed=", run), "threads=16")
		if err != nil {
			return err
		}

		measured, predictions, err := measureHitRatio(ctx, e, w, int64(s.Cache))
		if err != nil {
			return err
		}

		doubled, _, err := measureHitRatio(ctx, e, w, 2*int64(s.Cache))
		if err != nil {
			return err
		}

		add := func(system string, scale, ratio float64) {
			e.result.Add(harness.Point{Case: "zipf", System: system, X: scale}, run,
				harness.Metrics{"hit_ratio_pct": 100 * ratio})
		}
		for _, p := range predictions {
			add("predicted", p.Scale, p.HitRatio)
		}

		add("measured", 1, measured)
		add("measured", 2, doubled)

		if !slices.ContainsFunc(predictions, func(p admin.CachePrediction) bool {
			return p.Scale == 2 && 100*max(p.HitRatio-doubled, doubled-p.HitRatio) <= maxAdviceError
		}) {
			return fmt.Errorf("twice the cache has the hit ratio %.3f, but the advice was %+v", doubled, predictions)
		}
		return nil
	})
}

// measureHitRatio runs w on a new cluster. It returns the hit ratio that the client saw, and the
// cluster's advice.
func measureHitRatio(
	ctx context.Context, e *env, w *workloads.Workload, cacheBytes int64,
) (_ float64, _ []admin.CachePrediction, err error) {
	in, err := e.bed.Start(ctx,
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
