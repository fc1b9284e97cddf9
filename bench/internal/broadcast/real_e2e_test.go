//go:build e2e

package broadcast

import (
	"context"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/testenv"
)

// mapEnv makes the test binary print a file instead. Page faults on a FUSE mount would stall the
// test's own process, which runs the store.
const mapEnv = "BROADCAST_TEST_MAP"

func TestMain(m *testing.M) {
	path := os.Getenv(mapEnv)
	if path == "" {
		os.Exit(m.Run())
	}
	if err := printMapped(path); err != nil {
		log.Fatal(err)
	}
}

func printMapped(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return err
	}

	data, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_PRIVATE)
	if err == nil {
		_, err = os.Stdout.Write(data)
	}
	return err
}

func (c *Cluster) readMapped(ctx context.Context, node int) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	return c.verifyOutput(ctx, node, "env", mapEnv+"="+c.mountedPath(node), self)
}

func (c *Cluster) readWithCLI(ctx context.Context, node int) error {
	return c.verifyOutput(ctx, node, c.fs("cat", c.path())...)
}

func start(t *testing.T, cfg Config) *Cluster {
	if err := Available(); err != nil {
		testenv.Missing(t, "%v", err)
	}

	cfg.Binary = testenv.Forebay(t)
	cfg.Dir = t.TempDir()
	c, err := Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(c.Close)
	return c
}

// readRequests returns the number of READ requests that each mount has served.
func readRequests(t *testing.T, c *Cluster) []int64 {
	const name = `forebay_fuse_requests_total{operation="read",result="ok"}`
	var values []int64
	for _, m := range c.nodes {
		var text strings.Builder
		if err := m.get(t.Context(), &text, "http://"+mountHTTP+"/metrics", nil); err != nil {
			t.Fatal(err)
		}

		var value float64
		_, rest, _ := strings.Cut(text.String(), "\n"+name+" ")
		if _, err := fmt.Sscan(rest, &value); err != nil {
			t.Errorf("%s has no metric %s", m.ip, name)
		}
		values = append(values, int64(value))
	}
	return values
}

func load(t *testing.T, c *Cluster, read Reader, stagger time.Duration) Result {
	t.Helper()
	r, err := c.Load(t.Context(), read, stagger)
	if err != nil {
		t.Fatal(err)
	}

	t.Logf("%.1f s with starts %v apart; copies: %.2f from the store, %.2f from the workers",
		r.Time.Seconds(), stagger, r.Store, r.Sent)
	return r
}

// checkColdLoad has all nodes load a new file.
func checkColdLoad(t *testing.T, c *Cluster, read Reader, stagger time.Duration) {
	if err := c.NextFile(t.Context(), 0); err != nil {
		t.Fatal(err)
	}

	r := load(t, c, read, stagger)
	if r.Store > 1.1 || slices.Max(r.Sent) > 3 {
		t.Error("want at most 1.1 copies from the store, and 3 from any worker")
	}

	total := r.Store
	for _, sent := range r.Sent {
		total += sent
	}
	if total < float64(len(c.nodes)) {
		t.Errorf("only %.2f copies have crossed the links, so the nodes are not isolated", total)
	}
}

// checkPassthrough repeats a load without the kernel's pages, until all mounts use passthrough. A
// mount must first verify its local copy. If it tries too soon after the cold load, it fails, and
// waits ten seconds before the next attempt.
func checkPassthrough(t *testing.T, c *Cluster, read Reader) {
	reload := func() {
		err := c.onEach(t.Context(), func(ctx context.Context, i int) error {
			return c.nodes[i].run(ctx, nil, "dd", "if="+c.mountedPath(i), "iflag=nocache", "count=0")
		})
		if err != nil {
			t.Fatal(err)
		}

		if r := load(t, c, read, 0); max(r.Store, slices.Max(r.Sent)) > 0.005 {
			t.Error("a repeated load has used the network")
		}
	}

	testenv.UntilWithin(t, time.Minute, "a load sends no READ request to any mount", func() bool {
		before := readRequests(t, c)
		reload()
		return slices.Equal(before, readRequests(t, c))
	})
}

// TestRealBroadcast is the short form of TestEightNodes.
func TestRealBroadcast(t *testing.T) {
	c := start(t, Config{Nodes: 5, LinkBytes: 12_500_000, FileBytes: 32 << 20})
	checkColdLoad(t, c, (*Cluster).readWithCLI, 0)
	checkColdLoad(t, c, (*Cluster).readMapped, 0)
	checkPassthrough(t, c, (*Cluster).readMapped)
}
