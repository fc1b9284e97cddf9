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

// main acts as a mount(8) helper if the program's name starts with "mount.".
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
