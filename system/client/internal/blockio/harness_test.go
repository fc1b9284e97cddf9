package blockio

import (
	"testing"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/host"
)

// inVirtualTime runs body with a client whose masters follow the scripts.
func inVirtualTime(
	t *testing.T, cfg session.Config, scripts clienttest.Scripts,
	body func(host.Host, *Client, []*clienttest.FakeMaster),
) {
	t.Helper()
	clienttest.Run(t, scripts, func(h host.Host, addresses []string, masters []*clienttest.FakeMaster) {
		cfg.Host, cfg.Masters = h, addresses
		c, err := session.NewConn(cfg, nil)
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		body(h, New(c.As(cfg.Identity), nil), masters)
	})
}
