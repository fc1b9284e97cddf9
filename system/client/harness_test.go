package client

import (
	"testing"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/host"
)

// inVirtualTime runs body with a client whose masters follow the scripts.
func inVirtualTime(
	t *testing.T, cfg Config, scripts clienttest.Scripts, body func(host.Host, *Client, []*clienttest.FakeMaster),
) {
	t.Helper()
	clienttest.Run(t, scripts, func(h host.Host, addresses []string, masters []*clienttest.FakeMaster) {
		cfg.Host, cfg.Masters = h, addresses
		c, err := New(cfg)
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		body(h, c, masters)
	})
}

// InVirtualTime makes inVirtualTime available to the external tests.
var InVirtualTime = inVirtualTime

// OpenParts returns the number of cache files that c has open for short-circuit reads.
func OpenParts(c *Client) int64 { return c.p.Data.Buffers().OpenExtents }

// Prefetching reports whether f has a stream open to prefetch strided reads.
func Prefetching(f *File) bool { return f.f.Prefetching() }
