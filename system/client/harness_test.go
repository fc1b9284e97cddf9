package client

import (
	"testing"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/parts"
	"github.com/forebay/forebay/system/host"
)

// inVirtualTime runs body with a client whose masters follow the scripts.
func inVirtualTime(
	t *testing.T, cfg Config, scripts clienttest.Scripts, body func(host.Host, *Client, []*clienttest.FakeMaster),
) {
	t.Helper()
	inEnvironment(t, cfg, parts.Environment{}, scripts, body)
}

// inEnvironment is like inVirtualTime, with the settings of env.
func inEnvironment(
	t *testing.T, cfg Config, env parts.Environment, scripts clienttest.Scripts,
	body func(host.Host, *Client, []*clienttest.FakeMaster),
) {
	t.Helper()
	clienttest.Run(t, scripts, func(h host.Host, addresses []string, masters []*clienttest.FakeMaster) {
		env.Host = h
		cfg.Masters = addresses
		c, err := newClient(cfg, env)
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
