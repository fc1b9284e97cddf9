package study

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/system/config"
)

// Plot describes a figure. If the first axis of the study is numeric, it is the x axis, and each
// combination of the other axes is a line. Otherwise each cell is a bar.
type Plot struct {
	Metric  string            `yaml:"metric"`
	Against string            `yaml:"against"` // a metric that replaces the values of a numeric first axis
	Phase   string            `yaml:"phase"`   // defaults to measure.WholeRun
	Where   map[string]string `yaml:"where"`   // keeps only the cells with these values
	Name    string            `yaml:"name"`    // of the files; defaults to Metric
	Title   string            `yaml:"title"`
	XLabel  string            `yaml:"xLabel"`
	LogX    bool              `yaml:"logX"`
	LogY    bool              `yaml:"logY"`

	optional bool // omit the figure if there is no data for it
}

// CSVFile is the name of the table with one row for each phase of each run.
const CSVFile = "results.csv"

func metricNames() (names []string) {
	for _, m := range measure.Metrics {
		names = append(names, m.Name)
	}
	return names
}

func metricLabel(name string) string { return measure.Metrics[slices.Index(metricNames(), name)].Label }

func columnsAfterAxes() []string {
	return slices.Concat([]string{"seed", "phase"}, metricNames(), []string{"history"})
}

var fileName = regexp.MustCompile(`^\w[\w.-]{0,99}$`)

// checkPlots validates the plots and fills in their defaults.
func (s *Study) checkPlots() error {
	if len(s.Plots) == 0 {
		for _, metric := range []string{"operations_per_s", "p99_ms", "hit_ratio_pct"} {
			s.Plots = append(s.Plots, Plot{Metric: metric, optional: true})
		}
	}

	xs, _ := s.Axes[0].numbers()
	for i := range s.Plots {
		p := &s.Plots[i]
		p.Name, p.Phase = cmp.Or(p.Name, p.Metric), cmp.Or(p.Phase, measure.WholeRun)
		switch {
		case !slices.Contains(metricNames(), p.Metric):
			return fmt.Errorf("plot %d: the metric is %q: want one of %s",
				i+1, p.Metric, strings.Join(metricNames(), ", "))
		case !fileName.MatchString(p.Name) || slices.ContainsFunc(s.Plots[:i], func(q Plot) bool {
			return q.Name == p.Name
		}):
			return fmt.Errorf("plot %d: the name is %q: want a plain file name that no other plot has", i+1, p.Name)
		case p.Against != "" && (xs == nil || !slices.Contains(metricNames(), p.Against)):
			return fmt.Errorf("plot %d: against is %q: want a metric, and numbers on the first axis", i+1, p.Against)
		case p.LogX && (xs == nil || slices.Min(xs) <= 0):
			return fmt.Errorf("plot %d: logX needs positive numbers on the first axis", i+1)
		}

		for _, name := range slices.Sorted(maps.Keys(p.Where)) {
			if !slices.ContainsFunc(s.Axes, func(a Axis) bool {
				return a.Name == name && slices.Contains(a.Labels, p.Where[name])
			}) {
				return fmt.Errorf("plot %d: where: there is no axis %s with the value %s", i+1, name, p.Where[name])
			}
		}
	}
	return nil
}

// numbers returns the axis's labels as numbers, sizes in MiB or durations in ms, with that unit. It
// returns nil unless the labels are distinct values of one of these kinds.
func (a Axis) numbers() (values []float64, unit string) {
	for _, kind := range []struct {
		unit  string
		parse func(string) (float64, error)
	}{
		{"", func(s string) (float64, error) { return strconv.ParseFloat(s, 64) }},
		{" (ms)", func(s string) (float64, error) { d, err := time.ParseDuration(s); return float64(d) / 1e6, err }},
		{" (MiB)", func(s string) (float64, error) {
			n, err := config.ParseSize(s)
			return float64(n) / (1 << 20), err
		}},
	} {
		values = nil
		for _, label := range a.Labels {
			if x, err := kind.parse(label); err == nil && x >= 0 && !math.IsInf(x, 0) && !slices.Contains(values, x) {
				values = append(values, x)
			}
		}
		if len(values) == len(a.Labels) {
			return values, kind.unit
		}
	}
	return nil, ""
}

// Point returns the point under which Record stores a phase of a cell.
func (s *Study) Point(c *Cell, phase string) harness.Point {
	at, labels := harness.Point{Case: phase}, c.Labels
	if xs, _ := s.Axes[0].numbers(); xs != nil {
		at.X = xs[slices.Index(s.Axes[0].Labels, labels[0])]
		labels = labels[1:]
	}
	at.System = cmp.Or(strings.Join(labels, ", "), "Forebay")
	return at
}

// Record adds the outcomes that Collect returned to r.
func (s *Study) Record(r *harness.Result, outcomes []*Outcome) {
	r.Quietly(func() {
		for i, run := range s.Runs(Shard{}) {
			for _, p := range outcomes[i].Phases {
				r.AddSimulated(s.Point(run.Cell, p.Name), run.Seed, p.Metrics)
			}
		}
	})
}

// Figures returns the plots of recorded outcomes. If some plot has no data, it returns the others
// and an error.
func (s *Study) Figures(r *harness.Result) (figures []plot.Figure, err error) {
	for _, p := range s.Plots {
		if f := s.figure(r, p); f != nil {
			figures = append(figures, f)
		} else if !p.optional {
			err = errors.Join(err, fmt.Errorf("plot %s: no run has %s in the phase %q; the phases are %q",
				p.Name, p.Metric, p.Phase, r.Cases()))
		}
	}
	return figures, err
}

// figure returns one plot, or nil if it has no data. It omits a cell unless all of its seeds have
// the metric, because the median of the others would be biased.
func (s *Study) figure(r *harness.Result, p Plot) plot.Figure {
	xs, unit := s.Axes[0].numbers()
	x := s.Axes[0].Name + unit
	y := metricLabel(p.Metric)
	if p.Against != "" {
		x = metricLabel(p.Against)
	}

	title := cmp.Or(p.Title, s.Description)
	if title == "" {
		title = fmt.Sprintf("%s: phase %q, %s (simulated)", s.Name, p.Phase, plot.Count(s.Seeds, "seed"))
	}

	lines := &plot.Lines{
		Name: p.Name, Title: title, X: cmp.Or(p.XLabel, x), Y: y, LogX: p.LogX, LogY: p.LogY,
	}
	panel := plot.Panel{Title: y}
	for _, c := range s.Cells {
		at := s.Point(&c, p.Phase)
		label, selected := s.seriesLabel(c, p.Where, xs != nil)
		summary := harness.Summarize(r.Values(at, p.Metric))
		if !selected || summary.Runs == 0 || summary.Runs < len(r.Values(at, "duration_s")) {
			continue
		}

		if p.Against != "" {
			against := harness.Summarize(r.Values(at, p.Against))
			if against.Runs < summary.Runs {
				continue
			}

			// Each value gets a tick, so nearly equal ones must coincide.
			at.X, _ = strconv.ParseFloat(fmt.Sprintf("%.2g", against.Median), 64)
		}

		value := plot.Value{Y: summary.Median, Low: summary.Low, High: summary.High}
		panel.Bars = append(panel.Bars, plot.Bar{Label: label, Value: value})
		i := slices.IndexFunc(lines.Series, func(s plot.Series) bool { return s.Label == label })
		if i < 0 {
			i, lines.Series = len(lines.Series), append(lines.Series, plot.Series{Label: label})
		}

		lines.Series[i].Points = append(lines.Series[i].Points, plot.Point{X: at.X, Value: value})
		slices.SortFunc(lines.Series[i].Points, func(a, b plot.Point) int { return cmp.Compare(a.X, b.X) })
	}

	switch {
	case len(panel.Bars) == 0:
		return nil
	case xs == nil:
		return &plot.Bars{Name: p.Name, Title: title, Panels: []plot.Panel{panel}}
	}
	return lines
}

// seriesLabel names the line or bar of a cell, and reports whether the cell matches where.
func (s *Study) seriesLabel(c Cell, where map[string]string, firstIsX bool) (label string, selected bool) {
	var parts []string
	for i, a := range s.Axes {
		want, fixed := where[a.Name]
		switch numbers, _ := a.numbers(); {
		case fixed && want != c.Labels[i]:
			return "", false
		case fixed || (i == 0 && firstIsX):
		case numbers != nil || c.Labels[i] == "true" || c.Labels[i] == "false": // The value alone says little.
			parts = append(parts, a.Name[strings.LastIndex(a.Name, ".")+1:]+" "+c.Labels[i])
		default:
			parts = append(parts, c.Labels[i])
		}
	}
	return strings.Join(parts, ", "), true
}

// CSV returns the contents of CSVFile. It depends only on the deterministic part of the outcomes.
func (s *Study) CSV(outcomes []*Outcome) []byte {
	rows := [][]string{append(s.axisNames(), columnsAfterAxes()...)}
	for i, run := range s.Runs(Shard{}) {
		for _, p := range outcomes[i].Phases {
			row := append(slices.Clone(run.Labels), strconv.Itoa(run.Seed), p.Name)
			for _, m := range measure.Metrics {
				text := ""
				if value, ok := p.Metrics[m.Name]; ok {
					text = strconv.FormatFloat(math.Round(value*1e6)/1e6, 'f', -1, 64)
				}
				row = append(row, text)
			}
			rows = append(rows, append(row, outcomes[i].History))
		}
	}

	var b bytes.Buffer
	_ = csv.NewWriter(&b).WriteAll(rows) // Writing to a buffer cannot fail.
	return b.Bytes()
}

// table returns a Markdown table for each phase, with the medians and intervals of its metrics.
func (s *Study) table(r *harness.Result) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "# %s\n\nSimulated medians of %s. Brackets hold a 95%% confidence interval, or with fewer "+
		"than six seeds the range.\n", s.Name, plot.Count(s.Seeds, "seed"))

	printRow := func(cells []string) { fmt.Fprintf(&b, "| %s |\n", strings.Join(cells, " | ")) }
	for _, phase := range r.Cases() {
		fmt.Fprintf(&b, "\n## Phase %s\n\n", phase)
		metrics := r.Metrics(phase)
		printRow(append(s.axisNames(), metrics...))
		printRow(slices.Repeat([]string{"---"}, len(s.Axes)+len(metrics)))

		for _, c := range s.Cells {
			row := slices.Clone(c.Labels)
			at := s.Point(&c, phase)
			for _, metric := range metrics {
				text := ""
				if x := harness.Summarize(r.Values(at, metric)); x.Runs == s.Seeds {
					text = fmt.Sprintf("%s [%s, %s]", plot.Number(x.Median), plot.Number(x.Low), plot.Number(x.High))
				}
				row = append(row, text)
			}
			printRow(row)
		}
	}
	return b.Bytes()
}

func (s *Study) axisNames() (names []string) {
	for _, a := range s.Axes {
		names = append(names, a.Name)
	}
	return names
}

// Write writes CSVFile, a table of medians, the plots and a manifest to dir, and returns the names
// of the files. If a plot cannot be drawn, it still writes the rest.
func (s *Study) Write(dir string, outcomes []*Outcome) ([]string, error) {
	data := harness.New(s.Name, nil, nil)
	s.Record(data, outcomes)
	figures, err := s.Figures(data)
	out := harness.New(s.Name, string(s.text), nil) // It has no samples, so there is no second CSV file.
	out.Note("the runs used the executable with the SHA-256 prefix %s", outcomes[0].Program)

	for _, o := range outcomes {
		out.Manifest.Seconds += o.WallSeconds
	}

	err = errors.Join(out.Write(dir, figures,
		map[string][]byte{CSVFile: s.CSV(outcomes), "table.md": s.table(data)}), err)
	return out.Manifest.Files, err
}
