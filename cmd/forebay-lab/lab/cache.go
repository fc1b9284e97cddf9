package lab

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/hitratio"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/worker/eviction"
)

// cacheFlags are what cacheCommand is told.
// percent is of the size of all objects of a trace, the smallest first: both the table and the pictures take the
// measurements in that order.
type cacheFlags struct {
	generate, traces, policies []string
	percent                    []float64
	accesses                   int
	seed                       uint64
	out                        string
	asJSON                     bool
}

// cacheCommand compares eviction policies. It starts no process: the policies are pure code.
func cacheCommand() *cobra.Command {
	f := cacheFlags{}
	cmd := &cobra.Command{
		Use:   "cache",
		Short: "compare the workers' eviction policies on traces of accesses",
		Long: `Runs the eviction policies of workers (worker.eviction) over traces of accesses, and prints how many of the accesses each finds in caches of
several sizes. "optimum" is Belady's, which knows the future: no policy finds more when all objects have one size.

Made traces: zipf (a few popular objects), scans (the same, and scans through what is never read again), epochs (training: every file once an
epoch, shuffled) and olap (queries on the latest partitions of tables).

A trace file has a line for each access: the object's name and, after a comma, its size in bytes. Without sizes each object counts 1.

  key,bytes
  /data/train/0001.jpg,104857
  /data/train/0002.jpg,98304
  /data/train/0001.jpg,104857`,
		Example: `  forebay-lab cache
  forebay-lab cache --trace accesses.csv --sizes 5,10,20
  forebay-lab cache --generate epochs --policies lru,epoch,optimum --json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd) },
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&f.generate, "generate", nil, "the `names` of made traces: "+strings.Join(hitratio.Generators, ", ")+" (default: all, unless there is a --trace)")
	flags.StringArrayVar(&f.traces, "trace", nil, "a `file` of accesses, or - for standard input; may be given again")
	flags.StringSliceVar(&f.policies, "policies", append(eviction.Names(), hitratio.Optimum), "the `names` of policies to compare")
	flags.Float64SliceVar(&f.percent, "sizes", []float64{1, 2, 5, 10, 20, 50}, "of the caches, in `per cent` of the size of all objects of a trace")
	flags.IntVar(&f.accesses, "accesses", 500_000, "in each made trace")
	flags.Uint64Var(&f.seed, "seed", 1, "of the made traces")
	flags.StringVar(&f.out, "out", "", "folder to write the manifest, raw data and pictures into, as eviction/ (default: print only)")
	flags.BoolVar(&f.asJSON, "json", false, "print a list of all measurements as JSON")
	return cmd
}

// run loads all traces before it measures, so that a mistake in the last is told at once.
func (f *cacheFlags) run(cmd *cobra.Command) error {
	if len(f.traces) == 0 && len(f.generate) == 0 {
		f.generate = hitratio.Generators
	}
	shares := make([]float64, len(f.percent))
	for i, percent := range f.percent {
		if !(percent > 0 && percent <= 100) || i > 0 && percent <= f.percent[i-1] {
			return fmt.Errorf("cache: --sizes %v: want per cent above 0 and at most 100, the smallest first", f.percent)
		}
		shares[i] = percent / 100
	}
	if len(shares) == 0 || len(f.policies) == 0 {
		return fmt.Errorf("cache: %d sizes and %d policies show nothing: want at least 1 of each", len(shares), len(f.policies))
	}
	traces, err := f.load(cmd.InOrStdin())
	if err != nil {
		return fmt.Errorf("cache: %w", err)
	}
	all := []hitratio.Result{}
	for _, t := range traces {
		results, err := hitratio.Compare(t, f.policies, shares)
		if err != nil {
			return fmt.Errorf("cache: %w", err)
		}
		all = append(all, results...)
	}
	table := cacheTable(traces, all, len(shares))
	if f.asJSON {
		err = writeJSON(cmd.OutOrStdout(), all)
	} else {
		_, err = fmt.Fprint(cmd.OutOrStdout(), table)
	}
	if err != nil || f.out == "" {
		return err
	}
	dir := filepath.Join(f.out, "eviction")
	if err := f.write(dir, all, table); err != nil {
		return err
	}
	fmt.Fprintln(cmd.ErrOrStderr(), "cache: written to", dir)
	return nil
}

// load makes and reads the traces.
// Each is in memory as a whole, since the optimum has to know the future.
func (f *cacheFlags) load(stdin io.Reader) (traces []*hitratio.Trace, err error) {
	for _, name := range f.generate {
		t, err := hitratio.Generate(name, f.accesses, f.seed)
		if err != nil {
			return nil, err
		}
		traces = append(traces, t)
	}
	for _, path := range f.traces {
		t, err := readTrace(path, stdin)
		if err != nil {
			return nil, err
		}
		traces = append(traces, t)
	}
	return traces, nil
}

// readTrace gives a trace the last name of its file: results are to be the same wherever it lies.
func readTrace(path string, stdin io.Reader) (*hitratio.Trace, error) {
	if path == "-" {
		return hitratio.Read("standard input", stdin)
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return hitratio.Read(filepath.Base(path), file)
}

// cacheTable has a part for each trace, a row for each policy and a column for each size. Results come in this order.
// It counts on the order in which hitratio.Compare gives results: for each trace policy by policy, and for each of these
// size by size.
func cacheTable(traces []*hitratio.Trace, all []hitratio.Result, sizes int) string {
	var b strings.Builder
	perTrace := len(all) / len(traces)
	for i, t := range traces {
		results := all[i*perTrace : (i+1)*perTrace]
		fmt.Fprintf(&b, "%s: %d accesses to %d objects; found, in per cent, with a cache of\n%-12s", t.Name, len(t.Accesses), len(t.Bytes), "")
		for _, r := range results[:sizes] {
			fmt.Fprintf(&b, " %7s", strconv.FormatFloat(100*r.CacheShare, 'g', 4, 64)+"%")
		}
		for j, r := range results {
			if j%sizes == 0 {
				fmt.Fprintf(&b, "\n%-12s", r.Policy)
			}
			fmt.Fprintf(&b, " %7.2f", 100*r.HitRatio)
		}
		b.WriteString("\n\n")
	}
	return b.String()
}

// write writes the manifest, a row for each measurement, the table, and a picture of each trace when there are sizes to draw a line through.
// Runs with the same flags write the same rows: only the manifest has a time.
func (f *cacheFlags) write(dir string, all []hitratio.Result, table string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	// Of the recorder only the manifest is used: nothing is timed here, and hits are no rows of it.
	manifest := record.New("eviction", io.Discard).Manifest
	manifest.Notes = []string{fmt.Sprintf("seed %d", f.seed)}
	text, err := json.MarshalIndent(manifest, "", "  ")
	if err != nil {
		return err
	}
	rows := [][]string{{"trace", "policy", "cache_share", "cache_bytes", "accesses", "hits", "hit_ratio", "bytes_hit_ratio"}}
	number := func(x float64) string { return strconv.FormatFloat(x, 'f', -1, 64) }
	for _, r := range all {
		rows = append(rows, []string{r.Trace, r.Policy, number(r.CacheShare), strconv.FormatInt(r.CacheBytes, 10), strconv.Itoa(r.Accesses),
			strconv.Itoa(r.Hits), number(r.HitRatio), number(r.BytesRatio)})
	}
	var raw strings.Builder
	if err := csv.NewWriter(&raw).WriteAll(rows); err != nil {
		return err
	}
	for name, content := range map[string]string{"manifest.json": string(text) + "\n", "table.txt": table, "raw.csv": raw.String()} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644); err != nil {
			return err
		}
	}
	if len(f.percent) < 2 {
		return nil
	}
	perTrace := len(f.policies) * len(f.percent)
	for ; len(all) > 0; all = all[perTrace:] {
		if err := drawTrace(dir, all[:perTrace], f.percent); err != nil {
			return err
		}
	}
	return nil
}

// drawTrace draws what the policies found of one trace. Without a hit there is no picture.
func drawTrace(dir string, results []hitratio.Result, percent []float64) error {
	var curves []plot.Curve
	most := 0.0
	for i, r := range results {
		if i%len(percent) == 0 {
			curves = append(curves, plot.Curve{Label: r.Policy, Xs: percent})
		}
		c := &curves[len(curves)-1]
		c.Ys = append(c.Ys, 100*r.HitRatio)
		most = max(most, 100*r.HitRatio)
	}
	if most == 0 {
		return nil
	}
	name := results[0].Trace
	// The axis ends at a multiple of ten that leaves some room above the highest curve, and at 100 at most.
	return plot.Curves(filepath.Join(dir, strings.ReplaceAll(name, " ", "-")+".png"), "Accesses found in the cache, by eviction policy: "+name,
		"size of the cache, per cent of all objects (logarithmic)", "per cent of accesses", math.Min(100, math.Ceil(most/10+.2)*10), curves...)
}
