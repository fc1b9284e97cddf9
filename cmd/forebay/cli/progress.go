package cli

import (
	"context"
	"io"
	"time"

	"github.com/schollz/progressbar/v3"
)

// progress shows the bytes transferred on standard error. It is safe for concurrent use.
type progress struct{ bar *progressbar.ProgressBar }

// newProgress returns a progress bar labeled what. The bar is invisible with --quiet or --json, or
// if standard error is not a terminal.
func (a *app) newProgress(what string) *progress {
	if a.flags.quiet || a.asJSON() || !isTerminal(a.Err) {
		return &progress{}
	}
	return &progress{bar: progressbar.NewOptions64(0,
		progressbar.OptionSetDescription(what), progressbar.OptionSetWriter(a.Err), progressbar.OptionShowBytes(true),
		progressbar.OptionUseIECUnits(true), progressbar.OptionThrottle(100*time.Millisecond),
		progressbar.OptionClearOnFinish(),
		progressbar.OptionFullWidth(), progressbar.OptionSetPredictTime(true))}
}

// newStepProgress is like newProgress for a known number of steps.
func (a *app) newStepProgress(what string, steps int) *progress {
	if a.flags.quiet || a.asJSON() || !isTerminal(a.Err) {
		return &progress{}
	}
	return &progress{bar: progressbar.NewOptions(steps, progressbar.OptionSetDescription(what),
		progressbar.OptionSetWriter(a.Err), progressbar.OptionShowCount(), progressbar.OptionClearOnFinish(),
		progressbar.OptionFullWidth())}
}

// showWait shows a bar that fills during the time d, until stop is called.
func (a *app) showWait(ctx context.Context, what string, d time.Duration) (stop func()) {
	bar, ended := a.newStepProgress(what, int(d/time.Second)+1), make(chan struct{})
	ctx, cancel := a.h.WithCancel(ctx)
	a.h.Go("progress", func() {
		defer close(ended)
		for a.h.Sleep(ctx, time.Second) == nil {
			bar.advance(1)
		}
		bar.end()
	})
	return func() { cancel(); <-ended }
}

// expect adds bytes to the total, which grows as a walk finds files.
func (p *progress) expect(bytes int64) {
	if p.bar != nil && bytes > 0 {
		p.bar.AddMax64(bytes)
	}
}

// advance counts transferred bytes. Retries are counted again.
func (p *progress) advance(bytes int) {
	if p.bar != nil {
		_ = p.bar.Add(bytes) // Drawing errors are harmless.
	}
}

// end clears the bar.
func (p *progress) end() {
	if p.bar != nil {
		_ = p.bar.Clear()
	}
}

// writer returns a writer that counts the bytes written to w. Without a bar it returns w itself,
// which preserves optimizations such as ReadFrom.
func (p *progress) writer(w io.Writer) io.Writer {
	if p.bar == nil {
		return w
	}
	return countingWriter{w, p}
}

type countingWriter struct {
	w io.Writer
	p *progress
}

// Write implements io.Writer.
func (c countingWriter) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	c.p.advance(n)
	return n, err
}

// reader returns a reader that counts the bytes read from r. Without a bar it returns r itself.
func (p *progress) reader(r io.Reader) io.Reader {
	if p.bar == nil {
		return r
	}
	return countingReader{r, p}
}

type countingReader struct {
	r io.Reader
	p *progress
}

// Read implements io.Reader.
func (c countingReader) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	c.p.advance(n)
	return n, err
}
