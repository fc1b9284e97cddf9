package testcluster

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// TestSmoke is the one test of make test that runs the forebay binary. It writes a file to a
// secured cluster, kills the leader, and finds the file in the cluster and in the under store.
func TestSmoke(t *testing.T) {
	if testing.Short() {
		t.Skip("slow: builds forebay")
	}

	under := t.TempDir()
	c, err := Start(Config{
		Binary: testenv.Forebay(t), Dir: t.TempDir(), Masters: 3, Workers: 1, Capacity: "64MiB", RootURI: under,
		TLS: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	files, err := c.Client(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if err := c.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	if err := files.WriteFile(ctx, "/f", []byte("hello")); err != nil {
		t.Fatal(err)
	}

	var leader *Node
	testenv.Until(t, "a master leads", func() bool {
		leader = c.Leader(ctx)
		return leader != nil
	})
	leader.Kill()

	if got, err := files.ReadFile(ctx, "/f"); string(got) != "hello" {
		t.Errorf("after the failover, the file has %q: %v", got, err)
	}
	if got, err := os.ReadFile(filepath.Join(under, "f")); string(got) != "hello" {
		t.Errorf("the under store has %q: %v", got, err)
	}
}
