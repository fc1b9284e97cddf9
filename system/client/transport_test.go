package client_test

import (
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestSharedTransport checks that clients on a shared transport keep their identities, can be
// closed separately, and close with the transport.
func TestSharedTransport(t *testing.T) { testenv.Virtual(t, testSharedTransport) }

func testSharedTransport(t *testing.T) {
	c := newCluster(t, 1)
	transport := c.newClient(c.address)
	root := c.newClientFor(hostclient.Config{
		SharedTransport: transport, Config: client.Config{Identity: dfs.Identity{User: "root"}},
	})
	guest := c.newClientFor(hostclient.Config{
		SharedTransport: transport, Config: client.Config{Identity: dfs.Identity{User: "guest"}},
	})
	c.ok(root.WriteFile(c.ctx, "/secret", []byte("x"), client.WithMode(0o600)))
	_, err := guest.ReadFile(c.ctx, "/secret")
	c.wants(dfs.PermissionDenied, err)

	c.ok(guest.Close())
	_, err = guest.Stat(c.ctx, "/")
	c.wants(dfs.Canceled, err)
	_, err = root.ReadFile(c.ctx, "/secret")
	c.ok(err)

	c.ok(transport.Close())
	c.wants(dfs.Canceled, root.Mkdir(c.ctx, "/late"))
}
