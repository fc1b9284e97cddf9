package raftjournal

import (
	"bytes"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/journaltest"
	"github.com/forebay/forebay/system/testenv"
)

// quiet discards logs and uses long timeouts, for tests that expect refusals.
func quiet(c *Config) {
	longTimeouts(c)
	c.Logger = discardLogger()
}

func (c *cluster) start(t *testing.T, i int) *journaltest.Recorder {
	t.Helper()
	sm := journaltest.NewRecorder(host.NewReal())
	c.running[i] = mustOpen(t, c.config(i), sm)
	return sm
}

// startWithEntry starts a cluster, applies the entry "e0" on all members, and returns the leader's
// index.
func startWithEntry(t *testing.T, members int, tune func(*Config)) (*cluster, int) {
	t.Helper()
	c := newCluster(t, members, tune)
	var sms []*journaltest.Recorder
	for i := range members {
		sms = append(sms, c.start(t, i))
	}

	at := stableLeader(t, c.running[:members])
	if err := propose(t, c.running[at], "e0"); err != nil {
		t.Fatal(err)
	}

	for _, sm := range sms {
		testenv.Until(t, "the entry is applied", func() bool { return len(sm.Entries()) == 1 })
	}
	return c, at
}

func awaitWaiting(t *testing.T, j *Journal, text string) {
	t.Helper()
	testenv.Until(t, "it waits because "+text, func() bool {
		err := j.Status().Waiting
		return err != nil && strings.Contains(err.Error(), text)
	})
}

func wantRefusal(t *testing.T, err error, text ...string) {
	t.Helper()
	for _, w := range text {
		if err == nil || !strings.Contains(err.Error(), w) {
			t.Fatalf("got error %v, want one that contains %q", err, w)
		}
	}
}

// TestBootstrapNeedsAllPeers checks that two empty members of three do not create a cluster while
// the third is unreachable, unless ForceBootstrap is set.
func TestBootstrapNeedsAllPeers(t *testing.T) { testenv.Virtual(t, testBootstrapNeedsAllPeers) }

func testBootstrapNeedsAllPeers(t *testing.T) {
	c := newCluster(t, 3, quiet)
	c.start(t, 0)
	c.start(t, 1)

	for _, j := range c.running[:2] {
		awaitWaiting(t, j, "m2 at "+c.members[2].Address+" does not answer")
		if j.Status().Cluster.Known() {
			t.Fatal("a cluster was created")
		}
	}

	c.Kill(1)
	forced := c.config(1)
	forced.ForceBootstrap = true
	c.running[1] = mustOpen(t, forced, &nullMachine{})
	leader := c.running[waitLeader(t, c)]
	c.start(t, 2)
	testenv.Until(t, "the last member joins", func() bool {
		return c.running[2].Status().Cluster == leader.Status().Cluster
	})
}

// TestEmptyCreatorAndWipedMember checks that a creator that has never stored an entry cannot form a
// majority with a wiped member, while the only member with the history is down.
func TestEmptyCreatorAndWipedMember(t *testing.T) {
	testenv.Virtual(t, testEmptyCreatorAndWipedMember)
}

func testEmptyCreatorAndWipedMember(t *testing.T) {
	c, _ := startWithEntry(t, 3, quiet)
	creator := c.running[0].admission.identity()
	for i := range 3 {
		c.Kill(i)
	}

	c.Wipe(0)
	c.start(t, 0)
	if err := c.running[0].log.writeIdentity(creator); err != nil || !creator.Creator {
		t.Fatalf("restoring the identity %+v: %v", creator, err)
	}
	c.Kill(0)
	c.start(t, 0)

	c.Wipe(1)
	c.start(t, 1)
	_, err := c.running[0].admission.dial(raft.ServerAddress(c.members[1].Address), handshakeTimeout)
	wantRefusal(t, err, "both masters are empty")
}

// TestRecoverFromLostMajority wipes two members of three. It checks that they do not bootstrap a
// new cluster, even with ForceBootstrap, and that Recover rebuilds the cluster from the surviving
// member.
func TestRecoverFromLostMajority(t *testing.T) { testenv.Virtual(t, testRecoverFromLostMajority) }

func testRecoverFromLostMajority(t *testing.T) {
	c, _ := startWithEntry(t, 3, func(c *Config) { quiet(c); c.ForceBootstrap = c.ID == "m2" })
	before := c.running[2].Status().Cluster
	_, err := Recover(c.config(2))
	wantRefusal(t, err, "another process has this directory")
	c.Kill(2)
	_, err = Recover(c.config(2))
	wantRefusal(t, err, "majority")
	c.start(t, 2)

	c.tune = func(c *Config) { quiet(c); c.ForceBootstrap = true }
	sms := make([]*journaltest.Recorder, 2)
	for i := range sms {
		c.Kill(i)
		c.Wipe(i)
	}

	for i := range sms {
		sms[i] = c.start(t, i)
		awaitWaiting(t, c.running[i], "run 'forebay admin recover' on m2")
	}

	testenv.Until(t, "the survivor has contacted the empty members", func() bool {
		return c.running[0].Status().Cluster == before && c.running[1].Status().Cluster == before
	})
	if conn, err := c.running[0].admission.dial(raft.ServerAddress(c.members[1].Address), probeTimeLimit); err == nil {
		_ = conn.Close()
		t.Fatal("two empty members can talk to each other")
	}

	c.Kill(2)
	awaitWaiting(t, c.running[0], "has been bootstrapped before")
	result, err := Recover(c.config(2))
	if err != nil || result.Cluster.ID != before.ID || result.Cluster.Generation <= before.Generation {
		t.Fatalf("recovered %+v from %v, %v", result, before, err)
	}

	c.start(t, 2)
	awaitLeadership(t, c.running[2])

	for i, sm := range sms {
		if err := c.running[2].Add(testContext(t), c.members[i]); err != nil {
			t.Fatal(err)
		}
		testenv.Until(t, "the entry is back", func() bool { return len(sm.Entries()) == 1 })
	}
}

// TestOldGenerationStops checks that members that were presumed lost cannot rejoin a recovered
// cluster.
func TestOldGenerationStops(t *testing.T) { testenv.Virtual(t, testOldGenerationStops) }

func testOldGenerationStops(t *testing.T) {
	c, _ := startWithEntry(t, 3, quiet)
	for i := range 3 {
		c.Kill(i)
	}

	if _, err := Recover(c.config(0)); err != nil {
		t.Fatal(err)
	}

	// Start member 1 first. Its startup check cannot reach the recovered member, so a later
	// periodic check must stop it.
	c.start(t, 1)
	c.start(t, 0)
	_, err := Open(c.config(2), &nullMachine{})
	wantRefusal(t, err, "m2 is left over")
	testenv.Until(t, "the old member stops", func() bool { return c.running[1].Status().Failure != nil })
}

// TestWrongDirectories checks that a member refuses to start on another member's directory, on a
// copy of a running member's directory, or on a directory from another cluster.
func TestWrongDirectories(t *testing.T) { testenv.Virtual(t, testWrongDirectories) }

func testWrongDirectories(t *testing.T) {
	c, at := startWithEntry(t, 3, quiet)
	i := (at + 1) % 3
	ours := c.running[at].Status().Cluster.ID.String()
	c.Kill(i)
	swapped := c.config(at)
	swapped.Dir = c.config(i).Dir
	swapped.BindAddr = c.members[3].Address
	_, err := Open(swapped, &nullMachine{})
	wantRefusal(t, err, "belongs to master "+c.members[i].ID)

	clone := c.config(i)
	clone.Dir = t.TempDir()
	clone.BindAddr = c.members[3].Address
	if err := os.CopyFS(clone.Dir, os.DirFS(c.config(i).Dir)); err != nil {
		t.Fatal(err)
	}
	c.start(t, i)
	_, err = Open(clone, &nullMachine{})
	wantRefusal(t, err, "are a copy")
	c.Kill(i)

	other := c.config(i)
	other.Dir = t.TempDir()
	other.BindAddr = c.members[3].Address
	other.Peers = []journal.Member{{ID: other.ID, Address: other.BindAddr}}
	foreign := mustOpen(t, other, &nullMachine{})
	awaitLeadership(t, foreign)
	theirs := foreign.Status().Cluster.ID.String()
	_, err = c.running[at].admission.dial(raft.ServerAddress(other.BindAddr), probeTimeLimit)
	wantRefusal(t, err, ours, theirs)
	wantRefusal(t, c.running[at].Add(testContext(t), other.Peers[0]), ours, theirs)
	_ = foreign.stop(nil)
	misplaced := c.config(i)
	misplaced.Dir = other.Dir
	_, err = Open(misplaced, &nullMachine{})
	wantRefusal(t, err, ours, theirs)
}

// TestWipedFirstMemberRejoins grows a cluster from one member to three and then wipes the first
// member. Although its configuration lists no other peers, it must rejoin the cluster instead of
// creating a second one.
func TestWipedFirstMemberRejoins(t *testing.T) { testenv.Virtual(t, testWipedFirstMemberRejoins) }

func testWipedFirstMemberRejoins(t *testing.T) {
	c, _ := startWithEntry(t, 1, quiet)
	c.members = append(c.members, journal.Member{ID: "m2", Address: freeAddress(t)})
	c.running = append(c.running, nil)
	for i := 1; i < 3; i++ {
		c.start(t, i)
		if err := c.running[0].Add(testContext(t), c.members[i]); err != nil {
			t.Fatal(err)
		}
	}

	testenv.Until(t, "all know the quorum", func() bool {
		return len(c.running[1].voters()) == 3 && len(c.running[2].voters()) == 3
	})
	c.Kill(0)
	c.Wipe(0)
	c.running[0] = nil
	waitLeader(t, c)
	sm := c.start(t, 0)
	if got, want := c.running[0].Status().Cluster, c.running[1].Status().Cluster; got != want {
		t.Fatalf("it belongs to cluster %v, the others to %v", got, want)
	}
	testenv.Until(t, "the entry is back", func() bool { return len(sm.Entries()) == 1 })
}

// TestMembershipKeepsLiveMajority checks that while one member of three is dead, the leader refuses
// membership changes that are invalid or would leave no live majority.
func TestMembershipKeepsLiveMajority(t *testing.T) {
	testenv.Virtual(t, testMembershipKeepsLiveMajority)
}

func testMembershipKeepsLiveMajority(t *testing.T) {
	c, at := startWithEntry(t, 3, quiet)
	j := c.running[at]
	live := c.members[(at+1)%3]
	dead := c.members[(at+2)%3]
	c.Kill((at + 2) % 3)
	if problems := j.Problems(testContext(t)); len(problems) != 1 || !strings.Contains(problems[0], "remove "+dead.ID) {
		t.Errorf("problems: %q", problems)
	}

	wantRefusal(t, j.Remove(testContext(t), "unknown"), "not a member")
	wantRefusal(t, j.Remove(testContext(t), live.ID), "no majority", dead.ID)
	wantRefusal(t, j.Remove(testContext(t), j.config.ID), "no majority", dead.ID)
	wantRefusal(t, j.Add(testContext(t), journal.Member{ID: live.ID, Address: c.members[3].Address}), "does not answer")
	wantRefusal(t, j.Add(testContext(t), journal.Member{ID: "typo", Address: live.Address}), live.ID+" answers")

	for _, m := range []journal.Member{dead, live} {
		if err := j.Remove(testContext(t), m.ID); err != nil {
			t.Fatal(err)
		}
	}

	wantRefusal(t, j.Remove(testContext(t), j.config.ID), "only voter")
	if err := propose(t, j, "e1"); err != nil {
		t.Fatal(err)
	}
}

// TestUnhealthyLeaderStepsDown checks that leadership moves to the only member with free disk
// space.
func TestUnhealthyLeaderStepsDown(t *testing.T) { testenv.Virtual(t, testUnhealthyLeaderStepsDown) }

func testUnhealthyLeaderStepsDown(t *testing.T) {
	var healthy atomic.Pointer[string]
	c, at := startWithEntry(t, 3, func(c *Config) {
		quiet(c)
		c.Health = func() error {
			if id := healthy.Load(); id != nil && *id != c.ID {
				return dfs.Errorf(dfs.NoSpace, "check disk", c.Dir, "full")
			}
			return nil
		}
	})

	next := (at + 2) % 3
	healthy.Store(&c.members[next].ID)
	for _, full := range []*Journal{c.running[at], c.running[(at+1)%3]} { // Each checks on its own timer.
		testenv.Until(t, "a member has noticed its full disk", func() bool { return full.Status().Fault != nil })
	}

	testenv.Until(t, "the healthy member leads", func() bool { return c.running[next].raft.State() == raft.Leader })
	if problems := c.running[next].Problems(testContext(t)); len(problems) != 2 {
		t.Errorf("problems: %q", problems)
	}
}

func FuzzReadHello(f *testing.F) {
	var seed bytes.Buffer
	if err := writeHello(&seed, hello{Member: "m1", Cluster: dfs.Cluster{ID: 1 << 63, Generation: 1}}); err != nil {
		f.Fatal(err)
	}

	f.Add(seed.Bytes())
	f.Add([]byte("GET / HTTP/1.1"))

	f.Fuzz(func(t *testing.T, data []byte) {
		h, err := readHello(bytes.NewReader(data))
		var again bytes.Buffer
		if err != nil || writeHello(&again, h) != nil {
			return
		}
		if second, err := readHello(&again); err != nil || second.Cluster != h.Cluster || again.Len() != 0 {
			t.Errorf("%+v is read again as %+v, %v", h, second, err)
		}
	})
}
