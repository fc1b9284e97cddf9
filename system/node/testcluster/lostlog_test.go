//go:build e2e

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
	"github.com/forebay/forebay/system/testenv"
)

// These tests check the procedures in docs/guide/recovery.md for masters that have lost their
// disks.

// erase deletes directories of a stopped master.
func erase(t *testing.T, dir string, master *testcluster.Node, subdirs ...string) {
	t.Helper()
	for _, subdir := range subdirs {
		if err := os.RemoveAll(filepath.Join(dir, master.Name, subdir)); err != nil {
			t.Fatal(err)
		}
	}
}

// mkdirs creates n directories with the given prefix.
func mkdirs(t *testing.T, cl *client.Client, prefix string, n int) {
	t.Helper()
	for i := range n {
		if err := cl.Mkdir(t.Context(), fmt.Sprintf("/%s%d", prefix, i)); err != nil {
			t.Fatal(err)
		}
	}
}

// checkAsLeader transfers leadership to a master, which requires its log to be up to date, and
// checks that it has all acknowledged directories.
func checkAsLeader(
	t *testing.T, c *testcluster.Cluster, cl *client.Client, master *testcluster.Node, prefixes map[string]int,
) {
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

// roles returns the leader and the two followers of three masters.
func roles(t *testing.T, c *testcluster.Cluster) (leader, a, b *testcluster.Node) {
	t.Helper()
	leader = c.Leader(t.Context())
	others := slices.DeleteFunc(c.Nodes("master"), func(n *testcluster.Node) bool { return n == leader })
	if leader == nil || len(others) != 2 {
		t.Fatalf("leader %v, others %v", leader, others)
	}
	return leader, others[0], others[1]
}

// TestDeletedLogDirectory checks that a master whose log directory is missing refuses to start and
// prints a remedy, and that it rejoins after the remedy.
func TestDeletedLogDirectory(t *testing.T) {
	c, dir := start(t, 3, 0)
	cl := connect(t, c)
	mkdirs(t, cl, "a", 20)
	_, victim, _ := roles(t, c)
	victim.Kill()
	erase(t, dir, victim, "journal/log")
	mkdirs(t, cl, "b", 5)

	output := startExpectingFailure(t, "master", filepath.Join(dir, victim.Name+".yaml"))
	for _, want := range []string{
		"corrupted", filepath.Join(dir, victim.Name, "journal"), "log is missing", "start it again",
	} {
		if !strings.Contains(output, want) {
			t.Errorf("the error lacks %q:\n%s", want, output)
		}
	}

	erase(t, dir, victim, "journal", "metadata")
	if err := victim.Start(); err != nil {
		t.Fatal(err)
	}

	checkAsLeader(t, c, cl, victim, map[string]int{"a": 20, "b": 5})
	noPanics(t, c)
}

// TestDeletedDataDirectory checks that a follower whose data was erased and a follower that is
// behind do not elect a leader between them. They must wait for the old leader, which is the only
// master that has all acknowledged entries.
func TestDeletedDataDirectory(t *testing.T) {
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
	testenv.Eventually(t, "the master that lost its log refuses its vote", func() error {
		if !strings.Contains(victim.Log(100), refusal) {
			return fmt.Errorf("it says:\n%s", victim.Log(10))
		}
		return nil
	})

	short, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()

	if err := cl.Mkdir(short, "/split"); err == nil {
		t.Error("two masters that lack acknowledged entries accepted a mutation")
	}
	if err := leader.Start(); err != nil {
		t.Fatal(err)
	}

	ready(t, c)
	for _, n := range []*testcluster.Node{victim, behind, leader} {
		checkAsLeader(t, c, cl, n, map[string]int{"a": 5, "b": 20})
	}
	noPanics(t, c)
}
