package lab

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/namespace"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/system/ufs/synthetic"
)

func namespaceCommand() *cobra.Command {
	return group("namespace", "Build a master with millions or billions of files",
		`Try Forebay with a very large namespace, without owning a bucket of that size. To reproduce the
published measurements instead, run 'make results ONLY=namespace'.`, namespaceBuildCommand())
}

func namespaceBuildCommand() *cobra.Command {
	cfg := namespace.Config{Masters: 1}
	var files float64
	var samples int
	var flat, asJSON bool
	cmd := &cobra.Command{
		Use: "build", Short: "Import generated files into a real master, and verify them", Args: cobra.NoArgs,
		Long: `Start a master and a worker in --dir, and import a generated listing with a metadata load job, as for
a real bucket. The names, sizes, times and owners imitate common data sets, and depend only on --files.
Then compare a random sample with the generator, and print the speed, disk space and memory.

The command first checks that the disk has room, about 38 bytes per file. If it is interrupted, run it
again to continue. It stops the servers at the end and keeps their state, with the files at /data.`,
		Example: `  forebay-lab namespace build --files 1e6 --dir /tmp/million
  forebay-lab namespace build --files 1e9 --dir /ssd/billion`,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if files < 1 || files > synthetic.MaxFiles || files != math.Trunc(files) || cfg.Dir == "" || samples < 1 {
				return fmt.Errorf(
					"namespace build: give --dir, a whole number of --files from 1 to %g, and --samples above 0",
					float64(synthetic.MaxFiles))
			}

			tree, err := namespace.NewTree(int64(files), flat)
			if err == nil {
				cfg.Dir, err = prepareNamespaceDir(cfg.Dir)
			}
			if err != nil {
				return err
			}

			cfg.Progress = cmd.ErrOrStderr()
			fmt.Fprintf(cfg.Progress, "%s files need up to %s MB in %s\n", plot.Number(files),
				plot.Number(float64(namespace.DiskNeeded(tree.Files()))/1e6), cfg.Dir)
			if err := namespace.CheckSpace(cfg.Dir, tree.Files()); err != nil {
				return err
			}

			c, err := namespace.Start(cmd.Context(), cfg)
			if err != nil {
				return err
			}

			m, err := c.Build(cmd.Context(), tree, min(samples, int(files)))
			if err = errors.Join(err, c.Close()); err != nil {
				return err
			} else if asJSON {
				return writeJSON(cmd.OutOrStdout(), m)
			}

			_, err = fmt.Fprint(cmd.OutOrStdout(), buildSummary(tree, m, cfg.Dir, c.Masters()[0]))
			return err
		},
	}

	binaryFlag(cmd, &cfg.Binary)
	f := cmd.Flags()
	f.Float64Var(&files, "files", 0, "`number` of files, such as 1e6")
	f.StringVar(&cfg.Dir, "dir", "", "`directory` for the servers' state: a new one, or one from an earlier run")
	f.BoolVar(&flat, "flat", false, "put all files into one directory")
	f.IntVar(&samples, "samples", 100_000, "`number` of files to compare with the generator")
	f.BoolVar(&asJSON, "json", false, "print the measurements as JSON")
	return cmd
}

// prepareNamespaceDir creates dir and returns its absolute path. It refuses a directory with other
// contents than those of an earlier build.
func prepareNamespaceDir(dir string) (string, error) {
	const marker = "namespace-build"
	entries, _ := os.ReadDir(dir) // MkdirAll reports any problem.
	if _, err := os.Stat(filepath.Join(dir, marker)); err != nil && len(entries) > 0 {
		return "",
			fmt.Errorf("namespace build: %s is not empty, and is not from an earlier build: use a new directory", dir)
	}
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, marker), nil, 0o644)); err != nil {
		return "", err
	}
	return filepath.Abs(dir)
}

// buildSummary describes a finished build, and how to use it.
func buildSummary(tree *namespace.Tree, m harness.Metrics, dir, address string) string {
	var b strings.Builder
	number := func(metric string) string { return plot.Number(m[metric]) }
	fmt.Fprintf(&b, "files     %s; a random sample of %s matches the generator\n",
		plot.Number(float64(tree.Files())), number("verified"))
	if m["files_per_s"] > 0 {
		fmt.Fprintf(&b, "import    %s s, %s files/s\n", number("wall_s"), number("files_per_s"))
	}

	fmt.Fprintf(&b, "disk      %s MB with the journal; the inode store has %s bytes per file\n",
		number("disk_mb"), number("inode_store_bytes_per_file"))
	fmt.Fprintf(&b, "memory    %s MB in the master, at its peak\n\nTo look around:\n", number("rss_mb.master"))
	fmt.Fprintf(&b, "  forebay master --config %s &\n  forebay --master %s fs du %s\n",
		filepath.Join(dir, "m1.yaml"), address, namespace.Root)
	return b.String()
}
