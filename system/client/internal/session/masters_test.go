package session

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
)

// setClock is a host whose clock the test sets.
type setClock struct {
	host.Host
	now time.Time
}

func (c *setClock) Now() time.Time { return c.now }

func (c *setClock) move(d time.Duration) { c.now = c.now.Add(d) }

// someMasters returns n masters that are never contacted.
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

// TestFollowersRotate checks that failures rotate through all followers with a pause in between,
// and that concurrent failures count once.
func TestFollowersRotate(t *testing.T) { testenv.Virtual(t, testFollowersRotate) }

func testFollowersRotate(t *testing.T) {
	for n := 2; n <= 5; n++ {
		m, clock := someMasters(t, n)
		addresses, _ := m.finder.Masters()
		for _, leader := range addresses {
			had := map[string]bool{leader: true}
			for range n - 1 {
				one := m.follower()
				begun := clock.now
				if one == nil || had[one.Address] || m.follower() != one {
					t.Fatalf("%d masters, already used %v: follower() = %+v, want a stable unused follower",
						n, had, one)
				}

				had[one.Address] = true
				m.followerFailure(begun)
				clock.move(followerRest - 1)
				m.followerFailure(begun)
				if m.follower() != nil {
					t.Fatal("follower() returned a master before followerRest had passed")
				}
				clock.move(1)
			}
			m.finder.Failed(leader, "")
		}
	}
}

// TestFollowersWithAClockSetBack checks that rotation works after the clock was set back.
func TestFollowersWithAClockSetBack(t *testing.T) {
	testenv.Virtual(t, testFollowersWithAClockSetBack)
}

func testFollowersWithAClockSetBack(t *testing.T) {
	m, clock := someMasters(t, 3)
	m.followerFailure(clock.now)
	clock.move(-time.Hour)
	dead := m.follower()
	if dead == nil {
		t.Fatal("follower() = nil after the clock was set back")
	}

	m.followerFailure(clock.now)
	clock.move(followerRest)
	if next := m.follower(); next == nil || next == dead {
		t.Errorf("after %s has failed, reads go to %+v", dead.Address, next)
	}
}

// TestClosedClientHasNoFollower checks that no stream is created after close.
func TestClosedClientHasNoFollower(t *testing.T) {
	testenv.Virtual(t, testClosedClientHasNoFollower)
}

func testClosedClientHasNoFollower(t *testing.T) {
	m, _ := someMasters(t, 3)
	m.follower()
	m.close()
	if m.follower() != nil {
		t.Error("a closed client has a follower")
	}
}

// TestSilentLeader checks that a silent leader is abandoned as soon as another master names a new
// one, and not before.
func TestSilentLeader(t *testing.T) {
	silent := func(h *host.Host) func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		return func(ctx context.Context, _ *pb.OperationBatch) (*pb.ResultBatch, error) {
			return clienttest.Hang(*h, ctx)
		}
	}

	answers := func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		return clienttest.Respond(&pb.Result{}, nil)
	}
	for name, tt := range map[string]struct {
		named  string // the leader that the other two masters name
		atMost time.Duration
		fails  bool
	}{
		"another master is the leader":      {"c:1", rpc.DefaultProbeInterval * 2 / 3, false},
		"silent master is still the leader": {"a:1", 10 * time.Second, true},
		// The second master claims to be the leader.
		"no hint": {"", rpc.DefaultProbeInterval * 2 / 3, false},
	} {
		for _, route := range []Route{Batched, Unary} {
			var h host.Host
			inVirtualTime(t, Config{Timeout: 10 * time.Second}, clienttest.Scripts{silent(&h), answers, answers}, func(
				v host.Host, c *View, masters []*clienttest.FakeMaster,
			) {
				h = v
				masters[1].Leader = tt.named
				masters[2].Leader = tt.named
				if tt.named == masters[2].Address {
					masters[2].Leader = ""
				}

				var err error
				spent := clienttest.Took(v, func() { _, err = c.Read(context.Background(), clienttest.ARead(), route) })
				if (err != nil) != tt.fails || spent > tt.atMost {
					t.Errorf("%s, route %d: %v after %v", name, route, err, spent)
				}
			})
		}
	}
}
