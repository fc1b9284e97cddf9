package testcluster_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/node/testcluster"
)

// quorum runs a command of the quorum, as docs/operate.md has it.
func quorum(t *testing.T, c *testcluster.Cluster, args ...string) string {
	t.Helper()
	out, errs, code := forebay(t, c, append([]string{"admin", "journal", "quorum"}, args...)...)
	if code != 0 {
		t.Fatalf("quorum %v: code %d, %s", args, code, errs)
	}
	return out
}

// TestGrowAndShrink: one master becomes three, and five, and one again, by the operator's page; changes go on at each step, and who is
// left has them all.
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
		eventually(t, n.Name+" joins", func() error {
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
	leads(t, c, connect(t, c), last, made)
	for _, n := range masters[:4] {
		quorum(t, c, "remove", n.Name)
		n.Stop()
	}
	change("last")
	leads(t, c, connect(t, c), last, made)
	noPanics(t, c)
}

// TestRollingRestart: each master is stopped and started, the leader last, and every change in between is acknowledged.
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
		leads(t, c, cl, n, made)
	}
	noPanics(t, c)
}
