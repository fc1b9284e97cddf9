package connection

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/system/client"
)

// LocalPathsHelp describes how commands read their path operands.
const LocalPathsHelp = `A path is either absolute in the cluster's namespace, such as /a/b, or a local path under a FUSE
mount, such as ~/data/train or ".". A local path selects the cluster of that mount, so it needs no
address. All paths of one command must then be under mounts of that cluster. Results show paths of
the namespace. With -m, every path is one of the namespace. An absolute path that could be either
is refused: make it relative, or give -m.`

// Role is what a command does with an operand.
type Role int

const (
	// NotPath is an operand that names nothing in the cluster, such as the local file of `fs put`.
	NotPath Role = iota
	// Path is an operand that names a file or directory.
	Path
	// Target is a Path that the command may remove or replace, and that therefore must not be
	// guessed.
	Target
)

// Operands are the roles of a command's operands. A single operand has the role First.
type Operands struct{ First, Middle, Last Role }

// The common kinds of command.
var (
	AllPaths  = Operands{Path, Path, Path}
	FirstPath = Operands{First: Path}
	// NoPaths is for a command that may be meant for the cluster of a FUSE mount, but has no paths.
	NoPaths = Operands{}
)

// operand is a path operand, whose text Locate may replace.
type operand struct {
	text *string
	role Role
}

// paths returns those of args that are paths.
func (o Operands) paths(args []string) (paths []operand) {
	for i := range args {
		role := o.Middle
		if i == 0 {
			role = o.First
		} else if i == len(args)-1 {
			role = o.Last
		}

		if role != NotPath {
			paths = append(paths, operand{&args[i], role})
		}
	}
	return paths
}

// Locate chooses the cluster for a command, and replaces local paths in args with paths of that
// cluster's namespace. It must be called before the Dialer is used. The rules are:
//
//   - With -m, Locate does nothing.
//   - A path that leads under a FUSE mount selects that mount's cluster. Then all paths must.
//   - An absolute path is refused if the configured cluster has it too, with another meaning.
//   - A mount that cannot be asked is an error. Its paths never go to the configured cluster.
//   - Without paths and without a configured cluster, the mount of the working directory is used.
//     Otherwise the user's only mount is, unless a master listens at the default address.
func (d *Dialer) Locate(ctx context.Context, operands Operands, args []string) error {
	if len(d.conf.Flags.Masters) > 0 {
		return nil
	}
	return d.locate(ctx, operands.paths(args))
}

// RunOn is like Run, but calls Locate first.
func (d *Dialer) RunOn(
	operands Operands, do func(ctx context.Context, c *client.Client, args []string) error,
) cmdline.RunFunc {
	return d.Located(operands, d.Run(do))
}

// Located returns a RunE function that calls Locate, and then run.
func (d *Dialer) Located(operands Operands, run cmdline.RunFunc) cmdline.RunFunc {
	return func(cmd *cobra.Command, args []string) error {
		if err := d.Locate(cmd.Context(), operands, args); err != nil {
			return err
		}
		return run(cmd, args)
	}
}

// namedMount returns the directory that -m gives in place of addresses, or "".
func (d *Dialer) namedMount() string {
	given := strings.Join(d.conf.Flags.Masters, ",")
	if given == "." || (strings.Contains(given, "/") && !strings.Contains(given, "://")) {
		return given
	}
	return ""
}
