package console

import (
	"context"
	"io"
	"time"

	"github.com/schollz/progressbar/v3"

	"github.com/forebay/forebay/system/host"
)

// Progress shows the bytes transferred on standard error. It is safe for concurrent use.
type Progress struct{ Bar *progressbar.ProgressBar }

// NewProgress returns a progress bar labeled what. The bar is invisible with --quiet or --json, or
// if standard error is not a terminal.
func (con *Console) NewProgress(what string) *Progress {
	if con.Quiet || con.AsJSON() || !IsTerminal(con.Err) {
		return &Progress{}
	}
	return &Progress{Bar: progressbar.NewOptions64(0,
		progressbar.OptionSetDescription(what), progressbar.OptionSetWriter(con.Err), progressbar.OptionShowBytes(true),
		progressbar.OptionUseIECUnits(true), progressbar.OptionThrottle(100*time.Millisecond),
		progressbar.OptionClearOnFinish(),
		progressbar.OptionFullWidth(), progressbar.OptionSetPredictTime(true))}
}

// NewStepProgress is like NewProgress for a known number of steps.
func (con *Console) NewStepProgress(what string, steps int) *Progress {
	if con.Quiet || con.AsJSON() || !IsTerminal(con.Err) {
		return &Progress{}
	}
	return &Progress{Bar: progressbar.NewOptions(steps, progressbar.OptionSetDescription(what),
		progressbar.OptionSetWriter(con.Err), progressbar.OptionShowCount(), progressbar.OptionClearOnFinish(),
		progressbar.OptionFullWidth())}
}

// ShowWait shows a bar that fills during the time d, until stop is called.
func ShowWait(ctx context.Context, con *Console, h host.Host, what string, d time.Duration) (stop func()) {
	bar := con.NewStepProgress(what, int(d/time.Second)+1)
	ended := make(chan struct{})
	ctx, cancel := h.WithCancel(ctx)
	h.Go("progress", func() {
		defer close(ended)
		for h.Sleep(ctx, time.Second) == nil {
			bar.Advance(1)
		}
		bar.End()
	})
	return func() { cancel(); <-ended }
}

// Expect adds bytes to the total, which grows as a walk finds files.
func (p *Progress) Expect(bytes int64) {
	if p.Bar != nil && bytes > 0 {
		p.Bar.AddMax64(bytes)
	}
}

// Advance counts transferred bytes. Retries are counted again.
func (p *Progress) Advance(bytes int) {
	if p.Bar != nil {
		_ = p.Bar.Add(bytes) // Drawing errors are harmless.
	}
}

// End clears the bar.
func (p *Progress) End() {
	if p.Bar != nil {
		_ = p.Bar.Clear()
	}
}

// Writer returns a writer that counts the bytes written to w. Without a bar it returns w itself,
// which preserves optimizations such as ReadFrom.
func (p *Progress) Writer(w io.Writer) io.Writer {
	if p.Bar == nil {
		return w
	}
	return countingWriter{w, p}
}

type countingWriter struct {
	w io.Writer
	p *Progress
}

// Write implements io.Writer.
func (c countingWriter) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	c.p.Advance(n)
	return n, err
}

// Reader returns a reader that counts the bytes read from r. Without a bar it returns r itself.
func (p *Progress) Reader(r io.Reader) io.Reader {
	if p.Bar == nil {
		return r
	}
	return countingReader{r, p}
}

type countingReader struct {
	r io.Reader
	p *Progress
}

// Read implements io.Reader.
func (c countingReader) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	c.p.Advance(n)
	return n, err
}
