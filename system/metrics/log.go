package metrics

import (
	"io"
	"log/slog"
	"strings"

	"github.com/forebay/forebay/system/dfs"
)

// NewLogger returns a logger that writes to w in the given format (text or json), at or above the
// given level (debug, info, warn or error). Both are case-insensitive, and an unknown one is
// InvalidArgument.
func NewLogger(w io.Writer, level, format string) (*slog.Logger, error) {
	var minLevel slog.Level
	if err := minLevel.UnmarshalText([]byte(level)); err != nil {
		return nil, dfs.Errorf(dfs.InvalidArgument, "set up logging", level,
			"no such level: want debug, info, warn or error")
	}

	options := &slog.HandlerOptions{Level: minLevel}
	switch strings.ToLower(format) {
	case "text":
		return slog.New(slog.NewTextHandler(w, options)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, options)), nil
	}
	return nil, dfs.Errorf(dfs.InvalidArgument, "set up logging", format, "no such format: want text or json")
}
