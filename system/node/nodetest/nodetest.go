// Package nodetest runs a cluster within a test's process. Package testcluster runs real processes.
package nodetest

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/node"
)

// ports is the number of ports that an embedded cluster may use.
const ports = 81

// Embedded runs a master and a worker in this process until the test ends. It returns a client for
// the user root and the directory that is mounted at /.
func Embedded(t testing.TB) (c *client.Client, under string) {
	t.Helper()
	cluster, under := Cluster(t)
	c, err := hostclient.On(host.NewReal(), client.Config{
		Masters:  cluster.Masters(),
		Identity: dfs.Identity{User: "root", Groups: []string{"root"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() }) // runs before the cluster stops
	return c, under
}

// Cluster is like Embedded but returns the cluster, for tests that create their own clients or stop
// it early.
func Cluster(t testing.TB) (cluster *node.Cluster, under string) {
	t.Helper()
	dir := t.TempDir()
	return Start(t, node.UpConfig{Dir: dir, Masters: 1, Workers: 1, Capacity: "256MiB"}), filepath.Join(dir, "under")
}

// Start runs a cluster on free ports until the test ends, and waits until it is ready.
func Start(t testing.TB, cfg node.UpConfig) *node.Cluster {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	port, err := hosttest.FreePorts(ports)
	if err != nil {
		t.Fatal(err)
	}

	cfg.Port = port
	cfg.Exported = []string{"/"} // The parent of t.TempDir is private.
	cluster, err := node.StartCluster(host.NewReal(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stop, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		if err := cluster.Stop(stop); err != nil {
			t.Error(err)
		}
	})

	if err := cluster.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	return cluster
}
