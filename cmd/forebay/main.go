// Command forebay is a distributed caching file system: every role of a cluster, and the tools of its users and
// operators, in one binary. Package cli holds the commands; this one only hands over what a process has.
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

// main is mount(8)'s helper, too, when it is called by a name that begins with "mount.".
func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends the process at once
	args := os.Args[1:]
	if strings.HasPrefix(filepath.Base(os.Args[0]), "mount.") {
		args = cli.MountHelper(args)
	}
	code := cli.Main(ctx, args, cli.Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr}, os.Environ())
	stop()
	os.Exit(code)
}
