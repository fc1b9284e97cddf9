package metrics

import (
	"bytes"
	"log/slog"
	"sync"
)

// Limits of a RecentLog.
const (
	recentLines     = 1000
	recentLineBytes = 2048
)

// RecentLog keeps the last 1,000 lines of a log in memory, for support bundles. The zero value is
// ready to use. It is safe for concurrent use.
type RecentLog struct {
	mu    sync.Mutex
	lines [recentLines][]byte
	next  int
}

// Tee returns a logger that writes to log, and also to r at level info and above.
func (r *RecentLog) Tee(log *slog.Logger) *slog.Logger {
	return slog.New(slog.NewMultiHandler(log.Handler(), slog.NewTextHandler(r, nil)))
}

// Write adds one line. A long line is cut off.
func (r *RecentLog) Write(line []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	text := bytes.TrimSuffix(line[:min(len(line), recentLineBytes)], []byte("\n"))
	r.lines[r.next] = append(append(r.lines[r.next][:0], text...), '\n')
	r.next = (r.next + 1) % recentLines
	return len(line), nil
}

// Text returns the lines, oldest first.
func (r *RecentLog) Text() (text []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range recentLines {
		text = append(text, r.lines[(r.next+i)%recentLines]...)
	}
	return text
}
