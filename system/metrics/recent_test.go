package metrics

import (
	"log/slog"
	"strings"
	"testing"
)

// TestRecentLog checks that only the last lines are kept, and that long ones are cut off.
func TestRecentLog(t *testing.T) {
	var recent RecentLog
	log := recent.Tee(slog.New(slog.DiscardHandler))
	for i := range recentLines + 5 {
		log.Info("line", "n", i)
	}

	log.Debug("omitted")
	log.Warn(strings.Repeat("x", 10*recentLineBytes))
	lines := strings.Split(strings.TrimSuffix(string(recent.Text()), "\n"), "\n")
	if len(lines) != recentLines || !strings.HasSuffix(lines[0], "n=6") ||
		len(lines[recentLines-1]) != recentLineBytes {
		t.Errorf("%d lines, from %q", len(lines), lines[0])
	}
}
