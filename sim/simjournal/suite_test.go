package simjournal

import (
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/journaltest"
)

// suiteCluster implements the conformance suite's cluster in a simulated world.
type suiteCluster struct {
	w     *world.World
	q     *Quorum
	test  *world.Node
	nodes []*world.Node
}

func newSuiteCluster(seed uint64, members int) *suiteCluster {
	v := &suiteCluster{w: world.New(seed)}
	v.test = v.w.NewNode("test", world.NodeConfig{})
	var initialMembers []journal.Member
	for i := range members + 1 { // Create one extra node, which the suite can add as a new member.
		v.nodes = append(v.nodes, v.w.NewNode(v.id(i), world.NodeConfig{Rack: fmt.Sprint("r", i)}))
		if i < members {
			initialMembers = append(initialMembers, v.Member(i))
		}
	}

	v.q = NewQuorum(v.w, initialMembers, testTiming)
	return v
}

func (*suiteCluster) id(i int) string { return fmt.Sprintf("m%d", i+1) }

// Host implements journaltest.Hosted.
func (v *suiteCluster) Host(i int) host.Host {
	if i < 0 {
		return v.test
	}
	return v.nodes[i]
}

// Open implements journaltest.Cluster. It restarts a crashed node on its existing disk.
func (v *suiteCluster) Open(i int, sm journal.StateMachine) (journal.Journal, error) {
	if !v.nodes[i].Alive() {
		v.inTimer(v.nodes[i].Restart)
	}
	return v.q.Open(v.nodes[i], v.id(i), sm)
}

// Kill implements journaltest.Cluster.
func (v *suiteCluster) Kill(i int) {
	v.inTimer(func() {
		v.nodes[i].Crash()
		v.q.Crashed(v.id(i))
	})
}

// inTimer runs f in a timer callback, where crashing and restarting nodes is allowed.
func (v *suiteCluster) inTimer(f func()) {
	done := v.test.NewEvent()
	v.w.Sched.After(0, func() {
		f()
		done.Set()
	})
	_ = done.Wait(background)
}

// Wipe implements journaltest.Cluster.
func (v *suiteCluster) Wipe(i int) { v.q.Wipe(v.id(i)) }

// Member implements journaltest.Cluster.
func (v *suiteCluster) Member(i int) journal.Member {
	return journal.Member{ID: v.id(i), Address: v.id(i) + ":1", Voter: true}
}

// TestConformance runs the journal conformance suite with one, three and five members and several
// seeds.
func TestConformance(t *testing.T) {
	for _, members := range []int{1, 3, 5} {
		for seed := range uint64(2) {
			t.Run(fmt.Sprintf("%d members, seed %d", members, seed), func(t *testing.T) {
				journaltest.Run(t, journaltest.Driver{
					Members: members, Durable: true,
					New: func(*testing.T) journaltest.Cluster { return newSuiteCluster(seed, members) },
					Drive: func(t *testing.T, c journaltest.Cluster, body func()) {
						v := c.(*suiteCluster)
						defer v.w.Close()
						v.test.Go("suite", func() {
							body()
							v.w.Sched.Stop()
						})
						if err := v.w.Sched.Run(time.Hour); err != nil {
							t.Error(err)
						}
					},
				})
			})
		}
	}
}
