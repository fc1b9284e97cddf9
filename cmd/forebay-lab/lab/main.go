package lab

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/forebay/forebay/bench/floor"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/study"
)

// Main runs forebay-lab with the process's arguments, and exits if the command fails. A program
// that registers its own policies calls it afterwards; see docs/guide/own-policy.md.
func Main() {
	study.RunIfChild()
	remotestore.RunIfChild()
	floor.RunIfChild()

	ctx := untilInterrupted()
	if err := Command().ExecuteContext(ctx); err != nil {
		if ctx.Err() != nil {
			err = fmt.Errorf("interrupted: %w", err)
		}
		fmt.Fprintln(os.Stderr, "forebay-lab:", err)
		os.Exit(ExitCode(err))
	}
}

// untilInterrupted returns a context that the first termination signal cancels, so that the command
// can stop its processes and remove its files. A second signal ends the program at once.
func untilInterrupted() context.Context {
	// A closed pipe on standard output must not end the program before it has cleaned up.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	if !signal.Ignored(syscall.SIGHUP) { // nohup ignores it
		signal.Notify(signals, syscall.SIGHUP)
	}

	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		<-signals
		fmt.Fprintln(os.Stderr, "\nforebay-lab: stopping and cleaning up; interrupt again to quit at once")
		cancel()

		for s := range signals {
			if s != syscall.SIGHUP { // A terminal that closes can send SIGHUP twice.
				break
			}
		}

		fmt.Fprintf(os.Stderr, "forebay-lab: quit without cleaning up. Look for FUSE mounts and directories named "+
			"forebay-* in %s, and for forebay-workload-* in your targets.\n", os.TempDir())
		os.Exit(1)
	}()
	return ctx
}
