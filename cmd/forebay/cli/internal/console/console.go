// Package console prints a command's results, errors and progress. It never contacts a cluster.
package console

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"

	"golang.org/x/term"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/metrics"
)

// Streams are a process's standard streams.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
}

// Console is the input and output of one invocation of the command. Only the command's goroutine
// uses it, except that concurrent file copies call PrintError while holding a lock of their own.
type Console struct {
	Streams
	Buffered *bufio.Writer // buffers Out; flushed on exit and before long waits
	Format   string        // "table" or "json"
	Quiet    bool          // hides progress

	muted atomic.Bool
}

// New returns a Console on the given streams.
func New(streams Streams) *Console {
	return &Console{Streams: streams, Buffered: bufio.NewWriter(streams.Out)}
}

// IsTerminal reports whether stream is a file that refers to a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Confirm asks a question on standard error, and reports whether the next line of standard input
// says yes. It returns false if ctx ends first.
func (con *Console) Confirm(ctx context.Context, h host.Host, question string) bool {
	_, _ = fmt.Fprintf(con.Err, "%s [y/N] ", question)

	// An interrupt cancels ctx, but does not end the read.
	var answer string
	answered := h.NewEvent()
	h.Go("read-answer", func() {
		_, _ = fmt.Fscanln(con.In, &answer) // An error leaves no answer, which means no.
		answered.Set()
	})
	if answered.Wait(ctx) != nil {
		return false
	}
	return strings.EqualFold(answer, "y") || strings.EqualFold(answer, "yes")
}

// Logger returns a logger that writes to standard error with the configured level and format.
func (con *Console) Logger(c *config.Config) (*slog.Logger, error) {
	return metrics.NewLogger(con.Err, c.Log.Level, c.Log.Format)
}
