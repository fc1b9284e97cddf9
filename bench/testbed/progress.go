package testbed

import (
	"os"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"

	"github.com/forebay/forebay/workloads"
)

// barMu is held while a progress bar is visible. A terminal line can show only one bar, so a phase
// that overlaps another one gets none.
var barMu sync.Mutex

// showProgress returns a watcher that shows a progress bar for each phase, if progress goes to a
// terminal.
func (b *Testbed) showProgress(system string) workloads.Watcher {
	return func(p *workloads.Phase) func(bool) {
		if f, ok := b.cfg.Progress.(*os.File); !ok || !term.IsTerminal(int(f.Fd())) || !barMu.TryLock() {
			return func(bool) {}
		}

		// The bar has one extra step, because a full bar would print a line break.
		bar := progressbar.NewOptions64(p.Items+1, progressbar.OptionSetWriter(b.cfg.Progress),
			progressbar.OptionSetDescription(system+": "+p.Label()), progressbar.OptionFullWidth(),
			progressbar.OptionShowIts(), progressbar.OptionSetItsString(p.Unit))
		ended, drawn := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(drawn)
			for tick := time.Tick(200 * time.Millisecond); ; {
				select {
				case <-tick:
					_ = bar.Set64(p.Done()) // Drawing errors are harmless.
				case <-ended:
					_ = bar.Clear()
					return
				}
			}
		}()

		return func(bool) {
			close(ended)
			<-drawn
			barMu.Unlock()
		}
	}
}
