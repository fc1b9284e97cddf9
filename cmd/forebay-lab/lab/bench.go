package lab

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/data"
	"github.com/forebay/forebay/bench/metadata"
	"github.com/forebay/forebay/bench/record"
)

// benchGroup is a named group of benchmarks. run adds rows to the configuration's recorder. It
// returns an error if any operation failed or returned a wrong result, in which case the command
// discards all rows.
type benchGroup struct {
	name string
	run  func(metadata.Config) error
}

// minFiles is the smallest value of --files that gives every caller in every benchmark at least one
// operation. The limiting benchmark is unary creates, which divides files/20 creates among 64
// callers.
const minFiles = 2_000

// benchCommand returns the bench command. It runs the groups sequentially so that they do not
// disturb each other, and writes no results if any group fails.
func benchCommand() *cobra.Command {
	var binary, out, match, profile string
	var runs, files int
	var only []string
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Benchmark metadata and data operations",
		Long: `Measure how many metadata operations per second the masters can serve, and how fast clients can
read and write files. The command runs everything on this machine and prints a table.

The benchmarks come in groups, which --only selects:
  lookups  path lookups in the master's inode store
  journal  appends to the master's journal (its Raft log), without the rest of the master
  creates  durable file creates on one master, without the network
  quorum   creates and stats on clusters of 1, 3 and 5 masters
  network  stats and creates over gRPC, sent one by one and in batches
  data     uncached and cached reads, and writes of each write type

Machine speed varies over time, so compare figures only within one run.`,
		Example: `  forebay-lab bench --out results
  forebay-lab bench --only lookups,creates --runs 5
  forebay-lab bench --only quorum --files 200000
  forebay-lab bench --only network --match 'create coalesced'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			parts := []benchGroup{
				{"lookups", metadata.Lookups},
				{"journal", func(c metadata.Config) error { return metadata.Journal(cmd.Context(), c) }},
				{"creates", func(c metadata.Config) error { return metadata.Creates(cmd.Context(), c) }},
				{"quorum", func(c metadata.Config) error { return metadata.Quorums(cmd.Context(), c) }},
				{"network", func(c metadata.Config) error { return metadata.Network(cmd.Context(), c) }},
				{"data", func(c metadata.Config) error {
					return data.Run(cmd.Context(), data.Config{Binary: c.Binary, Runs: c.Runs, Rec: c.Rec})
				}},
			}
			// Reject a misspelled group, which would otherwise succeed without measuring anything.
			for _, name := range only {
				if !slices.ContainsFunc(parts, func(p benchGroup) bool { return p.name == name }) {
					return fmt.Errorf(
						"bench: unknown group %q: want lookups, journal, creates, quorum, network or data", name)
				}
			}
			if runs < 1 || files < minFiles {
				return fmt.Errorf("bench: --runs %d, --files %d: want at least 1 run and %d files",
					runs, files, minFiles)
			}
			stop, err := startProfile(profile)
			if err != nil {
				return err
			}
			defer func() { _ = stop() }()
			// experiment is the name of the results directory.
			experiment := "first-slice"
			if len(only) == 1 && only[0] == "quorum" {
				experiment = only[0]
			}
			rec := record.New(experiment, cmd.ErrOrStderr())
			for _, p := range parts {
				// --match applies only to metadata benchmarks, so it excludes the data group.
				if len(only) > 0 && !slices.Contains(only, p.name) || match != "" && p.name == "data" {
					continue
				}
				fmt.Fprintf(cmd.ErrOrStderr(), "bench: %s\n", p.name)
				if err := p.run(metadata.Config{
					Binary: binary, Runs: runs, Files: files, Match: match, Rec: rec,
				}); err != nil {
					return err
				}
			}
			if rec.Empty() {
				return fmt.Errorf("bench: no benchmark in the selected groups matches %q", match)
			}
			fmt.Fprint(cmd.OutOrStdout(), rec.Table())
			if out == "" {
				return nil
			}
			dir, err := rec.Write(out)
			fmt.Fprintln(cmd.ErrOrStderr(), "bench: written to", dir)
			return err
		},
	}
	binaryFlag(cmd, &binary)
	cmd.Flags().StringVar(&out, "out", "", "save the table and raw data in this directory (default: print only)")
	cmd.Flags().IntVar(&runs, "runs", 3, "number of measured runs per benchmark, after one warm-up run")
	cmd.Flags().IntVar(&files, "files", 400_000, "number of files that each run looks up or creates")
	cmd.Flags().StringSliceVar(&only, "only", nil,
		"groups to run: lookups, journal, creates, quorum, network, data (default: all)")
	cmd.Flags().StringVar(&match, "match", "", "run only metadata benchmarks whose name contains this string")
	cmd.Flags().StringVar(&profile, "cpuprofile", "", "write a CPU profile of this process to `file`")
	return cmd
}
