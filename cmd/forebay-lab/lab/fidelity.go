package lab

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/fidelity"
	"github.com/forebay/forebay/bench/record"
)

// fidelityCommand returns the fidelity command. An inaccurate model is reported but is not an
// error; scripts that need a bound can read the JSON report.
func fidelityCommand() *cobra.Command {
	cfg := fidelity.Config{Seed: 1}
	var from, out string
	asJSON := false
	cmd := &cobra.Command{
		Use:   "fidelity",
		Short: "Compare the simulator's predictions with real processes",
		Long: `Measure how accurately the simulator predicts the performance of real processes. The command runs
the same workloads on real processes and in the simulator. It prints the throughput and the median
and 99th percentile latency of both, with the simulator's relative error.

The simulator needs a cost model, which holds the cost of each operation on this machine (see
'calibrate'). Without --model, the command measures one itself, using different workloads. That
is more accurate than an older model, because machine speed varies over time.`,
		Example: `  forebay-lab fidelity --out results
  forebay-lab fidelity --model model.json --json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := checkFidelity("fidelity", cfg); err != nil {
				return err
			}
			m, err := loadModel(from)
			if err != nil {
				return err
			}
			raw := &bytes.Buffer{}
			cfg.Progress, cfg.Raw = cmd.ErrOrStderr(), raw
			report, err := fidelity.CalibrateAndRun(cmd.Context(), cfg, m)
			if err != nil {
				return err
			}
			if asJSON {
				err = writeJSON(cmd.OutOrStdout(), report)
			} else {
				_, err = io.WriteString(cmd.OutOrStdout(), report.Table())
			}
			if err == nil && out != "" {
				var dir string
				dir, err = writeFidelity(out, report, raw.Bytes())
				fmt.Fprintln(cmd.ErrOrStderr(), "fidelity: written to", dir)
			}
			return err
		},
	}
	fidelityFlags(cmd, &cfg)
	f := cmd.Flags()
	f.StringVar(&from, "model", "", "cost model `file` written by calibrate (default: calibrate first)")
	f.StringVar(&out, "out", "",
		"save the table, raw data and cost model in `dir`/fidelity/TIME (default: print only)")
	f.Uint64Var(&cfg.Seed, "seed", 1, "random seed for the simulator")
	f.BoolVar(&asJSON, "json", false, "print the report as JSON")
	return cmd
}

// writeFidelity writes the report and its inputs to a new time-stamped directory, which it returns.
// The cost model is included, so that the simulated results can be reproduced on any machine.
func writeFidelity(dir string, r *fidelity.Report, raw []byte) (string, error) {
	manifest := record.New("fidelity", io.Discard).Manifest
	to := filepath.Join(dir, "fidelity", manifest.Time.Format("20060102-150405"))
	if err := os.MkdirAll(to, 0o755); err != nil {
		return "", err
	}
	indented := func(v any) []byte {
		text, err := json.MarshalIndent(v, "", "  ")
		if err != nil {
			panic(err) // plain data always marshals
		}
		return append(text, '\n')
	}
	model, err := r.Model.Encode()
	if err != nil {
		return "", err
	}
	for name, text := range map[string][]byte{
		"manifest.json": indented(manifest), "report.json": indented(r), "model.json": model,
		"table.md": []byte(r.Table()), "raw.csv": append([]byte(fidelity.RawHeader), raw...),
	} {
		if err := os.WriteFile(filepath.Join(to, name), text, 0o644); err != nil {
			return "", err
		}
	}
	return to, nil
}
