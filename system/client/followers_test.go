package client

import (
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/rpc"
)

// setClock is a host whose time is what the test says.
type setClock struct {
	host.Host
	now time.Time
}

func (c *setClock) Now() time.Time { return c.now }

func (c *setClock) move(d time.Duration) { c.now = c.now.Add(d) }

// someMasters are n, of which the first is taken for the leader. None is ever called.
func someMasters(t *testing.T, n int) (*masters, *setClock) {
	clock := &setClock{host.NewReal(), time.Unix(1e6, 0)}
	var cfg Config
	for i := range n {
		cfg.Masters = append(cfg.Masters, fmt.Sprint("127.0.0.1:", i+1))
	}
	m := newMasters(clock, rpc.NewPool(clock.Host, 0), cfg)
	t.Cleanup(func() {
		m.close()
		_ = m.conns.Close()
	})
	return m, clock
}

// TestFollowersTakeTurns: whoever leads, failures take a client to each of the others once, with a rest before each. Reads that fail
// together neither pass a follower over nor make the rest longer.
func TestFollowersTakeTurns(t *testing.T) {
	for n := 2; n <= 5; n++ {
		m, clock := someMasters(t, n)
		for _, leader := range m.addresses {
			had := map[string]bool{leader: true}
			for range n - 1 {
				one, begun := m.follower(), clock.now
				if one == nil || had[one.address] || m.follower() != one {
					t.Fatalf("of %d masters, after %v: %+v", n, had, one)
				}
				had[one.address] = true
				m.leaveFollower(begun)
				clock.move(followerRest - 1)
				if m.leaveFollower(begun); m.follower() != nil {
					t.Fatal("a follower is asked before the rest is over")
				}
				clock.move(1)
			}
			m.failed(leader, "")
		}
	}
}

// TestFollowersWithAClockSetBack: a failure that now lies in the future neither keeps reads from followers, nor at one that is dead.
func TestFollowersWithAClockSetBack(t *testing.T) {
	m, clock := someMasters(t, 3)
	m.leaveFollower(clock.now)
	clock.move(-time.Hour)
	dead := m.follower()
	if dead == nil {
		t.Fatal("the rest lasts an hour")
	}
	m.leaveFollower(clock.now)
	clock.move(followerRest)
	if next := m.follower(); next == nil || next == dead {
		t.Errorf("after %s has failed, reads go to %+v", dead.address, next)
	}
}

// TestClosedClientHasNoFollower: no stream is made that nobody would close.
func TestClosedClientHasNoFollower(t *testing.T) {
	m, _ := someMasters(t, 3)
	m.follower()
	if m.close(); m.follower() != nil {
		t.Error("it has one")
	}
}
