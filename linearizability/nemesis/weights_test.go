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

// TestWeights checks that fault frequencies follow their weights, that nodes are chosen uniformly,
// and that two thirds of the faults target the leader.
func TestWeights(t *testing.T) {
	const n = 20_000
	for _, only := range [][]string{nil, {Power, Stall, Outage}} {
		count := map[string]int{}
		leaders := 0
		nodes := [5]int{}
		all := 0
		for _, f := range faults {
			if only == nil || slices.Contains(only, f.name) {
				all += f.weight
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
				t.Errorf("kinds %v: %s occurred %d times, want about %.0f", only, what, got, want)
			}
		}

		for _, f := range faults {
			if only == nil || slices.Contains(only, f.name) {
				near(f.name, count[f.name], n*float64(f.weight)/float64(all))
			}
		}

		near("the leader", leaders, n*2/3)
		for _, times := range nodes {
			near("each master", times, n/float64(len(nodes)))
		}
	}
}

// TestOwnerOfSockets checks that socketAt ignores other addresses and closing sockets, and that
// owner finds only open ports of the listed processes.
func TestOwnerOfSockets(t *testing.T) {
	const rest = " 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 "
	for name, c := range map[string]struct{ table, want string }{
		"nothing": {"", ""},
		"header only": {
			"  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n", "",
		},
		"truncated line":  {"   0: 0100007F:1F90 00000000:0000 0A", ""},
		"another address": {"   0: 0200007F:1F90" + rest + "5 1\n", ""},
		"remote port": {
			"   0: 0100007F:0001 0100007F:1F90 01 00000000:00000000 00:00000000 00000000     0        0 5 1\n", "",
		},
		"after a closing socket": {
			"   0: 0100007F:1F90" + rest + "0 1\n   1: 0100007F:1F90" + rest + "77 1\n", "socket:[77]",
		},
		"no final newline": {"   0: 0100007F:1F90" + rest + "78 1", "socket:[78]"},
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
		t.Errorf("owner of the test's own port = %q", got)
	}
	if got := owner(port, map[string]int{"m1": 1 << 30}); got != "" {
		t.Errorf("owner of an unlisted process's port = %q", got)
	}

	_ = l.Close()
	if got := owner(port, map[string]int{"m2": os.Getpid()}); got != "" {
		t.Errorf("owner of a closed port = %q", got)
	}
}

// TestIdentifyMaster checks that IdentifyMaster returns "" before the cluster has started, and for
// a connection from a process that is not a master.
func TestIdentifyMaster(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	n := fakeCluster(t, 2)
	n.Cluster.Nodes("master")[0].Kill() // a dead master has no PID to search

	for name, c := range map[string]*testcluster.Cluster{"no cluster yet": nil, "connection from the test": n.Cluster} {
		if got := IdentifyMaster(func() *testcluster.Cluster { return c })(l.Addr().(*net.TCPAddr)); got != "" {
			t.Errorf("%s: %q", name, got)
		}
	}
}

// TestLinksAreIndependent checks that each directed link has its own state, that Heal releases
// blocked senders, and that a later cut blocks again.
func TestLinksAreIndependent(t *testing.T) {
	n := NewNetwork(func(*net.TCPAddr) string { return "" })
	ab, ba := [2]string{"a", "b"}, [2]string{"b", "a"}
	n.Cut("a", "b")
	n.Delay("b", "a", time.Nanosecond)
	if got := strings.Join(n.broken(), " "); got != "a>b b>a" {
		t.Errorf("broken links = %s", got)
	}
	if !n.waitForLink(ba, time.Now()) || !n.waitForLink([2]string{"a", "c"}, time.Now()) {
		t.Error("a link that is not cut blocked")
	}

	passed := make(chan bool, 2)
	wait := func() { go func() { passed <- n.waitForLink(ab, time.Now()) }() }
	wait()
	n.Heal()
	if !<-passed || len(n.broken()) != 0 {
		t.Errorf("links still broken after Heal: %v", n.broken())
	}

	n.Cut("a", "b")
	wait()
	if err := n.Close(); err != nil {
		t.Error(err)
	}
	if <-passed || n.waitForLink(ba, time.Now()) {
		t.Error("data passed after Close")
	}
}

// TestAdminRPCFailure checks that a failed admin RPC is recorded in the history but does not fail
// the run.
func TestAdminRPCFailure(t *testing.T) {
	n := fakeCluster(t, 1)
	ended, end := context.WithCancel(t.Context())
	end()

	master := n.Cluster.Nodes("master")[0]
	for fault, want := range map[string]history.Fault{
		Transfer: {Node: "m1"}, Snapshot: {Node: "m1 and kill during snapshot"},
	} {
		f := &history.Fault{Node: master.Name}
		if err := n.inject(ended, Step{Fault: fault, Delay: time.Millisecond}, master, f); err != nil {
			t.Errorf("%s failed the run: %v", fault, err)
		}
		if f.Node != want.Node || (f.Error != "") != (fault == Transfer) {
			t.Errorf("%s was recorded as %+v", fault, f)
		}
	}
}
