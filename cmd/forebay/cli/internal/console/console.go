// Package console prints a command's results, errors and progress. It never contacts a cluster.
package console

import (
	"bufio"
	"io"
	"log/slog"
	"os"
	"sync/atomic"

	"golang.org/x/term"

	"github.com/forebay/forebay/system/config"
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

// Logger returns a logger that writes to standard error with the configured level and format.
func (con *Console) Logger(c *config.Config) (*slog.Logger, error) {
	return metrics.NewLogger(con.Err, c.Log.Level, c.Log.Format)
}
