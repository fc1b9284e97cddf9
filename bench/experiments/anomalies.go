package experiments

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/internal/alluxio"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/linearizability/mountcheck"
	"github.com/forebay/forebay/linearizability/target"
)

type anomaliesScenario struct {
	Duration time.Duration `yaml:"duration"`
	// Wait applies to the default settings. It exceeds Forebay's default sync interval.
	Wait       time.Duration `yaml:"wait"`
	StrictWait time.Duration `yaml:"strictWait"`
}

// The cases of the experiment.
const (
	twoMounts    = "two mounts"
	directWriter = "mount and direct writer"
)

// storeAlone is the control, in which both sides use the bucket directly.
const storeAlone = "MinIO alone"

func anomalies() Experiment {
	return define(Experiment{
		Name: "anomalies", Suite: SuiteMain,
		Question: "Which anomalies do programs see when two mounts share a bucket?",
	}, anomaliesScenario{20 * time.Second, 75 * time.Second, 30 * time.Second},
		anomaliesScenario{3 * time.Second, 3 * time.Second, 3 * time.Second}, runAnomalies, anomaliesFigures)
}

// mountSetting is a system with its default or its strictest settings.
type mountSetting struct {
	name   string
	strict bool
	pair   testbed.Pair
}

func mountSettings() []mountSetting {
	// Alluxio's default, ASYNC_THROUGH, needs its job service to reach the bucket at all.
	const writeThrough = "-Dalluxio.user.file.writetype.default=CACHE_THROUGH"
	return []mountSetting{
		{"Forebay cluster", false, testbed.Pair{Kind: testbed.FUSE}},
		{"Forebay cluster, strict", true, testbed.Pair{Kind: testbed.FUSE, SyncInterval: new(time.Duration(0))}},
		{"Forebay standalone", false, testbed.Pair{Kind: testbed.Standalone}},
		{"Forebay standalone, strict", true, testbed.Pair{Kind: testbed.Standalone, Flags: []string{"--sync=0s"}}},
		{"rclone", false, testbed.Pair{Kind: testbed.Rclone}},
		// With --dir-cache-time=0, rclone 1.73 hangs under this load.
		{"rclone, strict", true, testbed.Pair{
			Kind: testbed.Rclone, Flags: []string{"--dir-cache-time=1s", "--attr-timeout=0", "--direct-io"},
		}},
		{"s3fs", false, testbed.Pair{Kind: testbed.S3FS}},
		{"s3fs, strict", true, testbed.Pair{
			Kind: testbed.S3FS, Flags: []string{"-o", "max_stat_cache_size=0,attr_timeout=0,entry_timeout=0,direct_io"},
		}},
		{"Alluxio", false, testbed.Pair{Kind: testbed.Alluxio, Flags: []string{writeThrough}}},
		{"Alluxio, strict", true, testbed.Pair{Kind: testbed.Alluxio, Flags: []string{
			writeThrough, "-Dalluxio.user.file.metadata.sync.interval=0",
			"-Dalluxio.fuse.mount.options=attr_timeout=0,entry_timeout=0,direct_io",
		}}},
	}
}

// anomalyReport is the report of one case on one system.
type anomalyReport struct {
	Case   string             `json:"case"`
	System string             `json:"system"`
	Flags  []string           `json:"flags,omitempty"`
	Report *mountcheck.Report `json:"report"`
}

type anomaliesRun struct {
	*env
	scenario anomaliesScenario
	bucket   mountcheck.Mount
	reports  []anomalyReport
}

func runAnomalies(ctx context.Context, e *env, s anomaliesScenario) error {
	binary := os.Getenv("FOREBAY_MINIO")
	if _, err := os.Stat(binary); err != nil {
		e.result.Missing(storeAlone, errors.New("FOREBAY_MINIO names no server; 'make results' installs one"))
		return nil
	}
	if err := e.bed.UseMinIO(ctx, binary); err != nil {
		return err
	}

	r := &anomaliesRun{env: e, scenario: s}
	r.bucket = mountcheck.Bucket{Objects: target.NewBucket(target.BucketConfig{Name: testbed.Bucket, AWS: aws.Config{
		BaseEndpoint: new(e.bed.Endpoint()),
		Credentials:  credentials.NewStaticCredentialsProvider(remotestore.AccessKey, remotestore.SecretKey, ""),
	}})}
	if err := r.check(ctx, mountSetting{name: storeAlone, strict: true}, r.bucket, r.bucket); err != nil {
		return err
	}

	for _, setting := range mountSettings() {
		if why := r.prepare(&setting.pair); why != nil {
			e.result.Missing(setting.name, why)
			continue
		}

		err := r.checkSetting(ctx, setting)
		isPeer := setting.pair.Kind != testbed.FUSE && setting.pair.Kind != testbed.Standalone
		if err != nil && isPeer && ctx.Err() == nil {
			e.result.Missing(setting.name, err)
		} else if err != nil {
			return fmt.Errorf("%s: %w", setting.name, err)
		}
	}
	return r.saveReports()
}

// prepare finds the programs of a pair, or returns the reason why it cannot run.
func (r *anomaliesRun) prepare(p *testbed.Pair) (why error) {
	if p.Kind == testbed.Alluxio {
		p.AlluxioInstall, why = alluxioInstallation()
		r.result.Note("Alluxio's version is %s", alluxio.Version)
	}
	return cmp.Or(why, r.bed.Available(testbed.Of(testbed.FUSE)), r.bed.Available(testbed.System{Kind: p.Kind}))
}

func (r *anomaliesRun) checkSetting(ctx context.Context, s mountSetting) (err error) {
	in, paths, err := r.bed.StartPair(ctx, s.pair)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, in.Close()) }()

	return r.check(ctx, s, mountcheck.Dir(paths[0]), mountcheck.Dir(paths[1]), r.bucket)
}

// check checks a against each of the others, which stand for the cases in their order. The checks
// mostly wait, so they run at the same time, each in its own directory.
func (r *anomaliesRun) check(
	ctx context.Context, s mountSetting, a mountcheck.Mount, others ...mountcheck.Mount,
) error {
	cfg := mountcheck.Config{Duration: r.scenario.Duration, Wait: r.scenario.Wait, Timeout: 2 * time.Minute}
	if s.strict {
		cfg.Wait = r.scenario.StrictWait
	}

	reports := make([]*mountcheck.Report, len(others))
	errs := make([]error, len(others))
	var wg sync.WaitGroup
	for i, b := range others {
		wg.Go(func() { reports[i], errs[i] = mountcheck.Run(ctx, a, b, cfg) })
	}
	wg.Wait()

	for i, report := range reports {
		at := harness.Point{Case: []string{twoMounts, directWriter}[i], System: s.name}
		if report == nil {
			return fmt.Errorf("%s: %w", at.Case, errs[i])
		}
		if errs[i] != nil { // Only the removal of the files has failed.
			fmt.Fprintln(r.Progress, "warning:", errs[i])
		}

		r.result.Add(at, 1, anomalyMetrics(report))
		r.reports = append(r.reports, anomalyReport{at.Case, s.name, s.pair.Flags, report})
	}
	return nil
}

// saveReports adds the witnesses and the results of the single tests to the results.
func (r *anomaliesRun) saveReports() (err error) {
	var text bytes.Buffer
	text.WriteString("# Witnesses\n\nThese are the reports of `forebay-lab check mount`. " +
		"A is a mount, and B is the other mount or the direct writer.\n")
	for _, a := range r.reports {
		fmt.Fprintf(&text, "\n## %s: %s\n\n```\n%v```\n", a.System, a.Case, a.Report)
	}

	r.extra["witnesses.md"] = text.Bytes()
	r.extra["reports.json"], err = json.MarshalIndent(r.reports, "", " ")
	return err
}

// rankedVerdicts gives each verdict a number for raw.csv, its index.
var rankedVerdicts = []mountcheck.Verdict{
	mountcheck.Unsupported, mountcheck.TooFewOperations, mountcheck.NoModel, mountcheck.NoBoundFound,
	mountcheck.BoundedStaleness, mountcheck.CloseToOpen, mountcheck.Linearizable,
}

// anomalyColumns lists the kinds of anomalies with their metrics and short headings.
var anomalyColumns = []struct {
	kind            mountcheck.Kind
	metric, heading string
}{
	{mountcheck.StaleRead, "stale_reads", "stale"},
	{mountcheck.TornRead, "torn_reads", "torn"},
	{mountcheck.LostWrite, "lost_writes", "lost"},
	{mountcheck.VanishedFile, "vanished_files", "vanished"},
	{mountcheck.TwoWinners, "two_winners", "2 wins"},
}

// anomalyMetrics sums up a report. It counts what the tests of open files and attributes have found
// separately, because no system here claims to pass those. A lost write counts wherever it occurs.
func anomalyMetrics(report *mountcheck.Report) harness.Metrics {
	m := harness.Metrics{
		"verdict_rank": float64(slices.Index(rankedVerdicts, report.Verdict)),
		"delay_s":      report.Delay.AtLeastSeconds, "not_visible": float64(report.NotVisible),
		"open_file_anomalies": 0, "unjudged_tests": 0,
	}
	for _, c := range anomalyColumns {
		m[c.metric] = 0
	}

	for _, t := range report.Tests {
		m["checked"] += float64(t.Checked)
		m["errors"] += float64(t.Errors)
		if t.Verdict == mountcheck.Unsupported || t.Verdict == mountcheck.TooFewOperations {
			m["unjudged_tests"]++
		}

		for _, c := range anomalyColumns {
			metric := c.metric
			if t.Group == mountcheck.Open && c.kind != mountcheck.LostWrite {
				metric = "open_file_anomalies"
			}
			m[metric] += float64(t.Count(c.kind))
		}
	}
	return m
}

func anomaliesFigures(r *harness.Result) (figures []plot.Figure) {
	for _, name := range r.Cases() {
		grid := &plot.Grid{
			Name: strings.ReplaceAll(name, " ", "-"), Title: "Anomalies: " + name, X: "operations with the anomaly",
		}
		for _, c := range anomalyColumns {
			grid.Columns = append(grid.Columns, c.heading)
		}

		for _, at := range r.Points(name) {
			row := plot.Row{Label: at.System}
			for _, c := range anomalyColumns {
				count := r.Values(at, c.metric)[0]
				row.Cells = append(row.Cells, plot.Cell{Text: fmt.Sprint(count), Failed: count > 0})
			}
			grid.Rows = append(grid.Rows, row)
		}
		figures = append(figures, grid)
	}
	return figures
}

// anomalyTable returns the results of a case as Markdown.
func anomalyTable(r *harness.Result, name string) string {
	var table strings.Builder
	table.WriteString("| system | verdict | proven delay | stale reads | torn reads | lost writes | " +
		"vanished files | two winners | operations checked | tests not judged |\n" + strings.Repeat("|---", 10) + "|")

	for _, at := range r.Points(name) {
		value := func(metric string) float64 { return r.Values(at, metric)[0] }
		delay := "none"
		if value("not_visible") > 0 {
			delay = fmt.Sprintf("over %d s", int(value("delay_s")))
		} else if value("delay_s") > 0 {
			delay = fmt.Sprintf("%.2f s", value("delay_s"))
		}

		fmt.Fprintf(&table, "\n| %s | %s | %s |", at.System, rankedVerdicts[int(value("verdict_rank"))], delay)
		for _, c := range anomalyColumns {
			fmt.Fprintf(&table, " %.0f |", value(c.metric))
		}
		fmt.Fprintf(&table, " %.0f | %.0f |", value("checked"), value("unjudged_tests"))
	}
	return table.String()
}
