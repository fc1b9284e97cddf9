//go:build e2e

package testcluster_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

// quorum runs forebay admin journal quorum with args.
func quorum(t *testing.T, c *testcluster.Cluster, args ...string) string {
	t.Helper()
	out, errs, code := forebay(t, c, append([]string{"admin", "journal", "quorum"}, args...)...)
	if code != 0 {
		t.Fatalf("quorum %v: code %d, %s", args, code, errs)
	}
	return out
}

// TestGrowAndShrink grows a cluster from one master to five and shrinks it back to one, and checks
// that no mutation is lost.
func TestGrowAndShrink(t *testing.T) {
	c, _ := start(t, 1, 0)
	made := map[string]int{}
	change := func(prefix string) {
		t.Helper()
		cl := connect(t, c)
		defer cl.Close()
		mkdirs(t, cl, prefix, 5)
		made[prefix] = 5
	}

	change("alone")
	for size := 2; size <= 5; size++ {
		n, err := c.Join()
		if err != nil {
			t.Fatal(err)
		}

		testenv.Eventually(t, n.Name+" joins", func() error {
			if _, errs, code := forebay(t, c, "admin", "journal", "quorum", "add", n.Name, n.Journal); code != 0 {
				return fmt.Errorf("code %d, %s", code, errs)
			}
			return nil
		})

		if out := quorum(t, c); strings.Count(out, "true") < size {
			t.Errorf("%d members, and not all have a vote:\n%s", size, out)
		}
		change(fmt.Sprintf("of%d-", size))
	}

	masters := c.Nodes("master")
	last := masters[4]
	checkAsLeader(t, c, connect(t, c), last, made)

	for _, n := range masters[:4] {
		quorum(t, c, "remove", n.Name)
		n.Stop()
	}

	change("last")
	checkAsLeader(t, c, connect(t, c), last, made)
	noPanics(t, c)
}

// TestRollingRestart restarts each master in turn, the leader last, and checks that mutations
// succeed throughout.
func TestRollingRestart(t *testing.T) {
	c, _ := start(t, 3, 0)
	cl := connect(t, c)
	leader, a, b := roles(t, c)
	made := map[string]int{}
	for i, n := range []*testcluster.Node{a, b, leader} {
		n.Stop()
		prefix := fmt.Sprintf("without%d-", i)
		mkdirs(t, cl, prefix, 5)
		made[prefix] = 5
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
		checkAsLeader(t, c, cl, n, made)
	}
	noPanics(t, c)
}
