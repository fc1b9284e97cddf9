package nemesis

import (
	"context"
	"math"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/system/node/testcluster"
)

// TestShares: after the first round each fault comes as often as its share says, all of a choice alike, and the leader is met most of the time:
// what breaks quorums is mostly what happens to leaders.
func TestShares(t *testing.T) {
	const n = 20_000
	for _, only := range [][]string{nil, {Power, Stall, Outage}} {
		count, leaders, nodes, all := map[string]int{}, 0, [5]int{}, 0
		for _, f := range faults {
			if only == nil || slices.Contains(only, f.name) {
				all += f.of
			}
		}
		s, err := NewSchedule(3, len(nodes), only...)
		if err != nil {
			t.Fatal(err)
		}
		for range n {
			step := s.Next()
			count[step.Fault]++
			nodes[step.Node]++
			if step.Leader {
				leaders++
			}
		}
		near := func(what string, got int, want float64) {
			if off := math.Abs(float64(got) - want); off > 5*math.Sqrt(want) {
				t.Errorf("of %v: %s came %d times, want about %.0f", only, what, got, want)
			}
		}
		for _, f := range faults {
			if only == nil || slices.Contains(only, f.name) {
				near(f.name, count[f.name], n*float64(f.of)/float64(all))
			}
		}
		near("the leader", leaders, n*2/3)
		for _, times := range nodes {
			near("each master", times, n/float64(len(nodes)))
		}
	}
}

// TestOwnerOfSockets: the kernel's table has lines of all states and of other addresses; a port in use by nobody that is known has no owner, and
// one of a process is that process's, however many others are asked.
func TestOwnerOfSockets(t *testing.T) {
	const rest = " 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 "
	for name, c := range map[string]struct{ table, want string }{
		"nothing":                      {"", ""},
		"a head alone":                 {"  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n", ""},
		"cut off":                      {"   0: 0100007F:1F90 00000000:0000 0A", ""},
		"another address":              {"   0: 0200007F:1F90" + rest + "5 1\n", ""},
		"the other end's port":         {"   0: 0100007F:0001 0100007F:1F90 01 00000000:00000000 00:00000000 00000000     0        0 5 1\n", ""},
		"behind one that is closing":   {"   0: 0100007F:1F90" + rest + "0 1\n   1: 0100007F:1F90" + rest + "77 1\n", "socket:[77]"},
		"a line without an end of its": {"   0: 0100007F:1F90" + rest + "78 1", "socket:[78]"},
	} {
		if got := socketAt(c.table, 8080); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	port := l.Addr().(*net.TCPAddr).Port
	if got := owner(port, map[string]int{"init": 1 << 30, "m2": os.Getpid()}); got != "m2" {
		t.Errorf("our own port is %q's", got)
	}
	if got := owner(port, map[string]int{"m1": 1 << 30}); got != "" {
		t.Errorf("a stranger's port is %q's", got)
	}
	_ = l.Close()
	if got := owner(port, map[string]int{"m2": os.Getpid()}); got != "" {
		t.Errorf("a port that was closed is %q's", got)
	}
}

// TestWho: connections come before the cluster is known, and from processes that are none of it: both are strangers.
func TestWho(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	n := sleepers(t, 2)
	n.Cluster.Nodes("master")[0].Kill() // a master that is down has no process to ask about
	for name, c := range map[string]*testcluster.Cluster{"no cluster yet": nil, "of this test": n.Cluster} {
		if got := Who(func() *testcluster.Cluster { return c })(l.Addr().(*net.TCPAddr)); got != "" {
			t.Errorf("%s: %q", name, got)
		}
	}
}

// TestLinksAreApart: each direction of each pair has a state of its own. A heal mends all of them, for those who wait as well, and the next cut
// holds what comes behind it.
func TestLinksAreApart(t *testing.T) {
	n := NewNetwork(func(*net.TCPAddr) string { return "" })
	ab, ba := [2]string{"a", "b"}, [2]string{"b", "a"}
	n.Cut("a", "b")
	n.Delay("b", "a", time.Nanosecond)
	if got := strings.Join(n.broken(), " "); got != "a>b b>a" {
		t.Errorf("broken are %s", got)
	}
	if !n.pass(ba, time.Now()) || !n.pass([2]string{"a", "c"}, time.Now()) {
		t.Error("what is not cut does not pass")
	}
	passed := make(chan bool, 2)
	wait := func() { go func() { passed <- n.pass(ab, time.Now()) }() }
	wait()
	if n.Heal(); !<-passed || len(n.broken()) != 0 {
		t.Errorf("healed, and broken are %v", n.broken())
	}
	n.Cut("a", "b")
	wait()
	if err := n.Close(); err != nil {
		t.Error(err)
	}
	if <-passed || n.pass(ba, time.Now()) {
		t.Error("something passes after the end")
	}
}

// TestOrdersThatFail: a master that takes no orders is no failure of the run, and the history says what did not happen.
func TestOrdersThatFail(t *testing.T) {
	n := sleepers(t, 1)
	ended, end := context.WithCancel(t.Context())
	end()
	master := n.Cluster.Nodes("master")[0]
	for fault, want := range map[string]history.Fault{Transfer: {Node: "m1"}, Snapshot: {Node: "m1 and kill in it"}} {
		f := &history.Fault{Node: master.Name}
		if err := n.do(ended, Step{Fault: fault, Delay: time.Millisecond}, master, f); err != nil {
			t.Errorf("%s ends the run: %v", fault, err)
		}
		if f.Node != want.Node || (f.Error != "") != (fault == Transfer) {
			t.Errorf("%s is written down as %+v", fault, f)
		}
	}
}
