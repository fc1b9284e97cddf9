package experiments

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/internal/failover"
	"github.com/forebay/forebay/bench/internal/killloop"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/linearizability"
	"github.com/forebay/forebay/linearizability/checker"
	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/target"
)

type faultsScenario struct {
	// Kills, Stops and Pauses are the numbers of failovers for each way of stopping the leader.
	Kills   int           `yaml:"kills"`
	Stops   int           `yaml:"stops"`
	Pauses  int           `yaml:"pauses"`
	Writers int           `yaml:"writers"`
	History time.Duration `yaml:"history"` // the length of each
	Seed    uint64        `yaml:"seed"`
}

func faults() Experiment {
	return define(Experiment{
		Name: "faults", Suite: SuiteMain,
		Question: "Do the guarantees hold under faults, and how long do writes stall?",
	}, faultsScenario{30, 10, 10, 8, 80 * time.Second, 1}, faultsScenario{2, 1, 1, 4, 10 * time.Second, 1},
		func(ctx context.Context, e *env, s faultsScenario) error {
			if err := runFailovers(ctx, e, s); err != nil {
				return err
			}
			return runHistories(ctx, e, s)
		}, faultsFigures)
}

func faultsFigures(r *harness.Result) []plot.Figure {
	return withData(
		bars("stalls", "Time until writes resume after the leader fails (ms)",
			r.Panel("first writer", "failures", 0, "gap_ms"),
			r.Panel("slowest writer", "failures", 0, "worst_writer_ms")),
		bars("histories", "Checks of real clusters, without a violation",
			r.Panel("operations checked", "history", 0, "operations"),
			r.Panel("faults injected", "history", 0, "faults")))
}

func runFailovers(ctx context.Context, e *env, s faultsScenario) error {
	for _, m := range []struct {
		signal string
		method killloop.Method
		count  int
	}{{"SIGKILL", killloop.Kill, s.Kills}, {"SIGTERM", killloop.Stop, s.Stops}, {"SIGSTOP", killloop.Pause, s.Pauses}} {
		fmt.Fprintf(e.Progress, "  %d failures by %s\n", m.count, m.signal)
		report, err := failover.Run(ctx, failover.Config{
			Binary: e.Binary, Kills: m.count, Method: m.method, Writers: s.Writers, Seed: s.Seed, Out: io.Discard,
		})
		if err != nil {
			return err
		}

		e.result.Quietly(func() {
			for i, event := range report.Events {
				e.result.Add(harness.Point{Case: "failures", System: m.signal}, i+1, harness.Metrics{
					"gap_ms": harness.Milliseconds(event.Gap), "worst_writer_ms": harness.Milliseconds(event.Worst),
					"rejoin_ms": harness.Milliseconds(event.Rejoin), "raft_terms": float64(event.Terms),
				})
			}
		})

		e.result.Add(harness.Point{Case: "writes", System: m.signal}, 1,
			harness.Metrics{"verified": float64(report.Acknowledged)})
	}
	return nil
}

// cumulative returns the cumulative distribution of values in percent, with one step per value.
func cumulative(label string, values []float64) plot.Series {
	s, n := plot.Series{Label: label}, float64(len(values))
	for i, v := range slices.Sorted(slices.Values(values)) {
		s.Points = append(s.Points,
			plot.Point{X: v, Value: plot.Exactly(100 * float64(i) / n)},
			plot.Point{X: v, Value: plot.Exactly(100 * float64(i+1) / n)})
	}
	return s
}

// runHistories records and checks one history of each kind.
func runHistories(ctx context.Context, e *env, s faultsScenario) error {
	self, err := os.Executable() // forebay-lab runs masters on disks that simulate power loss.
	if err != nil {
		return err
	}

	cfg := linearizability.Config{
		Binary: e.Binary, LabBinary: self, Masters: 3, Groups: 4, Clients: 4, Duration: s.History, Seed: s.Seed,
		Delete: history.DeleteAtomic,
	}
	err = addHistory(e, "namespace", func(out io.Writer, _ harness.Metrics) error {
		return linearizability.Run(ctx, cfg, out)
	})
	if err != nil {
		return err
	}

	cfg.Groups = 2
	err = addHistory(e, "cache leases", func(out io.Writer, m harness.Metrics) error {
		hits, err := linearizability.RunLeases(ctx, cfg, out)
		m["lease_hits"] = float64(hits)
		return err
	})
	if err != nil {
		return err
	}
	return checkSharedStore(ctx, e, cfg)
}

// Names of the two checks in which another program writes to the store.
const (
	sharedStore = "shared store"
	mountReads  = "reads through mounts"
)

// checkSharedStore runs those two checks on the MinIO binary that FOREBAY_MINIO names.
func checkSharedStore(ctx context.Context, e *env, cfg linearizability.Config) error {
	binary := os.Getenv("FOREBAY_MINIO")
	missing := e.bed.Available(testbed.Of(testbed.FUSE))
	if _, err := os.Stat(binary); err != nil {
		missing = errors.New("FOREBAY_MINIO does not name a MinIO server")
	}
	if missing != nil {
		e.result.Missing(sharedStore, missing)
		e.result.Missing(mountReads, missing)
		return nil
	}

	if err := e.bed.UseMinIO(ctx, binary); err != nil {
		return err
	}
	store := &target.Target{Name: "store", Files: target.FromMount("s3://"+testbed.Bucket, e.bed.MountOptions())}

	// See "What a store cannot do" in docs/guide/guarantees.md.
	cfg.Delete = history.DeleteUnconditional
	cfg.LenientIfMatch = true
	err := addHistory(e, sharedStore, func(out io.Writer, _ harness.Metrics) error {
		return linearizability.RunStore(ctx, cfg, store, out)
	})
	if err != nil {
		return err
	}
	return addMountReads(ctx, e, cfg, store)
}

// addMountReads checks reads through FUSE mounts, and adds its counts.
func addMountReads(ctx context.Context, e *env, cfg linearizability.Config, store *target.Target) error {
	const minReads = 5000
	result, err := linearizability.RunMountReads(ctx, cfg, store, minReads)
	if result != nil && result.Violations > 0 {
		err = errors.Join(err, fmt.Errorf("reads through mounts returned wrong contents:\n%s", result.Text))
	}
	if err != nil {
		return err
	}

	m := harness.Metrics{"operations": float64(result.Succeeded), "failed": float64(result.Failed)}
	e.result.Quietly(func() {
		for kind, c := range sorted(result.Faults) {
			m["faults"] += float64(c.Injected)
			e.result.Add(harness.Point{Case: "faults, " + mountReads, System: kind}, 1, harness.Metrics{
				"count": float64(c.Injected), "affected": float64(c.Affected), "reads": float64(c.Reads),
			})
		}
	})

	e.result.Add(harness.Point{Case: "history", System: mountReads}, 1, m)
	return nil
}

// addHistory checks the history that record writes, and adds its counts to those that record sets.
func addHistory(e *env, name string, record func(io.Writer, harness.Metrics) error) error {
	var text bytes.Buffer
	m := harness.Metrics{"faults": 0}
	if err := record(&text, m); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}

	report, err := checkHistory(text.Bytes())
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}

	e.result.Quietly(func() {
		for kind, c := range sorted(report.Faults) {
			m["faults"] += float64(c.Injected)
			e.result.Add(harness.Point{Case: "faults, " + name, System: kind}, 1, harness.Metrics{
				"count": float64(c.Injected), "affected": float64(c.Affected),
				"conditional_ok": float64(c.Conditional.OK), "conditional_conflicts": float64(c.Conditional.Failed),
				"conditional_unknown": float64(c.Conditional.Unknown),
			})
		}
	})

	m["operations"] = float64(report.Operations.All)
	m["unknown"] = float64(report.Operations.Unknown)
	m["check_s"] = report.CheckSeconds
	e.result.Add(harness.Point{Case: "history", System: name}, 1, m)
	return nil
}

// checkHistory checks a history with Porcupine. Unless the history is linearizable, it returns an
// error and keeps the history in a temporary directory.
func checkHistory(text []byte) (*checker.Report, error) {
	dir, err := os.MkdirTemp("", "forebay-history-")
	if err != nil {
		return nil, err
	}

	path := filepath.Join(dir, "history.jsonl")
	if err := os.WriteFile(path, text, 0o644); err != nil {
		return nil, err
	}

	h, err := linearizability.Read(path)
	if err != nil {
		return nil, err
	}

	report := checker.Check(h, checker.Config{Timeout: 5 * time.Minute, NoWitness: true})
	if report.Verdict == checker.Violation || report.Verdict == checker.Undecided || report.Operations.OK == 0 {
		return nil, fmt.Errorf("the verdict on %d operations is %q: run 'forebay-lab check report %s'",
			report.Operations.All, report.Verdict, path)
	}
	return report, os.RemoveAll(dir)
}
