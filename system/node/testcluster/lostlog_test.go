package testcluster_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/node/testcluster"
)

// This file is about masters that lose what they had on their disks, and do what docs/operate.md
// says.

// erase deletes folders of a master that does not run.
func erase(t *testing.T, dir string, master *testcluster.Node, folders ...string) {
	t.Helper()
	for _, folder := range folders {
		if err := os.RemoveAll(filepath.Join(dir, master.Name, folder)); err != nil {
			t.Fatal(err)
		}
	}
}

// mkdirs makes directories, and fails the test unless each is acknowledged.
func mkdirs(t *testing.T, cl *client.Client, prefix string, n int) {
	t.Helper()
	for i := range n {
		if err := cl.Mkdir(t.Context(), fmt.Sprintf("/%s%d", prefix, i)); err != nil {
			t.Fatal(err)
		}
	}
}

// leads makes a master the leader, which it becomes only with a log as long as the others', and
// looks whether all is there that was acknowledged.
func leads(t *testing.T, c *testcluster.Cluster, cl *client.Client, master *testcluster.Node, prefixes map[string]int) {
	t.Helper()
	if c.Leader(t.Context()) != master {
		if _, errs, code := forebay(t, c, "admin", "journal", "quorum", "transfer", master.Name); code != 0 {
			t.Fatalf("transfer to %s: code %d, %s\n%s", master.Name, code, errs, master.Log(20))
		}
	}
	ready(t, c)
	for prefix, n := range prefixes {
		for i := range n {
			if _, err := cl.Stat(t.Context(), fmt.Sprintf("/%s%d", prefix, i)); err != nil {
				t.Errorf("acknowledged directory %s%d, at %s: %v", prefix, i, master.Name, err)
			}
		}
	}
}

// roles gives the leader and the two followers of three masters.
func roles(t *testing.T, c *testcluster.Cluster) (leader, a, b *testcluster.Node) {
	t.Helper()
	leader = c.Leader(t.Context())
	others := slices.DeleteFunc(c.Nodes("master"), func(n *testcluster.Node) bool { return n == leader })
	if leader == nil || len(others) != 2 {
		t.Fatalf("leader %v, others %v", leader, others)
	}
	return leader, others[0], others[1]
}

// TestDeletedLogFolder: a master whose log folder is gone refuses to start and says what to do;
// done that, it is a member as before.
func TestDeletedLogFolder(t *testing.T) {
	c, dir := start(t, 3, 0)
	cl := connect(t, c)
	mkdirs(t, cl, "a", 20)
	_, victim, _ := roles(t, c)
	victim.Kill()
	erase(t, dir, victim, "journal/log")
	mkdirs(t, cl, "b", 5)
	said := startAndEnd(t, "master", filepath.Join(dir, victim.Name+".yaml"))
	for _, want := range []string{
		"corrupted", filepath.Join(dir, victim.Name, "journal"), "log is missing", "start it again",
	} {
		if !strings.Contains(said, want) {
			t.Errorf("the refusal lacks %q:\n%s", want, said)
		}
	}
	erase(t, dir, victim, "journal", "metadata")
	if err := victim.Start(); err != nil {
		t.Fatal(err)
	}
	leads(t, c, cl, victim, map[string]int{"a": 20, "b": 5})
	noPanics(t, c)
}

// TestDeletedDataFolder: a follower that had acknowledged changes loses its whole folder, while the
// third master is behind. The two are a majority, and must not go on without what only the leader
// has, which is down.
func TestDeletedDataFolder(t *testing.T) {
	c, _ := start(t, 3, 0)
	cl := connect(t, c)
	mkdirs(t, cl, "a", 5)
	leader, victim, behind := roles(t, c)
	behind.Kill()
	mkdirs(t, cl, "b", 20)
	victim.Kill()
	leader.Kill()
	if err := victim.Erase(); err != nil {
		t.Fatal(err)
	}
	for _, n := range []*testcluster.Node{behind, victim} {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	const refusal = "has not caught up with a leader"
	eventually(t, "the master that lost its log refuses its vote", func() error {
		if !strings.Contains(victim.Log(100), refusal) {
			return fmt.Errorf("it says:\n%s", victim.Log(10))
		}
		return nil
	})
	short, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := cl.Mkdir(short, "/split"); err == nil {
		t.Error("two masters without what was acknowledged took a change")
	}
	if err := leader.Start(); err != nil {
		t.Fatal(err)
	}
	ready(t, c)
	for _, n := range []*testcluster.Node{victim, behind, leader} {
		leads(t, c, cl, n, map[string]int{"a": 5, "b": 20})
	}
	noPanics(t, c)
}
