// Command forebay runs the servers of a Forebay cluster and provides the commands for its users and
// operators. Package cli implements them.
package main

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/forebay/forebay/cmd/forebay/cli"
)

// main runs the forebay command. If the program was invoked under a name that starts with "mount.",
// it first translates the arguments that mount(8) passes to its helpers.
func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second Ctrl-C kills the process.
	args := os.Args[1:]
	if strings.HasPrefix(filepath.Base(os.Args[0]), "mount.") {
		args = cli.MountHelper(args)
	}
	code := cli.Main(ctx, args, cli.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr}, os.Environ())
	stop()
	os.Exit(code)
}
