package study

import (
	"fmt"
	"io"
	"os"
	"sync"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
)

// progress prints a line for each finished run, and on a terminal a bar below them. It is safe for
// concurrent use.
type progress struct {
	mu          sync.Mutex
	out         io.Writer
	bar         *progressbar.ProgressBar
	done, total int
}

func newProgress(out io.Writer, pending, total int) *progress {
	if pending < total {
		fmt.Fprintf(out, "%d of %d runs are already done\n", total-pending, total)
	}
	barOut := io.Discard
	if f, ok := out.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		barOut = out
	}
	return &progress{out: out, done: total - pending, total: total, bar: progressbar.NewOptions(max(pending, 1),
		progressbar.OptionSetWriter(barOut), progressbar.OptionFullWidth(), progressbar.OptionClearOnFinish(),
		progressbar.OptionSetRenderBlankState(true))}
}

// finished reports a run. Its outcome is nil if it failed.
func (p *progress) finished(r Run, o *Outcome) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.done++
	result := "FAILED"
	if o != nil {
		result = fmt.Sprintf("%.1f s, %s", o.WallSeconds, Gigabytes(int64(o.PeakBytes)))
		for _, warning := range o.Warnings {
			result += "\n  WARNING " + warning
		}
	}

	_ = p.bar.Clear() // Drawing errors are harmless.
	fmt.Fprintf(p.out, "[%d/%d] %v: %s\n", p.done, p.total, r, result)
	_ = p.bar.Add(1)
}

func (p *progress) end() { _ = p.bar.Clear() }
