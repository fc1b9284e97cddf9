package clients

import (
	"context"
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

	ctx, cancel := context.WithTimeout(f.ctx, 20*time.Second) // enough for a heavily loaded server
	defer cancel()

	if metrics, err := harness.Scrape(ctx, f.httpAddrs[role]); err == nil {
		u.Goroutines = int(metrics["go_goroutines"])
		u.CallbackStreams = int(metrics["forebay_master_callback_streams"])
	}
	return u
}
