//go:build e2e

package nemesis

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

// fakeCluster returns a nemesis whose masters are processes that only sleep.
func fakeCluster(t *testing.T, masters int) *Nemesis {
	t.Helper()
	dir := t.TempDir()
	binary := filepath.Join(dir, "sleeper")
	if err := os.WriteFile(binary, []byte("#!/bin/sh\nexec sleep 1000\n"), 0o755); err != nil {
		t.Fatal(err)
	}

	c, err := testcluster.Start(testcluster.Config{Binary: binary, Dir: dir, Masters: masters})
	if err != nil {
		t.Fatal(err)
	}

	start := time.Now()
	n := &Nemesis{Cluster: c, Network: NewNetwork(func(net.Conn) string { return "" }), Now: func() int64 {
		return int64(time.Since(start))
	}}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		_ = n.Network.Close()
	})
	return n
}

// TestEveryFaultIsHealed checks that after each fault all masters run and all links work, even if
// the run ends during the fault, and that exactly the expected processes were restarted.
func TestEveryFaultIsHealed(t *testing.T) {
	n := fakeCluster(t, 3)
	masters := n.Cluster.Nodes("master")
	ended, end := context.WithCancel(t.Context())
	end()

	killed := map[string]int{Kill: 1, Snapshot: 1, Outage: 3, Power: 3}
	for _, fault := range Names() {
		if fault == Wipe || fault == Replace || fault == DiskFull {
			continue // these need a working cluster; make lincheck covers them
		}

		var before []int
		for _, m := range masters {
			before = append(before, m.PID())
		}

		f := &history.Fault{Fault: fault, Node: masters[1].Name}
		step := Step{Fault: fault, Node: 1, Duration: time.Hour, Delay: 100 * time.Millisecond}
		if err := n.inject(ended, step, masters[1], f); err != nil {
			t.Errorf("%s: %v", fault, err)
		}
		if cut := n.Network.broken(); len(cut) > 0 {
			t.Errorf("%s leaves %v cut or slow", fault, cut)
		}

		others := 0
		for i, m := range masters {
			if !m.Running() || testenv.Stopped(t, m.PID()) {
				t.Errorf("%s leaves %s not running", fault, m.Name)
			}
			if m.PID() != before[i] {
				others++
			}
		}

		if others != killed[fault] {
			t.Errorf("%s replaces %d processes, want %d", fault, others, killed[fault])
		}
		if f.Node == "" ||
			(fault != Outage && fault != Power && fault != Slow && fault != Loss && !strings.HasPrefix(f.Node, "m2")) {
			t.Errorf("%s was recorded with node %q", fault, f.Node)
		}
	}
}

// TestPartitions checks which links each kind of partition cuts.
func TestPartitions(t *testing.T) {
	for _, tt := range []struct {
		name    string
		masters int
		part    func(n *Nemesis, all []*testcluster.Node) string
		names   string
		want    string
	}{
		{"isolate one of three", 3, func(n *Nemesis, all []*testcluster.Node) string {
			return n.isolate(Step{Node: 2}, all[0])
		}, "m1", "m1>m2 m1>m3 m2>m1 m3>m1"},
		{"isolate two of five", 5, func(n *Nemesis, all []*testcluster.Node) string {
			return n.isolate(Step{Node: 2}, all[0])
		}, "m1+m3",
			"m1>m2 m1>m4 m1>m5 m2>m1 m2>m3 m3>m2 m3>m4 m3>m5 m4>m1 m4>m3 m5>m1 m5>m3"},
		{"five masters, same one chosen twice", 5, func(n *Nemesis, all []*testcluster.Node) string {
			return n.isolate(Step{Node: 0}, all[0])
		}, "m1",
			"m1>m2 m1>m3 m1>m4 m1>m5 m2>m1 m3>m1 m4>m1 m5>m1"},
		{"mute", 3, func(n *Nemesis, all []*testcluster.Node) string {
			return n.cut(all[1], true, false)
		}, "m2", "m2>m1 m2>m3"},
		{"deaf", 3, func(n *Nemesis, all []*testcluster.Node) string {
			return n.cut(all[1], false, true)
		}, "m2", "m1>m2 m3>m2"},
		{"alone", 1, func(n *Nemesis, all []*testcluster.Node) string { return n.isolate(Step{}, all[0]) }, "m1", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			n := fakeCluster(t, tt.masters)
			names := tt.part(n, n.Cluster.Nodes("master"))
			if got := strings.Join(n.Network.broken(), " "); names != tt.names || got != tt.want {
				t.Errorf("%s: %s\nwant %s: %s", names, got, tt.names, tt.want)
			}
			n.Network.Heal()
			if got := n.Network.broken(); len(got) > 0 {
				t.Errorf("links still broken after Heal: %v", got)
			}
		})
	}
}

// TestRestartFailure checks that a master that cannot restart fails the run, and that the fault is
// still recorded.
func TestRestartFailure(t *testing.T) {
	n := fakeCluster(t, 1)
	var text bytes.Buffer
	n.Record = history.NewWriter(&text, history.Header{Masters: 1})
	master := n.Cluster.Nodes("master")[0]
	log := strings.TrimSuffix(n.logDir(t), "/") + "/m1.log"
	if err := os.Remove(log); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(log, 0o755); err != nil { // makes the log file impossible to open
		t.Fatal(err)
	}

	ended, end := context.WithCancel(t.Context())
	end()
	if err := n.runStep(ended, Step{Fault: Kill}); err == nil || !strings.Contains(err.Error(), "m1.log") {
		t.Errorf("%v", err)
	}
	if master.Running() {
		t.Error("the master is running")
	}
	if err := n.Record.Close(); err != nil {
		t.Fatal(err)
	}

	h, err := history.Read(&text)
	if err != nil || len(h.Faults) != 1 || h.Faults[0].Fault != Kill || h.Faults[0].Node != "m1" ||
		h.Faults[0].End < h.Faults[0].Begin {
		t.Errorf("%v, %+v", err, h)
	}
}

// logDir returns the directory that holds the cluster's logs.
func (n *Nemesis) logDir(t *testing.T) string {
	t.Helper()
	pid := n.Cluster.Nodes("master")[0].PID()
	log, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/1", pid))
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Dir(log)
}

// connect returns both ends of a TCP connection.
func connect(t *testing.T) (dialed, accepted net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	dialed, err = net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dialed.Close() })

	accepted, err = l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = accepted.Close() })
	return dialed, accepted
}

// TestPeerSocket checks that peerSocket finds the caller's end of a connection while that is open.
func TestPeerSocket(t *testing.T) {
	dialed, accepted := connect(t)
	socket, err := peerSocket(accepted)
	if err != nil || !owns(os.Getpid(), socket) || owns(1<<30, socket) {
		t.Errorf("the test is not the only owner of %q: %v", socket, err)
	}

	_ = dialed.Close()
	if socket, err := peerSocket(accepted); err == nil {
		t.Errorf("found %q after it was closed", socket)
	}
}

// TestIdentify checks that Identify rejects connections before the cluster has started, and takes a
// process that is not a node for a client.
func TestIdentify(t *testing.T) {
	_, accepted := connect(t)
	n := fakeCluster(t, 2)
	n.Cluster.Nodes("master")[0].Kill() // a dead master has no PID to search

	for want, c := range map[string]*testcluster.Cluster{"": nil, otherCaller: n.Cluster} {
		if got := Identify(func() *testcluster.Cluster { return c })(accepted); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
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
