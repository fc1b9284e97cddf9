package cli

import (
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
)

// maxListBytes bounds what is read of a list: about a million paths.
const maxListBytes = 64 << 20

// takeList gives a command --from-file, whose lines come behind its arguments. The command is run for one job's worth of them after the other; an error of one
// keeps none of the others from running, unless there is no cluster to ask.
func (a *app) takeList(cmd *cobra.Command) {
	name := cmd.Flags().String("from-file", "", "take paths from this local `file` too, one a line; each thousand is a job of its own; -: standard input")
	check, run := cmd.Args, cmd.RunE
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if *name != "" {
			return nil
		}
		return check(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *name == "" {
			return run(cmd, args)
		}
		listed, err := a.readList(*name)
		if err != nil {
			return dfs.Wrap(err, "read --from-file", *name)
		}
		var failed failures
		for paths := append(args, listed...); ; {
			n := oneJob(paths)
			err := run(cmd, paths[:n])
			failed.add(a, err)
			if paths = paths[n:]; len(paths) == 0 || cmd.Context().Err() != nil || dfs.IsKind(err, dfs.Unavailable) || dfs.IsKind(err, dfs.DeadlineExceeded) {
				return failed.result()
			}
		}
	}
}

// oneJob is how many of the first paths a job takes.
func oneJob(paths []string) (n int) {
	for bytes := 0; n < min(len(paths), job.MaxPaths); n++ {
		if bytes += len(paths[n]); bytes > job.MaxPathBytes && n > 0 {
			break
		}
	}
	return n
}

// readList gives the lines of a file that are not empty. Spaces belong to the names.
func (a *app) readList(name string) ([]string, error) {
	in := a.In
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, localError("open", name, err)
		}
		defer func() { _ = f.Close() }() // only read from
		in = f
	}
	text, err := io.ReadAll(io.LimitReader(in, maxListBytes+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxListBytes {
		return nil, dfs.Errorf(dfs.InvalidArgument, "read list", name, "it is too long: split it, or name directories or patterns")
	}
	paths := strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' || r == '\r' })
	for _, p := range paths {
		if _, err := dfs.ParsePath(p); err != nil {
			return nil, err
		}
	}
	return paths, nil
}
