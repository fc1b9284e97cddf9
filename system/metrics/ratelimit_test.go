package metrics

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestRateLimited(t *testing.T) {
	var out strings.Builder
	handler := RateLimited(slog.New(slog.NewTextHandler(&out, nil))).With("node", "m1").Handler()
	log := func(at time.Duration, message string) {
		_ = handler.Handle(t.Context(), slog.NewRecord(time.Unix(1000, 0).Add(at), slog.LevelError, message, 0))
	}
	for range 1000 {
		log(0, "full")
	}

	log(0, "other")
	log(logWindow, "full")
	if text := out.String(); strings.Count(text, "\n") != logsPerWindow+2 || !strings.HasSuffix(text, "dropped=980\n") {
		t.Errorf("logged:\n%s", text)
	}

	out.Reset()
	for i := range 10 * maxLogMessages {
		log(logWindow, fmt.Sprint(i))
	}

	if lines := strings.Count(out.String(), "\n"); lines > maxLogMessages+logsPerWindow {
		t.Errorf("%d distinct messages were logged in one window", lines)
	}
}
