package clients

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/bench/harness"
)

// Usage is the resource usage of a server process.
type Usage struct {
	MemoryBytes int64 `json:"memoryBytes"` // resident set size
	Descriptors int   `json:"descriptors"`
	Goroutines  int   `json:"goroutines"`
	// Open invalidation streams to clients; masters only.
	CallbackStreams int `json:"callbackStreams,omitempty"`
}

// usage returns a server's resource usage from /proc and its metrics endpoint. If the endpoint does
// not respond, the values from it are 0.
func (f *fleet) usage(role string) Usage {
	n := f.c.Nodes(role)[0]
	u := Usage{MemoryBytes: n.Memory(), Descriptors: n.Descriptors()}

	ctx, cancel := context.WithTimeout(f.ctx, 20*time.Second)
	defer cancel()

	if text, err := harness.HTTPGet(ctx, f.httpAddrs[role], "/metrics"); err == nil {
		u.Goroutines = metric(string(text), "go_goroutines")
		u.CallbackStreams = metric(string(text), "forebay_master_callback_streams")
	}
	return u
}

// metric returns the value of a metric in Prometheus text format, or 0 if it is missing.
func metric(text, name string) int {
	for line := range strings.SplitSeq(text, "\n") {
		if value, ok := strings.CutPrefix(line, name+" "); ok {
			number, _ := strconv.ParseFloat(strings.TrimSpace(value), 64)
			return int(number)
		}
	}
	return 0
}
