package metrics

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// Limits of RateLimited.
const (
	logWindow      = 10 * time.Second
	logsPerWindow  = 20   // records per window with the same message
	maxLogMessages = 1024 // distinct messages that are counted separately in a window
)

// RateLimited returns a logger that passes at most 20 records with the same message per 10 seconds,
// so that a failure in a retry loop cannot fill the disk. The first record of the next window
// reports how many were dropped. Debug records are not limited.
func RateLimited(log *slog.Logger) *slog.Logger {
	return slog.New(limitedHandler{log.Handler(), &logLimits{counts: map[string]logCount{}}})
}

type limitedHandler struct {
	slog.Handler
	limits *logLimits
}

type logLimits struct {
	mu     sync.Mutex
	counts map[string]logCount
}

type logCount struct {
	since   time.Time
	records int
}

// admit reports whether a record may be logged, and how many with the same message were dropped in
// the previous window.
func (l *logLimits) admit(message string, now time.Time) (ok bool, dropped int) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if _, known := l.counts[message]; !known && len(l.counts) >= maxLogMessages {
		for other, c := range l.counts {
			if now.Sub(c.since).Abs() >= logWindow {
				delete(l.counts, other)
			}
		}
		if len(l.counts) >= maxLogMessages {
			message = "" // The remaining messages share one count.
		}
	}

	c := l.counts[message]
	if now.Sub(c.since).Abs() >= logWindow {
		dropped, c = max(c.records-logsPerWindow, 0), logCount{since: now}
	}

	c.records++
	l.counts[message] = c
	return c.records <= logsPerWindow, dropped
}

// Handle implements slog.Handler.
func (h limitedHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelInfo {
		ok, dropped := h.limits.admit(r.Message, r.Time)
		if !ok {
			return nil
		}
		if dropped > 0 {
			r = r.Clone()
			r.Add("dropped", dropped)
		}
	}
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h limitedHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return limitedHandler{h.Handler.WithAttrs(attrs), h.limits}
}

// WithGroup implements slog.Handler.
func (h limitedHandler) WithGroup(name string) slog.Handler {
	return limitedHandler{h.Handler.WithGroup(name), h.limits}
}
