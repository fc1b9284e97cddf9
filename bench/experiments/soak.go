package experiments

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/soak"
)

type soakScenario struct {
	Duration time.Duration `yaml:"duration"`
	Rate     int           `yaml:"rate"` // operations per second
	Files    int           `yaml:"files"`
	Pause    time.Duration `yaml:"pause"` // between kills
	Seed     uint64        `yaml:"seed"`
}

func soakTest() Experiment {
	return define(Experiment{
		Name: "soak", Suite: SuiteLong,
		Question: "Does a cluster keep its data and bound its resources through repeated crashes?",
	}, soakScenario{soak.MinDuration, 160, 1024, 12 * time.Second, 1},
		soakScenario{45 * time.Second, 40, 64, 4 * time.Second, 1}, runSoak, soakFigures)
}

func runSoak(ctx context.Context, e *env, s soakScenario) error {
	report, err := soak.Run(ctx, soak.Config{
		Binary: e.Binary, Duration: s.Duration, Rate: s.Rate, Files: s.Files, Pause: s.Pause, Seed: s.Seed,
		Out: e.Progress,
	})
	e.result.Quietly(func() { recordSoak(e.result, report, s.Duration) })
	if err != nil && len(report.Samples) > 0 && report.Dir != "" { // The figures help to find the cause.
		err = errors.Join(err, e.result.Write(filepath.Join(report.Dir, "results"), soakFigures(e.result), nil))
	}
	return err
}

// recordSoak adds a report to r. The samples are grouped into 20 periods, as runs of the minute at
// which their period ends.
func recordSoak(r *harness.Result, report *soak.Report, duration time.Duration) {
	if report.NoFUSE != nil {
		r.Missing("FUSE", report.NoFUSE)
	}

	add := func(name, system string, m harness.Metrics) {
		r.Add(harness.Point{Case: name, System: system}, 1, m)
	}
	kills, total := report.Totals()
	counts := func(n soak.Counts) harness.Metrics {
		return harness.Metrics{"changes": float64(n.Changes), "reads": float64(n.Reads), "failed": float64(n.Failed)}
	}
	for name, n := range sorted(report.Interfaces) {
		add("operations", name, counts(n))
	}

	all := counts(total)
	all["changes_per_s"] = float64(total.Changes) / duration.Seconds()
	report.ChangeLatencies.AddTo(all)
	add("operations", "all", all)
	add("operations", "under store", harness.Metrics{"reads": float64(report.StoreChecks)})

	for kind, n := range sorted(report.Kills) {
		add("kills", kind, harness.Metrics{"kills": float64(n)})
	}

	add("kills", "all", harness.Metrics{"kills": float64(kills)})
	for _, t := range report.Trends {
		add("tolerance", t.Owner, harness.Metrics{t.Resource: t.Tolerance})
		for i, median := range t.Quarters {
			r.Add(harness.Point{Case: "by quarter", System: t.Owner, X: float64(i + 1)}, 1,
				harness.Metrics{t.Resource: median})
		}
	}

	const periods = 20
	for _, s := range report.Samples {
		end := time.Duration(min(periods, periods*s.Elapsed/duration+1)) * duration / periods
		at := harness.Point{Case: "by minute", System: s.Owner, X: end.Minutes()}
		r.Add(at, len(r.Values(at, s.Resource))+1, harness.Metrics{s.Resource: s.Value})
	}
}

func soakFigures(r *harness.Result) []plot.Figure {
	chart := func(name, title, y, resource string) plot.Figure {
		return &plot.Lines{Name: name, Title: title, X: "minutes", Y: y, Series: r.Series("by minute", resource)}
	}
	return []plot.Figure{
		chart("memory", "Memory of the processes that are never killed", "resident memory (MB)", soak.Memory),
		chart("heap", "Live heap of the processes that are never killed", "live heap (MB)", soak.Heap),
		chart("disk", "Disk use, without the journals", "disk use (MB)", soak.Disk),
		chart("journals", "Disk use of the journals", "disk use (MB)", soak.Journal),
	}
}
