package cli

import (
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/dfs"
)

// maxListBytes bounds what is read of a list. It is more than a job's paths may have, so that mostly the master says what is too much.
const maxListBytes = 1 << 20

// takeList gives a command --from-file, whose lines come behind its arguments.
func (a *app) takeList(cmd *cobra.Command) {
	name := cmd.Flags().String("from-file", "", "take paths from this local `file` too, one a line, up to 1000 in all; -: standard input")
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
		return run(cmd, append(args, listed...))
	}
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
		return nil, dfs.Errorf(dfs.InvalidArgument, "read list", name, "it is too long for one job: split it, or name directories or patterns")
	}
	paths := strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' || r == '\r' })
	for _, p := range paths {
		if _, err := dfs.ParsePath(p); err != nil {
			return nil, err
		}
	}
	return paths, nil
}
