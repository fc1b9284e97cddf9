package nemesis

import (
	"math"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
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

// TestLinksAreIndependent checks that each directed link has its own state, that Heal releases
// blocked senders, and that a later cut blocks again.
func TestLinksAreIndependent(t *testing.T) { testenv.Virtual(t, testLinksAreIndependent) }

func testLinksAreIndependent(t *testing.T) {
	n := NewNetwork(func(net.Conn) string { return "" })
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

// broken returns the links that are cut or delayed.
func (n *Network) broken() (all []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for direction, l := range n.links {
		if l.cut || l.delay > 0 {
			all = append(all, direction[0]+">"+direction[1])
		}
	}
	slices.Sort(all)
	return all
}
