package metacache

import (
	"context"
	"testing"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// inVirtualTime runs body with a client whose masters follow the scripts.
func inVirtualTime(
	t *testing.T, cfg session.Config, scripts clienttest.Scripts,
	body func(host.Host, *testClient, []*clienttest.FakeMaster),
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
		body(h, &testClient{c.As(cfg.Identity), New(c)}, masters)
	})
}

// testClient is a view together with its cache.
type testClient struct {
	*session.View
	cache *Cache
}

func (c *testClient) As(who dfs.Identity) *testClient { return &testClient{c.Conn.As(who), c.cache} }

func (c *testClient) Stat(ctx context.Context, path dfs.Path) (*dfs.FileStatus, error) {
	return c.View.Stat(ctx, path, nil)
}
