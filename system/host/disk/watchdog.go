package disk

import (
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/host"
)

// DefaultStallTimeout is how long an operation may take before its disk counts as stalled.
const DefaultStallTimeout = 10 * time.Second

// Watchdog detects a disk that has stopped making progress. A system call on such a disk neither
// fails nor can be canceled, so the only sign is an operation that does not end. It is safe for
// concurrent use.
type Watchdog struct {
	h       host.Host
	timeout time.Duration

	mu      sync.Mutex
	began   []time.Time // by Operation; zero for an unused element
	unused  []Operation
	scanned time.Time // when Stalled last examined began
	stalled bool      // what it found
}

// Operation identifies a disk operation in progress.
type Operation int

// NewWatchdog returns a watchdog for which an operation that takes longer than timeout is a stall.
func NewWatchdog(h host.Host, timeout time.Duration) *Watchdog {
	return &Watchdog{h: h, timeout: timeout}
}

// Begin records the start of an operation. Use it as in: defer w.End(w.Begin()).
func (w *Watchdog) Begin() Operation {
	now := w.h.Now()
	w.mu.Lock()
	defer w.mu.Unlock()

	if len(w.unused) == 0 {
		w.began = append(w.began, now)
		return Operation(len(w.began) - 1)
	}

	op := w.unused[len(w.unused)-1]
	w.unused = w.unused[:len(w.unused)-1]
	w.began[op] = now
	return op
}

// End records the end of an operation.
func (w *Watchdog) End(op Operation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.began[op] = time.Time{}
	w.unused = append(w.unused, op)
}

// Timeout returns the time after which an operation is a stall.
func (w *Watchdog) Timeout() time.Duration { return w.timeout }

// Stalled reports whether an operation has been in progress for longer than the timeout. It is
// cheap enough to call for every request, because it reuses its result for a hundredth of the
// timeout.
func (w *Watchdog) Stalled() bool {
	now := w.h.Now()
	w.mu.Lock()
	defer w.mu.Unlock()

	if now.Sub(w.scanned).Abs() >= w.timeout/100 {
		w.scanned = now
		w.stalled = slices.ContainsFunc(w.began, func(t time.Time) bool {
			return !t.IsZero() && now.Sub(t) > w.timeout
		})
	}
	return w.stalled
}
